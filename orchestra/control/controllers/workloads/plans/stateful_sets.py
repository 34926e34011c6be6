"""Decides which pods a StatefulSet (the "set") creates, deletes and replaces, and computes its status.

A set has one pod for each ordinal. An *ordered* set, with the podManagementPolicy OrderedReady, starts and
stops its pods one at a time. A *surplus* pod has an ordinal outside the desired range, after a scale-down.

An ordered set makes no progress beyond the lowest desired ordinal that has no available pod. The pods from
that ordinal on, and the surplus pods, are then *waiting*. `_Ordinals.waiting` has the exact rule.

An ordinal's pod always has the same name, so its replacement cannot be created while the old Pod object
exists. That includes a terminating pod on an unreachable node.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice

from orchestra.control.controllers.plans.ownership import plan_ownership
from orchestra.control.controllers.plans.pods import (
    PodActions,
    is_active,
    is_available,
    is_deleting,
    is_finished,
    pod_from_template,
)
from orchestra.control.controllers.workloads.plans.replica_sets import (
    PODS_PER_RECONCILE_MAX,
    ReplicaFailure,
    copy_conditions,
    next_available_at,
    ready_in_future,
)
from orchestra.objects import intstr
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL, revision_of, template_in
from orchestra.objects.workloads.replica_claims import use_own_claims
from orchestra.objects.workloads.stateful_sets import (
    POD_INDEX_LABEL,
    POD_NAME_LABEL,
    add_claims,
    ordinals_of,
    split_ordinal,
)
from orchestra.pb import apps, core


@dataclass(frozen=True, slots=True)
class StatefulSetObserved:
    """The input of the plan: a StatefulSet with its pods and revisions."""

    owner: apps.StatefulSet
    # The pods that the set controls, and the orphans that it may adopt.
    pods: Sequence[core.Pod]
    # The set's revisions, oldest first. The last one has the template that is in the set's spec.
    history: Sequence[apps.ControllerRevision]
    # How many of the missing pods, those with the lowest ordinals, must not be created yet. Unlike
    # Kubernetes, Orchestra delays the replacement of a pod that ended soon after its creation (a back-off).
    held: int = 0

    @property
    def update(self) -> apps.ControllerRevision:
        """The revision that is being rolled out (status.updateRevision), which has the set's template."""
        return self.history[-1]

    @property
    def current(self) -> apps.ControllerRevision:
        """The revision of the last complete rollout."""
        name = self.owner.status.currentRevision
        return next((each for each in self.history if each.metadata.name == name), self.update)


@dataclass(frozen=True, slots=True)
class StatefulSetPlan:
    """The next actions on a StatefulSet's pods, and when to plan again."""

    actions: PodActions
    # The wall time at which the next ready pod becomes available.
    requeue_at_ns: int | None = None
    # The ordinals of the waiting pods. With the retention policy `whenScaled: Delete`, the controller makes a
    # surplus pod the owner of its PersistentVolumeClaims, so that they are deleted with it. It does not do
    # that while the pod is waiting.
    waiting: Collection[int] = ()


