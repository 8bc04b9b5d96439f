"""Read what a restore would need from AWS. This changes nothing, and asks no machine."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime
from functools import partial

from functions.control_planes.restore.obstacles import Readiness
from functions.control_planes.restore.restore_decision import snapshot_blocker
from functions.control_planes.stored_snapshots import offered_snapshots
from functions.domain.disruption.outdated import Launches
from functions.domain.etcd.members import StoredSnapshot
from functions.domain.machine.facts import read_or_unknown
from functions.domain.objects.resources import Group, Role
from functions.reconcile.ports import Ports
from functions.settings import Settings


def has_restores(groups: Iterable[Group], settings: Settings) -> bool:
    has_group = any(group.role is Role.CONTROL_PLANE for group in groups)
    return settings.policy.is_protected or (has_group and not settings.api_server)


def read_readiness(
    all_groups: Iterable[Group],
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
    snapshot: StoredSnapshot | None = None,
) -> Readiness:
    """`snapshot` replaces Regrow's own choice. Only a failure of the table raises an error."""
    groups = tuple(group for group in all_groups if group.role is Role.CONTROL_PLANE)
    last, rehearsals = ports.store.restore(), ports.store.rehearsals()
    passed_over = (*(last.passed_over if last else ()), *rehearsals.passed_over)
    if snapshot is None:
        offered = offered_snapshots(ports.store, passed_over, now).snapshots
        snapshot = min(offered, key=lambda one: bool(snapshot_blocker(one)), default=None)
    ready = Readiness(groups, snapshot, rehearsals, passed_over)
    backups, key = ports.backups, settings.authorities_key
    with ports.thread_pool(3) as pool:
        is_stored = pool.submit(
            read_or_unknown, lambda: backups.has(snapshot) if snapshot else None
        )
        authorities = pool.submit(
            read_or_unknown, lambda: backups.saved_authorities() if key else None
        )
        key_state = pool.submit(read_or_unknown, lambda: backups.key_state(key) if key else None)
        if not settings.policy.is_protected:
            ready = _with_launches(ready, ports)
        elif stored := ports.store.membership():
            ready = replace(ready, voters=sum(member.voter for member in stored.members))
    return replace(
        ready,
        is_stored=is_stored.result(),
        authorities=authorities.result(),
        key_state=key_state.result(),
    )


def _with_launches(ready: Readiness, ports: Ports) -> Readiness:
    if read_or_unknown(ports.backups.first_control_plane) is None:
        return replace(ready, is_initialised=False)
    launches = {
        group.name: read_or_unknown(partial(ports.launch_templates.launches, group))
        for group in ready.groups
    }
    ids = {image for one in launches.values() if isinstance(one, Launches) for image in one.images}
    images = {image: read_or_unknown(partial(ports.ec2.image_tags, image)) for image in sorted(ids)}
    return replace(ready, launches=launches, images=images)
