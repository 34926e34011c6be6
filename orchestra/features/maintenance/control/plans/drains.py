"""Plans the next step of a drain, for a user or for a reboot.

1. It waits until no mirrored volume has its only usable copy on the node.
2. It evicts the pods, but not a workload's last ready pod while another one is starting.
3. It waits for the final copy of each replicated volume, and until volumes have followed their pods.
4. It waits until the replacements are ready, unless they fit no node.

Only the waits for replacements, in 2 and 4, end when the caller's patience does.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.features.maintenance.control.plans import mobility
from orchestra.features.maintenance.control.plans.model import ClusterObserved, controller_uid, lasting_claims
from orchestra.features.volume_copies.control.plans import replicas
from orchestra.features.volume_copies.control.plans.model import VolumeObserved
from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import kind_of, name_of
from orchestra.objects.policies.budgets import is_healthy
from orchestra.objects.volumes import drbd, drbd_readiness
from orchestra.objects.volumes.copies import title
from orchestra.objects.volumes.drbd_readiness import claim_text
from orchestra.objects.volumes.failover_readiness import WHOLE, claim_of
from orchestra.objects.workloads.replacements import Workload, why_not_replaced
from orchestra.pb import core
from orchestra.pb.drains_v1_pb2 import DrainState

# How long after the last pod and copy a drain expects a volume's move to begin, and its pod to be scheduled.
HANDOVER_SECONDS: Final = 60


@dataclass(slots=True)
class DrainStep:
    state: DrainState
    # The pods that have yet to leave, and the subset to evict now.
    pods: list[core.Pod]
    evict: list[core.Pod] = field(default_factory=list)
    # Why a pod is not evicted yet, by its uid.
    held: dict[str, str] = field(default_factory=dict)
    # The reasons to wait, by their subjects.
    volume_waits: dict[str, str] = field(default_factory=dict)
    replacement_waits: dict[str, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    # Why switching the machine off would leave writes behind, however long the drain waits.
    failures: list[str] = field(default_factory=list)

    @property
    def waits(self) -> dict[str, str]:
        return self.volume_waits | self.replacement_waits


def begin(cluster: ClusterObserved, pods: Sequence[core.Pod]) -> DrainState:
    """Returns the state before the first eviction."""
    # Another master, whose clock is ahead, may have created a pod.
    state = DrainState(began=max([cluster.now, *(pod.metadata.creationTimestamp.seconds for pod in pods)]))
    for pod in pods:
        if workload := cluster.workload(controller_uid(pod)):
            state.ready[controller_uid(pod)] = len(workload.ready)
    return state


def plan(
    cluster: ClusterObserved,
    node: str,
    pods: Sequence[core.Pod],
    state: DrainState,
    patience_seconds: float | None = None,
    *,
    accepts_single_copies: bool = False,
) -> DrainStep:
    """Returns the next step in removing `pods`. The caller has chosen the node's other pods to stay."""
    # A pod that was created after the drain began has bypassed the cordon, for example with a toleration. So
    # its replacement could land here too, and the drain would never end.
    leaving = [pod for pod in pods if pod.metadata.creationTimestamp.seconds <= state.began + 1]
    step = DrainStep(copy_of(state), leaving)
    state = step.state
    replaced = (
        pod for pod in leaving if not is_finished(pod) and not why_not_replaced(pod, cluster.job_of(pod))
    )
    state.claims[:] = sorted({*state.claims, *(claim for pod in replaced for claim in lasting_claims(pod))})

    all_volumes = cluster.volumes()
    for message, volume in drbd_readiness.volumes_at_risk(all_volumes, node, cluster.nodes).items():
        subject = f"the second copy of {claim_text(volume)}"
        why = message.removeprefix(f"{claim_text(volume)} is not redundant: ")
        if drbd_readiness.is_recovering(volume, cluster.nodes):
            step.volume_waits[subject] = why
        elif accepts_single_copies or not drbd_readiness.record_of(volume).is_formatted:
            step.warnings.append(f"{message}. It is unavailable without node {node}")
        else:
            step.volume_waits[subject] = f"{why}. Only `orchestra drain --force` goes on without that copy"
    may_evict = not step.volume_waits
    stored = (cluster.observe(each) for each in all_volumes if volumes.node_of(each) == node)
    idle = [each for each in filter(None, stored) if _plan_copy(step, each, pods)]
    state.empty_since = 0 if leaving or step.volume_waits else state.empty_since or cluster.now
    is_recent = not state.empty_since or abs(cluster.now - state.empty_since) < HANDOVER_SECONDS
    for observed in idle:
        _plan_handover(step, observed, is_recent=is_recent)

    state.patient_since = 0 if step.volume_waits else state.patient_since or cluster.now
    waited = abs(cluster.now - (state.patient_since or cluster.now))
    is_patient = patience_seconds is None or waited < patience_seconds
    if may_evict:
        step.evict, step.held = choose_evictions(
            cluster.workload if is_patient else lambda uid: None, leaving
        )
    if patience_seconds != 0:
        _plan_replacements(cluster, step, node, is_patient=is_patient, is_recent=is_recent)
    return step


