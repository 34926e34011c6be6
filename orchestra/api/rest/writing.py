"""The REST handlers that write stored objects, and those of the subresources scale, eviction and binding.

They parse the request and render the response; the `ObjectStore` does admission, validation and the write
itself. The argument `options_kind` is Kubernetes' name for a write's query parameters, such as CreateOptions,
which appears in errors.
"""

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.web import HttpResponse
from orchestra.aio.time_slicing import yield_if_due
from orchestra.api.requests.objects import redact_deleted_secret
from orchestra.api.rest.calls import SMALL_BODY_BYTES, RestCall
from orchestra.api.rest.decoding import (
    check_patch_json,
    decode_object,
    parse_apply_body,
    unsupported_media_type,
)
from orchestra.api.rest.formats import STATUS, TABLE, BodyType
from orchestra.api.rest.reading import list_revision, selector_arguments
from orchestra.api.rest.rendering import ObjectRenderer, simple_table
from orchestra.api.rest.status import invalid_options, success_status
from orchestra.api.rest.terraform import hidden_annotations
from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.apiserver.scaling import scale_of
from orchestra.base.errors import BadRequest, Violation, invalid
from orchestra.base.steps import batches_by_weight
from orchestra.objects.kinds import ApiObject
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.objects.printers.ages import age
from orchestra.pb import meta
from orchestra.security.access.calls import CALLER

if TYPE_CHECKING:
    from orchestra.pb import autoscaling, core, policy

APPLY: Final = "application/apply-patch+yaml"
# The ObjectStore's name for each media type of a patch, except for server-side apply.
PATCH_TYPES: Final = {
    "application/json-patch+json": "json",
    "application/merge-patch+json": "merge",
    "application/strategic-merge-patch+json": "strategic",
}
# Custom kinds do not support strategic merge patches.
_CUSTOM_PATCHES: Final = (
    *(media_type for media_type, patch_type in PATCH_TYPES.items() if patch_type != "strategic"),
    APPLY,
)
_STRICT_YAML_ERROR: Final = (
    "error strict decoding YAML: error converting YAML to JSON: yaml: unmarshal errors:"
)
# A delete of these kinds returns the object, and a delete of any other kind returns a Status, as in
# Kubernetes. Typed clients rely on this.
RETURNED_BY_DELETE: Final = frozenset(
    "CSIDriver CSINode CustomResourceDefinition DeviceClass DeviceTaintRule Namespace PersistentVolume "  # noqa: SIM905
    "PersistentVolumeClaim Pod PodTemplate ResourceClaim ResourceClaimTemplate ResourceQuota ResourceSlice "
    "Service ServiceAccount StorageClass VolumeAttachment VolumeAttributesClass".split()
)

# The objects of a deleted collection are prepared for the response in batches of at most this many
# objects, or about this many bytes.
_DELETED_BATCH_SIZE = 64
_DELETED_BATCH_BYTES = 256 << 10

_MANAGER_CHARS_MAX: Final = 128
_DELETE_OPTIONS: Final = BodyType("v1", "DeleteOptions", meta.DeleteOptions)
# The query parameters that admission webhooks get in the `options` of their request.
_WEBHOOK_PARAMETERS: Final = ("fieldManager", "fieldValidation")
_PROPAGATION_POLICIES: Final = ("Foreground", "Background", "Orphan")


