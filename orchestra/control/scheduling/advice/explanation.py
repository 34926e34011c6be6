"""Explains where a subject's pods go, or why one of them goes nowhere and what would help."""

from collections.abc import Sequence
from dataclasses import field, replace
from functools import partial
from typing import Final

from orchestra.base.records import dataclass
from orchestra.control.scheduling.advice.formatting import abbreviated_list
from orchestra.control.scheduling.advice.model import SimulatedCluster
from orchestra.control.scheduling.advice.reasons import NodeExaminer, RejectionReason, distance
from orchestra.control.scheduling.advice.request_sizing import MeasuredUsage, Usages, measured_usage
from orchestra.control.scheduling.advice.search import Advice, AdviceSearch
from orchestra.control.scheduling.advice.simulation import (
    SimulationResult,
    blocking_reasons,
    preempt,
    simulate,
)
from orchestra.control.scheduling.advice.subject import ReplacementOrder, SchedulingSubject, without_node
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.objects.pods.admission.priorities import USER_PRIORITY_MAX
from orchestra.pb import core

# Advice is searched for this many nodes, each the nearest of those with the same kinds of reasons.
_NEAREST_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class NodeExplanation:
    """Why a node does not fit a pod, or how well it does."""

    name: str
    reasons: Sequence[RejectionReason]
    # The weighted points of each score, for a node that fits.
    scores: dict[str, int]

    @property
    def similarity_key(self) -> tuple[object, ...]:
        """A value that is equal for nodes with the same kinds of reasons, or with the same scores."""
        return (*((reason.kind, reason.key) for reason in self.reasons), *self.scores.values())


@dataclass(slots=True)
class SchedulingExplanation:
    """The explanation of a subject. Its details are those of one pod."""

    subject: SchedulingSubject
    outcome: SimulationResult
    # The pod that was asked for, or else the first one without a node, or else the first one.
    pod: core.Pod
    shape: PodShape
    # What keeps the pod off all nodes.
    holds: Sequence[RejectionReason]
    # The nodes that fit, the best first, and then the others, the nearest first.
    nodes: Sequence[NodeExplanation]
    # For a DaemonSet, the further nodes that get no pod of it.
    others: Sequence[NodeExplanation] = ()
    # Whether preemption would help a pod that fits nowhere, as a sentence.
    preemption: str = ""
    # What the subject's running pods use of the resources that the nearest nodes lack.
    uses: dict[str, MeasuredUsage] = field(default_factory=dict)
    advice: Sequence[Advice] = ()
    is_cut_short: bool = False

    @property
    def nearest(self) -> dict[str, Sequence[RejectionReason]]:
        """The reasons of the nodes that are nearest to fitting, one node for each combination of reasons."""
        firsts: dict[object, NodeExplanation] = {}
        for node in self.nodes:
            firsts.setdefault(node.similarity_key if node.reasons else (), node)
        return {node.name: node.reasons for node in list(firsts.values())[:_NEAREST_MAX]}

    @property
    def is_stuck(self) -> bool:
        """Whether the pod gets no node."""
        return self.pod is self.outcome.stuck


