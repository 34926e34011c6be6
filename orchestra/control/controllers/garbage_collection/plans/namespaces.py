"""The plan of a namespace that is being deleted: delete its pods, then its other objects, then the namespace.

Source: Kubernetes' pkg/controller/namespace/deletion, with ordered deletion.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.kinds import POD, ApiObject, Kind
from orchestra.objects.strategies.namespace import FINALIZER
from orchestra.objects.times import time_from_ns
from orchestra.pb import core

# Kubernetes' conditions of a namespace that is being deleted, with reason and message while all is well.
_WELL = {
    "NamespaceDeletionDiscoveryFailure": ("ResourcesDiscovered", "All resources successfully discovered"),
    "NamespaceDeletionGroupVersionParsingFailure": (
        "ParsedGroupVersions",
        "All legacy kube types successfully parsed",
    ),
    "NamespaceDeletionContentFailure": (
        "ContentDeleted",
        "All content successfully deleted, may be waiting on finalization",
    ),
    "NamespaceContentRemaining": ("ContentRemoved", "All content successfully removed"),
    "NamespaceFinalizersRemaining": ("ContentHasNoFinalizers", "All content-preserving finalizers finished"),
}
_FINALIZERS_NAMED_MAX = 100
_FAILURES_NAMED_MAX = 10
# `kubectl delete -f` deletes a manifest's namespace first, and fails for each later object that is gone by
# then. Kubernetes leaves the content alone for 5 s. Here it stays until the cluster's deletions pause.
_PAUSE_NS = NS_PER_SECOND
_GRACE_NS = 5 * NS_PER_SECOND


@dataclass(frozen=True, slots=True)
class NamespaceObserved:
    """A namespace, and how many objects of each kind it has."""

    namespace: core.Namespace
    counts: Mapping[Kind, int]


@dataclass(frozen=True, slots=True)
class NamespacePlan:
    """The next step in the deletion of a namespace."""

    # The kinds whose objects are to be deleted.
    delete: tuple[Kind, ...] = ()
    # Whether to remove the namespace's finalizer.
    finalize: bool = False


def begins_at(marked_ns: int, last_deletion_ns: int) -> int:
    """When to begin with the content of a namespace, given the time of the last deletion of any object."""
    return min(max(marked_ns, last_deletion_ns) + _PAUSE_NS, marked_ns + _GRACE_NS)


def plan(observed: NamespaceObserved) -> NamespacePlan:
    """The next step of the deletion; nothing for a namespace that stays."""
    namespace = observed.namespace
    if not namespace.metadata.HasField("deletionTimestamp"):
        return NamespacePlan()
    left = tuple(kind for kind, count in observed.counts.items() if count)
    if POD in left:
        return NamespacePlan(delete=(POD,))
    if left:
        return NamespacePlan(delete=left)
    return NamespacePlan(finalize=FINALIZER in namespace.spec.finalizers)


def conditions(
    namespace: core.Namespace,
    left: Mapping[Any, Sequence[ApiObject]],
    now_ns: int,
    undiscovered: Sequence[str] = (),
    undeleted: Sequence[str] = (),
) -> list[core.NamespaceCondition]:
    """Returns the conditions that say what a deleted namespace waits for.

    `left` has outlasted its delete, by kind. `undiscovered` and `undeleted` say why aggregated servers have
    not listed their kinds, or have not deleted their objects.
    """
    counts = sorted(
        f"{kind.plural}.{kind.group} has {len(each)} resource instances"
        for kind, each in left.items()
        if each
    )
    finalizers = Counter(name for each in left.values() for obj in each for name in obj.metadata.finalizers)
    held = [f"{name} in {count} resource instances" for name, count in sorted(finalizers.items())]
    waiting = {}
    if undiscovered:
        failing = f"{len(undiscovered)} failing: {'; '.join(undiscovered[:_FAILURES_NAMED_MAX])}"
        message = f"Discovery failed for some groups, {failing}"
        waiting["NamespaceDeletionDiscoveryFailure"] = "DiscoveryFailed", message
    if undeleted:
        failing = f"{len(undeleted)} remaining: {'; '.join(undeleted[:_FAILURES_NAMED_MAX])}"
        message = f"Failed to delete all resource types, {failing}"
        waiting["NamespaceDeletionContentFailure"] = "ContentDeletionFailed", message
    if counts:
        waiting["NamespaceContentRemaining"] = (
            "SomeResourcesRemain",
            f"Some resources are remaining: {', '.join(counts)}",
        )
    if held:
        named = ", ".join(held[:_FINALIZERS_NAMED_MAX])
        message = f"Some content in the namespace has finalizers remaining: {named}"
        waiting["NamespaceFinalizersRemaining"] = "SomeFinalizersRemain", message
    before = {each.type: each for each in namespace.status.conditions}
    made = [each for each in namespace.status.conditions if each.type not in _WELL]
    for type_, (reason, message) in (_WELL | waiting).items():
        status = str(type_ in waiting)
        old = before.get(type_)
        since = old.lastTransitionTime if old is not None and old.status == status else time_from_ns(now_ns)
        made.append(
            core.NamespaceCondition(
                type=type_, status=status, lastTransitionTime=since, reason=reason, message=message
            )
        )
    return made
