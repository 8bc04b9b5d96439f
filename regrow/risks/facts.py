"""What `regrow risks` knows about a cluster. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field

from functions.domain.disruption.volumes import Volume
from functions.domain.objects.pod_needs import AntiAffinity
from functions.domain.objects.resources import Node, Pod
from functions.domain.objects.workload import Workload
from regrow.risks.answer import BlockerCause, Topic


@dataclass(frozen=True)
class Spread:
    """A topology spread constraint with DoNotSchedule. `term` has its key and selects its pods.

    `honors_selectors` and `honors_taints` are its nodeAffinityPolicy and its nodeTaintsPolicy.
    """

    term: AntiAffinity
    max_skew: int
    min_domains: int = 1
    honors_selectors: bool = True
    honors_taints: bool = False


@dataclass(frozen=True)
class Refusal:
    """Why a drain would not evict a pod now. `names` are those of its PDBs, or an annotation."""

    cause: BlockerCause
    names: tuple[str, ...]


@dataclass(frozen=True)
class Facts:
    """One reading of a cluster.

    - `pods`: those that are on one of the `nodes`, and have neither finished nor begun to end.
    - `zones`: the zone of each Node that has a known one.
    - `volumes`: None if they could not be read.
    - `spreads`, `affinities` and `refusals`: by the uid of each pod that has any. An affinity is
      the pod's only required term of affinity to other pods.
    - `unjudged`: the workloads with a rule that Regrow does not judge.
    - `unread`: the error of each read that has failed.
    """

    nodes: tuple[Node, ...]
    pods: tuple[Pod, ...]
    zones: Mapping[str, str] = field(default_factory=dict)
    volumes: tuple[Volume, ...] | None = ()
    spreads: Mapping[str, tuple[Spread, ...]] = field(default_factory=dict)
    affinities: Mapping[str, AntiAffinity] = field(default_factory=dict)
    refusals: Mapping[str, Refusal] = field(default_factory=dict)
    unjudged: Mapping[Topic, Set[Workload]] = field(default_factory=dict)
    unread: Mapping[Topic, str] = field(default_factory=dict)
