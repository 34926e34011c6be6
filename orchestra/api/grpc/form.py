"""The form in which a call of the Objects service takes and shows objects."""

from collections.abc import Sequence
from typing import Any, Final

from orchestra.api.grpc import wire
from orchestra.objects.envelopes import envelope
from orchestra.objects.generic.lifecycle import check_has
from orchestra.objects.kinds import ApiObject, Kind, unwrap
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import api_v1_pb2 as api
from orchestra.security.access.calls import CALLER
from orchestra.store.objects import ObjectEvent, WriteOptions
from orchestra.store.objects.encoding import public

_MANAGER_CHARS_MAX: Final = 128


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
        return WriteOptions(manager or "unknown", warn=CALLER.get().warn)

    def check_has(self, subresource: str, name: str) -> None:
        """Raises NotFound unless the objects have this subresource."""
        check_has(self.kind, subresource, name)

    async def check_patch(self, request: api.PatchRequest) -> None:
        """Checks a patch before the store sees it. Raises: BadRequest, Invalid."""

    async def taken(self, sent: api.Object) -> ApiObject:
        """The object of a request as the store takes it. Raises: BadRequest, Invalid."""
        return unwrap(sent)

    async def shown(self, items: Sequence[bytes]) -> Sequence[bytes]:
        """Encoded objects of the store as those of a response."""
        return items

    async def written(self, obj: ApiObject) -> bytes:
        """The encoded api.Object of what a write has returned."""
        return envelope(self.kind, (await self.shown([public(obj).SerializeToString()]))[0])

    async def entries(self, events: Sequence[ObjectEvent]) -> Sequence[bytes]:
        """The encoded entries of api.WatchResponse.events."""
        return [wire.watch_event(self.kind, event) for event in events]
