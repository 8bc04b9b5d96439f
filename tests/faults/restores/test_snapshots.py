"""A snapshot exists that is young and fits the running versions, or an alert says so."""

from datetime import timedelta

import pytest

from functions.domain.etcd.members import API_SERVER, ETCD
from functions.domain.machine.pause_settings import UPGRADE_PAUSE_REASON
from functions.domain.objects.resources import MODE_TAG
from tests.faults.helpers.operator_actions import (
    alerts_in_status,
    change_group,
    come_back_after,
    command,
)
from tests.faults.helpers.restores import ASK, MINUTE, Cluster
from tests.model.builders import CLUSTER
from tests.model.worlds import CONTROL_PLANES


@pytest.mark.parametrize("subject", [CLUSTER, CONTROL_PLANES])
def test_snapshots_go_on_during_a_pause(subject):
    cluster = Cluster.of(1, ASK)
    command(cluster, do="pause", of=subject, minutes=72 * 60, reason="holidays")
    come_back_after(cluster, timedelta(days=2))
    assert (len(set(cluster.world.snapshots)), cluster.alerts) == (2, [])


@pytest.mark.parametrize("component", [API_SERVER, ETCD])
def test_a_new_minor_version_gets_a_snapshot_at_once(component):
    cluster = Cluster.of(3, ASK)
    world = cluster.world
    saved = world.snapshot_details[world.snapshots[0][1]].versions
    assert saved
    running = {API_SERVER: saved.kubernetes, ETCD: saved.etcd}
    world.running_minors = {name: version.rpartition(".")[0] for name, version in running.items()}
    cluster.run(6 * MINUTE)
    assert len(set(world.snapshots)) == 1
    world.running_minors[component] += "0"
    cluster.run(2 * MINUTE)
    assert len(set(world.snapshots)) == 2


@pytest.mark.parametrize(("mode", "alerts"), [("observe", ["snapshot-overdue"]), ("heal", [])])
def test_an_alert_follows_after_two_intervals_without_a_snapshot(mode, alerts):
    cluster = Cluster.of(1, ASK)
    change_group(cluster, tags={MODE_TAG: mode})
    cluster.run(115 * MINUTE)
    assert cluster.alerts == []
    cluster.run(6 * MINUTE)
    assert cluster.alerts == alerts_in_status(cluster) == alerts


@pytest.mark.parametrize(
    ("reason", "alerts"), [(UPGRADE_PAUSE_REASON, ["upgrade-unfinished"]), ("a test", [])]
)
def test_an_upgrade_whose_pause_runs_out_causes_an_alert(reason, alerts):
    cluster = Cluster.of(1, ASK)
    command(cluster, do="pause", minutes=35, reason=reason)
    cluster.run(34 * MINUTE)
    assert cluster.alerts == []
    cluster.run(32 * MINUTE)
    assert cluster.alerts == alerts_in_status(cluster) == alerts
    command(cluster, do="resume")
    assert alerts_in_status(cluster) == []