def plan(observed: StatefulSetObserved, now_ns: int) -> StatefulSetPlan:
    """Plans the next step at the wall time `now_ns`. Its cost grows with the pods, not with spec.replicas."""
    owner = observed.owner
    min_ready_seconds = observed.owner.spec.minReadySeconds
    members = [pod for pod in observed.pods if split_ordinal(pod.metadata.name)[0] == owner.metadata.name]
    ownership = plan_ownership(owner, members)
    ordinals = _Ordinals(
        observed, {split_ordinal(pod.metadata.name)[1]: pod for pod in ownership.owned}, now_ns
    )
    create = ordinals.to_create()
    delete = [*ordinals.to_scale_down(), *ordinals.to_replace(len(create))][:PODS_PER_RECONCILE_MAX]
    active = [pod for pod in ownership.owned if is_active(pod)]
    waiting = ordinals.waiting()
    # A finished surplus pod is kept while it is waiting. It does not own its PersistentVolumeClaims yet, so
    # with `whenScaled: Delete`, removing it now would leave them behind.
    kept = waiting.intersection(ordinals.surplus)
    finished = [
        pod for n, pod in ordinals.pods.items() if is_finished(pod) and not is_deleting(pod) and n not in kept
    ]
    actions = PodActions(
        ownership,
        create=tuple(new_pod(observed, ordinal) for ordinal in create),
        delete=tuple(ordinals.pods[ordinal] for ordinal in delete),
        remove=tuple(finished[:PODS_PER_RECONCILE_MAX]),
        # A master with a fast clock may have given a pod's Ready condition a time in the future, which would
        # delay the pod's availability. That time is reset to the present.
        reset_ready=ready_in_future(active, min_ready_seconds, now_ns),
    )
    return StatefulSetPlan(actions, next_available_at(active, min_ready_seconds, now_ns), waiting)


class _Ordinals:
    """Chooses the ordinals whose pods are created, scaled down or replaced. `pods` is keyed by ordinal."""

    def __init__(self, observed: StatefulSetObserved, pods: Mapping[int, core.Pod], now_ns: int) -> None:
        spec = observed.owner.spec
        self.pods = pods
        self._observed = observed
        self._is_ordered = spec.podManagementPolicy != "Parallel"
        # The range of ordinals that should have a pod.
        self._desired = ordinals_of(observed.owner)
        self._available = {
            n for n, pod in pods.items() if is_active(pod) and is_available(pod, spec.minReadySeconds, now_ns)
        }
        # How many of the desired ordinals have no available pod.
        self._unavailable_count = len(self._desired) - sum(n in self._desired for n in self._available)
        self.surplus = sorted((n for n in pods if n not in self._desired), reverse=True)

    def waiting(self) -> set[int]:
        """Returns the ordinals of the waiting pods. There are none unless the set is ordered.

        If a desired ordinal has no available pod, then the first such ordinal, all later ones and all surplus
        pods are waiting. As an exception, a Pending pod at that first ordinal is not waiting.
        """
        if not self._is_ordered or not self._unavailable_count:
            return set()
        first = next(n for n in self._desired if n not in self._available)
        not_waiting = range(self._desired.start, first)
        if first in self.pods and self.pods[first].status.phase == "Pending":
            not_waiting = range(self._desired.start, first + 1)
        return {n for n in self.pods if n not in not_waiting}

    def to_create(self) -> list[int]:
        """Returns the ordinals whose pods to create now, except those that the back-off delays."""
        if self._is_ordered:
            first = islice((n for n in self._desired if n not in self._available), 1)
            missing = [n for n in first if n not in self.pods]
        else:
            missing = list(islice((n for n in self._desired if n not in self.pods), PODS_PER_RECONCILE_MAX))
        return missing[self._observed.held :]

    def to_scale_down(self) -> list[int]:
        """Returns the surplus ordinals to delete.

        An ordered set deletes only the highest one, and only once all its other pods are available.
        """
        due = self.surplus
        if self._is_ordered:
            is_healthy = not self._unavailable_count and self._available.issuperset(due[1:])
            due = due[:1] if is_healthy else []
        return [n for n in due if is_active(self.pods[n])]

    def to_replace(self, starting: int) -> list[int]:
        """Returns the ordinals of the outdated pods to replace now, the highest first.

        `starting` is the number of pods that this step creates. An unready pod is replaced even if too few
        pods are available, since that costs no availability. So a good template can repair a bad rollout.
        """
        owner = self._observed.owner
        if owner.spec.updateStrategy.type != "RollingUpdate":
            return []
        update = self._observed.update.metadata.name
        current = self._observed.current.metadata.name
        updated_ordinals = _updated_ordinals(owner)
        pods = {n: self.pods[n] for n in sorted(self.pods, reverse=True) if n in updated_ordinals}
        outdated = [n for n, pod in pods.items() if is_active(pod) and revision_of(pod) != update]
        # Unready pods of a revision that is neither the old nor the new one: their rollout was abandoned.
        if abandoned := [n for n in outdated if revision_of(pods[n]) != current and not is_ready(pods[n])]:
            return abandoned
        max_unavailable = owner.spec.updateStrategy.rollingUpdate.maxUnavailable
        limit = max(1, intstr.resolve(max_unavailable, len(self._desired), round_up=False))
        # The replacements in progress: pods that are being created, or are terminating or starting.
        under_way = starting + len(pods.keys() - self._available - set(outdated))
        # How many more ready pods may be taken down.
        budget = limit - self._unavailable_count
        if self._is_ordered and (self._unavailable_count or self.surplus):
            budget = 0
        due = []
        for n in outdated[: max(0, limit - under_way)]:
            if is_ready(pods[n]):
                if budget <= 0:
                    break
                budget -= 1
            due.append(n)
        return due


