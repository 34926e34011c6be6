"""Matches nodes against a pod's node selector and node affinity, and reads why a pod is still unscheduled."""

import copy
import re
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Protocol

from orchestra.pb import core

# The reason of an Event that Orchestra adds to an unschedulable pod, to name the node that it almost fits on.
NEAREST_NODE_EVENT_REASON = "NearestNode"
HOSTNAME_LABEL = "kubernetes.io/hostname"
# An integer for the operators Gt and Lt. Python's `int` is too lenient: it accepts `1_0`, which Kubernetes
# rejects.
_INTEGER = re.compile(r"[+-]?[0-9]{1,19}")


class LabelledNode(Protocol):
    """A node's name and labels. Both ObjectMeta and the scheduler's record of a node provide them."""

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


def _node_requirements(spec: core.PodSpec) -> Iterator[core.NodeSelectorRequirement]:
    for term in spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms:
        for each in (*term.matchExpressions, *term.matchFields):
            if each.key in (HOSTNAME_LABEL, "metadata.name") and each.operator == "In":
                yield each


def named_nodes(spec: core.PodSpec) -> set[str]:
    """Returns the nodes that a pod's nodeName, nodeSelector and required node affinity ask for by name."""
    names = {name for each in _node_requirements(spec) for name in each.values}
    return {spec.nodeName, spec.nodeSelector.get(HOSTNAME_LABEL, ""), *names} - {""}


def replace_lost_nodes(spec: core.PodSpec, existing: Container[str], node: str) -> None:
    """Makes each constraint that names only nodes which no longer exist name `node` instead."""
    if spec.nodeName and spec.nodeName not in existing:
        spec.nodeName = node
    if spec.nodeSelector.get(HOSTNAME_LABEL, node) not in existing:
        spec.nodeSelector[HOSTNAME_LABEL] = node
    for each in _node_requirements(spec):
        if not any(name in existing for name in each.values):
            each.values[:] = [node]


def is_stranded(spec: core.PodSpec, existing: Container[str]) -> bool:
    """Whether a pod is bound or pinned to nodes that no longer exist."""
    named = named_nodes(spec)
    return bool(named) and not any(each in existing for each in named)


def successor_on(node: core.Node, pod: core.Pod, existing: Container[str]) -> core.Pod:
    """Returns a pod as it would be if `node` took the place of the lost nodes that it names."""
    if not is_stranded(pod.spec, existing):
        return pod
    successor = copy.deepcopy(pod)
    successor.spec.ClearField("nodeName")
    replace_lost_nodes(successor.spec, existing, node.metadata.name)
    return successor


def affinity_allows(affinity: core.NodeAffinity, node: LabelledNode) -> bool:
    """Whether a node matches one of the affinity's required terms. True if there is no required affinity."""
    if not affinity.HasField("requiredDuringSchedulingIgnoredDuringExecution"):
        return True
    terms = affinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms
    return any(term_matches(term, node) for term in terms)


def unscheduled_message(pod: core.Pod) -> str:
    """Returns the message of an unbound pod's PodScheduled=False condition, or "" if it has none.

    A pod that is being deleted also gives "".
    """
    if pod.spec.nodeName or pod.metadata.HasField("deletionTimestamp"):
        return ""
    return next(
        (c.message for c in pod.status.conditions if (c.type, c.status) == ("PodScheduled", "False")), ""
    )


def pin_to_node(spec: core.PodSpec, node: str) -> None:
    """Replaces the required node affinity with one that matches only the node of this name."""
    terms = spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms
    del terms[:]
    terms.add().matchFields.add(key="metadata.name", operator="In", values=[node])


def pinned_node(affinity: core.NodeAffinity) -> str:
    """Returns the name of the single node that an affinity requires, or "" if it has no such requirement."""
    terms = affinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms
    if len(terms) != 1:
        return ""
    for field in terms[0].matchFields:
        if (field.key, field.operator, len(field.values)) == ("metadata.name", "In", 1):
            return field.values[0]
    return ""


def term_matches(term: core.NodeSelectorTerm, node: LabelledNode) -> bool:
    """Whether a node matches all expressions and fields of a term. An empty term matches no node."""
    if not term.matchExpressions and not term.matchFields:
        return False
    for expression in term.matchExpressions:
        if not _satisfies(expression.operator, expression.values, node.labels.get(expression.key)):
            return False
    return all(
        field.key == "metadata.name" and _satisfies(field.operator, field.values, node.name)
        for field in term.matchFields
    )


def _satisfies(operator: str, values: Iterable[str], actual: str | None) -> bool:
    """Whether `actual`, a node's label value or name, satisfies a requirement. None is an absent label."""
    match operator:
        case "In":
            return actual in set(values)
        case "NotIn":
            return actual not in set(values)
        case "Exists":
            return actual is not None
        case "DoesNotExist":
            return actual is None
        case "Gt" | "Lt":
            return _compare_integers(operator, actual, list(values))
        case _:
            return False


def _compare_integers(operator: str, actual: str | None, values: list[str]) -> bool:
    if actual is None or not values or not (_INTEGER.fullmatch(actual) and _INTEGER.fullmatch(values[0])):
        return False
    left = int(actual)
    right = int(values[0])
    return left > right if operator == "Gt" else left < right


def node_of(pod: core.Pod) -> str:
    """Returns the node that a pod is bound to or is waiting to be bound to, or "" if there is none."""
    # A DaemonSet's pod that is not bound yet names its node in its node affinity.
    return pod.spec.nodeName or pinned_node(pod.spec.affinity.nodeAffinity)
