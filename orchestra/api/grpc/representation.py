"""Converts objects between the messages of the Objects gRPC service and the store that keeps them.

With an `ObjectRepresentation`, the handlers treat all kinds alike. This base class is for built-in kinds,
whose objects have the same protobuf type in requests and in the store.

An *envelope* is the message `api.Object`, a oneof with a field for each kind. *Planned objects* are objects
that a dry run should assume to exist. For example, the dry run of a manifest with a new Namespace and a pod
in it sends that Namespace along with the pod.
"""

from collections.abc import Sequence
from typing import Any, Final

from orchestra.api.grpc import wire
from orchestra.apiserver import ObjectEvent, WriteOptions
from orchestra.base.errors import BadRequest, invalid
from orchestra.objects.envelopes import envelope
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.generic.lifecycle import check_has_subresource
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.kinds import (
    CLUSTER_ROLE,
    NAMESPACE,
    PRIORITY_CLASS,
    ROLE,
    RUNTIME_CLASS,
    SERVICE_ACCOUNT,
    ApiObject,
    Kind,
    kind_of,
    unwrap,
)
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.pb import api_v1_pb2 as api
from orchestra.security.access.calls import CALLER

_MANAGER_CHARS_MAX: Final = 128
_PLANNED_KINDS: Final = (NAMESPACE, SERVICE_ACCOUNT, PRIORITY_CLASS, RUNTIME_CLASS, ROLE, CLUSTER_ROLE)
_PLANNED_MAX: Final = 8
_PLANNED_BYTES_MAX: Final = 16 << 10


class ObjectRepresentation:
    """The representation of a built-in kind in requests and responses."""

    # For a custom kind, the resource in the API version that the request uses, such as widgets in
    # example.com/v1beta1. None for a built-in kind.
    version: Resource | None = None

    def __init__(self, kind: Kind) -> None:
        self.kind = kind

    def effective_namespace(self, namespace: str) -> str:
        """Returns the request's namespace, or "" if the kind is cluster-scoped."""
        return namespace if self.kind.namespaced else ""

    def write_options(self, request: Any) -> WriteOptions:
        """Returns the options for a write request. An invalid name of a field manager is sanitized."""
        if not hasattr(request, "field_manager"):
            return WriteOptions(warn=CALLER.get().warn)
        manager = "".join(filter(str.isprintable, request.field_manager[:_MANAGER_CHARS_MAX]))
        return WriteOptions(manager or "unknown", warn=CALLER.get().warn, planned=_planned_objects(request))

    def check_subresource(self, subresource: str, name: str) -> None:
        """Raises NotFound unless the objects have this subresource."""
        check_has_subresource(self.kind, subresource, name)

    async def check_patch(self, request: api.PatchRequest) -> None:
        """Validates a patch before it is passed to the store. Raises: BadRequest, Invalid.

        Only the subclass for custom kinds checks anything here.
        """

    async def from_request(self, sent: api.Object) -> ApiObject:
        """Takes the object for the store out of a request's envelope. Raises: BadRequest, Invalid."""
        obj: ApiObject = unwrap(sent)
        return obj

    async def convert_items(self, items: Sequence[bytes]) -> Sequence[bytes]:
        """Converts encoded objects from the store to those for a response. Built-in kinds need no change."""
        return items

    async def encode_write_result(self, obj: ApiObject) -> bytes:
        """Returns the encoded envelope for the object that a write has returned.

        The store keeps managedFields in a compact internal form, which is expanded for the client.
        """
        return envelope(
            self.kind, (await self.convert_items([with_expanded_fields(obj).SerializeToString()]))[0]
        )

    async def encode_events(self, events: Sequence[ObjectEvent]) -> Sequence[bytes]:
        """Encodes each watch event in protobuf's wire format, as an element of `api.WatchResponse.events`."""
        return [wire.watch_event(self.kind, event) for event in events]


def _planned_objects(request: Any) -> tuple[ApiObject, ...]:
    """Validates and returns the planned objects of a request. Raises: BadRequest, Invalid."""
    envelopes = getattr(request, "planned", ())
    if not envelopes:
        return ()
    if not request.dry_run or len(envelopes) > _PLANNED_MAX:
        raise BadRequest(f"only a dry run takes planned objects, and at most {_PLANNED_MAX}")
    planned = []
    for each in envelopes:
        obj = None if each.HasField("custom") else unwrap(each)
        if obj is None or kind_of(obj) not in _PLANNED_KINDS:
            raise BadRequest(f"a planned object is one of: {', '.join(kind.kind for kind in _PLANNED_KINDS)}")
        if each.ByteSize() > _PLANNED_BYTES_MAX:
            raise BadRequest(f"a planned object may have {_PLANNED_BYTES_MAX} bytes")
        # Admission treats these like stored objects, and relies on those being valid.
        obj = with_defaults(obj)
        if violations := validate_create(obj):
            raise invalid(kind_of(obj).kind, obj.metadata.name, violations)
        planned.append(obj)
    return tuple(planned)
