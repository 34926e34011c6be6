"""Decides whether a node matches a pod's node selector and node affinity, and whether a pod waits for one."""

from collections.abc import Iterable, Mapping
from typing import Protocol

from orchestra.pb import core

# The reason of the event that names the node which is nearest to fitting a pod.
NEAREST_NODE = "NearestNode"


class Labelled(Protocol):
    """A node's metadata, or the scheduler's view of the node."""

    @property
    def name(self) -> str: ...
    @property
    def labels(self) -> Mapping[str, str]: ...


def selects_node(spec: core.PodSpec, node: core.Node) -> bool:
    """Whether a node matches a pod's nodeName, nodeSelector and required node affinity."""
    metadata = node.metadata
    return (
        spec.nodeName in ("", metadata.name)
        and all(metadata.labels.get(key) == value for key, value in spec.nodeSelector.items())
        and affinity_allows(spec.affinity.nodeAffinity, metadata)
    )


def affinity_allows(affinity: core.NodeAffinity, node: Labelled) -> bool:
    """Whether a node matches one of the required terms, or nothing is required."""
    if not affinity.HasField("requiredDuringSchedulingIgnoredDuringExecution"):
        return True
    terms = affinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms
    return any(term_matches(term, node) for term in terms)


def unplaced_message(pod: core.Pod) -> str:
    """Returns what is reported of a pod that waits for a node, because none fits or it is gated, or ""."""
    if pod.spec.nodeName or pod.metadata.HasField("deletionTimestamp"):
        return ""
    return next(
        (c.message for c in pod.status.conditions if (c.type, c.status) == ("PodScheduled", "False")), ""
    )


def pin(spec: core.PodSpec, node: str) -> None:
    """Replaces the required node affinity by one for a single node."""
    terms = spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms
    del terms[:]
    terms.add().matchFields.add(key="metadata.name", operator="In", values=[node])


def pinned_node(affinity: core.NodeAffinity) -> str:
    """The only node that an affinity allows by name, "" if it names none or several."""
    terms = affinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms
    for field in terms[0].matchFields if len(terms) == 1 else ():
        if (field.key, field.operator, len(field.values)) == ("metadata.name", "In", 1):
            return field.values[0]
    return ""


def term_matches(term: core.NodeSelectorTerm, node: Labelled) -> bool:
    """Whether a node matches all expressions and fields of a term. An empty term matches no node."""
    if not term.matchExpressions and not term.matchFields:
        return False
    return all(_holds(e.operator, e.values, node.labels.get(e.key)) for e in term.matchExpressions) and all(
        f.key == "metadata.name" and _holds(f.operator, f.values, node.name) for f in term.matchFields
    )


def _holds(operator: str, values: Iterable[str], found: str | None) -> bool:
    match operator:
        case "In":
            return found in set(values)
        case "NotIn":
            return found not in set(values)
        case "Exists":
            return found is not None
        case "DoesNotExist":
            return found is None
        case "Gt" | "Lt":
            return _compares(operator, found, list(values))
        case _:
            return False


def _compares(operator: str, found: str | None, values: list[str]) -> bool:
    try:
        left, right = int(found or ""), int(values[0])
    except (ValueError, IndexError):
        return False
    return left > right if operator == "Gt" else left < right
