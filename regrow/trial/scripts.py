"""The scenes of a trial, in their order."""

from regrow.trial import control_planes, groups, volume, workers
from regrow.trial.scene import Script

SCRIPTS = (
    Script("worker", "`regrow drill` terminates a worker", 4, workers.lose_a_worker),
    Script("stopped", "a worker is stopped", 4, workers.stop_a_worker),
    Script("silent-host", "a worker's network interface goes down", 6, workers.silence_a_worker),
    Script("scale-in", "the group shrinks by one worker", 2, workers.scale_in),
    Script("spot", "AWS FIS interrupts a Spot worker", 4, workers.interrupt_a_spot_worker),
    Script(
        "volume", "a pod with a role and an EBS volume loses its worker", 6, volume.move_a_volume
    ),
    Script("zonal-shift", "the workers are shifted away from a zone", 4, groups.shift_a_zone),
    Script("renew", "a renewal of the workers is stopped and begun again", 6, groups.renew_workers),
    Script("control-plane", "the leader of etcd is terminated", 6, control_planes.lose_the_leader),
    Script("quorum-lost", "two control planes are stopped", 6, control_planes.stop_two),
    Script("all-lost", "all control planes are terminated", 12, control_planes.lose_all),
)
