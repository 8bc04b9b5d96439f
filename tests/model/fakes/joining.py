"""The fake of the functions `mint` and `approve`."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.etcd.ended_joins import revoked_before_expiry
from functions.domain.objects.join_records import Approval, JoinState
from functions.domain.objects.resources import (
    STANDALONE,
    GroupInstance,
    InstanceId,
    InstanceState,
    Role,
)
from functions.reconcile.ports import JoinResult
from tests.model.builders import SETTINGS, join
from tests.model.fakes.service import FakeService

# A token is renewed this long before it expires.
TOKEN_RENEWED = timedelta(minutes=1)


class FakeJoining(FakeService):
    """A fake that mints tokens for machines that Auto Scaling launches and that have no Node.

    For any other machine, it revokes the token that the machine had.
    """

    def mint(self, instance: InstanceId) -> JoinResult:
        with self.call("mint") as world:
            record = world.joins.get(instance)
            if reason := world.refused.get(instance):
                return JoinResult("refused", reason)
            if self._may_join(instance):
                if (
                    record
                    and record.is_open
                    and world.now + TOKEN_RENEWED < record.token_expires_at
                ):
                    return JoinResult("is_minted", "it has its token")
                if wait := self._not_its_turn(instance):
                    return JoinResult("held", wait)
                launched_at = world.instances[instance].launched_at
                group = world.group_of(instance).name if world.member(instance) else STANDALONE
                role = world.role_of(instance) or Role.WORKER
                world.joins[instance] = join(
                    instance, issued_at=world.now, launched_at=launched_at, group=group, role=role
                )
                world.disks.tokens.add(instance)
                # If a record exists, this call only renews the token of the same launch.
                if record is None:
                    world.did("mint", instance, machine=None)
                return JoinResult("minted", "it may join")
            if record and record.is_open:
                world.joins[instance] = replace(
                    record, state=JoinState.ENDED, end_reason="it is over"
                )
                world.disks.tokens.discard(instance)
                world.did("revoke", instance, machine=None)
                return JoinResult("revoked", "it may not join, or has")
            return JoinResult("nothing", "it has nothing to join with")

    def revoke_again(self) -> JoinResult:
        with self.call("revoke_again") as world:
            ended = revoked_before_expiry(world.joins.values(), world.now)
            world.disks.tokens -= {record.instance for record in ended}
            return JoinResult("revoked", "no ended join has a valid token")

    def check_cluster(self, role: Role) -> JoinResult:
        with self.call("check_cluster") as world:
            reason = world.refused_roles.get(role)
            return JoinResult("refused", reason) if reason else JoinResult("nothing", "it may")

    def approve(self, instance: InstanceId | None) -> JoinResult:
        may_have_asked = instance is not None and instance not in self.world.mute
        with self.call("approve", int(may_have_asked)) as world:
            pending = [
                one
                for one, seen in world.approvals.items()
                if seen.client_approved_at and not seen.serving_approved_at
            ]
            asking = [one for one in pending if one in world.nodes] if instance is None else []
            for one in asking:
                world.approvals[one] = replace(world.approvals[one], serving_approved_at=world.now)
                world.did("approve", one, machine=None)
            record = world.joins.get(instance) if instance else None
            if record is None or instance is None:
                return JoinResult("approved" if asking else "nothing", "what is pending")
            there = world.approvals.get(instance) or Approval(instance, record.launched_at)
            if world.is_control_plane(instance) and not any(
                one.name == instance for one in world.etcd.values()
            ):
                return JoinResult("nothing", "kubeadm has it join etcd first")
            if instance in world.mute or (
                instance in world.stuck and not world.is_control_plane(instance)
            ):
                return JoinResult("nothing", "it never asks")
            if (
                record.is_open
                and there.client_approved_at is None
                and world.now >= record.token_expires_at
            ):
                return JoinResult("denied", "its token is over")
            if record.is_open and there.client_approved_at is None:
                world.approvals[instance] = replace(there, client_approved_at=world.now)
            elif (
                instance in world.nodes
                and there.client_approved_at
                and there.serving_approved_at is None
            ):
                world.approvals[instance] = replace(there, serving_approved_at=world.now)
            else:
                return JoinResult("nothing", "no request is pending")
            world.did("approve", instance, machine=None)
            return JoinResult("approved", "it asked as it must")

    def _may_join(self, instance: InstanceId) -> bool:
        machine = self.world.instances.get(instance)
        listed = any(
            there and (there.pending or there.in_service) for there in self._members(instance)
        )
        runs = machine is not None and machine.state in (
            InstanceState.PENDING,
            InstanceState.RUNNING,
        )
        began_at = machine.launched_at if machine else self.world.now
        if self.world.is_control_plane(instance):
            record = self.world.joins.get(instance)
            began_at = record.issued_at if record else self.world.now
        until = began_at + SETTINGS.join_deadline
        own = self.world.admissions.get(instance) or self.world.admission
        if own and own.matches(instance, machine.launched_at if machine else self.world.now):
            until = own.extended(self.world.now).deadline
        in_time = self.world.now < until
        if (
            machine
            and machine.group is None
            and (invitation := self.world.invitations.get(instance))
        ):
            listed = in_time = invitation.is_valid_for(machine.launched_at, self.world.now)
        found = self.world.approvals.get(instance)
        convicted = found is not None and found.denial_reason is not None
        return listed and runs and in_time and not convicted and instance not in self.world.nodes

    def _not_its_turn(self, instance: InstanceId) -> str | None:
        world = self.world
        if not world.is_control_plane(instance):
            return None
        if (
            world.admission is None
            or world.admission.instance != instance
            or world.admission.deadline <= world.now
        ):
            return "it is not admitted"
        joining = [
            one for one in world.joins.values() if one.is_open and one.role is Role.CONTROL_PLANE
        ]
        others = [one for one in joining if one.instance != instance]
        return f"{others[0].instance} is joining" if others else None

    def _members(self, instance: InstanceId) -> list[GroupInstance | None]:
        return [group.member(instance) for group in self.world.groups.values()]
