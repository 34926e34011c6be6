"""Decides the steps of a namespace's deletion: first its pods, then its other objects, then the namespace.

It also builds the conditions of the namespace's status.

Source: Kubernetes' pkg/controller/namespace/deletion, with the feature gate OrderedNamespaceDeletion.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.kinds import POD, ApiObject, Kind
from orchestra.objects.strategies.namespace import FINALIZER
from orchestra.objects.times import time_from_ns
from orchestra.pb import core

# Kubernetes' condition types for a namespace that is being deleted, each with its reason and message for the
# case that there is no problem.
_CONDITIONS_WITHOUT_PROBLEM = {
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
# The most finalizers, and the most failures, that one condition's message lists.
_FINALIZERS_NAMED_MAX = 100
_FAILURES_NAMED_MAX = 10
# The controller waits before it deletes a namespace's content. `kubectl delete -f FILE` may delete the
# namespace first and the objects in it next, and would report NotFound if the controller had been faster.
# Kubernetes always waits 5 s. Orchestra waits until no object in the cluster has been deleted for
# _QUIET_PERIOD_NS, which suggests that such a command has finished, but no longer than _WAIT_NS_MAX.
_QUIET_PERIOD_NS = NS_PER_SECOND
_WAIT_NS_MAX = 5 * NS_PER_SECOND


@dataclass(frozen=True, slots=True)
class NamespaceObserved:
    """The input of `plan`: a namespace and its content."""

    namespace: core.Namespace
    # The number of objects of each kind. Only whether it is 0 matters.
    counts: Mapping[Kind, int]


@dataclass(frozen=True, slots=True)
class NamespacePlan:
    """The next step in the deletion of a namespace."""

    # The kinds whose objects are to be deleted.
    delete: tuple[Kind, ...] = ()
    # Whether to remove FINALIZER from the namespace's spec.finalizers.
    finalize: bool = False


def content_deletion_start_ns(deleted_at_ns: int, last_deletion_ns: int) -> int:
    """Returns when to begin deleting the content of a namespace that was deleted at `deleted_at_ns`.

    `last_deletion_ns` is the time of the last deletion of any object in the cluster.
    """
    return min(max(deleted_at_ns, last_deletion_ns) + _QUIET_PERIOD_NS, deleted_at_ns + _WAIT_NS_MAX)


def plan(observed: NamespaceObserved) -> NamespacePlan:
    """Returns the next step of the deletion, which is empty for a namespace that is not being deleted."""
    namespace = observed.namespace
    if not namespace.metadata.HasField("deletionTimestamp"):
        return NamespacePlan()
    remaining = tuple(kind for kind, count in observed.counts.items() if count)
    if POD in remaining:
        return NamespacePlan(delete=(POD,))
    if remaining:
        return NamespacePlan(delete=remaining)
    return NamespacePlan(finalize=FINALIZER in namespace.spec.finalizers)


def conditions(
    namespace: core.Namespace,
    remaining: Mapping[Any, Sequence[ApiObject]],
    now_ns: int,
    discovery_errors: Sequence[str] = (),
    deletion_errors: Sequence[str] = (),
) -> list[core.NamespaceCondition]:
    """Returns the conditions that show what a deleted namespace is waiting for.

    `remaining` maps each kind to its objects that still exist after their deletion was requested.
    `discovery_errors` are the failures to list the kinds of aggregated API servers, and `deletion_errors` the
    failures to delete the namespace's objects on such servers.
    """
    counts = sorted(
        f"{kind.plural}.{kind.group} has {len(each)} resource instances"
        for kind, each in remaining.items()
        if each
    )
    finalizers = Counter(
        name for each in remaining.values() for obj in each for name in obj.metadata.finalizers
    )
    finalizer_counts = [f"{name} in {count} resource instances" for name, count in sorted(finalizers.items())]
    # The (reason, message) of each condition type that reports a problem.
    problems = {}
    if discovery_errors:
        failing = f"{len(discovery_errors)} failing: {'; '.join(discovery_errors[:_FAILURES_NAMED_MAX])}"
        message = f"Discovery failed for some groups, {failing}"
        problems["NamespaceDeletionDiscoveryFailure"] = "DiscoveryFailed", message
    if deletion_errors:
        failing = f"{len(deletion_errors)} remaining: {'; '.join(deletion_errors[:_FAILURES_NAMED_MAX])}"
        message = f"Failed to delete all resource types, {failing}"
        problems["NamespaceDeletionContentFailure"] = "ContentDeletionFailed", message
    if counts:
        problems["NamespaceContentRemaining"] = (
            "SomeResourcesRemain",
            f"Some resources are remaining: {', '.join(counts)}",
        )
    if finalizer_counts:
        named = ", ".join(finalizer_counts[:_FINALIZERS_NAMED_MAX])
        message = f"Some content in the namespace has finalizers remaining: {named}"
        problems["NamespaceFinalizersRemaining"] = "SomeFinalizersRemain", message
    before = {each.type: each for each in namespace.status.conditions}
    result = [each for each in namespace.status.conditions if each.type not in _CONDITIONS_WITHOUT_PROBLEM]
    for type_, (reason, message) in (_CONDITIONS_WITHOUT_PROBLEM | problems).items():
        status = "True" if type_ in problems else "False"
        old = before.get(type_)
        since = old.lastTransitionTime if old is not None and old.status == status else time_from_ns(now_ns)
        result.append(
            core.NamespaceCondition(
                type=type_, status=status, lastTransitionTime=since, reason=reason, message=message
            )
        )
    return result
