"""The form in which a call of the Objects service takes and shows objects."""

from collections.abc import Sequence
from typing import Any, Final

from orchestra.api.grpc import wire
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
from orchestra.pb import api_v1_pb2 as api
from orchestra.security.access.calls import CALLER
from orchestra.store.objects import ObjectEvent, WriteOptions
from orchestra.store.objects.encoding import with_expanded_fields

_MANAGER_CHARS_MAX: Final = 128
_PLANNED_KINDS: Final = (NAMESPACE, SERVICE_ACCOUNT, PRIORITY_CLASS, RUNTIME_CLASS, ROLE, CLUSTER_ROLE)
_PLANNED_MAX: Final = 8
_PLANNED_BYTES_MAX: Final = 16 << 10


class Form:
    """How a call takes and shows the objects of a built-in kind: as they are stored."""

    # The served version of a custom kind.
    version: Resource | None = None

    def __init__(self, kind: Kind) -> None:
        self.kind = kind

    def scope(self, namespace: str) -> str:
        """The namespace, ignored for cluster-scoped kinds."""
        return namespace if self.kind.namespaced else ""

    def how(self, request: Any) -> WriteOptions:
        """The options of a write. Earlier releases took any field manager, so an unfit name is cut to fit."""
        if not hasattr(request, "field_manager"):
            return WriteOptions(warn=CALLER.get().warn)
        manager = "".join(filter(str.isprintable, request.field_manager[:_MANAGER_CHARS_MAX]))
        return WriteOptions(manager or "unknown", warn=CALLER.get().warn, planned=_planned(request))

    def check_has(self, subresource: str, name: str) -> None:
        """Raises NotFound unless the objects have this subresource."""
        check_has_subresource(self.kind, subresource, name)

    async def check_patch(self, request: api.PatchRequest) -> None:
        """Checks a patch before the store sees it. Raises: BadRequest, Invalid."""

    async def taken(self, sent: api.Object) -> ApiObject:
        """The object of a request as the store takes it. Raises: BadRequest, Invalid."""
        obj: ApiObject = unwrap(sent)
        return obj

    async def shown(self, items: Sequence[bytes]) -> Sequence[bytes]:
        """Encoded objects of the store as those of a response."""
        return items

    async def written(self, obj: ApiObject) -> bytes:
        """The encoded api.Object of what a write has returned."""
        return envelope(self.kind, (await self.shown([with_expanded_fields(obj).SerializeToString()]))[0])

    async def entries(self, events: Sequence[ObjectEvent]) -> Sequence[bytes]:
        """The encoded entries of api.WatchResponse.events."""
        return [wire.watch_event(self.kind, event) for event in events]


def _planned(request: Any) -> tuple[ApiObject, ...]:
    """Returns the objects that a dry run is to count on. Raises: BadRequest, Invalid."""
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
        # Admission relies on stored objects being valid.
        obj = with_defaults(obj)
        if violations := [found for found in validate_create(obj) if not found.lenient]:
            raise invalid(kind_of(obj).kind, obj.metadata.name, violations)
        planned.append(obj)
    return tuple(planned)
