"""Give a machine of the model a local volume."""

from functions.domain.disruption.volumes import Volume
from functions.domain.objects.node_selectors import NAME_FIELD, NodeSelector, Requirement


def local_volume(node_name, claim="db/data-0"):
    return Volume(claim, NodeSelector(((Requirement(NAME_FIELD, "In", (node_name,)),),)))
