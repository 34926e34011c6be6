"""How many pods each ReplicaSet of a Deployment may have: maxSurge, maxUnavailable and proportional scaling.

These functions change only the `size` and the annotations of drafts. A ReplicaSet is *active* if its size is
above 0.

Source: Kubernetes' pkg/controller/deployment (rolling.go, sync.go, util/deployment_util.go).
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from orchestra.control.controllers.workloads.plans import deployment_revisions
from orchestra.control.controllers.workloads.plans.replica_sets import wanted_replicas
from orchestra.objects import intstr
from orchestra.objects.times import ns_of
from orchestra.pb import apps, meta

RECREATE = "Recreate"
# The default of both maxSurge and maxUnavailable.
_DEFAULT_LIMIT = "25%"


@dataclass(slots=True)
class ReplicaSetDraft:
    """A working copy of a ReplicaSet, which is changed while a plan is made."""

    # The cached object, which must not be changed.
    original: apps.ReplicaSet
    # A copy that collects the changes. The caller sets its spec.replicas from `size` at the end.
    changed: apps.ReplicaSet
    # The planned number of replicas.
    size: int

    @classmethod
    def of(cls, replica_set: apps.ReplicaSet) -> "ReplicaSetDraft":
        """Returns a draft without changes."""
        changed = apps.ReplicaSet()
        changed.CopyFrom(replica_set)
        return cls(replica_set, changed, wanted_replicas(replica_set))

    @property
    def name(self) -> str:
        return self.original.metadata.name

    @property
    def size_before(self) -> int:
        """The ReplicaSet's spec.replicas before the plan."""
        return wanted_replicas(self.original)

    @property
    def pods_max(self) -> int:
        """How many pods count against maxSurge: the planned size, or more while surplus pods still exist."""
        return max(self.size, self.original.status.replicas)

    @property
    def has_current_status(self) -> bool:
        """Whether the ReplicaSet's status reflects its latest spec."""
        return self.original.status.observedGeneration >= self.original.metadata.generation

    @property
    def available(self) -> int:
        """The number of available pods, without those above the planned size, which will be deleted."""
        return min(self.size, self.original.status.availableReplicas)


def is_rolling(deployment: apps.Deployment) -> bool:
    """Whether the strategy is RollingUpdate (also the default)."""
    return deployment.spec.strategy.type != RECREATE


def max_surge(deployment: apps.Deployment) -> int:
    """Returns how many pods there may be above spec.replicas; 0 for Recreate."""
    return _surge_and_unavailable(deployment)[0] if is_rolling(deployment) else 0


def max_unavailable(deployment: apps.Deployment) -> int:
    """Returns how many of the desired pods may be unavailable; 0 for Recreate."""
    if not is_rolling(deployment):
        return 0
    return min(_surge_and_unavailable(deployment)[1], wanted_replicas(deployment))


def _surge_and_unavailable(deployment: apps.Deployment) -> tuple[int, int]:
    """Returns maxSurge rounded up and maxUnavailable rounded down.

    If both are 0, no rollout could proceed, so maxUnavailable becomes 1.
    """
    rolling = deployment.spec.strategy.rollingUpdate
    replicas = wanted_replicas(deployment)
    surge = _resolve(rolling.maxSurge if rolling.HasField("maxSurge") else None, replicas, round_up=True)
    unavailable = _resolve(
        rolling.maxUnavailable if rolling.HasField("maxUnavailable") else None, replicas, round_up=False
    )
    return (0, 1) if surge == 0 and unavailable == 0 else (surge, unavailable)


def _resolve(value: meta.IntOrString | None, total: int, *, round_up: bool) -> int:
    """Converts a number, or a percentage of `total`, to a number of pods. None stands for the default."""
    return max(0, intstr.resolve(intstr.of(_DEFAULT_LIMIT) if value is None else value, total, round_up))


def active(drafts: Iterable[ReplicaSetDraft]) -> list[ReplicaSetDraft]:
    """Returns the drafts with a size above 0."""
    return [draft for draft in drafts if draft.size > 0]


def new_size(
    deployment: apps.Deployment, drafts: Sequence[ReplicaSetDraft], new: ReplicaSetDraft | None
) -> int:
    """Returns how many replicas the new ReplicaSet may have now. `new` is None if it does not exist yet."""
    replicas = wanted_replicas(deployment)
    size = new.size if new else 0
    if not is_rolling(deployment):
        return replicas
    if size >= replicas:
        return replicas
    if not all(draft.has_current_status for draft in drafts if draft is not new):
        # An old ReplicaSet's status is outdated, so its number of pods is unknown. Adding pods now could
        # exceed maxSurge.
        return size
    surge_headroom = replicas + max_surge(deployment) - sum(draft.pods_max for draft in drafts)
    return size + max(0, min(surge_headroom, replicas - size))


