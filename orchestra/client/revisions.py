"""Reads the revisions of a workload, for `rollout` and `why`."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from orchestra.base.errors import OrchestraError
from orchestra.objects.kinds import (
    CONTROLLER_REVISION,
    DEPLOYMENT,
    REPLICA_SET,
    ApiObject,
    Kind,
    kind_of,
)
from orchestra.objects.selectors import selector_from
from orchestra.objects.workloads.controller_revisions import owned_revisions, template_in
from orchestra.objects.workloads.revisions import CHANGE_CAUSE, REVISION, owned_sets, revision_of
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import RevisionedObject
    from orchestra.pb import apps

# Annotations that undo must not copy from a replica set to the deployment.
_OWN_ANNOTATIONS = (
    REVISION,
    "deployment.kubernetes.io/revision-history",
    "deployment.kubernetes.io/desired-replicas",
    "deployment.kubernetes.io/max-replicas",
    "kubectl.kubernetes.io/last-applied-configuration",
)


class Lister(Protocol):
    """What lists objects as `Client` does."""

    async def list(self, kind: Kind, namespace: str, /, *, labels: str = "", limit: int = 0) -> Any:
        """Returns a page with `items` and `continue_`. Raises: ApiError."""
        ...


class Revision(NamedTuple):
    """One revision of a workload. Its holder is the ReplicaSet or ControllerRevision with the template."""

    number: int
    template: core.PodTemplateSpec
    holder: "apps.ReplicaSet | apps.ControllerRevision"

    @property
    def cause(self) -> str:
        """Why the template was changed, "" if nobody said."""
        return str(self.holder.metadata.annotations.get(CHANGE_CAUSE, ""))


async def revisions_of(client: Lister, obj: "RevisionedObject") -> list[Revision]:
    """The revisions of a Deployment, DaemonSet or StatefulSet, oldest first."""
    namespace = obj.metadata.namespace
    labels = str(selector_from(obj.spec.selector))
    if isinstance(obj, DEPLOYMENT.message):
        sets = owned_sets(obj, (await client.list(REPLICA_SET, namespace, labels=labels)).items)
        return [Revision(revision_of(each), each.spec.template, each) for each in sets]
    owned = owned_revisions(obj, (await client.list(CONTROLLER_REVISION, namespace, labels=labels)).items)
    return [Revision(each.revision, held, each) for each in owned if (held := template_in(each)) is not None]


async def running_revision(client: Lister, obj: "RevisionedObject") -> int:
    """The number of the revision that is being rolled out, 0 while it has none."""
    if kind_of(obj) is DEPLOYMENT:
        text = obj.metadata.annotations.get(REVISION, "")
        return int(text) if text.isdecimal() else 0
    if obj.status.observedGeneration < obj.metadata.generation:
        return 0
    return max((each.number for each in await revisions_of(client, obj)), default=0)


def numbered(obj: ApiObject, revisions: Sequence[Revision], number: int) -> Revision:
    """The revision with a number. Raises: OrchestraError."""
    for found in revisions:
        if found.number == number:
            return found
    known = ", ".join(str(each.number) for each in revisions) or "none"
    raise OrchestraError(
        f"unable to find specified revision {number} in history of {obj.metadata.name} (it has: {known})"
    )


def annotations_after_undo(obj: ApiObject, old: Revision) -> dict[str, str]:
    """A ReplicaSet remembers all annotations of its owner, a ControllerRevision only the change's cause."""

    def is_remembered(key: str) -> bool:
        return key not in _OWN_ANNOTATIONS if kind_of(obj) is DEPLOYMENT else key == CHANGE_CAUSE

    kept = {key: value for key, value in obj.metadata.annotations.items() if not is_remembered(key)}
    return kept | {key: value for key, value in old.holder.metadata.annotations.items() if is_remembered(key)}
