"""Find which of thousands of label selectors select a pod, without trying each. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping

from functions.domain.objects.node_selectors import Requirement
from functions.domain.objects.pod_needs import AntiAffinity

_Label = tuple[str, str]


class LabelIndex:
    """Files each term under its namespaces, and under the rarest label that it asks for."""

    def __init__(self, terms: Iterable[AntiAffinity]) -> None:
        distinct = dict.fromkeys(terms)
        uses = Counter(one for term in distinct for one in _asking(term))
        self._filed: defaultdict[str | None, defaultdict[_Label | None, list[AntiAffinity]]]
        self._filed = defaultdict(lambda: defaultdict(list))
        for term in distinct:
            rarest = min(_asking(term), key=uses.__getitem__, default=None)
            labels = {(rarest.key, value) for value in rarest.values} if rarest else [None]
            for namespace in term.namespaces or [None]:
                for label in labels:
                    self._filed[namespace][label].append(term)

    def selecting(self, namespace: str, labels: Mapping[str, str]) -> list[AntiAffinity]:
        return [
            term
            for filed in filter(None, map(self._filed.get, (namespace, None)))
            for label in (None, *labels.items())
            for term in filed.get(label, ())
            if term.selects(namespace, labels)
        ]


def _asking(term: AntiAffinity) -> list[Requirement]:
    return [one for one in term.selector if one.operator == "In"]