def scale_down_old(deployment: apps.Deployment, old: Sequence[ReplicaSetDraft], new: ReplicaSetDraft) -> None:
    """Scales the old drafts down as far as maxUnavailable allows, beginning with their unavailable pods."""
    drafts = [*old, new]
    minimum = wanted_replicas(deployment) - max_unavailable(deployment)
    unavailable_new = max(0, new.size - new.available)
    # The new ReplicaSet's unavailable pods do not count towards the minimum.
    removable_pods = sum(draft.size for draft in drafts) - minimum - unavailable_new
    ordered = sorted(active(old), key=lambda d: (ns_of(d.original.metadata.creationTimestamp), d.name))
    # First remove unavailable pods, which costs no availability.
    for draft in ordered:
        unavailable_removed = min(max(0, removable_pods), draft.size - draft.available)
        draft.size -= unavailable_removed
        removable_pods -= unavailable_removed
    # Then remove the available pods that exceed the minimum.
    spare = sum(draft.available for draft in drafts) - minimum
    for draft in ordered:
        available_removed = min(max(0, spare), draft.size)
        draft.size -= available_removed
        spare -= available_removed


def is_scaling(deployment: apps.Deployment, drafts: Iterable[ReplicaSetDraft]) -> bool:
    """Whether the Deployment's spec.replicas has changed since an active ReplicaSet was last scaled.

    With the strategy Recreate and several active ReplicaSets, it is always False. Recreate scales the old
    ReplicaSets to 0, so there are no replicas to distribute among them.
    """
    replicas = wanted_replicas(deployment)
    active_drafts = active(drafts)
    if not is_rolling(deployment) and len(active_drafts) > 1:
        return False
    for draft in active_drafts:
        annotated = deployment_revisions.annotated_number(
            draft.original, deployment_revisions.DESIRED_REPLICAS
        )
        if annotated is not None and annotated != replicas:
            return True
    return False


def scale(deployment: apps.Deployment, old: Sequence[ReplicaSetDraft], new: ReplicaSetDraft | None) -> None:
    """Distributes the Deployment's replicas over its active drafts, without advancing the rollout."""
    replicas = wanted_replicas(deployment)
    ceiling = replicas + max_surge(deployment)
    for draft, size in _scaled_sizes(deployment, old, new):
        draft.size = size
        deployment_revisions.annotate_sizes(draft.changed, replicas, ceiling)


def _scaled_sizes(
    deployment: apps.Deployment, old: Sequence[ReplicaSetDraft], new: ReplicaSetDraft | None
) -> list[tuple[ReplicaSetDraft, int]]:
    """Returns the drafts that scaling affects, each with its next size."""
    replicas = wanted_replicas(deployment)
    running = active([*old, new] if new else old)
    if len(running) < 2:
        receiver = running[0] if running else new or max(old, key=_created_ns, default=None)
        return [(receiver, replicas)] if receiver else []
    if new is not None:
        scaled_for = deployment_revisions.annotated_number(
            new.original, deployment_revisions.DESIRED_REPLICAS
        )
        if replicas == scaled_for == new.size == new.original.status.availableReplicas:
            # The new ReplicaSet already serves the whole Deployment.
            return [(draft, 0) for draft in active(old)]
    if not is_rolling(deployment):
        return []
    if not replicas:
        return [(draft, 0) for draft in running]
    return _apportion(running, replicas + max_surge(deployment), deployment.status.replicas)


def _apportion(
    drafts: list[ReplicaSetDraft], total: int, pod_count: int
) -> list[tuple[ReplicaSetDraft, int]]:
    """Divides `total` so that each draft keeps the share that it had of MAX_REPLICAS, or of `pod_count`."""
    gap = total - sum(draft.size for draft in drafts)
    # Larger ReplicaSets come first. Among equally large ones, newer ones grow first and older ones shrink
    # first.
    age_order = 1 if gap < 0 else -1
    drafts = sorted(drafts, key=lambda draft: (-draft.size, age_order * _created_ns(draft), draft.name))
    sizes = []
    for draft in drafts:
        whole = (
            deployment_revisions.annotated_number(draft.original, deployment_revisions.MAX_REPLICAS)
            or pod_count
        )
        # Rounds half away from zero, as Kubernetes does, without floats.
        ideal = (2 * draft.size * total + whole) // (2 * whole) if whole else draft.size
        # No ReplicaSet may grow while the total shrinks, or the reverse. `ideal` can lie on the wrong side if
        # the annotation is wrong, for example because another Deployment used to own the ReplicaSet.
        low, high = sorted((draft.size, draft.size + gap))
        sizes.append(min(max(ideal, low), high))
        gap -= sizes[-1] - draft.size
    # The first draft gets the remainder that rounding has left.
    sizes[0] = max(0, sizes[0] + gap)
    return list(zip(drafts, sizes, strict=True))


def _created_ns(draft: ReplicaSetDraft) -> int:
    return ns_of(draft.original.metadata.creationTimestamp)