class WriteHandlers:
    """Passes writes to the ObjectStore.

    Each handler parses all parameters first, so that an invalid one cannot fail a request after its write.
    """

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects

    async def create(self, call: RestCall) -> HttpResponse:
        renderer = ObjectRenderer(call, self._objects.clock)
        write_options = parse_write_options(call, "CreateOptions")
        dry_run = is_dry_run(call.query.all("dryRun"), "CreateOptions")
        obj = await call.read_object()
        call.apply_url_to(obj)
        CALLER.get().set_audited_name(obj.metadata.name)
        created = await self._objects.create(
            call.resource.to_stored(obj), dry_run=dry_run, write_options=write_options
        )
        if not obj.metadata.name:
            CALLER.get().set_audited_name(created.metadata.name)
        return await renderer.write_response(created, 201)

    async def update(self, call: RestCall) -> HttpResponse:
        """Replaces an object, or the part that the subresource names. Some kinds allow creation by update."""
        renderer = ObjectRenderer(call, self._objects.clock)
        write_options = parse_write_options(call, "UpdateOptions")
        dry_run = is_dry_run(call.query.all("dryRun"), "UpdateOptions")
        obj = await call.read_object(options_kind="UpdateOptions")
        call.apply_url_to(obj)
        updated, is_new = await self._objects.put(
            call.resource.to_stored(obj),
            subresource=call.target.subresource,
            dry_run=dry_run,
            write_options=write_options,
        )
        return await renderer.write_response(updated, 201 if is_new else 200)

    async def patch(self, call: RestCall) -> HttpResponse:
        """Patches an object or its subresource. A server-side apply may create it."""
        renderer = ObjectRenderer(call, self._objects.clock)
        obj, is_new = await self._apply_patch(call)
        return await renderer.write_response(obj, 201 if is_new else 200)

    async def _apply_patch(self, call: RestCall) -> tuple[ApiObject, bool]:
        """Applies the request's patch. Returns the resulting object, and whether it was created."""
        target = call.target
        query = call.query
        media_type = call.media_type
        accepted = (*PATCH_TYPES, APPLY) if call.resource.stored.is_built_in else _CUSTOM_PATCHES
        if media_type not in accepted:
            raise unsupported_media_type(media_type, accepted)
        write_options = parse_write_options(call, "PatchOptions")
        dry_run = is_dry_run(query.all("dryRun"), "PatchOptions")
        object_key = call.resource.stored, target.namespace, target.name
        if media_type != APPLY:
            if "force" in query:
                why = "Forbidden: may not be specified for non-apply patch"
                raise invalid_options("PatchOptions", "force", why, "FieldValueForbidden")
            if len(await call.read_body()) > SMALL_BODY_BYTES:
                # The store does not limit the number of JSON values in a patch, so check that here. A small
                # body is cheap to parse in any case, and is not checked.
                await call.decode_body(check_patch_json)
            patched = await self._objects.patch(
                *object_key,
                PATCH_TYPES[media_type],
                await call.read_body(),
                subresource=target.subresource,
                dry_run=dry_run,
                write_options=write_options,
            )
            return patched, False
        if not query.text("fieldManager"):
            why = "Required value: is required for apply patch"
            raise invalid_options("PatchOptions", "fieldManager", why, "FieldValueRequired")
        tree, field_warnings = await call.decode_body(parse_apply_body)
        if not isinstance(tree, dict):
            raise BadRequest("the body of an apply is not an object")
        # `unknown_fields` is the value of the parameter `fieldValidation`.
        if field_warnings and write_options.unknown_fields == "Strict":
            raise BadRequest("\n  ".join((_STRICT_YAML_ERROR, *field_warnings)))
        if write_options.unknown_fields == "Warn":
            for warning in field_warnings:
                call.warn(warning)
        return await self._objects.server_apply(
            *object_key,
            tree,
            force=query.flag("force"),
            subresource=target.subresource,
            dry_run=dry_run,
            write_options=write_options,
        )

    async def delete(self, call: RestCall) -> HttpResponse:
        """Deletes an object, or sets its deletionTimestamp if finalizers or a grace period delay that."""
        renderer = ObjectRenderer(call, self._objects.clock)
        target = call.target
        resource = call.resource
        write_options = parse_write_options(call, "DeleteOptions")
        options = await parse_delete_options(call)
        obj, is_gone = await self._objects.delete(
            resource.stored, target.namespace, target.name, options, write_options=write_options
        )
        if is_gone and not (resource.stored.is_built_in and resource.kind in RETURNED_BY_DELETE):
            status = success_status()
            details = status.details
            details.name = target.name
            details.kind = resource.plural
            details.uid = obj.metadata.uid
            if resource.group:
                details.group = resource.group
            return call.object_response(status, 200, STATUS, renderer.response_format)
        # Kubernetes answers 202 only for a pending delete with an explicit `orphanDependents: false`.
        is_accepted = not is_gone and options.HasField("orphanDependents") and not options.orphanDependents
        if renderer.conversion_target:
            [obj] = await self._objects.converted_after_write([obj], resource, call.warn)
        # The permission to delete a Secret must not reveal its data to a caller who may not read it.
        return await renderer.write_response(
            await redact_deleted_secret(resource.stored, obj), 202 if is_accepted else 200
        )

    async def delete_collection(self, call: RestCall) -> HttpResponse | None:
        """Deletes the objects that match the selectors, and answers with them."""
        renderer = ObjectRenderer(call, self._objects.clock, is_list=True)
        kind = call.resource.stored
        write_options = parse_write_options(call, "DeleteOptions")
        options = await parse_delete_options(call)
        # The delete always works on the newest state. `list_revision` is called only so that an invalid
        # resourceVersion or resourceVersionMatch fails the request, as it would fail a list.
        token = call.query.text("continue")
        list_revision(call, limit=0, token=token)
        if token:
            raise BadRequest("a delete of a collection takes no continue token")
        # The deleted objects are kept serialized, which takes a fifth of the memory.
        items: list[bytes] = []
        revision = self._objects.store.revision
        await self._objects.delete_collection(
            kind,
            call.target.namespace,
            options=options,
            write_options=write_options,
            deleted=lambda obj: items.append(obj.SerializeToString()),
            **selector_arguments(call),
        )
        first = 0
        for encoded in batches_by_weight(items, _DELETED_BATCH_SIZE, len, _DELETED_BATCH_BYTES):
            await yield_if_due(for_response=True)
            part = slice(first, first + len(encoded))
            first = part.stop
            batch: Sequence[ApiObject] = [kind.message.FromString(each) for each in encoded]
            if renderer.conversion_target:
                batch = await self._objects.converted_after_write(batch, call.resource, call.warn)
            items[part] = [
                with_expanded_fields(await redact_deleted_secret(kind, obj)).SerializeToString()
                for obj in batch
            ]
        return await renderer.send_list(meta.ListMeta(resourceVersion=str(revision)), items)

    async def get_scale(self, call: RestCall) -> HttpResponse:
        """Answers with an object's Scale."""
        response_format = call.negotiate_format(TABLE)
        target = call.target
        scale = await self._objects.scale(call.resource.stored, target.namespace, target.name, call.resource)
        if not response_format.as_kind:
            return call.object_response(scale, response_format=response_format)
        cells = [
            target.name,
            scale.spec.replicas,
            scale.status.replicas,
            age(scale.metadata, self._objects.clock.wall_ns()),
        ]
        return simple_table(call, response_format, ("Name", "Desired", "Available", "Age"), [(scale, cells)])

    async def update_scale(self, call: RestCall) -> HttpResponse:
        """Sets an object's replicas from a Scale."""
        response_format = call.negotiate_format()
        write_options = parse_write_options(call, "UpdateOptions")
        dry_run = is_dry_run(call.query.all("dryRun"), "UpdateOptions")
        scale: autoscaling.Scale = await call.read_object(options_kind="UpdateOptions")
        call.apply_url_to(scale)
        scale = await self._objects.update_scale(
            call.resource.stored, scale, dry_run=dry_run, write_options=write_options
        )
        return call.object_response(scale, response_format=response_format)

    async def patch_scale(self, call: RestCall) -> HttpResponse:
        response_format = call.negotiate_format()
        obj, _ = await self._apply_patch(call)
        return call.object_response(scale_of(obj, call.resource), response_format=response_format)

    async def evict(self, call: RestCall) -> HttpResponse:
        """Deletes a pod, if its PodDisruptionBudgets allow that."""
        response_format = call.negotiate_format()
        write_options = parse_write_options(call, "CreateOptions")
        target = call.target
        eviction: policy.Eviction = await call.read_object()
        call.apply_url_to(eviction)
        options = eviction.deleteOptions
        if not options.dryRun:
            options.dryRun.extend(call.query.all("dryRun"))
        check_delete_options(options)
        await self._objects.evict(target.namespace, target.name, options, write_options=write_options)
        return call.object_response(success_status(201), 201, STATUS, response_format)

    async def bind(self, call: RestCall) -> HttpResponse:
        """Assigns a pod to a node. Schedulers other than Orchestra's own use this."""
        response_format = call.negotiate_format()
        write_options = parse_write_options(call, "CreateOptions")
        dry_run = is_dry_run(call.query.all("dryRun"), "CreateOptions")
        binding: core.Binding = await call.read_object()
        call.apply_url_to(binding)
        metadata = binding.metadata
        node = binding.target
        if node.kind not in ("", "Node"):
            why = f'Unsupported value: "{node.kind[:32]}": supported values: "Node", "<empty>"'
            raise invalid("Binding", metadata.name, [Violation("target.kind", why, "FieldValueNotSupported")])
        if not node.name:
            raise invalid(
                "Binding", metadata.name, [Violation("target.name", "Required value", "FieldValueRequired")]
            )
        await self._objects.bind(
            metadata.namespace,
            metadata.name,
            metadata.uid,
            node.name,
            annotations=metadata.annotations,
            labels=metadata.labels,
            resource_version=metadata.resourceVersion,
            dry_run=dry_run,
            write_options=write_options,
            # True for `pods/binding`, and false for the legacy resource `bindings`.
            is_subresource=bool(call.target.subresource),
        )
        return call.object_response(success_status(201), 201, STATUS, response_format)