def examine(model: SimulatedCluster, subject: SchedulingSubject, uid: str = "") -> SchedulingExplanation:
    """Rehearses a subject, and examines every node for one of its pods. `uid` asks for a certain pod."""
    if requested_pod := next((pod for pod in subject.waiting if pod.metadata.uid == uid), None):
        subject = replace(
            subject, waiting=[requested_pod, *(pod for pod in subject.waiting if pod is not requested_pod)]
        )
    with model.trial():
        outcome = simulate(model, subject)
        others = (
            _nodes_without_daemon(model, subject, outcome)
            if subject.order is ReplacementOrder.BY_NODE
            else []
        )
    requested_pod = requested_pod or next((pod for pod in subject.placed if pod.metadata.uid == uid), None)
    pod = requested_pod or outcome.stuck or (*subject.waiting, *subject.placed)[0]
    with model.trial():
        if pod.spec.nodeName:
            model.set_pod(pod.metadata.uid, pod)
        else:
            simulate(model, subject, pod)
        shape, obstacle = model.shape(without_node(pod))
        held = [] if pod.spec.nodeName else blocking_reasons(model, subject, pod, obstacle)
        explanation = SchedulingExplanation(
            subject, outcome, pod, shape, held, _explain_nodes(model, pod, shape)
        )
        examined = {node.name for node in explanation.nodes}
        explanation.others = [node for node in others if node.name not in examined]
        if explanation.is_stuck and explanation.nodes and explanation.nodes[0].reasons:
            explanation.preemption = _explain_preemption(model, subject, pod, shape)
    return explanation


def advise(model: SimulatedCluster, explanation: SchedulingExplanation, usages: Usages) -> None:
    """Adds the measurements and the advice to the answer for a pod that gets no node."""
    subject = explanation.subject
    nearest = explanation.nearest
    for resource in {reason.key for each in nearest.values() for reason in each if reason.kind == "resource"}:
        if use := measured_usage(resource, (*subject.placed, *subject.outdated), usages):
            explanation.uses[resource] = use
    search = AdviceSearch(model, subject, explanation.outcome, usages)
    explanation.advice = search.run(explanation.holds, nearest)
    explanation.is_cut_short = search.is_cut_short


def _explain_nodes(model: SimulatedCluster, pod: core.Pod, shape: PodShape) -> list[NodeExplanation]:
    storage = model.facts.storage if shape.volume_nodes else None
    space = storage.shortages(model.view, pod) if storage else {}
    examiner = NodeExaminer(model.cycle, shape, partial(model.display_name, pod.metadata.namespace), space)
    scores = model.cycle.scores(shape)
    nodes = [
        NodeExplanation(n.name, examiner.reasons(n), scores.get(n.name, {})) for n in examiner.candidates()
    ]
    return sorted(nodes, key=lambda node: (distance(node.reasons), -sum(node.scores.values()), node.name))


def _nodes_without_daemon(
    model: SimulatedCluster, subject: SchedulingSubject, outcome: SimulationResult
) -> list[NodeExplanation]:
    """Examines the nodes on which a DaemonSet has no pod after its rehearsal."""
    pod = without_node((*subject.waiting, *subject.placed)[0])
    pod.spec.affinity.nodeAffinity.CopyFrom(subject.source.spec.template.spec.affinity.nodeAffinity)
    served = {each.spec.nodeName for each in subject.placed} | {each.node for each in outcome.placements}
    return [
        node
        for node in _explain_nodes(model, pod, model.shape(pod)[0])
        if node.reasons and node.name not in served
    ]


def _explain_preemption(
    model: SimulatedCluster, subject: SchedulingSubject, pod: core.Pod, shape: PodShape
) -> str:
    priority = pod.spec.priority
    # A higher priority would be that of all replicas, and so would not evict one of them.
    own = {each.metadata.uid for each in (*subject.placed, *subject.waiting, *subject.outdated)}
    found = preempt(model, pod, shape, priority) or preempt(model, pod, shape, USER_PRIORITY_MAX, own)
    if found is None:
        return "Preemption would not help, whatever the pod's priority."
    victims = [each.pod for each in found.victims]
    names = abbreviated_list(
        [model.display_name(pod.metadata.namespace, each.metadata.uid) for each in victims]
    )
    highest = max((each.spec.priority for each in victims), default=0)
    if highest < priority:
        but = "its preemptionPolicy is Never" if pod.spec.preemptionPolicy == "Never" else "it is held back"
        return f"The pod could preempt {names} on {found.node}, but {but}."
    return (
        f"Preemption does not help at the pod's priority of {priority}. "
        f"Above {highest} it could evict {names} from {found.node}."
    )
