"""The plan of ReplicaSets and ReplicationControllers: keep a number of equal pods.

Source: Kubernetes' pkg/controller/replicaset (manageReplicas, calculateStatus).
"""

from collections.abc import Callable, Container, Mapping, Sequence
from typing import Any, NamedTuple

from orchestra.base.records import dataclass
from orchestra.base.steps import Steps, batches, finish
from orchestra.control.controllers.plans.ownership import OwnershipPlan, plan_ownership, selector_of
from orchestra.control.controllers.plans.pods import (
    PodActions,
    available_at_ns,
    deletion_rank,
    is_available,
    is_deleting,
    is_finished,
    is_ready,
    pod_from_template,
    ready_since_ns,
)
from orchestra.control.controllers.workloads.plans import backoff
from orchestra.objects.kinds.families import ReplicaSetLike, ScalableObject
from orchestra.objects.pods.fencing import is_fenced
from orchestra.objects.times import ns_of, time_from_ns
from orchestra.pb import apps, core

ReplicasStatus = apps.ReplicaSetStatus | core.ReplicationControllerStatus

# Pods created or deleted in one reconcile at most; the next one does the rest.
BURST_MAX = 500
# A plan may be paused after this many pods, which take a millisecond or two.
PODS_A_STEP = 100

REPLICA_FAILURE = "ReplicaFailure"
# Finished pods are kept for their logs and reasons, up to this many of each owner that wants any pods.
FINISHED_MAX = 10
# Masters' clocks may differ. A Ready condition whose time is further in the future than this is reset.
CLOCK_SKEW_NS_MAX = 2_000_000_000


class AlikePods(NamedTuple):
    """The counts of an owner's active pods, which all have the labels of `sample`."""

    sample: core.Pod
    active: int
    ready: int


def needs_only_counts(owner: ReplicaSetLike, alike: AlikePods) -> bool:
    """Whether the plan of an owner that adopts nothing has no active pod to delete, release or wait for."""
    return (
        alike.active <= wanted_replicas(owner)
        and owner.spec.minReadySeconds <= 0
        and selector_of(owner).matches(alike.sample.metadata.labels)
    )


@dataclass(frozen=True, slots=True)
class ReplicasObserved:
    """A ReplicaSet or ReplicationController and the pods that it may own.

    pods: those that it controls, and orphans of its namespace.
    related_by_node: the active pods of all ReplicaSets of its Deployment, by node.
    held: how many pods ended so soon after their creation that their replacements wait.
    alike: stands for the active pods, which `pods` then lacks. See `needs_only_counts`.
    """

    owner: ReplicaSetLike
    pods: Sequence[core.Pod]
    related_by_node: Mapping[str, int] | None = None
    held: int = 0
    alike: AlikePods | None = None


class PodCounts(NamedTuple):
    """How many active pods an owner has, and how many of them its status counts under each further name."""

    replicas: int = 0
    fully_labeled: int = 0
    ready: int = 0
    available: int = 0

    def plus(self, other: "PodCounts", times: int = 1) -> "PodCounts":
        """Adds the other counts, or with -1 subtracts them."""
        return PodCounts(*[one + times * more for one, more in zip(self, other, strict=True)])


@dataclass(frozen=True, slots=True)
class ReplicasPlan:
    """The actions, and what the status counts, adopted pods included.

    held: how many missing pods are not created yet because of the back-off. complete: all pods that are
    wanted are ready. requeue_at_ns: wall time when the next ready pod becomes available.
    """

    actions: PodActions
    held: int
    complete: bool
    # It lacks the pods that were observed only as counts.
    active: tuple[core.Pod, ...]
    counts: PodCounts
    terminating: tuple[core.Pod, ...]
    requeue_at_ns: int | None

    @property
    def is_burst(self) -> bool:
        """Whether it creates or deletes BURST_MAX pods, so that more may be left to do."""
        return BURST_MAX in (len(self.actions.create), len(self.actions.delete))


def wanted_replicas(owner: ScalableObject) -> int:
    """spec.replicas with its default."""
    return int(owner.spec.replicas) if owner.spec.HasField("replicas") else 1


def plan(observed: ReplicasObserved, now_ns: int) -> ReplicasPlan:
    """Plans the actions that lead to the wanted number of pods. now_ns: wall time."""
    return finish(planning(observed, now_ns))


def planning(observed: ReplicasObserved, now_ns: int) -> Steps[ReplicasPlan]:
    """Does what `plan` does, in steps of PODS_A_STEP pods."""
    owner = observed.owner
    deleting = owner.metadata.HasField("deletionTimestamp")
    wanted = wanted_replicas(owner)
    min_ready_seconds = int(owner.spec.minReadySeconds)
    adopt, release, owned, active, terminating, finished, early = (list[core.Pod]() for _ in range(7))
    counts = PodCounts()
    due = list[int | None]()
    if (alike := observed.alike) is not None:
        is_labelled = _has_labels(alike.sample, tuple(owner.spec.template.metadata.labels.items()))
        counts = PodCounts(alike.active, alike.active * is_labelled, alike.ready, alike.ready)
    for number, pods in enumerate(batches(observed.pods, PODS_A_STEP)):
        if number:
            yield
        claimed = plan_ownership(owner, pods, lambda pod: not is_finished(pod))
        first = len(active)
        adopt += claimed.adopt
        release += claimed.release
        owned += claimed.owned
        for pod in claimed.owned:
            if not is_finished(pod):
                (terminating if is_deleting(pod) else active).append(pod)
            elif not (is_deleting(pod) or deleting):
                finished.append(pod)
        counts = counts.plus(counts_of(owner, active[first:], now_ns))
        early += ready_in_future(active[first:], min_ready_seconds, now_ns)
        due.append(next_available_at(active[first:], min_ready_seconds, now_ns))
    missing = 0 if deleting else wanted - counts.replicas
    held = min(observed.held, max(0, missing))
    # An at-most-one pod is replaced only once it is gone: a terminating one may still run.
    create = min(max(0, missing - held - sum(is_fenced(pod) for pod in terminating)), BURST_MAX)
    return ReplicasPlan(
        PodActions(
            OwnershipPlan(tuple(adopt), tuple(release), tuple(owned)),
            create=(pod_from_template(owner),) * create if create else (),
            delete=(yield from _surplus(observed, active, -missing, now_ns)) if missing < 0 else (),
            remove=_oldest(finished, len(finished) - (FINISHED_MAX if wanted else 0)),
            reset_ready=tuple(early),
        ),
        held=held,
        complete=missing <= 0 and counts.ready == counts.replicas,
        active=tuple(active),
        counts=counts,
        terminating=tuple(terminating),
        requeue_at_ns=min((at for at in due if at is not None), default=None),
    )