def parse_write_options(call: RestCall, options_kind: str) -> WriteOptions:
    """Returns the store's options for a write, such as its field manager. Raises: Invalid."""
    manager = call.query.text("fieldManager")
    if len(manager) > _MANAGER_CHARS_MAX:
        why = f"Too long: may not be more than {_MANAGER_CHARS_MAX} bytes"
        raise invalid_options(options_kind, "fieldManager", why, "FieldValueTooLong")
    if not manager.isprintable():
        why = f"Invalid value: {manager!a}: has a character that is not printable"
        raise invalid_options(options_kind, "fieldManager", why, "FieldValueInvalid")
    if not manager:
        # As in Kubernetes, the default field manager is the program's name in the User-Agent.
        program = call.request.header("user-agent").partition("/")[0][:_MANAGER_CHARS_MAX]
        manager = "".join(filter(str.isprintable, program)) or "unknown"
    validation = call.field_validation(options_kind)
    parameters = tuple((each, call.query.text(each)) for each in _WEBHOOK_PARAMETERS if each in call.query)
    # None on a route that has no stored kind.
    resource = call.route.resource
    # The annotations that are hidden from Terraform are missing from its updates. The store must keep them
    # anyway.
    hidden = hidden_annotations(call.request.header("user-agent"), resource.kind) if resource else ()
    return WriteOptions(
        manager=manager,
        kubernetes_wording=True,
        subresource_writes_metadata=True,
        unknown_fields=validation,
        warn=call.warn,
        # The API group and version in which the store interprets a patch. The stored version may differ.
        resource=resource,
        parameters=parameters,
        hidden_annotations=hidden,
    )