def _updated_ordinals(owner: apps.StatefulSet) -> range:
    """Returns the ordinals at or above the rolling update's partition, which get the new template."""
    return ordinals_of(owner)[owner.spec.updateStrategy.rollingUpdate.partition :]


def new_pod(observed: StatefulSetObserved, ordinal: int) -> core.Pod:
    """Builds the pod for an ordinal. Below the rolling update's partition it gets the old template."""
    owner = observed.owner
    revision = observed.update
    template = observed.owner.spec.template
    if ordinal not in _updated_ordinals(owner):
        # This is None if the ControllerRevision has no pod template, as when a user has written it by hand.
        old_template = template_in(observed.current)
        if old_template is not None:
            revision = observed.current
            template = old_template
    pod = pod_from_template(
        apps.StatefulSet(metadata=owner.metadata, spec=apps.StatefulSetSpec(template=template))
    )
    name = pod.metadata.name = pod.spec.hostname = f"{owner.metadata.name}-{ordinal}"
    if owner.spec.serviceName:
        pod.spec.subdomain = owner.spec.serviceName
    pod.metadata.labels.update(
        {POD_NAME_LABEL: name, POD_INDEX_LABEL: str(ordinal), REVISION_LABEL: revision.metadata.name}
    )
    add_claims(pod.spec, owner.spec.volumeClaimTemplates, name)
    use_own_claims(pod.spec, owner.metadata, ordinal)
    return pod


def status(
    observed: StatefulSetObserved, pods: Sequence[core.Pod], failure: ReplicaFailure | None, now_ns: int
) -> apps.StatefulSetStatus:
    """Returns the set's new status at the wall time `now_ns`.

    `pods` are the set's pods once the plan has been carried out. `failure` is why pods cannot be created or
    deleted, or None. Unlike Kubernetes, Orchestra gives StatefulSets a ReplicaFailure condition for that.
    """
    owner = observed.owner
    current = observed.current.metadata.name
    update = observed.update.metadata.name
    active = [pod for pod in pods if is_active(pod)]
    revisions = [revision_of(pod) for pod in active]
    # Unlike a ReplicaSet, a StatefulSet counts a terminating pod while it is ready, as in Kubernetes.
    ready = sum(map(is_ready, pods))
    if len(pods) == ready == revisions.count(update) == owner.spec.replicas:
        current = update
    new = apps.StatefulSetStatus(
        observedGeneration=owner.metadata.generation,
        replicas=len(pods),
        readyReplicas=ready or None,
        availableReplicas=sum(is_available(pod, owner.spec.minReadySeconds, now_ns) for pod in pods),
        currentReplicas=revisions.count(current) or None,
        updatedReplicas=revisions.count(update) or None,
        currentRevision=current,
        updateRevision=update,
    )
    copy_conditions(new=new, old=owner.status, failure=failure, now_ns=now_ns)
    return new
