"""Describes why the scheduler's filters reject a node, with the amounts, taints, labels and pods involved.

The filters return only kube-scheduler's short messages, such as "Insufficient cpu". NodeExaminer recognizes
each message and adds the details, for `orchestra why` and for a pending pod's Event about its nearest node.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

from orchestra.control.home.applications import standing_in
from orchestra.control.scheduling.algorithm.cycle import RuleViolation, SchedulingCycle
from orchestra.control.scheduling.formatting import abbreviated_list, amount_text, count_text
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.placement_rules import SpreadConstraint
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.plugins import affinity, pod_affinity, spreading
from orchestra.control.scheduling.plugins.ports import conflicts
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT, UNREACHABLE_TAINT
from orchestra.objects.pods.placement import pinned_node, term_matches
from orchestra.pb import core

UNSCHEDULABLE_TAINT: Final = "node.kubernetes.io/unschedulable"
HOSTNAME: Final = "kubernetes.io/hostname"
# The `kind` of the reason for each message of the plugin InterPodAffinity.
_RULE_KINDS: Final = {
    pod_affinity.AFFINITY: "affinity",
    pod_affinity.ANTI_AFFINITY: "antiAffinity",
    pod_affinity.EXISTING_ANTI_AFFINITY: "existingAntiAffinity",
}
_OPERATORS: Final = {"In": "in", "NotIn": "notin", "Gt": ">", "Lt": "<"}
# A pod can ask for thousands of resources or ports. For each node, at most this many of the filters' messages
# are explained, each with at most this many reasons.
_REASONS_MAX: Final = 32


@dataclass(frozen=True, slots=True)
class RejectionReason:
    """One thing that keeps a pod off a node, such as a taint, or off all nodes, such as a scheduling gate."""

    # A category such as "resource", "taint", "label" or "spread", for the JSON output of `orchestra why`.
    kind: str
    # For a reason of one node, the words that follow the node's name, such as "is cordoned".
    text: str
    # The resource, taint, label requirement, port or topology key that the reason is about. For a filter's
    # message to which no details are added, the message itself.
    key: str = ""
    # The names of the pods that cause the rejection.
    pods: Sequence[str] = ()
    # For a resource, the amount that the pod requests and the amount that is free on the node.
    asked: int = 0
    free: int = 0

    @property
    def distance(self) -> float:
        """The fraction of the request that is missing, or 1 for a reason that is not about a resource."""
        return min(1, (self.asked - self.free) / self.asked) if self.asked else 1


def distance(reasons: Sequence[RejectionReason]) -> float:
    """Returns how far a node is from fitting. A node that lacks only a little of a resource is nearest."""
    return sum(reason.distance for reason in reasons)


def nearest_text(node: str, reasons: Sequence[RejectionReason]) -> str:
    """Returns a sentence, without a full stop, with a node's reasons and the pod's unmet requests."""
    asked = [amount_text(reason.key, reason.asked) for reason in reasons if reason.asked]
    texts = abbreviated_list([reason.text for reason in reasons])
    return f"{node} {texts}; the pod asks {abbreviated_list(asked)}" if asked else f"{node} {texts}"


def unmet_requirements(shape: PodShape, node: NodeView) -> list[core.NodeSelectorRequirement]:
    """Returns the requirements of the nodeSelector and of the node affinity that a node fails.

    Of the affinity's terms, which are alternatives, it uses the one with the fewest failed requirements.
    """
    found = [
        core.NodeSelectorRequirement(key=key, operator="In", values=[value])
        for key, value in shape.node_selector
        if node.labels.get(key) != value
    ]
    required = (shape.affinity or core.NodeAffinity()).requiredDuringSchedulingIgnoredDuringExecution
    unmet_by_term = []
    for term in required.nodeSelectorTerms:
        if not term.matchExpressions and not term.matchFields:
            continue
        unmet = [
            each
            for each in term.matchExpressions
            if not term_matches(core.NodeSelectorTerm(matchExpressions=[each]), node)
        ]
        unmet += [
            each
            for each in term.matchFields
            if not term_matches(core.NodeSelectorTerm(matchFields=[each]), node)
        ]
        unmet_by_term.append(unmet)
    return found + min(unmet_by_term, key=len, default=[])


def requirement_text(wanted: core.NodeSelectorRequirement) -> str:
    """Formats a requirement as in a label selector, such as `disk=ssd` or `zone in (a,b)`."""
    if wanted.operator not in _OPERATORS:
        return f"!{wanted.key}" if wanted.operator == "DoesNotExist" else wanted.key
    if len(wanted.values) == 1:
        sign = {"In": "=", "NotIn": "!="}.get(wanted.operator, _OPERATORS[wanted.operator])
        return f"{wanted.key}{sign}{wanted.values[0]}"
    return f"{wanted.key} {_OPERATORS[wanted.operator]} ({','.join(wanted.values)})"


class NodeExaminer:
    """Finds each node's reasons to reject one pod. It changes nothing, so it can use the scheduler's cache.

    name_of: returns the name of a pod by its uid. Pass None for a user who may see only this pod. The reasons
    then omit other pods' names and selectors, and the values of node labels.
    space: (needed bytes, free bytes) by node name, for the nodes that lack disk space for the pod's
    PersistentVolumeClaims.
    """

    def __init__(
        self,
        cycle: SchedulingCycle,
        shape: PodShape,
        name_of: Callable[[str], str] | None,
        space: Mapping[str, tuple[int, int]],
    ) -> None:
        self._space = space
        self._view = cycle.view
        self._cycle = cycle
        self._shape = shape
        self._name_of = name_of

    def candidates(self) -> list[NodeView]:
        """Returns all nodes, or only the node that the pod is pinned to, as a DaemonSet's pod is."""
        pinned = pinned_node(self._shape.affinity) if self._shape.affinity is not None else ""
        nodes = self._view.nodes
        return [nodes[pinned]] if pinned in nodes else list(nodes.values())

    def reasons(self, node: NodeView) -> list[RejectionReason]:
        """Returns the reasons why a node does not fit. A node that fits has none."""
        found: dict[str, RejectionReason] = {}
        for message in islice(self._cycle.rejection_reasons(self._shape, node), _REASONS_MAX):
            details = list(islice(self._details(message, node), _REASONS_MAX))
            for reason in details or [_generic_reason(message)]:
                found[reason.text] = reason
        # If this pod and another have anti-affinity to each other, as replicas often do, both rules reject
        # the node. Report only this pod's rule.
        reported = [(each.key, each.pods) for each in found.values() if each.kind == "antiAffinity"]
        return [
            r for r in found.values() if r.kind != "existingAntiAffinity" or (r.key, r.pods) not in reported
        ]

    def _details(self, message: str, node: NodeView) -> Iterator[RejectionReason]:
        """Yields the detailed reasons behind a filter's message, or none if there is nothing to add."""
        if message.startswith("Insufficient "):
            yield self._shortage(message.removeprefix("Insufficient "), node)
        elif message == "Too many pods":
            yield RejectionReason("pods", f"has {node.pod_count} pods and allows {node.pods_allowed}")
        elif message == "node(s) were unschedulable":
            yield _CORDONED
        elif message == "node(s) were not ready":
            yield _NOT_READY
        elif standing := standing_in(message):
            text = f"has a public address, and the pod stays at home because {standing.value}"
            yield RejectionReason("home", text)
        elif "untolerated taint" in message:
            yield from self._taints(node)
        elif message == affinity.REJECTION_REASON:
            yield from self._labels(node)
        elif "free storage" in message and node.name in self._space:
            yield _lack_of_space(*self._space[node.name])
        elif "free ports" in message:
            yield from self._ports(node)
        elif message in _RULE_KINDS or message.startswith(spreading.SKEWED):
            violations = self._cycle.violations(self._shape, node)
            yield from (self._rule(each) for each in violations if each.exclusion.reason == message)

    def _shortage(self, resource: str, node: NodeView) -> RejectionReason:
        asked = dict(self._shape.requests)[resource]
        allocatable = node.allocatable.get(resource, 0)
        free = allocatable - node.requested.get(resource, 0)
        text = f"has no {resource}"
        if allocatable:
            free_text = amount_text(resource, max(0, free), round_up=False)
            total_text = amount_text(resource, allocatable, round_up=False)
            missing_text = amount_text(resource, asked - free)
            text = f"lacks {missing_text} of {resource} ({free_text} of {total_text} free)"
        return RejectionReason("resource", text, resource, asked=asked, free=free)

    def _taints(self, node: NodeView) -> Iterator[RejectionReason]:
        for taint in node.taints:
            if taint.effect == "PreferNoSchedule" or self._shape.tolerates(taint):
                continue
            if taint.key in (NOT_READY_TAINT, UNREACHABLE_TAINT):
                yield _NOT_READY
            elif taint.key == UNSCHEDULABLE_TAINT:
                yield _CORDONED
            else:
                pair = f"{taint.key}={taint.value}" if taint.value else taint.key
                formatted = f"{pair}:{taint.effect}"
                yield RejectionReason("taint", f"has the taint {formatted}", formatted)

    def _labels(self, node: NodeView) -> Iterator[RejectionReason]:
        for wanted in unmet_requirements(self._shape, node):
            key = wanted.key
            formatted = requirement_text(wanted)
            if key == "metadata.name":
                text = f"has another name, and the pod wants {formatted}"
            elif wanted.operator == "Exists":
                text = f"has no label {key}, which the pod wants"
            elif wanted.operator == "DoesNotExist":
                text = f"has the label {key}, which the pod rules out"
            elif self._name_of is None:
                text = f"does not match {formatted}, which the pod wants"
            else:
                has = f"has {key}={node.labels[key]}" if key in node.labels else f"has no label {key}"
                text = f"{has}, and the pod wants {formatted}"
            yield RejectionReason("label", text, formatted)

    def _ports(self, node: NodeView) -> Iterator[RejectionReason]:
        ports = list(islice(conflicts(self._shape.host_ports, node.host_ports), _REASONS_MAX))
        pods = self._view.pods_on(node.name)
        taken_by = {uid: set(conflicts(ports, other.host_ports)) for uid, other in pods.items()}
        for port in ports:
            uids = [uid for uid, taken in taken_by.items() if port in taken]
            names = self._names(uids)
            protocol, _, number = port
            formatted = f"{number}/{protocol}"
            by = f" by {abbreviated_list(names, total=len(uids))}" if names else ""
            yield RejectionReason("port", f"has its port {formatted} taken{by}", formatted, names)

    def _names(self, uids: Sequence[str]) -> list[str]:
        return sorted(filter(None, map(self._name_of, uids))) if self._name_of else []

    def _rule(self, violation: RuleViolation) -> RejectionReason:
        """Describes a violated affinity, anti-affinity or spread rule."""
        exclusion = violation.exclusion
        rule = violation.exclusion.rule
        names = self._names(violation.pods)
        if rule is None:
            return _generic_reason(exclusion.reason)
        kind = "spread" if isinstance(rule, SpreadConstraint) else _RULE_KINDS[exclusion.reason]
        key = rule.key
        selector = str(rule.scope.selector)
        domain = f"{key}={violation.domain}"
        if self._name_of is None:
            domain = f"of {key}"
            if kind == "existingAntiAffinity":
                # The selector belongs to another pod.
                selector = ""
        to_selector = f" to {selector}" if selector else ""
        where = "" if key == HOSTNAME else f" in its domain {domain}"
        pods = abbreviated_list(names, total=violation.count) if names else count_text(violation.count, "pod")
        if violation.domain is None:
            text = f"has no label {key}, which the pod's {kind} needs"
        elif isinstance(rule, SpreadConstraint):
            listed = f" ({pods})" if names else ""
            text = (
                f"has {count_text(violation.count, 'matching pod')}{listed}{where}, "
                f"against {exclusion.min_count} in the emptiest domain, with maxSkew {rule.max_skew}"
            )
            if rule.min_domains > 1:
                text += f" and minDomains {rule.min_domains}"
        elif kind == "affinity":
            with_selector = f" with {selector}" if selector else ""
            text = f"has no pod{with_selector}{where}, which the pod's affinity wants"
        elif kind == "antiAffinity":
            text = f"has {pods}{where}, which the pod's anti-affinity{to_selector} rules out"
        else:
            text = f"has {pods}{where}, whose anti-affinity{to_selector} rules the pod out"
        return RejectionReason(kind, text, key, names)


def _lack_of_space(wanted: int, free: int) -> RejectionReason:
    resource = "storage"
    lacking = amount_text(resource, wanted - free)
    left = amount_text(resource, max(0, free), round_up=False)
    text = f"lacks {lacking} of disk space for new volumes ({left} free)"
    return RejectionReason("space", text, key=resource, asked=wanted, free=free)


_CORDONED: Final = RejectionReason("cordon", "is cordoned")
_NOT_READY: Final = RejectionReason("ready", "is not ready")


def _generic_reason(message: str) -> RejectionReason:
    """Turns a filter's message into a reason about one node, in the present tense, without adding details."""
    is_storage = any(word in message.lower() for word in ("claim", "volume", "storage"))
    text = message.removeprefix("node(s) ")
    for past, present in (
        ("didn't", "does not"),
        ("couldn't", "cannot"),
        ("could not", "cannot"),
        ("had", "has"),
        ("exceed", "would exceed its"),
    ):
        if text.startswith(f"{past} "):
            text = present + text.removeprefix(past)
    return RejectionReason("volume" if is_storage else "other", text, message)
