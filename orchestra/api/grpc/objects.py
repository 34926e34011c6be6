"""The Objects service: get, list, watch, create, update, patch, apply and delete, on the ObjectStore."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.limits import RESPONSE_BYTES_MAX
from orchestra.api.grpc import wire
from orchestra.api.grpc.representation import Form
from orchestra.api.grpc.request_info import form_for
from orchestra.api.grpc.served_kinds import served_kinds
from orchestra.api.requests.objects import (
    WATCHES_MAX,
    Watches,
    list_bounded_page,
    parse_resource_version,
    parse_selectors,
    redact_deleted_secret,
    redact_unless_readable,
)
from orchestra.api.requests.paging import PAGE_BYTES_MAX, page_of
from orchestra.base.errors import BadRequest
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.objects.envelopes import envelope
from orchestra.objects.kinds import POD, ApiObject, wrap
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import autoscaling, meta, policy
from orchestra.store.objects import ObjectBatch, ObjectStore
from orchestra.store.objects.encoding import with_expanded_fields
from orchestra.store.objects.verbs.patching import parse_patch

# A page for Orchestra's own client, which accepts larger responses than other gRPC libraries do. Programs
# that give it a limit and read only one page rely on this size.
LIST_BYTES_MAX: Final = RESPONSE_BYTES_MAX // 2
# Orchestra's own client gets a revision whole if it can accept it. After a reconnect in the middle of one, it
# would repeat events.
OWN_WATCH_BYTES_MAX: Final = RESPONSE_BYTES_MAX - 4096
WATCH_RESPONSE_BYTES: Final = 1024 * 1024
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
        self.open_watches = Watches(objects, watches_max)

    @property
    def watches(self) -> int:
        """How many watches are open."""
        return self.open_watches.count

    async def Kinds(self, request: api.KindsRequest, context: Context) -> api.KindsResponse:
        await self._objects.defined.catch_up()
        kinds, token = page_of((await served_kinds(self._objects.kinds, request)).kinds, request)
        return api.KindsResponse(kinds=kinds, continue_token=token)

    async def Get(self, request: api.GetRequest, context: Context) -> Any:
        form = await form_for(self._objects, "Get", request)
        form.check_has(request.subresource, request.name)
        found = await self._objects.get_encoded(
            form.kind, form.scope(request.namespace), request.name, form.version
        )
        return envelope(form.kind, (await form.shown([found]))[0])

    async def List(self, request: api.ListRequest, context: Context) -> Any:
        form = await form_for(self._objects, "List", request)
        labels, fields = parse_selectors(form.kind, request.label_selector, request.field_selector)
        page = await list_bounded_page(
            self._objects,
            form.kind,
            form.scope(request.namespace),
            request.limit,
            LIST_BYTES_MAX if _is_own_client(context) else PAGE_BYTES_MAX,
            form.shown,
            labels=labels,
            fields=fields,
            continue_=getattr(request, "continue"),
            form=form.version,
        )
        metadata = meta.ListMeta(resourceVersion=str(page.revision), remainingItemCount=page.remaining)
        if page.continue_:
            setattr(metadata, "continue", page.continue_)
        return wire.list_response(form.kind, page.items, metadata)

    async def Watch(self, request: api.WatchRequest, context: Context) -> AsyncGenerator[Any, None]:
        form = await form_for(self._objects, "Watch", request)
        labels, fields = parse_selectors(form.kind, request.label_selector, request.field_selector)
        revision = parse_resource_version(request.resource_version)
        bytes_max = OWN_WATCH_BYTES_MAX if _is_own_client(context) else PAGE_BYTES_MAX
        encoder = _WatchEncoder(request.allow_bookmarks, initial=revision == 0, bytes_max=bytes_max)
        await self.open_watches.check_start(form.kind, form.scope(request.namespace), revision)
        with self.open_watches.open(
            form.kind,
            form.scope(request.namespace),
            labels=labels,
            fields=fields,
            revision=revision,
            form=form.version,
        ) as watch:
            async for batch in watch:
                for response in encoder.responses(batch, await form.entries(batch.events)):
                    yield response

    async def Create(self, request: api.CreateRequest, context: Context) -> Any:
        form = await form_for(self._objects, "Create", request)
        obj = await form.taken(request.object)
        return await form.written(
            await self._objects.create(obj, dry_run=request.dry_run, write_options=form.how(request))
        )

    async def Update(self, request: api.UpdateRequest, context: Context) -> Any:
        return await self._update("Update", request, request.subresource)

    async def UpdateStatus(self, request: api.UpdateRequest, context: Context) -> Any:
        return await self._update("UpdateStatus", request, "status")

    async def _update(self, method: str, request: api.UpdateRequest, subresource: str) -> bytes:
        form = await form_for(self._objects, method, request)
        updated = await self._objects.update(
            await form.taken(request.object),
            subresource=subresource,
            dry_run=request.dry_run,
            write_options=form.how(request),
        )
        return await form.written(updated)

    async def Patch(self, request: api.PatchRequest, context: Context) -> Any:
        form = await form_for(self._objects, "Patch", request)
        if request.type == api.PatchRequest.APPLY:
            return await form.written(await self._server_apply(form, request))
        if request.force:
            raise BadRequest("force is only for a patch of the type APPLY")
        patch_type = _PATCH_TYPES.get(request.type)
        if patch_type is None:
            raise BadRequest("the patch's type is not given: one of MERGE, JSON, STRATEGIC, APPLY")
        await form.check_patch(request)
        patched = await self._objects.patch(
            form.kind,
            form.scope(request.namespace),
            request.name,
            patch_type,
            request.patch,
            subresource=request.subresource,
            dry_run=request.dry_run,
            write_options=form.how(request),
        )
        return await form.written(patched)

    async def _server_apply(self, form: Form, request: api.PatchRequest) -> ApiObject:
        if not request.field_manager:
            raise BadRequest("a patch of the type APPLY needs a field_manager")
        await form.check_patch(request)
        is_long = estimate_work_bytes(request.patch) > OFFLOAD_THRESHOLD_BYTES
        manifest = await compute_in_thread_if(is_long, partial(parse_patch, request.patch), "decoding")
        applied, _ = await self._objects.server_apply(
            form.kind,
            form.scope(request.namespace),
            request.name,
            manifest,
            force=request.force,
            subresource=request.subresource,
            dry_run=request.dry_run,
            write_options=form.how(request),
        )
        return applied

    async def Apply(self, request: api.ApplyRequest, context: Context) -> Any:
        form = await form_for(self._objects, "Apply", request)
        applied, outcome = await self._objects.apply(
            await form.taken(request.object), dry_run=request.dry_run, write_options=form.how(request)
        )
        return wire.with_object(await form.written(applied), api.ApplyResponse(outcome=_OUTCOMES[outcome]))

    async def Delete(self, request: api.DeleteRequest, context: Context) -> Any:
        form = await form_for(self._objects, "Delete", request)
        deleted, removed = await self._objects.delete(
            form.kind,
            form.scope(request.namespace),
            request.name,
            _options(request),
            write_options=form.how(request),
        )
        deleted = await redact_deleted_secret(form.kind, deleted)
        return wire.with_object(await form.written(deleted), api.DeleteResponse(removed=removed))

    async def Evict(self, request: policy.Eviction, context: Context) -> api.DeleteResponse:
        namespace = request.metadata.namespace
        name = request.metadata.name
        pod, removed = await self._objects.evict(
            namespace, name, request.deleteOptions, write_options=Form(POD).how(request)
        )
        pod = await redact_unless_readable(POD, pod)
        return api.DeleteResponse(object=wrap(with_expanded_fields(pod)), removed=removed)

    async def DeleteCollection(self, request: api.DeleteCollectionRequest, context: Context) -> Any:
        form = await form_for(self._objects, "DeleteCollection", request)
        labels, fields = parse_selectors(form.kind, request.label_selector, request.field_selector)
        count = await self._objects.delete_collection(
            form.kind,
            form.scope(request.namespace),
            labels,
            fields,
            _options(request),
            write_options=form.how(request),
        )
        return api.DeleteCollectionResponse(count=count)

    async def GetScale(self, request: api.GetRequest, context: Context) -> autoscaling.Scale:
        form = await form_for(self._objects, "GetScale", request)
        return await self._objects.scale(form.kind, form.scope(request.namespace), request.name, form.version)

    async def UpdateScale(self, request: api.UpdateScaleRequest, context: Context) -> autoscaling.Scale:
        form = await form_for(self._objects, "UpdateScale", request)
        current = request.current_replicas if request.HasField("current_replicas") else None
        return await self._objects.update_scale(
            form.kind,
            request.scale,
            current_replicas=current,
            dry_run=request.dry_run,
            write_options=form.how(request),
        )


class _WatchEncoder:
    """Encodes a watch's batches as responses of bounded size. It splits only revisions above `bytes_max`."""

    def __init__(self, bookmarks: bool, initial: bool, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._bookmarks = bookmarks
        self._initial = initial
        self._now: Callable[[], float] = asyncio.get_running_loop().time
        self._sent_at = self._now()

    def responses(self, batch: ObjectBatch, encoded: Sequence[bytes]) -> Iterator[bytes]:
        """The responses of a batch. `encoded` has the entry of each of its events."""
        entries: list[bytes] = []
        size = 0
        last = 0
        for event, entry in zip(batch.events, encoded, strict=True):
            # The initial list carries no revision to resume from until its end, so it may be split anywhere.
            if (
                size + len(entry) > WATCH_RESPONSE_BYTES
                and entries
                and (self._initial or event.revision != last)
            ):
                yield wire.watch_response(entries, None if self._initial else last, False)
                entries = []
                size = 0
            elif size + len(entry) > self._bytes_max and entries:
                # A watch cannot resume in the middle of a revision, so this response names none.
                yield wire.watch_response(entries, None, False)
                entries = []
                size = 0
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


def _is_own_client(context: Context) -> bool:
    """Whether the caller is `orchestra.client`, of any release and on either engine."""
    user_agent = dict(context.invocation_metadata()).get("user-agent", "")
    return str(user_agent).partition(" ")[0] == "orchestra"


def _options(request: api.DeleteRequest | api.DeleteCollectionRequest) -> meta.DeleteOptions | None:
    return request.options if request.HasField("options") else None
