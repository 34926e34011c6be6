"""`WriteOptions`: the parameters of a write other than the object, such as its field manager."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Literal

from orchestra.objects.kinds import ApiObject, Kind, ObjectT, kind_of
from orchestra.objects.kinds.resources import Resource
from orchestra.store.mvcc.model import Compare


def _discard_warning(warning: str) -> None:
    """Discards a warning, for a write that has no client to receive it."""


@dataclass(frozen=True, slots=True)
class WriteOptions:
    """Who makes a write, what it is made from, and where its warnings go."""

    # The field manager. It is empty for Orchestra's own controllers, and always set for an API request.
    manager: str = ""
    # Whether errors and warnings are worded as Kubernetes' clients expect. Otherwise an error has the exact
    # path of its field, and there are no warnings that the command line finds in the manifest by itself.
    kubernetes_wording: bool = False
    # Whether a write of a subresource, such as `status`, also stores labels and annotations, as it does in
    # Kubernetes. Controllers and gRPC clients may send a status without them, which must not erase them.
    subresource_writes_metadata: bool = False
    # Whether an update without a resourceVersion is unconditional even if its kind demands one.
    is_version_optional: bool = False
    # For a controller's create: the stored object from which it has copied the new one, such as a pod's
    # ReplicaSet. The copy may have that object's violations. No API request can set this.
    made_from: ApiObject | None = None
    # How unknown and duplicate fields in a patch are treated: Kubernetes' `fieldValidation`.
    unknown_fields: Literal["Strict", "Warn", "Ignore"] = "Strict"
    # Called with each warning for the client.
    warn: Callable[[str], None] = _discard_warning
    # The API group and version that the request uses, such as autoscaling/v1, or None for the version in
    # which the kind is stored. A patch or an applied manifest is interpreted in this version, but the write
    # always returns the object in the stored version.
    resource: Resource | None = None
    # The query parameters fieldManager and fieldValidation as (name, value), if the request has them.
    # Webhooks get them in the `options` of the AdmissionRequest.
    parameters: tuple[tuple[str, str], ...] = ()
    # Whether metadata.managedFields stays unchanged, so that changed fields keep their previous managers. A
    # controller can thus change a field without causing a conflict in the user's next server-side apply.
    keeps_managers: bool = False
    # Objects of any kinds that the client will create before this one, such as its Namespace. In a dry run,
    # admission treats them as if they existed.
    planned: tuple[Any, ...] = ()
    # For a request from Terraform: the keys of the annotations that Orchestra itself adds to this kind. The
    # REST API omits them from its responses to Terraform, which would treat them as drift. Terraform's
    # updates therefore lack them, and the write preserves the stored ones. A listed annotation is neither
    # omitted nor preserved on an object where Terraform or a server-side apply has set it.
    hidden_annotations: tuple[str, ...] = ()
    # Conditions on other objects, on which a controller has based this write (see `reservations.py`). They
    # are checked in the write's transaction, and the write raises PreconditionFailed if one does not hold.
    preconditions: tuple[Compare, ...] = ()

    def planned_object(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        """Returns the planned object with this name, or None. Only a dry run may rely on it."""
        each: ObjectT
        for each in self.planned:
            if kind_of(each) is kind and (each.metadata.namespace, each.metadata.name) == (namespace, name):
                return each
        return None


DEFAULT_OPTIONS: Final = WriteOptions()
