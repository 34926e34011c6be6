"""The handlers that write stored kinds and the subresources scale, eviction and binding.

The functions below `Writing` read the parameters of a write: dry runs, field managers, and the options of a
delete.
"""

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from orchestra.aio.rpc.web import HttpResponse
from orchestra.aio.time_slicing import yield_if_due
from orchestra.api.requests.objects import redact_deleted_secret
from orchestra.api.rest.calls import SMALL_BYTES, Call
from orchestra.api.rest.decoding import check_json, decode_object, read_tree, unsupported
from orchestra.api.rest.formats import STATUS, TABLE, Type
from orchestra.api.rest.reading import list_revision, selection
from orchestra.api.rest.rendering import Showing, small_table
from orchestra.api.rest.status import invalid_options, success
from orchestra.api.rest.terraform import hidden_annotations
from orchestra.base.errors import BadRequest, Violation, invalid
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age
from orchestra.pb import meta
from orchestra.security.access.calls import CALLER
from orchestra.store.objects import ObjectStore, WriteOptions
from orchestra.store.objects.encoding import with_expanded_fields
from orchestra.store.objects.scaling import scale_of

if TYPE_CHECKING:
    from orchestra.pb import autoscaling, core, policy

APPLY: Final = "application/apply-patch+yaml"
PATCH_TYPES: Final = {
    "application/json-patch+json": "json",
    "application/merge-patch+json": "merge",
    "application/strategic-merge-patch+json": "strategic",
}
_CUSTOM_PATCHES: Final = (*(media for media, word in PATCH_TYPES.items() if word != "strategic"), APPLY)
_STRICT_YAML: Final = "error strict decoding YAML: error converting YAML to JSON: yaml: unmarshal errors:"
# A delete of these answers with the object, and one of the others with a Status. Typed clients rely on it.
RETURNED_BY_DELETE: Final = frozenset(
    "CSIDriver CSINode CustomResourceDefinition DeviceClass DeviceTaintRule Namespace PersistentVolume "  # noqa: SIM905
    "PersistentVolumeClaim Pod PodTemplate ResourceClaim ResourceClaimTemplate ResourceQuota ResourceSlice "
    "Service ServiceAccount StorageClass VolumeAttachment VolumeAttributesClass".split()
)

# The objects of a deleted collection are prepared for the answer in steps of this many.
_SHOWN_AT_ONCE = 64

_MANAGER_CHARS_MAX: Final = 128
_DELETE_OPTIONS: Final = Type("v1", "DeleteOptions", meta.DeleteOptions)
_SHOWN_PARAMETERS: Final = ("fieldManager", "fieldValidation")
_POLICIES: Final = ("Foreground", "Background", "Orphan")


