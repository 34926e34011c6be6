"""Places the pods of a subject on the model one after the other, as the scheduler would."""

from collections.abc import Container, Sequence
from dataclasses import field

from orchestra.base.records import dataclass
from orchestra.control.scheduling.advice.formatting import abbreviated_list
from orchestra.control.scheduling.advice.model import SimulatedCluster
from orchestra.control.scheduling.advice.reasons import RejectionReason
from orchestra.control.scheduling.advice.subject import (
    PlacementStep,
    ReplacementOrder,
    SchedulingSubject,
    is_draft,
)
from orchestra.control.scheduling.algorithm import preemption
from orchestra.control.scheduling.model.pod_shape import SCHEDULER_NAME, PodShape
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.policies.budgets import selected
from orchestra.objects.volumes import claim_names
from orchestra.pb import core


@dataclass(frozen=True, slots=True)
class Placement:
    """The node that a pod would get, with the names of the pods that it would preempt there."""

    pod: core.Pod
    node: str
    victims: Sequence[str] = ()


@dataclass(slots=True)
class SimulationResult:
    """The result of a rehearsal."""

    # How many of the subject's pods have a node in the end.
    placed: int
    placements: list[Placement] = field(default_factory=list)
    # The first pod that gets no node.
    stuck: core.Pod | None = None


def blocking_reasons(
    model: SimulatedCluster, subject: SchedulingSubject, pod: core.Pod, obstacle: str
) -> list[RejectionReason]:
    """Returns what keeps a pod off every node. `obstacle` is that of its claims."""
    found = []
    spec = pod.spec
    if why := (subject.refusal if is_draft(pod) else "") or model.admission_refusal(pod):
        found.append(RejectionReason("admission", f"admission refuses the pod: {why}"))
    if pod.metadata.HasField("deletionTimestamp") or pod.status.phase in FINISHED:
        found.append(RejectionReason("ended", "the pod has ended or is being deleted"))
    if gates := [gate.name for gate in spec.schedulingGates]:
        text = f"the pod waits for the scheduling gate{'s' * (len(gates) > 1)} {abbreviated_list(gates)}"
        found.append(RejectionReason("gates", text))
    if spec.schedulerName not in ("", SCHEDULER_NAME):
        found.append(RejectionReason("scheduler", f'the pod waits for the scheduler "{spec.schedulerName}"'))
    if obstacle:
        found.append(RejectionReason("claim", obstacle))
    return found


def preempt(
    model: SimulatedCluster, pod: core.Pod, shape: PodShape, priority: int, spared: Container[str] = ()
) -> preemption.Preemption | None:
    """Returns the preemption that the scheduler would plan for a pod if it had this priority.

    `spared` has the uids of pods that are never victims.
    """

    def occupants(node: str) -> list[preemption.Occupant]:
        return [
            preemption.make_occupant(
                each,
                placed,
                [it for it in model.budgets[each.metadata.namespace] if selected(it, [each])],
                is_bound=bool(each.spec.nodeName),
            )
            for each in model.pods_on(node)
            if each.spec.priority < priority
            and not mirrored_hash(each)
            and each.metadata.uid not in spared
            and (placed := model.view.placed_shape(each.metadata.uid))
        ]

    if priority <= model.lowest_priority:
        return None
    return preemption.choose_preemption(model.cycle, shape, occupants, pod.status.nominatedNodeName)


def simulate(
    model: SimulatedCluster, subject: SchedulingSubject, until: core.Pod | None = None
) -> SimulationResult:
    """Places the subject's waiting pods. It changes the model, and so belongs into a trial.

    With `until`, it leaves the model as that pod finds it.
    """
    outcome = SimulationResult(len(subject.placed))
    for step in subject.steps():
        uid = step.pod.metadata.uid
        for leaving in step.before:
            model.set_pod(leaving, None)
        if model.view.node_of(uid):
            model.set_pod(uid, model.pods[uid])
        if step.pod is until:
            break
        if placement := _place(model, subject, step):
            outcome.placed += 1
            outcome.placements.append(placement)
            continue
        outcome.stuck = outcome.stuck or step.pod
        if subject.order is not ReplacementOrder.BY_NODE:
            break
    return outcome


def _place(model: SimulatedCluster, subject: SchedulingSubject, step: PlacementStep) -> Placement | None:
    pod = step.pod
    victims = []
    shape, obstacle = model.shape(pod)
    if blocking_reasons(model, subject, pod, obstacle):
        return None
    node = model.cycle.choose(shape).node
    if node is None:
        found = (
            None if pod.spec.preemptionPolicy == "Never" else preempt(model, pod, shape, pod.spec.priority)
        )
        if found is None:
            return None
        node = found.node
        for uid in [victim.pod.metadata.uid for victim in found.victims]:
            victims.append(model.display_name(pod.metadata.namespace, uid))
            model.set_pod(uid, None)
    if model.facts.storage is not None and claim_names(pod):
        model.during_trial(model.facts.storage.used_by(model.view, pod, node))
    model.set_pod(pod.metadata.uid, pod, node)
    for leaving in step.after:
        model.set_pod(leaving, None)
    return Placement(pod, node, victims)
