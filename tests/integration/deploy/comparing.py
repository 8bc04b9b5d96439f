"""The entries of `regrow diff`, without those of the image and the functions."""

import time

from regrow.cluster.create import differences
from regrow.cluster.create.checking import check
from regrow.cluster.create.previewing import entries_of


def compared(spec, session):
    checked = check(spec, session, print)
    return entries_of(
        [
            *differences.of_stacks(spec, checked, session),
            *differences.of_groups(spec, session),
            *differences.of_pod_roles(spec, checked, session, time.sleep),
            *differences.of_manifests(spec, checked, session, time.sleep, of_pod_network=True),
        ]
    )