class Writing:
    """Hands writes to the ObjectStore. Each handler reads all parameters first, so that none fails late."""

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects

    async def create(self, call: Call) -> HttpResponse:
        """Creates the body's object."""
        showing = Showing(call, self._objects.clock)
        how = write_options(call, "CreateOptions")
        dry_run = is_dry_run(call.query.all("dryRun"), "CreateOptions")
        obj = await call.read_object()
        call.place(obj)
        CALLER.get().set_audited_name(obj.metadata.name)
        created = await self._objects.create(call.resource.to_stored(obj), dry_run=dry_run, write_options=how)
        if not obj.metadata.name:
            CALLER.get().set_audited_name(created.metadata.name)
        return await showing.written(created, 201)

    async def update(self, call: Call) -> HttpResponse:
        """Replaces an object, or the part of it that the subresource names. Some kinds it also creates."""
        showing = Showing(call, self._objects.clock)
        how = write_options(call, "UpdateOptions")
        dry_run = is_dry_run(call.query.all("dryRun"), "UpdateOptions")
        obj = await call.read_object("UpdateOptions")
        call.place(obj)
        updated, is_new = await self._objects.put(
            call.resource.to_stored(obj),
            subresource=call.target.subresource,
            dry_run=dry_run,
            write_options=how,
        )
        return await showing.written(updated, 201 if is_new else 200)

    async def patch(self, call: Call) -> HttpResponse:
        """Patches an object or its subresource. A server-side apply may create it."""
        showing = Showing(call, self._objects.clock)
        obj, is_new = await self._patched(call)
        return await showing.written(obj, 201 if is_new else 200)

    async def _patched(self, call: Call) -> tuple[ApiObject, bool]:
        target = call.target
        query = call.query
        media = call.media_type
        accepted = (*PATCH_TYPES, APPLY) if call.resource.stored.is_built_in else _CUSTOM_PATCHES
        if media not in accepted:
            raise unsupported(media, accepted)
        how = write_options(call, "PatchOptions")
        dry_run = is_dry_run(query.all("dryRun"), "PatchOptions")
        named = call.resource.stored, target.namespace, target.name
        if media != APPLY:
            if "force" in query:
                why = "Forbidden: may not be specified for non-apply patch"
                raise invalid_options("PatchOptions", "force", why, "FieldValueForbidden")
            if len(await call.body()) > SMALL_BYTES:
                # The store has the limit of values of the largest kinds only.
                await call.decoded(check_json)
            patched = await self._objects.patch(
                *named,
                PATCH_TYPES[media],
                await call.body(),
                subresource=target.subresource,
                dry_run=dry_run,
                write_options=how,
            )
            return patched, False
        if not query.text("fieldManager"):
            why = "Required value: is required for apply patch"
            raise invalid_options("PatchOptions", "fieldManager", why, "FieldValueRequired")
        tree, remarks = await call.decoded(read_tree)
        if not isinstance(tree, dict):
            raise BadRequest("the body of an apply is no object")
        if remarks and how.unknown_fields == "Strict":
            raise BadRequest("\n  ".join((_STRICT_YAML, *remarks)))
        for remark in remarks if how.unknown_fields == "Warn" else ():
            call.warn(remark)
        return await self._objects.server_apply(
            *named,
            tree,
            force=query.flag("force"),
            subresource=target.subresource,
            dry_run=dry_run,
            write_options=how,
        )

    async def delete(self, call: Call) -> HttpResponse:
        """Deletes an object, or marks it if something holds it."""
        showing = Showing(call, self._objects.clock)
        target = call.target
        resource = call.resource
        how = write_options(call, "DeleteOptions")
        options = await delete_options(call)
        obj, is_gone = await self._objects.delete(
            resource.stored, target.namespace, target.name, options, write_options=how
        )
        if is_gone and not (resource.stored.is_built_in and resource.kind in RETURNED_BY_DELETE):
            status = success()
            details = status.details
            details.name = target.name
            details.kind = resource.plural
            details.uid = obj.metadata.uid
            if resource.group:
                details.group = resource.group
            return call.reply(status, 200, STATUS, showing.form)
        is_accepted = not is_gone and options.HasField("orphanDependents") and not options.orphanDependents
        if showing.version:
            [obj] = await self._objects.converted_after_write([obj], resource, call.warn)
        return await showing.written(
            await redact_deleted_secret(resource.stored, obj), 202 if is_accepted else 200
        )

    async def delete_collection(self, call: Call) -> HttpResponse | None:
        """Deletes what the selectors choose, and answers with those objects."""
        showing = Showing(call, self._objects.clock, is_list=True)
        kind = call.resource.stored
        how = write_options(call, "DeleteOptions")
        options = await delete_options(call)
        # The delete always works on the newest state, but malformed options of a list refuse it.
        token = call.query.text("continue")
        list_revision(call, 0, token)
        if token:
            raise BadRequest("a delete of a collection takes no continue token")
        # They are kept encoded, which takes a fifth of the memory.
        items: list[bytes] = []
        revision = self._objects.store.revision
        await self._objects.delete_collection(
            kind,
            call.target.namespace,
            options=options,
            write_options=how,
            deleted=lambda obj: items.append(obj.SerializeToString()),
            **selection(call),
        )
        for first in range(0, len(items), _SHOWN_AT_ONCE):
            await yield_if_due(for_response=True)
            part = slice(first, first + _SHOWN_AT_ONCE)
            shown: Sequence[ApiObject] = [kind.message.FromString(each) for each in items[part]]
            if showing.version:
                shown = await self._objects.converted_after_write(shown, call.resource, call.warn)
            items[part] = [
                with_expanded_fields(await redact_deleted_secret(kind, obj)).SerializeToString()
                for obj in shown
            ]
        return await showing.many(meta.ListMeta(resourceVersion=str(revision)), items)

    async def get_scale(self, call: Call) -> HttpResponse:
        """Answers with an object's Scale."""
        form = call.format(TABLE)
        target = call.target
        scale = await self._objects.scale(call.resource.stored, target.namespace, target.name, call.resource)
        if not form.as_kind:
            return call.reply(scale, form=form)
        cells = [
            target.name,
            scale.spec.replicas,
            scale.status.replicas,
            age(scale.metadata, self._objects.clock.wall_ns()),
        ]
        return small_table(call, form, ("Name", "Desired", "Available", "Age"), [(scale, cells)])

    async def update_scale(self, call: Call) -> HttpResponse:
        """Sets an object's replicas from a Scale."""
        form = call.format()
        how = write_options(call, "UpdateOptions")
        dry_run = is_dry_run(call.query.all("dryRun"), "UpdateOptions")
        scale: autoscaling.Scale = await call.read_object("UpdateOptions")
        call.place(scale)
        scale = await self._objects.update_scale(
            call.resource.stored, scale, dry_run=dry_run, write_options=how
        )
        return call.reply(scale, form=form)

    async def patch_scale(self, call: Call) -> HttpResponse:
        """Patches an object's Scale."""
        form = call.format()
        return call.reply(scale_of((await self._patched(call))[0], call.resource), form=form)

    async def evict(self, call: Call) -> HttpResponse:
        """Deletes a pod within its disruption budgets."""
        form = call.format()
        how = write_options(call, "CreateOptions")
        target = call.target
        eviction: policy.Eviction = await call.read_object()
        call.place(eviction)
        options = eviction.deleteOptions
        options.dryRun.extend(() if options.dryRun else call.query.all("dryRun"))
        check_delete_options(options)
        await self._objects.evict(target.namespace, target.name, options, write_options=how)
        return call.reply(success(201), 201, STATUS, form)

    async def bind(self, call: Call) -> HttpResponse:
        """Gives a pod its node, as another scheduler does."""
        form = call.format()
        how = write_options(call, "CreateOptions")
        dry_run = is_dry_run(call.query.all("dryRun"), "CreateOptions")
        binding: core.Binding = await call.read_object()
        call.place(binding)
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
            resource_version=metadata.resourceVersion,
            dry_run=dry_run,
            write_options=how,
            is_subresource=bool(call.target.subresource),
        )
        return call.reply(success(201), 201, STATUS, form)


