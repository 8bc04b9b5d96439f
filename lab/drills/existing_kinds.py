"""The list of drills that begin without Regrow."""

from __future__ import annotations

from functools import partial

from lab import plain
from lab.drills.existing_clusters import from_release
from lab.drills.existing_clusters.from_nth import move_from_the_handler
from lab.drills.existing_clusters.install import ExistingKind, heal_and_remove, reuse_the_address
from lab.drills.existing_clusters.observe import observe_only
from lab.drills.existing_clusters.own_certificates import renew_when_allowed
from lab.drills.existing_clusters.own_cluster import (
    one_control_plane,
    play_scenes,
    three_control_planes,
)
from lab.drills.existing_clusters.own_control_planes import lose_control_planes
from lab.drills.existing_clusters.own_expired_token import (
    refresh_three,
    renew_the_only_one,
    save_the_last_voter,
)
from lab.drills.existing_clusters.own_no_survivor import rebuild_by_hand
from lab.drills.existing_clusters.own_quorum_lost import lose_the_quorum
from lab.drills.existing_clusters.own_stale_survivor import restore_beside_a_newer_snapshot
from lab.drills.existing_clusters.own_terminating import restore_on_a_terminating_survivor
from lab.drills.existing_clusters.secure_joins import secure_the_joins
from lab.drills.existing_clusters.terraform import cluster_with_opentofu, install_with_opentofu
from lab.drills.helpers import cluster_file
from lab.drills.helpers.termination_handler import cluster_for_the_handler
from lab.drills.installing import trial
from lab.drills.installing.ecr import pull_from_ecr
from lab.drills.installing.from_nothing import create_use_and_destroy, empty_account
from lab.drills.installing.options import change_options
from lab.drills.installing.pod_roles import give_roles, world_for_pod_roles
from lab.drills.installing.real_boot import account_with_debian, create_and_strain
from lab.drills.installing.recipes import account_for_recipes, use_the_recipes
from lab.drills.renewals.installed_cluster import renew_after_installing
from lab.drills.restores.from_backup import destroy_and_bring_back, world_with_services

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
            "from-nth",
            "ten groups move from the Node Termination Handler to Regrow, and scale in meanwhile",
            "four commands are enough, each scale-in is drained, and only Regrow's hooks are left",
            move_from_the_handler,
            cluster_for_the_handler,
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
            "from-release-installed",
            "the newest release is installed on such a cluster, and this version upgrades it",
            "the changelog's steps lead to a healthy cluster, in which a worker heals",
            from_release.upgrade_installed,
            partial(from_release.with_release, partial(plain.up, workers=2)),
        ),
        ExistingKind(
            "from-release-protected",
            "the newest release heals three such control planes, and this version upgrades it",
            "the changelog's steps lead to a healthy cluster, in which a control plane heals",
            partial(play_scenes, scenes=from_release.upgrade_protected),
            partial(from_release.with_release, three_control_planes),
        ),
        ExistingKind(
            "from-release-terraform",
            "OpenTofu applies the module of the newest release, and then that of this version",
            "the changelog's steps lead to a healthy cluster and an empty plan, and a worker heals",
            from_release.upgrade_with_opentofu,
            partial(from_release.with_release, cluster_with_opentofu),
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
            "own-renew-one",
            "the only control plane of such a cluster is renewed, at first with an expired token",
            "Regrow ends it only after a second one has joined, and no confirmed write is lost",
            partial(play_scenes, scenes=renew_the_only_one),
            one_control_plane,
        ),
        ExistingKind(
            "own-refresh",
            "the operator starts an instance refresh of three control planes with an expired token",
            "Regrow suspends the refresh until a successor joins, so two or more always serve",
            partial(play_scenes, scenes=refresh_three),
            three_control_planes,
        ),
        ExistingKind(
            "own-stale-survivor",
            "one etcd member stops before a snapshot; then the other two control planes die",
            "`regrow restore` shows the age of both, and restores the snapshot",
            partial(play_scenes, scenes=restore_beside_a_newer_snapshot),
            three_control_planes,
        ),
        ExistingKind(
            "own-no-survivor",
            "all three control planes of such a cluster die, and the operator follows the run-book",
            "its commands bring back the snapshot, and Regrow then completes the cluster",
            partial(play_scenes, scenes=rebuild_by_hand),
            three_control_planes,
        ),
        ExistingKind(
            "own-terminating",
            "two control planes of such a cluster die, and their group terminates the third",
            "`regrow restore` brings etcd back there, and new control planes take over in time",
            partial(play_scenes, scenes=restore_on_a_terminating_survivor),
            three_control_planes,
        ),
        ExistingKind(
            "own-last-voter",
            "the only control plane of such a cluster is terminated by its group during a pause",
            "an alert comes, and the run-book saves the cluster in spite of an expired token",
            partial(play_scenes, scenes=save_the_last_voter),
            one_control_plane,
        ),
        ExistingKind(
            "own-certificates",
            "a certificate of the only control plane of such a cluster has 50 days left",
            "Regrow warns, and renews it in place this early only after the owner has asked for it",
            partial(play_scenes, scenes=renew_when_allowed),
            one_control_plane,
        ),
        ExistingKind(
            "from-nothing",
            "an installed package runs init, create and connect in an empty account",
            "a Service answers by its name, a worker heals, and destroy names all that stays",
            create_use_and_destroy,
            empty_account,
        ),
        ExistingKind(
            "from-backup",
            "a cluster is destroyed, and `regrow create --from-backup` gives it a new address",
            "a Deployment, a Secret and a volume return, and the cluster heals again",
            destroy_and_bring_back,
            world_with_services,
        ),
        ExistingKind(
            "from-backup-three",
            "the same with three control planes",
            "two of them join the restored one, and the cluster heals again",
            partial(destroy_and_bring_back, control_planes=3),
            world_with_services,
        ),
        ExistingKind(
            "options",
            "options of the kubelet and the API server change, once with a wrong flag",
            "they arrive by renewal and outlast upgrade and restore, and etcd keeps its quorum",
            change_options,
            cluster_file.empty,
        ),
        ExistingKind(
            "pod-roles",
            "a running cluster gets roles for pods, and then loses its only control plane",
            "a pod gets its own role and no other, and all tokens work through both renewals",
            give_roles,
            world_for_pod_roles,
        ),
        ExistingKind(
            "ecr",
            "two pods name images in ECR",
            "the kubelet pulls a listed repository, and no other",
            pull_from_ecr,
            cluster_file.empty,
        ),
        ExistingKind(
            "recipes",
            "a new user pastes the four recipes of the manual into the file of `regrow init`",
            "a pod gets a volume and a load balancer, `kubectl top` works, and destroy names both",
            use_the_recipes,
            account_for_recipes,
        ),
        ExistingKind(
            "real-boot",
            "`regrow create` builds an image of Debian, which boots with systemd and cloud-init",
            "Regrow's units and settings run pods, and a Node outlasts a pod that takes all memory",
            create_and_strain,
            account_with_debian,
        ),
        ExistingKind(
            "trial",
            "an installed package runs `regrow trial` in an account with foreign resources",
            "every scene passes, and the account is as before",
            trial.play_every_scene,
            trial.account_for_trial,
        ),
        ExistingKind(
            "trial-stopped",
            "`regrow trial` gets Ctrl-C in its second scene",
            "only the first scene counts as passed, and the account is as before",
            trial.interrupt,
            trial.account_for_trial,
        ),
        ExistingKind(
            "trial-killed",
            "`regrow trial` is killed during the creation",
            "its function removes all that costs money",
            trial.kill_during_the_creation,
            trial.account_for_trial,
        ),
        ExistingKind(
            "trial-refused",
            "AWS FIS refuses `regrow trial`, and then Regrow loses a right",
            "the Spot scene is not tried, and the report names the right",
            trial.refuse_fis_and_a_right,
            trial.account_for_trial,
        ),
    )
}
