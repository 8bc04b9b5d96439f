"""The words that describe the steps of a plan to the operator.

Programs read the names of the steps, so the names never change.
"""

from __future__ import annotations

from collections.abc import Mapping

STEPS: Mapping[str, str] = {
    "Cordon": "cordon the Node",
    "Fence": "taint the Node out of service",
    "Restore": "uncordon the Node",
    "DeletePods": "delete its pods, so that they start elsewhere",
    "Evict": "evict its pods",
    "DeleteOverdue": "delete the pods that are left",
    "LeaveLoadBalancers": "deregister it from its load balancers",
    "JoinLoadBalancers": "register it with its load balancers",
    "AwaitDetach": "wait until its volumes are detached",
    "DeleteNode": "delete the Node",
    "CompleteHook": "let Auto Scaling continue",
    "Release": "report that the time for the drain is over",
    "Mint": "issue a join token",
    "Revoke": "revoke its join token",
    "Approve": "approve its certificates",
    "GiveUpLaunch": "report the failed launch",
    "Admit": "admit it to etcd",
    "UploadCertificates": "upload the certificates for its join",
    "ForgetCertificates": "delete the certificates of its join",
    "TakeSnapshot": "take a snapshot of etcd",
    "MoveLeader": "move the leadership of etcd",
    "RemoveMember": "remove its etcd member",
    "AwaitQuorum": "wait until etcd can spare it",
    "SuspendLaunch": "suspend launches of its group",
    "TellUnreplaced": "report that no replacement came",
    "RestartService": "restart its kubelet or containerd",
    "Reboot": "reboot it",
    "Replace": "replace it",
    "TellDoubt": "report that it cannot be repaired",
}
"""Steps that change something. Regrow's own records are left out."""