def write_options(call: Call, options: str) -> WriteOptions:
    """Returns how a request wants its write done. `options` is Kubernetes' name for its parameters.

    Raises: Invalid.
    """
    manager = call.query.text("fieldManager")
    if len(manager) > _MANAGER_CHARS_MAX:
        why = f"Too long: may not be more than {_MANAGER_CHARS_MAX} bytes"
        raise invalid_options(options, "fieldManager", why, "FieldValueTooLong")
    if not manager.isprintable():
        why = f"Invalid value: {manager!a}: has a character that is not printable"
        raise invalid_options(options, "fieldManager", why, "FieldValueInvalid")
    if not manager:
        program = call.request.header("user-agent").partition("/")[0][:_MANAGER_CHARS_MAX]
        manager = "".join(filter(str.isprintable, program)) or "unknown"
    validation = cast("Any", call.field_validation(options))
    named = tuple((each, call.query.text(each)) for each in _SHOWN_PARAMETERS if each in call.query)
    resource = call.route.resource
    hidden = hidden_annotations(call.request.header("user-agent"), resource.kind) if resource else ()
    return WriteOptions(manager, True, validation, call.warn, resource, named, hidden_annotations=hidden)


def is_dry_run(values: Sequence[str], options: str) -> bool:
    """Whether the values of `dryRun` ask for one. Raises: Invalid."""
    if any(value != "All" for value in values):
        listed = ",".join(f'"{value[:32]}"' for value in values[:8])
        why = f'Unsupported value: [{listed}]: supported values: "All"'
        raise invalid_options(options, "dryRun", why, "FieldValueNotSupported")
    return bool(values)


async def delete_options(call: Call) -> meta.DeleteOptions:
    """Returns the options of a delete: those of its body, or else of its query. Raises: ApiError."""
    query = call.query
    options: meta.DeleteOptions
    if await call.body():
        options, _ = await call.decoded(partial(decode_object, type_=_DELETE_OPTIONS))
    else:
        options = meta.DeleteOptions(
            gracePeriodSeconds=query.number("gracePeriodSeconds"),
            orphanDependents=query.flag("orphanDependents") if "orphanDependents" in query else None,
            propagationPolicy=query.text("propagationPolicy") or None,
        )
        for field in ("uid", "resourceVersion"):
            if query.text(field) and call.target.name:
                setattr(options.preconditions, field, query.text(field))
    # Kubernetes ignores the query beside a body. A dry run that deletes would be the worse surprise.
    options.dryRun.extend(() if options.dryRun else query.all("dryRun"))
    check_delete_options(options)
    return options


def check_delete_options(options: meta.DeleteOptions) -> None:
    """Raises Invalid for options that make no sense."""
    is_dry_run(options.dryRun, "DeleteOptions")
    if not options.HasField("propagationPolicy"):
        return
    policy = options.propagationPolicy[:32]
    if options.HasField("orphanDependents"):
        why = f'Invalid value: "{policy}": orphanDependents and deletionPropagation cannot be both set'
        raise invalid_options("DeleteOptions", "propagationPolicy", why, "FieldValueInvalid")
    if policy not in _POLICIES:
        why = f'Unsupported value: "{policy}": supported values: "Foreground", "Background", "Orphan", "nil"'
        raise invalid_options("DeleteOptions", "propagationPolicy", why, "FieldValueNotSupported")
