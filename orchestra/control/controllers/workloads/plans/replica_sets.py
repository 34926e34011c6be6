"""Decides which pods a ReplicaSet or ReplicationController (the *owner*) creates and deletes.

`now_ns` is wall time.

Source: Kubernetes' pkg/controller/replicaset (manageReplicas, calculateStatus).
"""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from orchestra.base.steps import Steps, batches, finish
from orchestra.control.controllers.plans.ownership import OwnershipPlan, plan_ownership, selector_of
from orchestra.control.controllers.plans.pods import (
    PodActions,
    available_at_ns,
    deletion_rank,
    is_available,
    is_deleting,
    is_finished,
    ready_since_ns,
)
from orchestra.control.controllers.workloads.plans import backoff
from orchestra.control.controllers.workloads.plans.temporary_replicas import (
    is_temporary,
    new_pods,
    redundant_pods,
    split_silent,
)
from orchestra.objects.kinds.families import ReplicaSetLike, ScalableObject
from orchestra.objects.pods.fencing import is_fenced
from orchestra.objects.pods.labels import TOPOLOGY_LABELS
from orchestra.objects.pods.readiness import is_marked_node_lost, is_ready
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.objects.times import ns_of, time_from_ns
from orchestra.pb import apps, core

ReplicasStatus = apps.ReplicaSetStatus | core.ReplicationControllerStatus

# The most pods that one reconcile creates or deletes. The next reconcile does the rest.
PODS_PER_RECONCILE_MAX = 500
# Planning may be paused after this many pods. Planning for that many takes a millisecond or two.
PODS_PER_STEP = 100

REPLICA_FAILURE = "ReplicaFailure"
# Each owner keeps up to this many finished pods, for their logs and their status. An owner that is scaled to
# 0 keeps none.
FINISHED_MAX = 10
# The clocks of masters may differ. If the lastTransitionTime of a pod's Ready condition is further in the
# future than this, the controller overwrites it with the current time.
CLOCK_SKEW_NS_MAX = 2_000_000_000


class UniformPodCounts(NamedTuple):
    """The numbers of an owner's active and ready pods, for an owner whose pods all have the same labels.

    They save the plan from reading each pod. `sample` is any one of the pods, and is used for its labels.
    Only their TOPOLOGY_LABELS may differ.
    """

    sample: core.Pod
    active: int
    ready: int


def needs_only_counts(owner: ReplicaSetLike, uniform: UniformPodCounts) -> bool:
    """Whether the counts suffice for the plan, so that it need not look at each active pod.

    That is so if no pod has to be deleted, all still match the owner's selector, and none has to wait for
    minReadySeconds. The caller must also check that the owner has no orphans to adopt.
    """
    selector = selector_of(owner)
    used_labels = {*owner.spec.template.metadata.labels, *(each.key for each in selector.requirements)}
    return (
        uniform.active <= wanted_replicas(owner)
        and owner.spec.minReadySeconds <= 0
        and used_labels.isdisjoint(TOPOLOGY_LABELS)
        and selector.matches(uniform.sample.metadata.labels)
    )


@dataclass(frozen=True, slots=True)
class ReplicasObserved:
    """The input of the plan: a ReplicaSet or ReplicationController, and the pods that it may own."""

    owner: ReplicaSetLike
    # The pods that the owner controls, and those without a controller that it may adopt.
    pods: Sequence[core.Pod]
    # The number of active pods of all ReplicaSets of the owner's Deployment, by node. With None, only the
    # owner's own pods are counted. Surplus pods are deleted from crowded nodes first.
    related_by_node: Mapping[str, int] | None = None
    # How many of the missing pods must not be created yet. Unlike Kubernetes, Orchestra backs off before it
    # replaces pods that ended soon after their creation, for example because their node rejected them.
    held: int = 0
    # If set, these counts stand for the active pods, which `pods` then omits. See `needs_only_counts`.
    uniform_counts: UniformPodCounts | None = None


