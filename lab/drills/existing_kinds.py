"""The list of drills that begin without Regrow."""

from __future__ import annotations

from lab.drills.existing import ExistingKind, heal_and_remove, reuse_the_address
from lab.drills.from_nothing import create_use_and_destroy, empty_account
from lab.drills.observing import observe_only
from lab.drills.own_cluster import three_control_planes
from lab.drills.own_control_planes import lose_control_planes
from lab.drills.own_quorum_lost import lose_the_quorum
from lab.drills.renewing_installed import renew_after_installing
from lab.drills.securing import secure_the_joins
from lab.drills.terraform import cluster_with_opentofu, install_with_opentofu

KINDS = {
    kind.name: kind
    for kind in (
        ExistingKind(
            "observed",
            "Regrow observes an existing cluster; workers are killed, scaled in and interrupted",
            "Regrow changes nothing, and says what it would have done",
            observe_only,
        ),
        ExistingKind(
            "own-join",
            "Regrow is installed on such a cluster, heals a group, and is removed",
            "pods run elsewhere, the successor joins by its own script, and only logs are left",
            heal_and_remove,
        ),
        ExistingKind(
            "same-address",
            "a worker of such a cluster dies, and AWS gives its address to its successor",
            "Regrow leaves the Node alone that the successor has taken over",
            reuse_the_address,
        ),
        ExistingKind(
            "secure-joins",
            "Regrow takes over who joins such a cluster, and a worker is launched at each step",
            "each of them joins, the way back works, and kubeadm's token is refused at the end",
            secure_the_joins,
        ),
        ExistingKind(
            "renew-installed",
            "the workers of such a cluster get a new image, and the operator runs `regrow renew`",
            "Regrow renews them once their group has both hooks, and only logs are left",
            renew_after_installing,
        ),
        ExistingKind(
            "terraform",
            "OpenTofu installs Regrow on such a cluster, upgrades it, and destroys it",
            "a worker heals, the next plan is empty, and only logs are left",
            install_with_opentofu,
            cluster_with_opentofu,
        ),
        ExistingKind(
            "own-control-planes",
            "such a cluster loses control planes in four ways with Regrow, and one without it",
            "a replacement votes within 90 s and no write is lost; without Regrow, it never joins",
            lose_control_planes,
            three_control_planes,
        ),
        ExistingKind(
            "own-quorum-lost",
            "`protect` and `heal` are killed at each step; then two of three control planes die",
            "a snapshot can be restored, and only `regrow restore` brings the cluster back",
            lose_the_quorum,
            three_control_planes,
        ),
        ExistingKind(
            "from-nothing",
            "an installed package runs init, create and connect in an empty account",
            "a Service answers by its name, a worker heals, and destroy names all that stays",
            create_use_and_destroy,
            empty_account,
        ),
    )
}
