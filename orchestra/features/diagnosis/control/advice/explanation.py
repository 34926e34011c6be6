"""Explains where the pods of a workload would be scheduled, or why one gets no node and what would help.

This is the entry point of the package: call `examine`, and then `advise`.

A pod is "stuck" if it gets no node in the simulation. The "nearest" node comes closest to fitting it, by
`distance`.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from orchestra.control.scheduling.formatting import abbreviated_list
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.reasons import NodeExaminer, RejectionReason, distance
from orchestra.features.diagnosis.control.advice.model import SimulatedCluster
from orchestra.features.diagnosis.control.advice.request_sizing import MeasuredUsage, Usages, measured_usage
from orchestra.features.diagnosis.control.advice.search import Advice, AdviceSearch
from orchestra.features.diagnosis.control.advice.simulation import (
    SimulationResult,
    blocking_reasons,
    preempt,
    simulate,
)
from orchestra.features.diagnosis.control.advice.subject import (
    ReplacementOrder,
    SchedulingSubject,
    without_node,
)
from orchestra.objects.pods.admission.priorities import USER_PRIORITY_MAX
from orchestra.pb import core

# The search for advice considers only this many of the nodes that come closest to fitting the pod.
_NEAREST_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class NodeExplanation:
    """Why a node does not fit a pod, or how well it does."""

    name: str
    reasons: Sequence[RejectionReason]
    # For a node that fits, the weighted points by score plugin.
    scores: dict[str, int]

    @property
    def similarity_key(self) -> tuple[object, ...]:
        """A value that is equal for nodes with the same kinds of reasons, or with the same scores."""
        return (*((reason.kind, reason.key) for reason in self.reasons), *self.scores.values())


@dataclass(slots=True)
class SchedulingExplanation:
    """The explanation for a subject. All fields after `pod` describe that one pod."""

    subject: SchedulingSubject
    outcome: SimulationResult
    # The pod that the user has named, or else the first that gets no node, or else the subject's first pod.
    pod: core.Pod
    shape: PodShape
    # The reasons that hold the pod back whatever the node, such as scheduling gates or a quota.
    holds: Sequence[RejectionReason]
    # First the nodes that fit, by descending score. Then the others, the nearest first.
    nodes: Sequence[NodeExplanation]
    # For a DaemonSet, `nodes` has only the node that `pod` is pinned to. This has the other nodes that get no
    # pod of the DaemonSet, because its template does not fit them.
    others: Sequence[NodeExplanation] = ()
    # For a pod that fits nowhere, a sentence on whether preemption would help.
    preemption: str = ""
    # Maps a resource, such as "cpu", to how much of it the subject's running pods really use. A resource is
    # included only if a node in `nearest` has too little of it for the pod.
    uses: dict[str, MeasuredUsage] = field(default_factory=dict)
    advice: Sequence[Advice] = ()
    # Whether the search for advice gave up because it was too costly, and so may have missed better advice.
    is_cut_short: bool = False

    @property
    def nearest(self) -> dict[str, Sequence[RejectionReason]]:
        """The rejection reasons, by node name, of the nodes that come closest to fitting the pod.

        Of several nodes that fail in the same way, such as for lack of CPU, only the closest is included.
        """
        firsts: dict[object, NodeExplanation] = {}
        for node in self.nodes:
            firsts.setdefault(node.similarity_key if node.reasons else (), node)
        return {node.name: node.reasons for node in list(firsts.values())[:_NEAREST_MAX]}

    @property
    def is_stuck(self) -> bool:
        """Whether the pod gets no node."""
        return self.pod is self.outcome.stuck


def examine(model: SimulatedCluster, subject: SchedulingSubject, uid: str = "") -> SchedulingExplanation:
    """Simulates scheduling a subject, and examines every node for one of its pods. `uid` selects that pod."""
    if requested_pod := next((pod for pod in subject.waiting if pod.metadata.uid == uid), None):
        subject = replace(
            subject, waiting=[requested_pod, *(pod for pod in subject.waiting if pod is not requested_pod)]
        )
    with model.trial():
        outcome = simulate(model, subject)
        # Only a DaemonSet replaces its pods node by node.
        is_daemon_set = subject.order is ReplacementOrder.BY_NODE
        others = _nodes_without_daemon(model, subject, outcome) if is_daemon_set else []
    requested_pod = requested_pod or next((pod for pod in subject.placed if pod.metadata.uid == uid), None)
    pod = requested_pod or outcome.stuck or (*subject.waiting, *subject.placed)[0]
    with model.trial():
        if pod.spec.nodeName:
            # Take the pod off its node, to show where it would go if it were scheduled again.
            model.set_pod(pod.metadata.uid, pod, node="")
        else:
            # Repeat the simulation, but stop just before this pod, to see the nodes as it would find them.
            simulate(model, subject, until=pod)
        shape, obstacle = model.shape(without_node(pod) if pod.spec.nodeName else pod)
        holds = [] if pod.spec.nodeName else blocking_reasons(model, subject, pod, obstacle)
        explanation = SchedulingExplanation(
            subject, outcome, pod, shape, holds, _explain_nodes(model, pod, shape)
        )
        examined = {node.name for node in explanation.nodes}
        explanation.others = [node for node in others if node.name not in examined]
        if explanation.is_stuck and explanation.nodes and explanation.nodes[0].reasons:
            explanation.preemption = _explain_preemption(model, subject, pod, shape)
    return explanation


def advise(model: SimulatedCluster, explanation: SchedulingExplanation, usages: Usages) -> None:
    """Adds the measured usage and the advice to the explanation of a stuck pod.

    `usages` has the metrics of the running pods, by uid.
    """
    subject = explanation.subject
    nearest = explanation.nearest
    for resource in {reason.key for each in nearest.values() for reason in each if reason.kind == "resource"}:
        if use := measured_usage(resource, (*subject.placed, *subject.outdated), usages):
            explanation.uses[resource] = use
    search = AdviceSearch(model, subject, explanation.outcome, usages)
    explanation.advice = search.run(explanation.holds, nearest)
    explanation.is_cut_short = search.is_cut_short


def _explain_nodes(model: SimulatedCluster, pod: core.Pod, shape: PodShape) -> list[NodeExplanation]:
    storage = model.snapshot.storage if shape.claim_constraints else None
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
    """Examines the nodes on which a DaemonSet has no pod at the end of the simulation."""
    pod = without_node((*subject.waiting, *subject.placed)[0])
    # Replaces the pod's affinity to its own node by the template's.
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
    # First try the pod's own priority. Then try the highest that a user's PriorityClass can have, to see
    # whether raising it would help. That would raise it for all the subject's pods, so none may be a victim.
    replicas = {each.metadata.uid for each in (*subject.placed, *subject.waiting, *subject.outdated)}
    found = preempt(model, pod, shape, priority) or preempt(
        model, pod, shape, USER_PRIORITY_MAX, spared=replicas
    )
    if found is None:
        return "Preemption would not help, whatever the pod's priority."
    victims = [each.pod for each in found.victims]
    names = abbreviated_list(
        [model.display_name(pod.metadata.namespace, each.metadata.uid) for each in victims]
    )
    highest = max((each.spec.priority for each in victims), default=0)
    if highest < priority:
        # The priority suffices, so the cause is the policy, or one of the `holds`, such as a scheduling gate.
        but = "its preemptionPolicy is Never" if pod.spec.preemptionPolicy == "Never" else "it is held back"
        return f"The pod could preempt {names} on {found.node}, but {but}."
    return (
        f"Preemption does not help at the pod's priority of {priority}. "
        f"Above {highest} it could evict {names} from {found.node}."
    )
