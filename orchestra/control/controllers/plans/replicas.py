"""The plan of ReplicaSets and ReplicationControllers: keep a number of equal pods.

Source: Kubernetes' pkg/controller/replicaset (manageReplicas, calculateStatus).
"""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from orchestra.control.controllers.plans import backoff
from orchestra.control.controllers.plans.ownership import claim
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
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.fencing import is_fenced
from orchestra.objects.times import ns_of, time_from_ns
from orchestra.pb import core

# Pods created or deleted in one reconcile at most; the next one does the rest.
BURST_MAX = 500

REPLICA_FAILURE = "ReplicaFailure"
# Finished pods are kept for their logs and reasons, up to this many of each owner that wants any pods.
FINISHED_MAX = 10
# Masters' clocks may differ. A Ready condition whose time is further in the future than this is reset.
CLOCK_SKEW_NS_MAX = 2_000_000_000


@dataclass(frozen=True, slots=True)
class ReplicasObserved:
    """A ReplicaSet or ReplicationController and the pods that it may own.

    pods: those that it controls, and orphans of its namespace.
    related_by_node: the active pods of all ReplicaSets of its Deployment, by node.
    held: how many pods ended so soon after their creation that their replacements wait.
    """

    owner: ApiObject
    pods: Sequence[core.Pod]
    related_by_node: Mapping[str, int] | None = None
    held: int = 0


@dataclass(frozen=True, slots=True)
class ReplicasPlan:
    """The actions, and the pods that the status counts (active, terminating), adopted ones included.

    held: how many missing pods are not created yet because of the back-off. complete: all pods that are
    wanted are ready. requeue_at_ns: wall time when the next ready pod becomes available.
    """

    actions: PodActions
    held: int
    complete: bool
    active: tuple[core.Pod, ...]
    terminating: tuple[core.Pod, ...]
    requeue_at_ns: int | None

    @property
    def is_burst(self) -> bool:
        """Whether it creates or deletes BURST_MAX pods, so that more may be left to do."""
        return BURST_MAX in (len(self.actions.create), len(self.actions.delete))


def wanted_replicas(owner: ApiObject) -> int:
    """spec.replicas with its default."""
    return int(owner.spec.replicas) if owner.spec.HasField("replicas") else 1


def plan(observed: ReplicasObserved, now_ns: int) -> ReplicasPlan:
    """Plans the actions that lead to the wanted number of pods. now_ns: wall time."""
    owner = observed.owner
    deleting = owner.metadata.HasField("deletionTimestamp")
    wanted, min_ready_seconds = wanted_replicas(owner), int(owner.spec.minReadySeconds)
    claimed = claim(owner, observed.pods, lambda pod: not is_finished(pod))
    active: list[core.Pod] = []
    terminating: list[core.Pod] = []
    finished: list[core.Pod] = []
    for pod in claimed.owned:
        if is_finished(pod):
            if not (is_deleting(pod) or deleting):
                finished.append(pod)
        else:
            (terminating if is_deleting(pod) else active).append(pod)
    missing = 0 if deleting else wanted - len(active)
    held = min(observed.held, max(0, missing))
    # An at-most-one pod is replaced only once it is gone: a terminating one may still run.
    create = min(max(0, missing - held - sum(is_fenced(pod) for pod in terminating)), BURST_MAX)
    return ReplicasPlan(
        PodActions(
            claimed,
            create=(pod_from_template(owner),) * create if create else (),
            delete=_surplus(observed, active, -missing, now_ns) if missing < 0 else (),
            remove=_oldest(finished, len(finished) - (FINISHED_MAX if wanted else 0)),
            reset_ready=ready_in_future(active, min_ready_seconds, now_ns),
        ),
        held=held,
        complete=missing <= 0 and all(is_ready(pod) for pod in active),
        active=tuple(active),
        terminating=tuple(terminating),
        requeue_at_ns=next_available_at(active, min_ready_seconds, now_ns),
    )


def _surplus(
    observed: ReplicasObserved, active: Sequence[core.Pod], count: int, now_ns: int
) -> tuple[core.Pod, ...]:
    min_ready_seconds = int(observed.owner.spec.minReadySeconds)
    available = {pod.metadata.uid for pod in active if is_available(pod, min_ready_seconds, now_ns)}
    return pods_to_delete(active, min(count, BURST_MAX), available, observed.related_by_node)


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
    if count >= len(active):
        return tuple(active)
    neighbours = count_by_node(active) if related_by_node is None else related_by_node

    def rank(pod: core.Pod) -> tuple[int | str, ...]:
        return deletion_rank(pod, neighbours.get(pod.spec.nodeName, 0), pod.metadata.uid in available)

    return tuple(sorted(active, key=rank)[:count])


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


def status(
    owner: ApiObject,
    active: Sequence[core.Pod],
    terminating: Sequence[core.Pod],
    failure: ReplicaFailure | None,
    now_ns: int,
) -> Any:
    """The owner's new status; equal to owner.status when nothing changed. now_ns: wall time."""
    old = owner.status
    new = type(old)()
    template_labels = dict(owner.spec.template.metadata.labels)
    min_ready_seconds = int(owner.spec.minReadySeconds)
    ready = [pod for pod in active if is_ready(pod)]
    available = ready
    if min_ready_seconds > 0:
        available = [pod for pod in ready if is_available(pod, min_ready_seconds, now_ns)]
    new.replicas = len(active)
    counts = {
        "fullyLabeledReplicas": sum(_has_labels(pod, template_labels) for pod in active),
        "readyReplicas": len(ready),
        "availableReplicas": len(available),
        "observedGeneration": int(owner.metadata.generation),
    }
    for name, count in counts.items():
        if count:
            setattr(new, name, count)
    if "terminatingReplicas" in new.DESCRIPTOR.fields_by_name:
        new.terminatingReplicas = len(terminating)
    copy_conditions(new, old, failure, now_ns)
    return new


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


def _has_labels(pod: core.Pod, wanted: Mapping[str, str]) -> bool:
    labels = pod.metadata.labels
    return all(labels.get(key) == value for key, value in wanted.items())