def is_dry_run(values: Sequence[str], options_kind: str) -> bool:
    """Whether the values of the parameter `dryRun` ask for a dry run. Raises: Invalid."""
    if any(value != "All" for value in values):
        listed = ",".join(f'"{value[:32]}"' for value in values[:8])
        why = f'Unsupported value: [{listed}]: supported values: "All"'
        raise invalid_options(options_kind, "dryRun", why, "FieldValueNotSupported")
    return bool(values)


async def parse_delete_options(call: RestCall) -> meta.DeleteOptions:
    """Returns the options of a delete from its body, or else from its query. Raises: ApiError."""
    query = call.query
    options: meta.DeleteOptions
    if await call.read_body():
        options, _ = await call.decode_body(partial(decode_object, type_=_DELETE_OPTIONS))
    else:
        options = meta.DeleteOptions(
            gracePeriodSeconds=query.number("gracePeriodSeconds"),
            orphanDependents=query.flag("orphanDependents") if "orphanDependents" in query else None,
            propagationPolicy=query.text("propagationPolicy") or None,
        )
        for field in ("uid", "resourceVersion"):
            if query.text(field) and call.target.name:
                setattr(options.preconditions, field, query.text(field))
    # Kubernetes ignores the query if there is a body. We still honor `dryRun` in it, because a dry run that
    # really deletes would be worse than this difference.
    if not options.dryRun:
        options.dryRun.extend(query.all("dryRun"))
    check_delete_options(options)
    return options


def check_delete_options(options: meta.DeleteOptions) -> None:
    """Raises Invalid for unsupported or contradictory options."""
    is_dry_run(options.dryRun, "DeleteOptions")
    if not options.HasField("propagationPolicy"):
        return
    policy = options.propagationPolicy[:32]
    if options.HasField("orphanDependents"):
        why = f'Invalid value: "{policy}": orphanDependents and deletionPropagation cannot be both set'
        raise invalid_options("DeleteOptions", "propagationPolicy", why, "FieldValueInvalid")
    if policy not in _PROPAGATION_POLICIES:
        why = f'Unsupported value: "{policy}": supported values: "Foreground", "Background", "Orphan", "nil"'
        raise invalid_options("DeleteOptions", "propagationPolicy", why, "FieldValueNotSupported")
