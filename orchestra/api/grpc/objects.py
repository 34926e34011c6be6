"""The Objects service: get, list, watch, create, update, patch, apply and delete, on the ObjectStore."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from typing import Any, Final, cast

from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.limits import RESPONSE_BYTES_MAX
from orchestra.api.grpc import wire
from orchestra.base.errors import BadRequest, TooManyRequests
from orchestra.objects.envelopes import envelope, envelope_of
from orchestra.objects.field_selectors import FieldSelector, parse_field_selector
from orchestra.objects.generic.lifecycle import check_has
from orchestra.objects.kinds import SECRET, ApiObject, Kind, kind_numbered, unwrap, wrap
from orchestra.objects.selectors import Selector, parse_label_selector
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import autoscaling, core, meta, policy
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes
from orchestra.store.objects import ObjectBatch, ObjectStore, ObjectWatch

LIST_ITEMS_DEFAULT: Final = 500
LIST_ITEMS_MAX: Final = 5000
# Half of a response's limit, so that one more object of the largest size still fits.
LIST_BYTES_MAX: Final = RESPONSE_BYTES_MAX // 2
WATCH_RESPONSE_BYTES: Final = 1024 * 1024
WATCHES_MAX: Final = 8192
BOOKMARK_SECONDS: Final = 5.0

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
        self._watches_max = watches_max
        self._watches: set[ObjectWatch] = set()

    @property
    def watches(self) -> int:
        """How many watches are open."""
        return len(self._watches)

    async def Get(self, request: api.GetRequest, context: Context) -> Any:
        kind = requested_kind(request.kind)
        check_has(kind, request.subresource, request.name)
        found = await self._objects.get_encoded(kind, _scope(kind, request.namespace), request.name)
        return envelope(kind, found)

    async def List(self, request: api.ListRequest, context: Context) -> Any:
        kind = requested_kind(request.kind)
        labels, fields = _selectors(kind, request)
        if request.limit < 0:
            raise BadRequest(f"limit must not be negative: {request.limit}")
        limit = min(request.limit or LIST_ITEMS_DEFAULT, LIST_ITEMS_MAX)
        while True:
            page = await self._objects.list_encoded(
                kind,
                _scope(kind, request.namespace),
                labels=labels,
                fields=fields,
                limit=limit,
                continue_=getattr(request, "continue"),
            )
            fitting = _fitting(page.items)
            if fitting == len(page.items):
                break
            # Rare: large objects, of which fewer fit. List again, for a continue token that matches the last
            # one sent.
            limit = max(1, fitting)
        metadata = meta.ListMeta(resourceVersion=str(page.revision), remainingItemCount=page.remaining)
        if page.continue_:
            setattr(metadata, "continue", page.continue_)
        return wire.list_response(kind, page.items, metadata)

    async def Watch(self, request: api.WatchRequest, context: Context) -> AsyncGenerator[Any, None]:
        kind = requested_kind(request.kind)
        labels, fields = _selectors(kind, request)
        # The last eighth is kept for the cluster's owners.
        limit = self._watches_max if CALLER.get().user.is_superuser else self._watches_max * 7 // 8
        if len(self._watches) >= limit:
            raise TooManyRequests(
                f"this master already serves {limit} watches: close some, or ask another master",
                retry_after_ms=1000,
            )
        revision = _revision(request.resource_version)
        watch = self._objects.watch(
            kind, _scope(kind, request.namespace), labels=labels, fields=fields, revision=revision
        )
        self._watches.add(watch)
        encoder = _WatchEncoder(kind, request.allow_bookmarks, initial=revision == 0)
        try:
            async for batch in watch:
                for response in encoder.responses(batch):
                    yield response
        finally:
            watch.close()
            self._watches.discard(watch)

    async def Create(self, request: api.CreateRequest, context: Context) -> Any:
        created = await self._objects.create(requested_object(request.object), dry_run=request.dry_run)
        return envelope_of(created)

    async def Update(self, request: api.UpdateRequest, context: Context) -> Any:
        return await self._update(request, request.subresource)

    async def UpdateStatus(self, request: api.UpdateRequest, context: Context) -> Any:
        return await self._update(request, "status")

    async def _update(self, request: api.UpdateRequest, subresource: str) -> bytes:
        updated = await self._objects.update(
            requested_object(request.object),
            subresource=subresource,
            dry_run=request.dry_run,
        )
        return envelope_of(updated)

    async def Patch(self, request: api.PatchRequest, context: Context) -> Any:
        kind = requested_kind(request.kind)
        patch_type = _PATCH_TYPES.get(request.type)
        if patch_type is None:
            raise BadRequest("the patch's type is not given: one of MERGE, JSON, STRATEGIC")
        patched = await self._objects.patch(
            kind,
            _scope(kind, request.namespace),
            request.name,
            patch_type,
            request.patch,
            subresource=request.subresource,
            dry_run=request.dry_run,
        )
        return envelope_of(patched)

    async def Apply(self, request: api.ApplyRequest, context: Context) -> Any:
        applied, outcome = await self._objects.apply(
            requested_object(request.object), dry_run=request.dry_run
        )
        return api.ApplyResponse(object=wrap(applied), outcome=_OUTCOMES[outcome])

    async def Delete(self, request: api.DeleteRequest, context: Context) -> Any:
        kind = requested_kind(request.kind)
        deleted, removed = await self._objects.delete(
            kind, _scope(kind, request.namespace), request.name, _options(request)
        )
        if kind is SECRET and not await CALLER.get().may(
            Attributes("get", "", kind.plural, request.namespace, request.name)
        ):
            deleted = core.Secret(
                metadata=meta.ObjectMeta(
                    name=request.name, namespace=request.namespace, uid=deleted.metadata.uid
                )
            )
        return api.DeleteResponse(object=wrap(deleted), removed=removed)

    async def Evict(self, request: policy.Eviction, context: Context) -> api.DeleteResponse:
        namespace, name = request.metadata.namespace, request.metadata.name
        pod, removed = await self._objects.evict(namespace, name, request.deleteOptions)
        if not await CALLER.get().may(Attributes("get", "", "pods", namespace, name)):
            pod = core.Pod(metadata=meta.ObjectMeta(name=name, namespace=namespace, uid=pod.metadata.uid))
        return api.DeleteResponse(object=wrap(pod), removed=removed)

    async def DeleteCollection(self, request: api.DeleteCollectionRequest, context: Context) -> Any:
        kind = requested_kind(request.kind)
        labels, fields = _selectors(kind, request)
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
            requested_kind(request.kind), request.scale, current_replicas=current, dry_run=request.dry_run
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


def _scope(kind: Kind, namespace: str) -> str:
    """The namespace, ignored for cluster-scoped kinds."""
    return namespace if kind.namespaced else ""


def requested_object(envelope: api.Object) -> ApiObject:
    """The object of a request. Raises: BadRequest."""
    obj = unwrap(envelope)
    if obj is None:
        raise BadRequest("the request has no object: set one of the fields of object")
    return obj


def _selectors(
    kind: Kind, request: api.ListRequest | api.WatchRequest | api.DeleteCollectionRequest
) -> tuple[Selector | None, FieldSelector | None]:
    labels = parse_label_selector(request.label_selector) if request.label_selector else None
    fields = (
        parse_field_selector(request.field_selector, cast(Any, kind.message))
        if request.field_selector
        else None
    )
    return labels, fields


def _options(request: api.DeleteRequest | api.DeleteCollectionRequest) -> meta.DeleteOptions | None:
    return request.options if request.HasField("options") else None


def _revision(text: str) -> int:
    if text and not (text.isascii() and text.isdigit() and len(text) < 20):
        raise BadRequest(f'resource version "{text[:32]}" is not valid: use one that the server gave')
    return int(text or 0)


def _fitting(items: Sequence[bytes]) -> int:
    """How many of the items fit into one response."""
    size = 0
    for count, item in enumerate(items):
        size += len(item) + 16
        if size > LIST_BYTES_MAX:
            return count
    return len(items)
