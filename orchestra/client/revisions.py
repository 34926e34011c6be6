"""Reads the rollout history of a Deployment, DaemonSet or StatefulSet."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from orchestra.base.errors import OrchestraError
from orchestra.objects.kinds import CONTROLLER_REVISION, DEPLOYMENT, REPLICA_SET, ApiObject, Kind, kind_of
from orchestra.objects.selectors import selector_from
from orchestra.objects.workloads.controller_revisions import owned_revisions, template_in
from orchestra.objects.workloads.revisions import CHANGE_CAUSE, REVISION, owned_replica_sets, revision_of
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import RevisionedObject
    from orchestra.pb import apps

# Annotations that `rollout undo` must not copy from a ReplicaSet to its Deployment.
_NOT_RESTORED_ANNOTATIONS = (
    REVISION,
    "deployment.kubernetes.io/revision-history",
    "deployment.kubernetes.io/desired-replicas",
    "deployment.kubernetes.io/max-replicas",
    "kubectl.kubernetes.io/last-applied-configuration",
)


class Lister(Protocol):
    """An object with a `list` method like that of `Client`."""

    async def list(self, kind: Kind, namespace: str, /, *, labels: str = "", limit: int = 0) -> Any:
        """Returns a page: the objects in `items`, the continue token in `continue_`. Raises: ApiError."""
        ...


class Revision(NamedTuple):
    """One revision of a workload."""

    number: int
    template: core.PodTemplateSpec
    # The object that stores this revision.
    holder: "apps.ReplicaSet | apps.ControllerRevision"

    @property
    def cause(self) -> str:
        """The annotation kubernetes.io/change-cause, or "" if it is not set."""
        return str(self.holder.metadata.annotations.get(CHANGE_CAUSE, ""))


async def revisions_of(client: Lister, obj: "RevisionedObject") -> list[Revision]:
    """Returns the revisions of a Deployment, DaemonSet or StatefulSet, oldest first."""
    namespace = obj.metadata.namespace
    labels = str(selector_from(obj.spec.selector))
    if isinstance(obj, DEPLOYMENT.message):
        sets = owned_replica_sets(obj, (await client.list(REPLICA_SET, namespace, labels=labels)).items)
        return [Revision(revision_of(each), each.spec.template, each) for each in sets]
    owned = owned_revisions(obj, (await client.list(CONTROLLER_REVISION, namespace, labels=labels)).items)
    revisions = []
    for each in owned:
        # `template` is None if the ControllerRevision's `data` has no valid pod template.
        template = template_in(each)
        if template is not None:
            revisions.append(Revision(each.revision, template, each))
    return revisions


async def running_revision(client: Lister, obj: "RevisionedObject") -> int:
    """Returns the number of the workload's newest revision, or 0 until its controller has assigned one.

    The rollout of that revision may still be in progress.
    """
    if kind_of(obj) is DEPLOYMENT:
        text = obj.metadata.annotations.get(REVISION, "")
        return int(text) if text.isdecimal() else 0
    if obj.status.observedGeneration < obj.metadata.generation:
        return 0
    return max((each.number for each in await revisions_of(client, obj)), default=0)


def find_revision(obj: ApiObject, revisions: Sequence[Revision], number: int) -> Revision:
    """Returns the revision with this number. Raises: OrchestraError."""
    for found in revisions:
        if found.number == number:
            return found
    known = ", ".join(str(each.number) for each in revisions) or "none"
    raise OrchestraError(
        f"unable to find specified revision {number} in history of {obj.metadata.name} (it has: {known})"
    )


def annotations_after_undo(obj: ApiObject, old: Revision) -> dict[str, str]:
    """Returns the annotations that a workload gets when it is rolled back to the revision `old`.

    A Deployment gets back nearly all annotations from the old ReplicaSet. Other workloads get back only the
    change cause.
    """

    def is_restored(key: str) -> bool:
        return key not in _NOT_RESTORED_ANNOTATIONS if kind_of(obj) is DEPLOYMENT else key == CHANGE_CAUSE

    unchanged = {key: value for key, value in obj.metadata.annotations.items() if not is_restored(key)}
    restored = {key: value for key, value in old.holder.metadata.annotations.items() if is_restored(key)}
    return unchanged | restored
