"""How many pods each ReplicaSet of a Deployment may have: maxSurge, maxUnavailable and proportional scaling.

The functions change the `size` of drafts, which are copies of ReplicaSets. A set's available pods are counted
up to its size only: its status may still count pods that an earlier step has scaled away.

Source: Kubernetes' pkg/controller/deployment (rolling.go, sync.go, util/deployment_util.go).
"""

from collections.abc import Iterable, Sequence

from orchestra.base.records import dataclass
from orchestra.control.controllers.workloads.plans import deployment_revisions
from orchestra.control.controllers.workloads.plans.replica_sets import wanted_replicas
from orchestra.objects import intstr
from orchestra.objects.times import ns_of
from orchestra.pb import apps, meta

RECREATE = "Recreate"
_DEFAULT_SHARE = "25%"


@dataclass(slots=True)
class Draft:
    """A ReplicaSet while a plan is made. size: its new number of replicas."""

    original: apps.ReplicaSet
    changed: apps.ReplicaSet
    size: int

    @classmethod
    def of(cls, found: apps.ReplicaSet) -> "Draft":
        """A draft without changes."""
        changed = apps.ReplicaSet()
        changed.CopyFrom(found)
        return cls(found, changed, wanted_replicas(found))

    @property
    def name(self) -> str:
        """The set's name."""
        return self.original.metadata.name

    @property
    def size_before(self) -> int:
        """The set's spec.replicas before the plan."""
        return wanted_replicas(self.original)

    @property
    def pods_max(self) -> int:
        """How many pods the set may have at most: its size, or more while surplus pods are not yet gone."""
        return max(self.size, self.original.status.replicas)

    @property
    def observed(self) -> bool:
        """Whether the set's status is of its newest spec."""
        return self.original.status.observedGeneration >= self.original.metadata.generation

    @property
    def available(self) -> int:
        """How many available pods the set keeps."""
        return min(self.size, self.original.status.availableReplicas)


def is_rolling(deployment: apps.Deployment) -> bool:
    """Whether the strategy is RollingUpdate (also the default)."""
    return deployment.spec.strategy.type != RECREATE


def max_surge(deployment: apps.Deployment) -> int:
    """How many pods there may be above the wanted number; 0 for Recreate."""
    return _fenceposts(deployment)[0] if is_rolling(deployment) else 0


def max_unavailable(deployment: apps.Deployment) -> int:
    """How many of the wanted pods may be unavailable; 0 for Recreate."""
    if not is_rolling(deployment):
        return 0
    return min(_fenceposts(deployment)[1], wanted_replicas(deployment))


def _fenceposts(deployment: apps.Deployment) -> tuple[int, int]:
    """maxSurge rounded up and maxUnavailable rounded down; not both 0, or no rollout could proceed."""
    rolling = deployment.spec.strategy.rollingUpdate
    replicas = wanted_replicas(deployment)
    surge = _resolve(rolling.maxSurge if rolling.HasField("maxSurge") else None, replicas, True)
    unavailable = _resolve(
        rolling.maxUnavailable if rolling.HasField("maxUnavailable") else None, replicas, False
    )
    return (0, 1) if surge == 0 and unavailable == 0 else (surge, unavailable)


def _resolve(value: meta.IntOrString | None, total: int, round_up: bool) -> int:
    return max(0, intstr.resolve(intstr.of(_DEFAULT_SHARE) if value is None else value, total, round_up))


def active(drafts: Iterable[Draft]) -> list[Draft]:
    """The drafts with a size above 0."""
    return [draft for draft in drafts if draft.size > 0]


def new_size(deployment: apps.Deployment, drafts: Sequence[Draft], new: Draft | None) -> int:
    """How many replicas the new set may have now. new: None if it does not exist yet."""
    replicas = wanted_replicas(deployment)
    size = new.size if new else 0
    if not is_rolling(deployment):
        return replicas
    if size >= replicas:
        return replicas
    if not all(draft.observed for draft in drafts if draft is not new):
        # A set that was just scaled down may have more pods than its size and its old status tell.
        return size
    room = replicas + max_surge(deployment) - sum(draft.pods_max for draft in drafts)
    return size + max(0, min(room, replicas - size))


