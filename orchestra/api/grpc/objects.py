"""The Objects gRPC service: get, list, watch, create, update, patch, apply and delete, for all kinds.

It is the gRPC counterpart of Kubernetes' REST API, and any master serves it. The ObjectStore implements the
semantics. Each handler first gets the `ObjectRepresentation` of the request's kind, which hides the
differences between built-in and custom kinds.

Most handlers return encoded responses, which are assembled from the stored bytes without decoding them.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from orchestra.aio.long_work import compute_in_thread, compute_in_thread_if
from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.limits import RESPONSE_BYTES_MAX
from orchestra.api.grpc import wire
from orchestra.api.grpc.representation import ObjectRepresentation
from orchestra.api.grpc.request_info import find_custom_version, no_such_resource, representation_for
from orchestra.api.requests.objects import (
    WATCHES_MAX,
    Watches,
    list_bounded_page,
    parse_resource_version,
    parse_selectors,
    reader_for,
    redact_deleted_secret,
    redact_unless_readable,
)
from orchestra.api.requests.paging import PAGE_BYTES_MAX, page_of
from orchestra.apiserver import ObjectBatch, ObjectStore
from orchestra.apiserver.verbs.patching import parse_patch
from orchestra.base import large_json
from orchestra.base.errors import BadRequest
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.objects.codec.json_schema import schema_to_json
from orchestra.objects.envelopes import envelope
from orchestra.objects.kinds import POD, ApiObject, Kind, kind_named, wrap
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import autoscaling, meta, policy

if TYPE_CHECKING:
    from orchestra.objects.custom import CustomVersion

# The size limit of a list page for Orchestra's own client. It is large because a user's script might ignore
# the continue token. Other clients get PAGE_BYTES_MAX, which fits gRPC's default limit for a response.
OWN_CLIENT_LIST_BYTES_MAX: Final = RESPONSE_BYTES_MAX // 2
# Orchestra's own client gets all events of a revision in one response, up to this size. A watch resumes only
# at the start of a revision, so a client that disconnects after part of one gets those events again. The 4096
# bytes are for the response's other fields.
OWN_CLIENT_WATCH_BYTES_MAX: Final = RESPONSE_BYTES_MAX - 4096
# A watch response is split between two revisions when it reaches this size.
WATCH_RESPONSE_BYTES: Final = 1024 * 1024
# The shortest time between any response of a watch and a following bookmark.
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
    """Implements the Objects service. The REST API shares `open_watches`, so one limit covers both APIs."""

    def __init__(self, objects: ObjectStore, *, watches_max: int = WATCHES_MAX) -> None:
        self._objects = objects
        self.open_watches = Watches(objects, watches_max)

    @property
    def watches(self) -> int:
        return self.open_watches.count

    async def Kinds(self, request: api.KindsRequest, context: Context) -> api.KindsResponse:
        # Wait until the kinds of all CustomResourceDefinitions are known, even of those that were just
        # written through another master.
        await self._objects.crd_cache.catch_up()
        served = await served_kinds(self._objects.kinds, request)
        page, token = page_of(served.kinds, request)
        return api.KindsResponse(kinds=page, continue_token=token)

    async def Get(self, request: api.GetRequest, context: Context) -> bytes:
        representation = await representation_for(self._objects, "Get", request)
        representation.check_subresource(request.subresource, request.name)
        namespace = representation.effective_namespace(request.namespace)
        found = await reader_for(self._objects, representation.kind, namespace).get_encoded(
            representation.kind, namespace, request.name, representation.version
        )
        return envelope(representation.kind, (await representation.convert_items([found]))[0])

    async def List(self, request: api.ListRequest, context: Context) -> bytes:
        representation = await representation_for(self._objects, "List", request)
        labels, fields = parse_selectors(representation.kind, request.label_selector, request.field_selector)
        page = await list_bounded_page(
            self._objects,
            representation.kind,
            representation.effective_namespace(request.namespace),
            request.limit,
            OWN_CLIENT_LIST_BYTES_MAX if _is_own_client(context) else PAGE_BYTES_MAX,
            representation.convert_items,
            labels=labels,
            fields=fields,
            continue_=getattr(request, "continue"),
            resource=representation.version,
        )
        metadata = meta.ListMeta(resourceVersion=str(page.revision), remainingItemCount=page.remaining)
        if page.continue_:
            setattr(metadata, "continue", page.continue_)
        return wire.list_response(representation.kind, page.items, metadata)

    async def Watch(self, request: api.WatchRequest, context: Context) -> AsyncGenerator[bytes, None]:
        representation = await representation_for(self._objects, "Watch", request)
        labels, fields = parse_selectors(representation.kind, request.label_selector, request.field_selector)
        revision = parse_resource_version(request.resource_version)
        bytes_max = OWN_CLIENT_WATCH_BYTES_MAX if _is_own_client(context) else PAGE_BYTES_MAX
        encoder = _WatchEncoder(request.allow_bookmarks, initial=revision == 0, bytes_max=bytes_max)
        # A watch from a revision before the namespace was created could reveal the objects of an earlier
        # namespace with the same name. This raises Expired for it, unless the caller may watch cluster-wide.
        await self.open_watches.check_start(
            representation.kind, representation.effective_namespace(request.namespace), revision
        )
        with self.open_watches.open(
            representation.kind,
            representation.effective_namespace(request.namespace),
            labels=labels,
            fields=fields,
            revision=revision,
            resource=representation.version,
        ) as watch:
            async for batch in watch:
                for response in encoder.responses(batch, await representation.encode_events(batch.events)):
                    yield response

    async def Create(self, request: api.CreateRequest, context: Context) -> bytes:
        representation = await representation_for(self._objects, "Create", request)
        obj = await representation.from_request(request.object)
        # As kubectl does, so that an exported object can be created again.
        obj.metadata.ClearField("resourceVersion")
        return await representation.encode_write_result(
            await self._objects.create(
                obj, dry_run=request.dry_run, write_options=representation.write_options(request)
            )
        )

    async def Update(self, request: api.UpdateRequest, context: Context) -> bytes:
        return await self._update("Update", request, request.subresource)

    async def UpdateStatus(self, request: api.UpdateRequest, context: Context) -> bytes:
        return await self._update("UpdateStatus", request, "status")

    async def _update(self, method: str, request: api.UpdateRequest, subresource: str) -> bytes:
        representation = await representation_for(self._objects, method, request)
        options = representation.write_options(request)
        updated = await self._objects.update(
            await representation.from_request(request.object),
            subresource=subresource,
            dry_run=request.dry_run,
            write_options=replace(options, is_version_optional=representation.kind.is_built_in),
        )
        return await representation.encode_write_result(updated)

    async def Patch(self, request: api.PatchRequest, context: Context) -> bytes:
        representation = await representation_for(self._objects, "Patch", request)
        if request.type == api.PatchRequest.APPLY:
            return await representation.encode_write_result(await self._server_apply(representation, request))
        if request.force:
            raise BadRequest("force is only for a patch of the type APPLY")
        patch_type = _PATCH_TYPES.get(request.type)
        if patch_type is None:
            raise BadRequest("the patch's type is not given: one of MERGE, JSON, STRATEGIC, APPLY")
        await representation.check_patch(request)
        patched = await self._objects.patch(
            representation.kind,
            representation.effective_namespace(request.namespace),
            request.name,
            patch_type,
            request.patch,
            subresource=request.subresource,
            dry_run=request.dry_run,
            write_options=representation.write_options(request),
        )
        return await representation.encode_write_result(patched)

    async def _server_apply(
        self, representation: ObjectRepresentation, request: api.PatchRequest
    ) -> ApiObject:
        if not request.field_manager:
            raise BadRequest("a patch of the type APPLY needs a field_manager")
        await representation.check_patch(request)
        # A large or complex patch is parsed in a thread, so that it does not block the event loop. The
        # "decoding" queue runs one such job at a time.
        is_expensive = estimate_work_bytes(request.patch) > OFFLOAD_THRESHOLD_BYTES
        manifest = await compute_in_thread_if(
            is_expensive, partial(parse_patch, request.patch), queue_name="decoding"
        )
        applied, _ = await self._objects.server_apply(
            representation.kind,
            representation.effective_namespace(request.namespace),
            request.name,
            manifest,
            force=request.force,
            subresource=request.subresource,
            dry_run=request.dry_run,
            write_options=representation.write_options(request),
        )
        return applied

    async def Apply(self, request: api.ApplyRequest, context: Context) -> bytes:
        """A three-way merge like client-side `kubectl apply`. Server-side apply is a type of `Patch`."""
        representation = await representation_for(self._objects, "Apply", request)
        applied, outcome = await self._objects.apply(
            await representation.from_request(request.object),
            empty_fields=request.empty_fields,
            dry_run=request.dry_run,
            write_options=representation.write_options(request),
        )
        return wire.response_with_object(
            await representation.encode_write_result(applied), api.ApplyResponse(outcome=_OUTCOMES[outcome])
        )

    async def Delete(self, request: api.DeleteRequest, context: Context) -> bytes:
        representation = await representation_for(self._objects, "Delete", request)
        # `removed` is False if the object is only marked for deletion, for its finalizers or grace period.
        deleted, removed = await self._objects.delete(
            representation.kind,
            representation.effective_namespace(request.namespace),
            request.name,
            _delete_options(representation.kind, request),
            write_options=representation.write_options(request),
        )
        deleted = await redact_deleted_secret(representation.kind, deleted)
        return wire.response_with_object(
            await representation.encode_write_result(deleted), api.DeleteResponse(removed=removed)
        )

    async def Evict(self, request: policy.Eviction, context: Context) -> api.DeleteResponse:
        namespace = request.metadata.namespace
        name = request.metadata.name
        pod, removed = await self._objects.evict(
            namespace,
            name,
            request.deleteOptions,
            write_options=ObjectRepresentation(POD).write_options(request),
        )
        pod = await redact_unless_readable(POD, pod)
        return api.DeleteResponse(object=wrap(with_expanded_fields(pod)), removed=removed)

    async def DeleteCollection(
        self, request: api.DeleteCollectionRequest, context: Context
    ) -> api.DeleteCollectionResponse:
        representation = await representation_for(self._objects, "DeleteCollection", request)
        labels, fields = parse_selectors(representation.kind, request.label_selector, request.field_selector)
        count = await self._objects.delete_collection(
            representation.kind,
            representation.effective_namespace(request.namespace),
            labels,
            fields,
            _delete_options(representation.kind, request),
            write_options=representation.write_options(request),
        )
        return api.DeleteCollectionResponse(count=count)

    async def GetScale(self, request: api.GetRequest, context: Context) -> autoscaling.Scale:
        representation = await representation_for(self._objects, "GetScale", request)
        return await self._objects.scale(
            representation.kind,
            representation.effective_namespace(request.namespace),
            request.name,
            representation.version,
        )

    async def UpdateScale(self, request: api.UpdateScaleRequest, context: Context) -> autoscaling.Scale:
        representation = await representation_for(self._objects, "UpdateScale", request)
        current = request.current_replicas if request.HasField("current_replicas") else None
        return await self._objects.update_scale(
            representation.kind,
            request.scale,
            current_replicas=current,
            dry_run=request.dry_run,
            write_options=representation.write_options(request),
        )


class _WatchEncoder:
    """Encodes a watch's batches of events as responses of bounded size.

    The events of one revision stay in one response, unless together they exceed `bytes_max`.
    """

    def __init__(self, bookmarks: bool, initial: bool, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._allows_bookmarks = bookmarks
        # True until the watch has sent ADDED events for all objects that existed at its start.
        self._is_in_initial_list = initial
        self._now: Callable[[], float] = asyncio.get_running_loop().time
        self._sent_at = self._now()

    def responses(self, batch: ObjectBatch, encoded: Sequence[bytes]) -> Iterator[bytes]:
        """Yields the encoded WatchResponses for a batch. `encoded` has the encoding of each of its events."""
        entries: list[bytes] = []
        size = 0
        last_revision = 0
        for event, entry in zip(batch.events, encoded, strict=True):
            # A watch cannot resume within the initial list in any case, so that list may be split anywhere.
            if (
                size + len(entry) > WATCH_RESPONSE_BYTES
                and entries
                and (self._is_in_initial_list or event.revision != last_revision)
            ):
                resume_revision = None if self._is_in_initial_list else last_revision
                yield wire.watch_response(entries, resume_revision, initial_end=False)
                entries = []
                size = 0
            elif size + len(entry) > self._bytes_max and entries:
                # A watch cannot resume in the middle of a revision, so this response has no resource_version.
                yield wire.watch_response(entries, None, initial_end=False)
                entries = []
                size = 0
            entries.append(entry)
            size += len(entry)
            last_revision = event.revision
        if batch.initial_end:
            self._is_in_initial_list = False
        if not entries and not batch.initial_end and not self._is_bookmark_due():
            return
        self._sent_at = self._now()
        yield wire.watch_response(
            entries, None if self._is_in_initial_list else batch.revision, batch.initial_end
        )

    def _is_bookmark_due(self) -> bool:
        return (
            self._allows_bookmarks
            and not self._is_in_initial_list
            and self._now() - self._sent_at >= BOOKMARK_SECONDS
        )


def _is_own_client(context: Context) -> bool:
    """Whether the caller is `orchestra.client`, of any release."""
    user_agent = dict(context.invocation_metadata()).get("user-agent", "")
    return str(user_agent).partition(" ")[0] == "orchestra"


def _delete_options(
    kind: Kind, request: api.DeleteRequest | api.DeleteCollectionRequest
) -> meta.DeleteOptions:
    """Returns a request's options. As with `kubectl delete`, a Job's pods go with it by default."""
    options = request.options
    has_policy = options.propagationPolicy or options.HasField("orphanDependents")
    if strategy_of(kind).orphans_by_default and not has_policy:
        options.propagationPolicy = "Background"
    return options


async def served_kinds(kinds: Registry, request: api.KindsRequest) -> api.KindsResponse:
    """Returns all served kinds, or only one if `request.resource` has its name, such as "pods".

    Raises: BadRequest, NotFound.
    """
    if not request.resource:
        if request.with_schema:
            raise BadRequest("with_schema needs the name of one kind in resource")
        # Views are served only by the REST API.
        resources = (each for each in kinds.resources() if not each.is_view)
        return api.KindsResponse(
            kinds=[
                _served_kind_message(each)
                for each in resources
                if not (request.only_custom and each.stored.is_built_in)
            ]
        )
    built_in = None if request.only_custom else kind_named(request.resource)
    resource = Resource(built_in) if built_in else find_custom_version(kinds, request.resource)
    if resource is None:
        raise no_such_resource(request.resource)
    served = _served_kind_message(resource)
    if request.with_schema and not built_in:
        version = cast("CustomVersion", resource)
        served.schema = await compute_in_thread(partial(_schema_text, version), queue_name="schemas")
    return api.KindsResponse(kinds=[served])


def _schema_text(version: "CustomVersion") -> str:
    """Returns the OpenAPI schema of a custom kind's version, as JSON."""
    # Unlike `json.dumps`, this encoder lets other threads run while it encodes a large document.
    to_json_text = large_json.encoder()
    return to_json_text(schema_to_json(version.props()))


def _served_kind_message(resource: Resource) -> api.ServedKind:
    served = api.ServedKind(
        api_version=resource.api_version,
        kind=resource.kind,
        plural=resource.plural,
        singular=resource.singular,
        short_names=resource.short_names,
        categories=resource.categories,
        namespaced=resource.namespaced,
        resource=f"{resource.plural}.{resource.version}.{resource.group}"
        if resource.group
        else resource.plural,
        # 0 for a custom kind.
        number=resource.stored.number,
    )
    if not resource.stored.is_built_in:
        # An `isinstance` check would have to import `CustomVersion`, even in a cluster without custom kinds.
        version = cast("CustomVersion", resource)
        if version.has_status:
            served.subresources.append("status")
        if version.scalable:
            served.subresources.append("scale")
        for each in version.spec.additionalPrinterColumns:
            served.columns.add(
                name=each.name,
                type=each.type,
                json_path=each.jsonPath,
                priority=each.priority,
                description=each.description,
            )
    return served
