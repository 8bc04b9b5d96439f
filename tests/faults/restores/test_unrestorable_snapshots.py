"""`regrow status` exits with 1 while no snapshot can be restored, unless the user chose that."""

import pytest

from functions.admin.cluster_health import health_of
from regrow.texts import status_text
from tests.faults.helpers.operator_actions import command
from tests.faults.helpers.protected import Protected, installed
from tests.faults.helpers.restores import MINUTE, Cluster, settings_with

KINDS = {
    "created": (lambda **chosen: settings_with("ask", **chosen), lambda one: Cluster.of(3, one)),
    "protected": (lambda **chosen: installed("save", "observe", **chosen), Protected.at),
}


def status(cluster):
    overview = command(cluster, do="explain")
    return health_of(overview).state, status_text.summary(overview)


@pytest.mark.parametrize("kind", KINDS)
def test_snapshots_without_cas_are_trouble_until_they_are_saved_or_declined(kind):
    settings, start = KINDS[kind]
    unset = {"REGROW_AUTHORITIES_KEY": "", "REGROW_BACK_UP_AUTHORITIES": ""}
    cluster = start(settings(**unset))
    cluster.run(5 * MINUTE)
    code, summary = status(cluster)
    assert code == 1
    assert "certificate authorities" in summary
    assert ("regrow protect" if kind == "protected" else "regrow create") in summary

    cluster.drive.settings = settings(**unset | {"REGROW_BACK_UP_AUTHORITIES": "no"})
    assert status(cluster) == (0, "healthy")

    # An upgrade sets the key long before the next regular snapshot is due.
    cluster.drive.settings = settings(**unset | {"REGROW_AUTHORITIES_KEY": "alias/backups"})
    assert status(cluster)[0] == 1
    cluster.run(2 * MINUTE)
    assert status(cluster) == (0, "healthy")