def scale_down_old(deployment: apps.Deployment, old: Sequence[Draft], new: Draft) -> None:
    """Scales the old sets down, in place, as far as maxUnavailable allows; unavailable pods first."""
    drafts = [*old, new]
    minimum = wanted_replicas(deployment) - max_unavailable(deployment)
    unavailable_new = max(0, new.size - new.available)
    budget = sum(draft.size for draft in drafts) - minimum - unavailable_new
    ordered = sorted(active(old), key=lambda d: (ns_of(d.original.metadata.creationTimestamp), d.name))
    for draft in ordered:
        broken = min(max(0, budget), draft.size - draft.available)
        draft.size -= broken
        budget -= broken
    spare = sum(draft.available for draft in drafts) - minimum
    for draft in ordered:
        taken = min(max(0, spare), draft.size)
        draft.size -= taken
        spare -= taken


def is_scaling(deployment: apps.Deployment, drafts: Iterable[Draft]) -> bool:
    """Whether spec.replicas of the Deployment has changed since an active set was last scaled.

    False for Recreate with two active sets: it scales the old one down and the new one up, never in
    proportion.
    """
    replicas = wanted_replicas(deployment)
    busy = active(drafts)
    if not is_rolling(deployment) and len(busy) > 1:
        return False
    for draft in busy:
        annotated = deployment_revisions.annotated_number(
            draft.original, deployment_revisions.DESIRED_REPLICAS
        )
        if annotated is not None and annotated != replicas:
            return True
    return False


def scale(deployment: apps.Deployment, old: Sequence[Draft], new: Draft | None) -> None:
    """Spreads the Deployment's new size over its active sets, in place, without a step of the rollout."""
    replicas = wanted_replicas(deployment)
    only = _active_or_latest(old, new)
    if only is not None:
        only.size = replicas
        _annotate_sizes(deployment, [only])
        return
    if new is not None and _is_saturated(deployment, new):
        for draft in active(old):
            draft.size = 0
            _annotate_sizes(deployment, [draft])
        return
    if is_rolling(deployment):
        _scale_in_proportion(deployment, active([*old, *([new] if new else [])]))


def _active_or_latest(old: Sequence[Draft], new: Draft | None) -> Draft | None:
    busy = active([*old, *([new] if new else [])])
    if len(busy) == 1:
        return busy[0]
    if busy:
        return None
    if new is not None:
        return new
    return max(old, key=lambda d: ns_of(d.original.metadata.creationTimestamp), default=None)


def _is_saturated(deployment: apps.Deployment, new: Draft) -> bool:
    replicas = wanted_replicas(deployment)
    return (
        new.size == replicas
        and deployment_revisions.annotated_number(new.original, deployment_revisions.DESIRED_REPLICAS)
        == replicas
        and new.original.status.availableReplicas == replicas
    )


def _scale_in_proportion(deployment: apps.Deployment, drafts: list[Draft]) -> None:
    replicas = wanted_replicas(deployment)
    allowed = replicas + max_surge(deployment) if replicas > 0 else 0
    to_add = allowed - sum(draft.size for draft in drafts)
    # Larger sets get more; between equals growth goes to newer ones, shrinking to older ones.
    age = 1 if to_add < 0 else -1
    drafts.sort(key=lambda d: (-d.size, age * ns_of(d.original.metadata.creationTimestamp), d.name))
    added = 0
    for draft in drafts:
        share = _proportion(deployment, draft, to_add, added)
        draft.size += share
        added += share
    if drafts and to_add != 0:
        drafts[0].size = max(0, drafts[0].size + to_add - added)
    _annotate_sizes(deployment, drafts)


def _proportion(deployment: apps.Deployment, draft: Draft, to_add: int, added: int) -> int:
    left = to_add - added
    if draft.size == 0 or left == 0:
        return 0
    share = _fraction(deployment, draft)
    # An adopted set may have annotations of another Deployment. It must not grow while the total shrinks.
    return max(0, min(share, left)) if to_add > 0 else min(0, max(share, left))


def _fraction(deployment: apps.Deployment, draft: Draft) -> int:
    """By how much the size of the set changes if it keeps its share of the total."""
    replicas = wanted_replicas(deployment)
    if replicas == 0:
        return -draft.size
    before = (
        deployment_revisions.annotated_number(draft.original, deployment_revisions.MAX_REPLICAS)
        or deployment.status.replicas
    )
    if not before:
        return 0
    # Rounds half away from zero, as Kubernetes does, without floats.
    scaled = 2 * draft.size * (replicas + max_surge(deployment))
    return (scaled + before) // (2 * before) - draft.size


def _annotate_sizes(deployment: apps.Deployment, drafts: Iterable[Draft]) -> None:
    replicas = wanted_replicas(deployment)
    for draft in drafts:
        deployment_revisions.annotate_sizes(draft.changed, replicas, replicas + max_surge(deployment))