def _surplus(
    observed: ReplicasObserved, active: Sequence[core.Pod], count: int, now_ns: int
) -> Steps[tuple[core.Pod, ...]]:
    min_ready_seconds = int(observed.owner.spec.minReadySeconds)
    return _choosing(
        active,
        min(count, BURST_MAX),
        lambda pod: is_available(pod, min_ready_seconds, now_ns),
        observed.related_by_node,
    )


def _oldest(pods: Sequence[core.Pod], count: int) -> tuple[core.Pod, ...]:
    if count <= 0:
        return ()
    return tuple(sorted(pods, key=lambda pod: ns_of(pod.metadata.creationTimestamp))[: min(count, BURST_MAX)])


def pods_to_delete(
    active: Sequence[core.Pod],
    count: int,
    available: Container[str],
    related_by_node: Mapping[str, int] | None = None,
) -> tuple[core.Pod, ...]:
    """The `count` pods to delete first. available: the uids of available pods.

    related_by_node: how many related pods are on each node; None: count `active`.
    """
    return finish(_choosing(active, count, lambda pod: pod.metadata.uid in available, related_by_node))


def _choosing(
    active: Sequence[core.Pod],
    count: int,
    counts_as_available: Callable[[core.Pod], bool],
    related_by_node: Mapping[str, int] | None,
) -> Steps[tuple[core.Pod, ...]]:
    if count >= len(active):
        return tuple(active)
    neighbours = count_by_node(active) if related_by_node is None else related_by_node
    ranks: list[tuple[int | str, ...]] = []
    for pods in batches(active, PODS_A_STEP):
        if ranks:
            yield
        ranks += (
            deletion_rank(pod, neighbours.get(pod.spec.nodeName, 0), counts_as_available(pod)) for pod in pods
        )
    return tuple(active[at] for at in sorted(range(len(active)), key=ranks.__getitem__)[:count])


def count_by_node(pods: Sequence[core.Pod]) -> dict[str, int]:
    """How many of the pods are on each node."""
    counts: dict[str, int] = {}
    for pod in pods:
        if pod.spec.nodeName:
            counts[pod.spec.nodeName] = counts.get(pod.spec.nodeName, 0) + 1
    return counts


def next_available_at(active: Sequence[core.Pod], min_ready_seconds: int, now_ns: int) -> int | None:
    if min_ready_seconds <= 0:
        return None  # Ready pods are available.
    times = [available_at_ns(pod, min_ready_seconds) for pod in active]
    return min((at for at in times if at is not None and at > now_ns), default=None)


def ready_in_future(active: Sequence[core.Pod], min_ready_seconds: int, now_ns: int) -> tuple[core.Pod, ...]:
    """Only minReadySeconds depends on the time of the Ready condition."""
    if min_ready_seconds <= 0:
        return ()
    return tuple(pod for pod in active if (ready_since_ns(pod) or 0) > now_ns + CLOCK_SKEW_NS_MAX)


@dataclass(frozen=True, slots=True)
class ReplicaFailure:
    """Why pods cannot be created or deleted. reason: FailedCreate, FailedDelete or BackOff."""

    reason: str
    message: str


def counts_of(owner: ReplicaSetLike, active: Sequence[core.Pod], now_ns: int) -> PodCounts:
    """Counts active pods of the owner. now_ns: wall time."""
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
    """The owner's new status; equal to owner.status when nothing changed. now_ns: wall time."""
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


def is_mere_progress(old: ReplicasStatus, new: ReplicasStatus) -> bool:
    """Whether a new status answers no new spec, changes no condition, and tells of no total outage."""
    return bool(
        new.observedGeneration == old.observedGeneration
        and new.conditions == old.conditions
        and (new.readyReplicas or not old.readyReplicas)
    )


def copy_conditions(new: Any, old: Any, failure: ReplicaFailure | None, now_ns: int) -> None:
    """Gives a new status the conditions of the old one, with ReplicaFailure only if there is a failure."""
    new.conditions.extend(c for c in old.conditions if c.type != REPLICA_FAILURE)
    if failure is not None:
        before = next((c for c in old.conditions if c.type == REPLICA_FAILURE), None)
        if before is not None and before.reason == failure.reason:
            new.conditions.append(before)
            if failure.reason == backoff.REASON:
                # Other reasons keep their first message: it names a pod, and would change with each retry.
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
