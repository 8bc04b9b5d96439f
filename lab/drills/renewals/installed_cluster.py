"""A drill in which Regrow renews the workers of a cluster that plain kubeadm has made."""

from __future__ import annotations

from lab import plain
from lab.drills.existing_clusters.install import ExistingDrill, install, uninstall
from lab.drills.renewals.worker_renewal import judge_image, judge_tidy, new_image, stored_renewal
from regrow.checks.findings import Finding, judge_none


def renew_after_installing(drill: ExistingDrill) -> None:
    """The group follows `$Latest`, and its workers join by their own script."""
    cluster = drill.cluster
    install(drill)
    drill.regrow("heal", plain.GROUP, "--yes")
    old = set(drill.workers())
    old_nodes = {drill.node_of(worker) for worker in old}
    image = new_image(cluster, plain.GROUP)
    cluster.client("ec2").create_launch_template_version(
        LaunchTemplateName=plain.GROUP, SourceVersion="1", LaunchTemplateData={"ImageId": image}
    )

    said = drill.regrow("renew", plain.GROUP, "--yes", may_fail=True)
    is_refused = "--hold-launches" in said and set(drill.workers()) == old
    promise = "without a launch hook, nothing is renewed and the command says what to do"
    drill.findings.append(Finding(promise, is_refused, said.strip().splitlines()[-1]))

    drill.regrow("heal", plain.GROUP, "--hold-launches", "--yes")
    drill.regrow("renew", plain.GROUP, "--yes")
    drill.check("an old worker is gone", lambda: not old <= set(drill.workers()))
    drill.check(
        "the renewal is finished",
        lambda: stored_renewal(cluster, plain.GROUP).get("stage") == "finished",
    )
    drill.findings.append(judge_image(cluster, plain.GROUP, image))
    drill.check("the new workers have joined by their own script", drill.is_whole)
    drill.check("all pods are Ready", drill.pods_ready)
    drill.check("nothing of the renewal is left", lambda: judge_tidy(cluster, plain.GROUP).kept)
    drill.findings.append(judge_none("the old Nodes are gone", old_nodes & set(drill.nodes())))
    uninstall(drill)
