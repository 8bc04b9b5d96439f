"""A join token is encrypted with the cluster's KMS key, if the machine's role can use that key."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.policy.instance_profiles import AllowedProfiles
from functions.join.mint import handle
from tests.model.builders import ANY_PROFILE, CLUSTER, ONE
from tests.unit.functions.join.mint.launches import launched
from tests.unit.functions.join.mint.mint_world import MintWorld


@pytest.mark.parametrize(
    ("profile", "key"),
    [
        (f"regrow-{CLUSTER}-worker", "alias/own"),
        (f"platform/regrow-{CLUSTER}-worker", "alias/own"),
        (f"not-regrow-{CLUSTER}-worker", ""),
        ("nodes", ""),
        ("platform/Recorded", "alias/own"),
    ],
)
def test_regrows_own_profile_and_each_recorded_one_get_a_token_under_the_key(profile, key):
    world = MintWorld()
    arn = f"arn:aws:iam::123456789012:instance-profile/{profile}"
    world.instance = replace(launched(), profile=arn)
    policy = replace(ANY_PROFILE.policy, profiles=AllowedProfiles((), ("recorded",), frozenset()))
    settings = replace(ANY_PROFILE, secrets_key="alias/own", policy=policy)
    answer = handle({"machine": ONE}, world.ports, settings, now=world.now)
    assert (answer["did"], world.kms_key) == ("minted", key)
