"""The actions on a control plane with Regrow's image. `action_calls` reads their arguments."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path

from .base.machine import STATE_FOLDER
from .base.static_pods import StaticPods
from .base.this_machine import on_this_machine
from .calls.action_calls import INSTANCE_ARN, Action, Result, common_actions, main
from .calls.machine_services import MachineServices
from .configuration import API_PORT
from .etcd_data.backups import Authorities, configurations
from .etcd_data.etcd_members import Etcd
from .etcd_data.restore import Restore
from .etcd_data.restore_record import RecordFile
from .etcd_data.snapshots import Snapshots
from .joining.certificates import Certificates
from .joining.replacement import Replacement


def snapshot(bucket: str, key: str, folder: Path = STATE_FOLDER) -> Result:
    """Store a verified snapshot of this machine's etcd member in S3.

    The result has `bucket`, `key` and the size as `bytes`. It also has the snapshot's `hash`, its
    `revision` and its number of `keys`. Raises NodeError if the snapshot is damaged or empty.

    It also has what `Snapshots.describe` returns.
    """
    machine, api = on_this_machine()
    snapshots = Snapshots(Etcd(), api, folder)
    taken = snapshots.take(bucket, key)
    read = partial(configurations, f"https://{machine.identity.address}:{API_PORT}")
    return {**taken, **snapshots.describe(taken, machine, Authorities(), read)}


def back_up_authorities(kms_key: str) -> Result:
    machine, api = on_this_machine()
    return {"authorities": Authorities().back_up(machine, api, kms_key)}


def upload_certificates(instance_arn: str) -> Result:
    """Let the joining control plane `instance_arn` fetch the cluster's authorities.

    The result says when the upload expires, as `expires_at`. An earlier upload is deleted first,
    also if it was for another instance.
    """
    machine, api = on_this_machine()
    return Certificates().upload(machine, api, instance_arn)


def forget_certificates(instance_arn: str) -> Result:
    """Delete what `upload_certificates` has left for this instance.

    That is the key, the Secret with the certificates, and the token that owns the Secret. They may
    be gone already. In the result, `forgotten` says whether the Secret still existed.
    """
    machine, api = on_this_machine()
    return Certificates().forget(machine, api, instance_arn)


def restore() -> Restore:
    return Restore(RecordFile(), StaticPods(), Etcd, MachineServices(), Replacement())


ACTIONS = {
    **common_actions(Etcd, restore, snapshot, back_up_authorities),
    "upload-certificates": Action(
        "let this instance, and no other, read the cluster's authorities",
        upload_certificates,
        (("INSTANCE_ARN", INSTANCE_ARN),),
    ),
    "forget-certificates": Action(
        "delete that upload and its key", forget_certificates, (("INSTANCE_ARN", INSTANCE_ARN),)
    ),
}


if __name__ == "__main__":
    sys.exit(main(ACTIONS, sys.argv[1:]))