class PodCounts(NamedTuple):
    """How many active pods an owner has, and how many of them are fully labeled, ready and available."""

    replicas: int = 0
    # The pods that have all labels of the owner's pod template.
    fully_labeled: int = 0
    ready: int = 0
    available: int = 0

    def plus(self, other: "PodCounts", sign: int = 1) -> "PodCounts":
        """Adds the other counts, or with `sign` -1 subtracts them."""
        return PodCounts(
            *[count + sign * other_count for count, other_count in zip(self, other, strict=True)]
        )


@dataclass(frozen=True, slots=True)
class ReplicasPlan:
    """The actions on the pods, and the figures for the status. The figures include adopted pods."""

    actions: PodActions
    # How many missing pods are not created yet because of the back-off.
    held: int
    # Whether all desired pods exist and are ready. The controller then writes the status without delay.
    complete: bool
    # The active pods. Empty if the input had `uniform_counts` in their place.
    active: tuple[core.Pod, ...]
    counts: PodCounts
    # The pods that have a deletionTimestamp but have not finished yet.
    terminating: tuple[core.Pod, ...]
    # The wall time at which the next ready pod becomes available, or a spare is due for deletion.
    requeue_at_ns: int | None

    @property
    def is_at_limit(self) -> bool:
        """Whether the plan creates or deletes as many pods as one reconcile may, so more may be needed."""
        return PODS_PER_RECONCILE_MAX in (len(self.actions.create), len(self.actions.delete))


def wanted_replicas(owner: ScalableObject) -> int:
    """Returns spec.replicas, which defaults to 1."""
    return int(owner.spec.replicas) if owner.spec.HasField("replicas") else 1


def plan(observed: ReplicasObserved, now_ns: int) -> ReplicasPlan:
    """Plans the actions that lead to the desired number of pods."""
    return finish(plan_in_steps(observed, now_ns))


def plan_in_steps(observed: ReplicasObserved, now_ns: int) -> Steps[ReplicasPlan]:
    """Computes the same as `plan`, and yields after every PODS_PER_STEP pods."""
    owner = observed.owner
    deleting = owner.metadata.HasField("deletionTimestamp")
    wanted = wanted_replicas(owner)
    min_ready_seconds = int(owner.spec.minReadySeconds)
    adopt: list[core.Pod] = []
    release: list[core.Pod] = []
    owned: list[core.Pod] = []
    active: list[core.Pod] = []
    terminating: list[core.Pod] = []
    silent: list[core.Pod] = []
    temporary: list[core.Pod] = []
    finished: list[core.Pod] = []
    ready_time_in_future: list[core.Pod] = []
    counts = PodCounts()
    # For each batch, the time at which its next pod becomes available.
    available_times = list[int | None]()
    uniform = observed.uniform_counts
    if uniform is not None:
        is_labelled = _has_labels(uniform.sample, tuple(owner.spec.template.metadata.labels.items()))
        counts = PodCounts(
            replicas=uniform.active,
            fully_labeled=uniform.active if is_labelled else 0,
            ready=uniform.ready,
            available=uniform.ready,
        )
    for number, pods in enumerate(batches(observed.pods, PODS_PER_STEP)):
        if number:
            yield
        ownership = plan_ownership(owner, pods, may_adopt=lambda pod: not is_finished(pod))
        batch_start = len(active)
        adopt += ownership.adopt
        release += ownership.release
        owned += ownership.owned
        for pod in ownership.owned:
            if is_finished(pod):
                if not (is_deleting(pod) or deleting):
                    finished.append(pod)
            elif is_deleting(pod):
                terminating.append(pod)
            else:
                active.append(pod)
        batch_counts = counts_of(owner, active[batch_start:], now_ns)
        temporary += filter(is_temporary, active[batch_start:])
        # A silent pod is not ready, so most batches need no search for one.
        if batch_counts.ready < batch_counts.replicas and any(map(is_silent_original, active[batch_start:])):
            silent += filter(is_silent_original, active[batch_start:])
            active[batch_start:] = [pod for pod in active[batch_start:] if not is_silent_original(pod)]
            batch_counts = counts_of(owner, active[batch_start:], now_ns)
        counts = counts.plus(batch_counts)
        ready_time_in_future += ready_in_future(active[batch_start:], min_ready_seconds, now_ns)
        available_times.append(next_available_at(active[batch_start:], min_ready_seconds, now_ns))
    redundant: dict[str, int] = {}
    if counts.replicas > wanted:
        redundant = redundant_pods(
            active, temporary, lambda pod: is_available(pod, min_ready_seconds, now_ns), now_ns
        )
    kept = [name for name, until_ns in redundant.items() if until_ns > now_ns]
    if spares := set(kept[: min(wanted, counts.replicas - wanted)]):
        counts = counts.plus(
            counts_of(owner, [pod for pod in active if pod.metadata.name in spares], now_ns), sign=-1
        )
        active = [pod for pod in active if pod.metadata.name not in spares]
        available_times.append(min(redundant[name] for name in spares))
    missing = 0 if deleting else wanted - counts.replicas
    held = min(observed.held, max(0, missing))
    still_stopping = sum(map(_delays_replacement, terminating))
    create = min(max(0, missing - held - still_stopping), PODS_PER_RECONCILE_MAX)
    surplus = (yield from _surplus_pods(observed, active, -missing, redundant, now_ns)) if missing < 0 else ()
    kept_silent, surplus_silent = split_silent(silent, wanted)
    surplus += () if deleting else surplus_silent
    return ReplicasPlan(
        PodActions(
            OwnershipPlan(tuple(adopt), tuple(release), tuple(owned)),
            create=new_pods(owner, create, kept_silent, [*active, *kept_silent]) if create else (),
            delete=surplus[:PODS_PER_RECONCILE_MAX],
            remove=_oldest(finished, len(finished) - (FINISHED_MAX if wanted else 0)),
            reset_ready=tuple(ready_time_in_future),
        ),
        held=held,
        complete=missing <= 0 and counts.ready == counts.replicas,
        active=tuple(active),
        counts=counts,
        terminating=tuple(terminating),
        requeue_at_ns=min((at for at in available_times if at is not None), default=None),
    )


