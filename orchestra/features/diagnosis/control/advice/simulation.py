"""Simulates scheduling the pods of a workload one after the other, including preemption and rollouts."""

from collections.abc import Container, Sequence
from dataclasses import dataclass, field
from typing import Final

from orchestra.control.scheduling.algorithm import preemption
from orchestra.control.scheduling.formatting import abbreviated_list
from orchestra.control.scheduling.model.pod_shape import SCHEDULER_NAME, PodShape
from orchestra.control.scheduling.reasons import RejectionReason
from orchestra.features.diagnosis.control.advice.model import SimulatedCluster
from orchestra.features.diagnosis.control.advice.subject import (
    PlacementStep,
    ReplacementOrder,
    SchedulingSubject,
    is_draft,
)
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.placement import is_stranded, named_nodes, unscheduled_message
from orchestra.objects.pods.start_order import SERVICE_LABEL, START_ORDER_GATE, has_start_order_gate
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.policies.budgets import selected_pods
from orchestra.objects.volumes import claim_names
from orchestra.pb import core

# The kind of the reason for a pod whose data was on a node that has been deleted.
LOST_DATA: Final = "lost data"


@dataclass(frozen=True, slots=True)
class Placement:
    """The node that a pod would get, with the names of the pods that it would preempt there."""

    pod: core.Pod
    node: str
    victims: Sequence[str] = ()


@dataclass(slots=True)
class SimulationResult:
    # The number of the subject's pods that have a node in the end, including those that had one before.
    placed: int
    # The pods that the simulation has placed.
    placements: list[Placement] = field(default_factory=list)
    # The first pod that gets no node, or None.
    stuck: core.Pod | None = None


def blocking_reasons(
    model: SimulatedCluster, subject: SchedulingSubject, pod: core.Pod, obstacle: str
) -> list[RejectionReason]:
    """Returns the reasons that keep a pod off every node.

    `obstacle` is a message if the pod's PersistentVolumeClaims rule out every node, and otherwise "".
    """
    found = []
    spec = pod.spec
    refusal = subject.refusal if is_draft(pod) else ""
    if not refusal:
        refusal = model.admission_refusal(pod)
    if refusal:
        found.append(RejectionReason("admission", f"admission refuses the pod: {refusal}"))
    if pod.metadata.HasField("deletionTimestamp") or pod.status.phase in FINISHED:
        found.append(RejectionReason("ended", "the pod has ended or is being deleted"))
    if has_start_order_gate(pod) and not is_draft(pod):
        # The controller of this gate says what the pod waits for, and removes the gate by itself.
        message = unscheduled_message(pod) or "the pod waits for other workloads"
        found.append(RejectionReason("start order", message[:1].lower() + message[1:]))
    if gates := [gate.name for gate in spec.schedulingGates if gate.name != START_ORDER_GATE]:
        noun = "gates" if len(gates) > 1 else "gate"
        text = f"the pod waits for the scheduling {noun} {abbreviated_list(gates)}"
        found.append(RejectionReason("gates", text))
    if spec.schedulerName not in ("", SCHEDULER_NAME):
        found.append(RejectionReason("scheduler", f'the pod waits for the scheduler "{spec.schedulerName}"'))
    if obstacle:
        found.append(RejectionReason("claim", obstacle))
    if why := _why_data_is_lost(model, pod):
        found.append(RejectionReason(LOST_DATA, why))
    return found


def _why_data_is_lost(model: SimulatedCluster, pod: core.Pod) -> str:
    storage = model.snapshot.storage
    if model.snapshot.hidden or not model.nodes:
        return ""
    claim_nodes = storage.claim_nodes(pod) if storage else {}
    for claim, node in claim_nodes.items():
        if node and node not in model.nodes:
            return f"the claim {claim} was on node {node}, which no longer exists"
    has_paths = any(each.volumeSource.hostPath.path for each in pod.spec.volumes)
    # In other pods, the node's name may just be misspelled.
    if has_paths and SERVICE_LABEL in pod.metadata.labels and is_stranded(pod.spec, model.nodes):
        return f"the pod's bind mounts were on node {min(named_nodes(pod.spec))}, which no longer exists"
    return ""


def preempt(
    model: SimulatedCluster, pod: core.Pod, shape: PodShape, priority: int, spared: Container[str] = ()
) -> preemption.Preemption | None:
    """Returns the preemption that the scheduler would plan for a pod if it had this priority.

    `spared` has the uids of pods that are never victims.
    """

    def occupants(node: str) -> list[preemption.Occupant]:
        """Returns the possible victims on a node, each with the PodDisruptionBudgets that select it."""
        found = []
        for each in model.pods_on(node):
            # A static pod cannot be preempted.
            if each.spec.priority >= priority or mirrored_hash(each) or each.metadata.uid in spared:
                continue
            if occupant_shape := model.view.placed_shape(each.metadata.uid):
                namespace_budgets = model.budgets[each.metadata.namespace]
                budgets = [budget for budget in namespace_budgets if selected_pods(budget, [each])]
                # The choice of victims treats a pod that is not bound to the node yet as harmless to evict.
                is_bound = bool(each.spec.nodeName)
                found.append(preemption.make_occupant(each, occupant_shape, budgets, is_bound=is_bound))
        return found

    if priority <= model.lowest_priority:
        return None
    return preemption.choose_preemption(model.cycle, shape, occupants, pod.status.nominatedNodeName)


def simulate(
    model: SimulatedCluster, subject: SchedulingSubject, until: core.Pod | None = None
) -> SimulationResult:
    """Places the subject's waiting pods. This changes the model, so call it within a trial to undo it.

    With `until`, it stops just before it would schedule that pod.
    """
    outcome = SimulationResult(len(subject.placed))
    for step in subject.steps():
        uid = step.pod.metadata.uid
        for leaving in step.before:
            model.set_pod(leaving, pod=None)  # Removes the pod from the model.
        if model.view.node_of(uid):
            # A pending pod that waits on its `nominatedNodeName` already takes up resources there.
            # Free them, so that the pod does not compete with itself.
            model.set_pod(uid, model.pods[uid], node="")
        if step.pod is until:
            break
        if placement := _place(model, subject, step):
            outcome.placed += 1
            outcome.placements.append(placement)
            continue
        outcome.stuck = outcome.stuck or step.pod
        # A DaemonSet's pods are replaced independently of each other. For any other workload, the first stuck
        # pod ends the simulation.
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
            model.set_pod(uid, pod=None)
    if model.snapshot.storage is not None and claim_names(pod):
        # Until the trial ends, the pod's unbound PersistentVolumeClaims take up disk space on this node.
        storage_reservation = model.snapshot.storage.used_by(model.view, pod, node)
        model.during_trial(storage_reservation)
    model.set_pod(pod.metadata.uid, pod, node)
    for leaving in step.after:
        model.set_pod(leaving, pod=None)
    return Placement(pod, node, victims)
