"""The Objects service: get, list, watch, create, update, patch, apply and delete, on the ObjectStore."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator
from typing import Any, Final

from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.limits import RESPONSE_BYTES_MAX
from orchestra.api.grpc import wire
from orchestra.api.requests.objects import (
    WATCHES_MAX,
    Watches,
    page_within,
    revision_of,
    selectors,
    shown_after_delete,
    shown_if_readable,
)
from orchestra.base.errors import BadRequest
from orchestra.objects.envelopes import envelope, envelope_of
from orchestra.objects.generic.lifecycle import check_has
from orchestra.objects.kinds import POD, ApiObject, Kind, kind_numbered, unwrap, wrap
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import autoscaling, meta, policy
from orchestra.security.access.calls import CALLER
from orchestra.store.objects import ObjectBatch, ObjectStore, WriteOptions
from orchestra.store.objects.encoding import public
from orchestra.store.objects.patching import parse_patch

# Half of a response's limit, so that one more object of the largest size still fits.
LIST_BYTES_MAX: Final = RESPONSE_BYTES_MAX // 2
WATCH_RESPONSE_BYTES: Final = 1024 * 1024
BOOKMARK_SECONDS: Final = 5.0
_MANAGER_CHARS_MAX: Final = 128

_PATCH_TYPES: Final = {
    api.PatchRequest.MERGE: "merge",
    api.PatchRequest.JSON: "json",
    api.PatchRequest.STRATEGIC: "strategic",
}
_OUTCOMES: Final = {
    "created": api.ApplyResponse.CREATED,
    "configured": api.ApplyResponse.CONFIGURED,
    "unchanged": api.ApplyResponse.UNCHANGED,
}


class ObjectsService:
    """Any master answers. Most responses are put together from stored bytes, see `wire`."""

    def __init__(self, objects: ObjectStore, *, watches_max: int = WATCHES_MAX) -> None:
        self._objects = objects
        self.open_watches = Watches(objects, watches_max)

    @property
    def watches(self) -> int:
        """How many watches are open."""
        return self.open_watches.count

    async def Get(self, request: api.GetRequest, context: Context) -> Any:
        kind = requested_kind(request.kind)
        check_has(kind, request.subresource, request.name)
        found = await self._objects.get_encoded(kind, _scope(kind, request.namespace), request.name)
        return envelope(kind, found)

    async def List(self, request: api.ListRequest, context: Context) -> Any:
        kind = requested_kind(request.kind)
        labels, fields = selectors(kind, request.label_selector, request.field_selector)
        page = await page_within(
            self._objects,
            kind,
            _scope(kind, request.namespace),
            request.limit,
            LIST_BYTES_MAX,
            labels=labels,
            fields=fields,
            continue_=getattr(request, "continue"),
        )
        metadata = meta.ListMeta(resourceVersion=str(page.revision), remainingItemCount=page.remaining)
        if page.continue_:
            setattr(metadata, "continue", page.continue_)
        return wire.list_response(kind, page.items, metadata)

    async def Watch(self, request: api.WatchRequest, context: Context) -> AsyncGenerator[Any, None]:
        kind = requested_kind(request.kind)
        labels, fields = selectors(kind, request.label_selector, request.field_selector)
        revision = revision_of(request.resource_version)
        encoder = _WatchEncoder(kind, request.allow_bookmarks, initial=revision == 0)
        with self.open_watches.open(
            kind, _scope(kind, request.namespace), labels=labels, fields=fields, revision=revision
        ) as watch:
            async for batch in watch:
                for response in encoder.responses(batch):
                    yield response

    async def Create(self, request: api.CreateRequest, context: Context) -> Any:
        created = await self._objects.create(
            requested_object(request.object), dry_run=request.dry_run, how=_how(request)
        )
        return envelope_of(public(created))

    async def Update(self, request: api.UpdateRequest, context: Context) -> Any:
        return await self._update(request, request.subresource)

    async def UpdateStatus(self, request: api.UpdateRequest, context: Context) -> Any:
        return await self._update(request, "status")

    async def _update(self, request: api.UpdateRequest, subresource: str) -> bytes:
        updated = await self._objects.update(
            requested_object(request.object),
            subresource=subresource,
            dry_run=request.dry_run,
            how=_how(request),
        )
        return envelope_of(public(updated))

    async def Patch(self, request: api.PatchRequest, context: Context) -> Any:
        kind = requested_kind(request.kind)
        if request.type == api.PatchRequest.APPLY:
            return envelope_of(public(await self._server_apply(kind, request)))
        if request.force:
            raise BadRequest("force is only for a patch of the type APPLY")
        patch_type = _PATCH_TYPES.get(request.type)
        if patch_type is None:
            raise BadRequest("the patch's type is not given: one of MERGE, JSON, STRATEGIC, APPLY")
        patched = await self._objects.patch(
            kind,
            _scope(kind, request.namespace),
            request.name,
            patch_type,
            request.patch,
            subresource=request.subresource,
            dry_run=request.dry_run,
            how=_how(request),
        )
        return envelope_of(public(patched))

    async def _server_apply(self, kind: Kind, request: api.PatchRequest) -> ApiObject:
        if not request.field_manager:
            raise BadRequest("a patch of the type APPLY needs a field_manager")
        applied, _ = await self._objects.server_apply(
            kind,
            _scope(kind, request.namespace),
            request.name,
            parse_patch(request.patch),
            force=request.force,
            subresource=request.subresource,
            dry_run=request.dry_run,
            how=_how(request),
        )
        return applied

    async def Apply(self, request: api.ApplyRequest, context: Context) -> Any:
        applied, outcome = await self._objects.apply(
            requested_object(request.object), dry_run=request.dry_run, how=_how(request)
        )
        return api.ApplyResponse(object=wrap(public(applied)), outcome=_OUTCOMES[outcome])

    async def Delete(self, request: api.DeleteRequest, context: Context) -> Any:
        kind = requested_kind(request.kind)
        deleted, removed = await self._objects.delete(
            kind, _scope(kind, request.namespace), request.name, _options(request)
        )
        deleted = await shown_after_delete(kind, deleted)
        return api.DeleteResponse(object=wrap(public(deleted)), removed=removed)

    async def Evict(self, request: policy.Eviction, context: Context) -> api.DeleteResponse:
        namespace, name = request.metadata.namespace, request.metadata.name
        pod, removed = await self._objects.evict(namespace, name, request.deleteOptions)
        pod = await shown_if_readable(POD, pod)
        return api.DeleteResponse(object=wrap(public(pod)), removed=removed)

    async def DeleteCollection(self, request: api.DeleteCollectionRequest, context: Context) -> Any:
        kind = requested_kind(request.kind)
        labels, fields = selectors(kind, request.label_selector, request.field_selector)
        count = await self._objects.delete_collection(
            kind, _scope(kind, request.namespace), labels, fields, _options(request)
        )
        return api.DeleteCollectionResponse(count=count)

    async def GetScale(self, request: api.GetRequest, context: Context) -> autoscaling.Scale:
        kind = requested_kind(request.kind)
        return await self._objects.scale(kind, request.namespace, request.name)

    async def UpdateScale(self, request: api.UpdateScaleRequest, context: Context) -> autoscaling.Scale:
        current = request.current_replicas if request.HasField("current_replicas") else None
        return await self._objects.update_scale(
            requested_kind(request.kind),
            request.scale,
            current_replicas=current,
            dry_run=request.dry_run,
            how=_how(request),
        )


class _WatchEncoder:
    """Encodes a watch's batches as responses of bounded size, without splitting a revision."""

    def __init__(self, kind: Kind, bookmarks: bool, initial: bool) -> None:
        self._kind = kind
        self._bookmarks = bookmarks
        self._initial = initial
        self._now: Callable[[], float] = asyncio.get_running_loop().time
        self._sent_at = self._now()

    def responses(self, batch: ObjectBatch) -> Iterator[bytes]:
        entries: list[bytes] = []
        size, last = 0, 0
        for event in batch.events:
            entry = wire.watch_event(self._kind, event)
            # The initial list carries no revision to resume from until its end, so it may be split anywhere.
            if (
                size + len(entry) > WATCH_RESPONSE_BYTES
                and entries
                and (self._initial or event.revision != last)
            ):
                yield wire.watch_response(entries, None if self._initial else last, False)
                entries, size = [], 0
            entries.append(entry)
            size += len(entry)
            last = event.revision
        if batch.initial_end:
            self._initial = False
        if not entries and not batch.initial_end and not self._bookmark_due():
            return
        self._sent_at = self._now()
        yield wire.watch_response(entries, None if self._initial else batch.revision, batch.initial_end)

    def _bookmark_due(self) -> bool:
        return self._bookmarks and not self._initial and self._now() - self._sent_at >= BOOKMARK_SECONDS


def requested_kind(number: int) -> Kind:
    """The kind of a request. Raises: BadRequest, NotFound."""
    if number == api.KIND_UNSPECIFIED:
        raise BadRequest("the request names no kind: set kind to a value of orchestra.api.v1.Kind")
    return kind_numbered(number)


def _how(request: Any) -> WriteOptions:
    """The options of a write. Earlier releases took any field manager, so an unfit name is cut to fit."""
    manager = "".join(filter(str.isprintable, request.field_manager[:_MANAGER_CHARS_MAX]))
    return WriteOptions(manager or "unknown", warn=CALLER.get().warn)


def _scope(kind: Kind, namespace: str) -> str:
    """The namespace, ignored for cluster-scoped kinds."""
    return namespace if kind.namespaced else ""


def requested_object(envelope: api.Object) -> ApiObject:
    """The object of a request. Raises: BadRequest."""
    obj = unwrap(envelope)
    if obj is None:
        raise BadRequest("the request has no object: set one of the fields of object")
    return obj


def _options(request: api.DeleteRequest | api.DeleteCollectionRequest) -> meta.DeleteOptions | None:
    return request.options if request.HasField("options") else None