def _delays_replacement(pod: core.Pod) -> bool:
    """Whether a terminating pod must be gone before its replacement starts."""
    # After a forced deletion, only finalizers keep the pod.
    may_be_running = is_marked_node_lost(pod) and pod.metadata.deletionGracePeriodSeconds > 0
    return is_fenced(pod) or (may_be_running and not is_silent_original(pod))


def _oldest(pods: Sequence[core.Pod], count: int) -> tuple[core.Pod, ...]:
    if count <= 0:
        return ()
    return tuple(
        sorted(pods, key=lambda pod: ns_of(pod.metadata.creationTimestamp))[
            : min(count, PODS_PER_RECONCILE_MAX)
        ]
    )


def _surplus_pods(
    observed: ReplicasObserved, active: Sequence[core.Pod], count: int, redundant: Container[str], now_ns: int
) -> Steps[tuple[core.Pod, ...]]:
    """Chooses `count` pods to delete, beginning with those whose names are in `redundant`."""
    if count >= len(active):
        return tuple(active)
    min_ready_seconds = int(observed.owner.spec.minReadySeconds)
    pods_per_node = count_by_node(active) if observed.related_by_node is None else observed.related_by_node
    # For each pod, a sort key by which the pod to delete first comes first.
    ranks: list[tuple[int | str, ...]] = []
    for pods in batches(active, PODS_PER_STEP):
        if ranks:
            yield
        for pod in pods:
            available = is_available(pod, min_ready_seconds, now_ns)
            rank = deletion_rank(pod, pods_per_node.get(pod.spec.nodeName, 0), available)
            ranks.append((pod.metadata.name not in redundant, *rank))
    order = sorted(range(len(active)), key=ranks.__getitem__)
    return tuple(active[at] for at in order[:count])


def count_by_node(pods: Sequence[core.Pod]) -> dict[str, int]:
    """Returns how many of the pods are on each node."""
    counts: dict[str, int] = {}
    for pod in pods:
        if pod.spec.nodeName:
            counts[pod.spec.nodeName] = counts.get(pod.spec.nodeName, 0) + 1
    return counts