def choose_evictions(
    workload_of: Callable[[str], Workload | None], pods: Sequence[core.Pod]
) -> tuple[list[core.Pod], dict[str, str]]:
    """Returns the pods to evict now, and by uid the reasons why others have to wait.

    At most one healthy pod of each workload is chosen, so that the workload's healthy pods are counted again
    before its next eviction.
    """
    # A workload's healthy pods share one key, the workload's uid. Any other pod has its own uid as the key.
    chosen: dict[str, core.Pod] = {}
    held = {}
    for pod in sorted(pods, key=lambda pod: (not is_healthy(pod), name_of(pod))):
        workload = workload_of(controller_uid(pod))
        why = workload.why_not_to_evict(pod) if workload else ""
        if why:
            held[pod.metadata.uid] = why
        elif not is_deleting(pod):
            chosen.setdefault(controller_uid(pod) if workload and is_healthy(pod) else pod.metadata.uid, pod)
    return list(chosen.values()), held


def _plan_copy(step: DrainStep, observed: VolumeObserved, chosen: Sequence[core.Pod]) -> bool:
    """Notes the task or the final copy that a volume needs. Returns True if it has none, and no pod."""
    claim = claim_text(observed.volume)
    users = {pod.metadata.uid: pod for pod in observed.pods if pod.spec.nodeName == observed.node}
    if users:
        leaving = {pod.metadata.uid for pod in step.pods}
        returned = (pod for pod in chosen if pod.metadata.uid in users.keys() - leaving)
        pod = next(returned, None)
        if pod is not None and observed.is_replicated:
            step.failures.append(f"{claim} has no last copy: pod {name_of(pod)} has bypassed the cordon")
        return False
    try:
        task = observed.copies().task
        if task is not None and observed.is_connected(observed.node):
            step.volume_waits[f"the {title(task)} of {claim}"] = task.problem or "it is under way"
        elif replicas.replica_state(observed) in ("", WHOLE) or replicas.has_no_place(observed):
            return True
        elif why := replicas.why_no_final_copy(observed):
            step.failures.append(f"{claim} has no last copy, so its pods wait for this node: {why}")
        else:
            step.volume_waits[f"the last copy of {claim}"] = "it is under way"
    except BadRequest as error:
        step.failures.append(error.message)
    return False


def _plan_handover(step: DrainStep, observed: VolumeObserved, *, is_recent: bool) -> None:
    """Waits for a volume that is about to follow its evicted pods."""
    can_move = observed.is_replicated or volumes.is_mirrored(observed.volume)
    if not can_move or not (observed.pods or "/".join(claim_of(observed.volume)) in step.state.claims):
        return
    claim = claim_text(observed.volume)
    node, why = mobility.volume_destination(observed)
    if node and volumes.is_mirrored(observed.volume):
        why = drbd.why_not_redundant(observed.volume)
    if not why and is_recent:
        step.volume_waits[f"the move to {node} of {claim}"] = "it is about to begin"
    elif why or observed.pods:
        why = why or "see `orchestra why` for its pod"
        step.warnings.append(f"{claim} stays on node {observed.node}: {why}")


def _plan_replacements(
    cluster: ClusterObserved, step: DrainStep, node: str, *, is_patient: bool, is_recent: bool
) -> None:
    def wait(subject: str, why: str, *, is_promising: bool) -> None:
        if is_promising and is_patient:
            step.replacement_waits[subject] = why
        elif not step.volume_waits and not step.pods:
            step.warnings.append(f"not waiting for {subject}: {why}")

    # The scheduler has refused these pods until their volumes moved, and has yet to look at them again.
    bound = filter(None, map(cluster.volume_of, step.state.claims))
    moved = (cluster.observe(volume) for volume in bound if volumes.node_of(volume) != node)
    followers = {pod.metadata.uid: pod for observed in filter(None, moved) for pod in observed.pods}
    for uid, before in sorted(step.state.ready.items()):
        workload = cluster.workload(uid)
        if workload is None or not workload.has_fewer_ready_pods(before):
            continue
        is_following = is_recent and any(pod.metadata.uid in followers for pod in workload.pods)
        subject = f"{kind_of(workload.owner).kind.lower()} {name_of(workload.owner)}"
        if why := workload.pending_message or workload.unschedulable_message:
            wait(subject, why, is_promising=bool(workload.pending_message) or is_following)
    for pod in followers.values():
        if controller_uid(pod) not in step.state.ready and not is_healthy(pod):
            why = f"pod {name_of(pod)} is not ready yet"
            wait(mobility.application_of(cluster, pod), why, is_promising=is_recent)
