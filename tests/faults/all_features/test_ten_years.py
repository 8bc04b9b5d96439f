"""A cluster from the file of `regrow init`, which nobody touches."""

from datetime import timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner

from functions.domain.etcd.upkeep import YEAR
from functions.settings import Settings
from regrow.cli import main
from regrow.cluster.file.cluster_spec import read_spec
from regrow.texts import certificates_text
from tests.faults.helpers.operator_actions import come_back_after, command
from tests.faults.helpers.restores import Cluster
from tests.model.builders import ENVIRONMENT

STEP = timedelta(days=20)
"""Regrow runs only for some minutes after each step, so it has fewer chances than in reality."""


@pytest.mark.before_release
def test_nothing_expires_in_ten_years_and_the_authorities_are_announced(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    CliRunner().invoke(main, ["init", "mine"])
    spec = read_spec(Path("mine.toml"))
    settings = Settings.from_env(ENVIRONMENT | dict(spec.settings))
    cluster = Cluster.of(int(spec.cluster["ControlPlaneCount"]), settings)
    world = cluster.world
    end = world.upkeep.authority_since + 10 * YEAR
    while world.now + STEP < end:
        # The owner keeps the images patched.
        world.image_dates = {one.image: world.now + STEP for one in world.instances.values()}
        come_back_after(cluster, STEP)
        cluster.run_until(lambda: not world.later and not world.passes)
        for one in world.disks.of:
            left = world.upkeep.certificate(world, one).not_after - world.now
            assert left > timedelta(days=120)
        assert world.now - world.snapshots[-1][0] < timedelta(hours=1)
        assert set(cluster.alerts) == ({"authorities-expire"} if end - world.now <= YEAR else set())
    status = "\n".join(certificates_text.in_status(command(cluster, do="explain")))
    assert f"the certificate authorities on {end:%F}, to be renewed by you" in status
    assert world.lasting_snapshot
    assert cluster.lacks() is None
    cluster.assert_untouched()
