"""The scenes of a trial, in their order."""

from regrow.trial import control_planes, groups, load_balancer, network_policy, volume, workers
from regrow.trial.scene import Script

# The restores come early, so that a trial that meets its deadline has still shown them.
SCRIPTS = (
    Script("worker", "`regrow drill` terminates a worker", 7, workers.lose_a_worker),
    Script(
        "control-plane",
        "the leader of etcd is terminated",
        10,
        control_planes.lose_the_leader,
        control_planes=3,
    ),
    Script(
        "quorum-lost",
        "two control planes are stopped",
        12,
        control_planes.stop_two,
        control_planes=3,
        # Their replacements may run when Regrow starts them again.
        extra_machines=2,
    ),
    Script("all-lost", "all control planes are terminated", 20, control_planes.lose_all, workers=1),
    Script("network-policy", "a NetworkPolicy guards a pod", 2, network_policy.guard_a_pod),
    Script("stopped", "a worker is stopped", 7, workers.stop_a_worker, workers=1),
    Script(
        "silent-host",
        "a worker's network interface goes down",
        10,
        workers.silence_a_worker,
        extra_machines=1,
    ),
    Script("scale-in", "the group shrinks by one worker", 5, workers.scale_in),
    # Spot instances have a quota of their own.
    Script("spot", "AWS FIS interrupts a Spot worker", 8, workers.interrupt_a_spot_worker),
    Script(
        "volume", "a pod with a role and an EBS volume loses its worker", 8, volume.move_a_volume
    ),
    Script(
        "zonal-shift",
        "the workers are shifted away from a zone",
        4,
        groups.shift_a_zone,
        extra_machines=1,
    ),
    Script(
        "renew",
        "a renewal of the workers is stopped and begun again",
        14,
        groups.renew_workers,
        extra_machines=3,
    ),
    Script(
        "deregistration",
        "a control plane leaves the API's load balancer",
        5,
        load_balancer.deregister_a_target,
        control_planes=3,
    ),
)
