"""The plan of a namespace that is being deleted: delete its pods, then its other objects, then the namespace.

Source: Kubernetes' pkg/controller/namespace/deletion, with ordered deletion.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from orchestra.objects.kinds import POD, Kind
from orchestra.objects.strategies.namespace import FINALIZER
from orchestra.pb import core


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