def next_available_at(active: Sequence[core.Pod], min_ready_seconds: int, now_ns: int) -> int | None:
    """Returns the next future time at which one of the ready pods becomes available, or None."""
    if min_ready_seconds <= 0:
        return None  # Ready pods are available.
    times = [available_at_ns(pod, min_ready_seconds) for pod in active]
    return min((at for at in times if at is not None and at > now_ns), default=None)


def ready_in_future(active: Sequence[core.Pod], min_ready_seconds: int, now_ns: int) -> tuple[core.Pod, ...]:
    """Returns the pods whose Ready condition has a time in the future, due to clock skew between masters.

    Such a time only matters with minReadySeconds, where it would delay the pod's availability.
    """
    if min_ready_seconds <= 0:
        return ()
    return tuple(pod for pod in active if (ready_since_ns(pod) or 0) > now_ns + CLOCK_SKEW_NS_MAX)


@dataclass(frozen=True, slots=True)
class ReplicaFailure:
    """Why pods cannot be created or deleted: the content of a workload's ReplicaFailure condition."""

    # For example FailedCreate, FailedDelete or BackOff.
    reason: str
    message: str


def counts_of(owner: ReplicaSetLike, active: Sequence[core.Pod], now_ns: int) -> PodCounts:
    """Counts the given active pods of the owner for its status."""
    template_labels = tuple(owner.spec.template.metadata.labels.items())
    min_ready_seconds = int(owner.spec.minReadySeconds)
    available = ready = [pod for pod in active if is_ready(pod)]
    if min_ready_seconds > 0:
        available = [pod for pod in ready if is_available(pod, min_ready_seconds, now_ns)]
    labelled = [pod for pod in active if _has_labels(pod, template_labels)]
    return PodCounts(len(active), len(labelled), len(ready), len(available))


def status(
    owner: ReplicaSetLike, active: PodCounts, terminating: int, failure: ReplicaFailure | None, now_ns: int
) -> ReplicasStatus:
    """Returns the owner's new status, which equals `owner.status` if nothing has changed."""
    old = owner.status
    new = type(old)()
    new.replicas = active.replicas
    counts = {
        "fullyLabeledReplicas": active.fully_labeled,
        "readyReplicas": active.ready,
        "availableReplicas": active.available,
        "observedGeneration": int(owner.metadata.generation),
    }
    for name, count in counts.items():
        if count:
            setattr(new, name, count)
    if isinstance(new, apps.ReplicaSetStatus):
        new.terminatingReplicas = terminating
    copy_conditions(new, old, failure, now_ns)
    return new


def is_only_progress(old: ReplicasStatus, new: ReplicasStatus) -> bool:
    """Whether only counts differ between two statuses, and the number of ready pods has not dropped to zero.

    The controller may postpone writing such a change.
    """
    return bool(
        new.observedGeneration == old.observedGeneration
        and new.conditions == old.conditions
        and (new.readyReplicas or not old.readyReplicas)
    )


def copy_conditions(new: Any, old: Any, failure: ReplicaFailure | None, now_ns: int) -> None:
    """Copies the conditions of a workload's old status to its new one, and sets or drops ReplicaFailure.

    `new` and `old` are status messages of the same kind, which may be any workload's.
    """
    new.conditions.extend(c for c in old.conditions if c.type != REPLICA_FAILURE)
    if failure is not None:
        before = next((c for c in old.conditions if c.type == REPLICA_FAILURE), None)
        if before is not None and before.reason == failure.reason:
            new.conditions.append(before)
            # The message is updated only for "BackOff", the reason while replacements are delayed. Other
            # reasons keep their first message: it names a pod, and would change with each retry.
            if failure.reason == backoff.REASON:
                new.conditions[-1].message = failure.message
        else:
            new.conditions.add(
                type=REPLICA_FAILURE,
                status="True",
                lastTransitionTime=time_from_ns(now_ns),
                reason=failure.reason,
                message=failure.message,
            )


def _has_labels(pod: core.Pod, wanted: Sequence[tuple[str, str]]) -> bool:
    labels = pod.metadata.labels
    return all(key in labels and labels[key] == value for key, value in wanted)
