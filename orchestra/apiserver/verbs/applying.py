"""The two apply verbs of `ObjectStore`.

`apply` has the semantics of client-side `kubectl apply`, a three-way merge with the last-applied annotation,
but runs in the master, for the gRPC API. `server_apply` is Kubernetes' server-side apply. Both create the
object if it does not exist.
"""

from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Literal

from orchestra.apiserver import scaling
from orchestra.apiserver.admission.contract import weight_of
from orchestra.apiserver.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.apiserver.verbs import patching
from orchestra.apiserver.verbs.writer import Writer, namespaced_name
from orchestra.apiserver.writes.commit import conflict_error
from orchestra.apiserver.writes.operations import CreateWrite, UpdateWrite
from orchestra.apiserver.writes.retrier import WRITE_TRIES_WITHOUT_BACKOFF
from orchestra.base.errors import AlreadyExists, BadRequest, Conflict, NotFound
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES
from orchestra.objects.generic import lifecycle
from orchestra.objects.kinds import ApiObject, Kind, ObjectT, kind_of
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership import recording
from orchestra.objects.ownership.applies import validate_configuration
from orchestra.objects.ownership.scales import SCALE
from orchestra.objects.ownership.scopes import WriteScope
from orchestra.objects.patches.values import PATCH_BYTES_MAX, exceeds_size, json_size
from orchestra.objects.validation.workload.scale_to_zero import SCALE_TO_ZERO_KINDS
from orchestra.objects.workloads.scale_to_zero import ASLEEP, STAYS_DOWN, waking_replicas
from orchestra.objects.workloads.scale_to_zero_updates import sets_zero_replicas

Outcome = Literal["created", "configured", "unchanged"]

# `server_apply` processes a manifest up to this size on the event loop, and a larger one in a thread.
_SHORT_BODY_BYTES = 4 << 10


class ApplyingWriter(Writer):
    """Adds `apply` and `server_apply` to the basic write verbs."""

    async def apply(
        self,
        obj: ObjectT,
        *,
        empty_fields: bytes = b"",
        dry_run: bool = False,
        write_options: WriteOptions = DEFAULT_OPTIONS,
    ) -> tuple[ObjectT, Outcome]:
        """Creates the object, or merges the changes since the last apply into the stored one.

        empty_fields: as in the gRPC message ApplyRequest.
        Raises: BadRequest, Invalid, Conflict, and what create() raises.
        """
        kind = kind_of(obj)
        namespace, name = namespaced_name(kind, obj)
        if not name:
            raise BadRequest("apply needs metadata.name: a generateName works with create only")
        write_options = self._with_custom_version(kind, write_options, obj)
        work_bytes = weight_of(obj) + len(empty_fields)
        old = None
        # The object as JSON, with its new last-applied annotation.
        manifest = await self._run_pure(
            kind,
            write_options,
            work_bytes,
            partial(patching.applied_manifest, obj, write_options.resource, empty_fields),
        )

        def merge_into(found: ObjectT, write_options: WriteOptions) -> "ObjectT | None":
            """Returns the stored object `found` merged with the manifest, or None if nothing changes."""
            nonlocal old
            old = found
            new = patching.three_way_merged(kind, found, manifest, write_options.resource)
            if new is not None and obj.metadata.resourceVersion:
                new.metadata.resourceVersion = obj.metadata.resourceVersion
            return new

        # Try again, a few times, if another client creates the object between the update and the create.
        for _ in range(WRITE_TRIES_WITHOUT_BACKOFF):
            try:
                new = await self._rewrite(
                    kind,
                    namespace,
                    name,
                    merge_into,
                    subresource="",
                    dry_run=dry_run,
                    write_options=write_options,
                    work_bytes=work_bytes,
                )
            except NotFound:
                with suppress(AlreadyExists):
                    annotated = await self._run_pure(
                        kind, write_options, work_bytes, partial(patching.first_applied, obj, manifest)
                    )
                    created = await self.create(annotated, dry_run=dry_run, write_options=write_options)
                    return created, "created"
                continue
            if new.metadata.HasField("deletionTimestamp"):
                write_options.warn(
                    f'{kind.singular} "{name}" is being deleted: apply it again when it is gone'
                )
            return new, "unchanged" if new == old else "configured"
        raise conflict_error(kind, name)

    async def server_apply(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        body: Any,
        *,
        force: bool,
        subresource: str = "",
        dry_run: bool = False,
        write_options: WriteOptions,
    ) -> tuple[ApiObject, bool]:
        """Server-side apply: merges a manifest, and makes `write_options.manager` the owner of its fields.

        Returns the object, and whether it was created.

        body: the manifest as parsed JSON. It must have the API version of `write_options.resource`, or any
            version of the kind if `resource` is None. For the subresource "scale" it is a Scale.
        force: whether to take over conflicting fields from other managers.
        Raises: Conflict, which lists the fields that other managers own; BadRequest; Invalid; NotFound.
        """
        if not write_options.manager:
            raise BadRequest("a server-side apply needs the name of a field manager")
        api_version = str(body.get("apiVersion")) if isinstance(body, dict) else ""
        if write_options.resource is None:
            write_options = self._with_custom_version(
                kind, replace(write_options, resource=self._managers.resource_in_version(kind, api_version))
            )
        if subresource == "scale":
            scaling.check_scalable(write_options.resource or kind, name)
        elif kind.is_built_in:
            lifecycle.check_has_subresource(kind, subresource, name)
        scope = self._managers.scope(kind, subresource, write_options)
        # Any value over OFFLOAD_THRESHOLD_BYTES makes the steps run in a thread.
        work_bytes = OFFLOAD_THRESHOLD_BYTES + 1 if exceeds_size(body, _SHORT_BODY_BYTES) else 0

        def parse_manifest() -> dict[str, Any]:
            if not kind.is_built_in:
                # Called only for its check: it raises if the body is too large.
                json_size(body, PATCH_BYTES_MAX)
            return validate_configuration(SCALE if subresource == "scale" else scope.version, body)

        config = await self._run_pure(kind, write_options, work_bytes, parse_manifest)

        def merge(scope: WriteScope, write_options: WriteOptions, old: ApiObject) -> tuple[ApiObject, bytes]:
            new, packed_managed_fields = _merge_manifest(scope, old, config, force, write_options.resource)
            _check_name_and_namespace(kind, new, namespace, name)
            return new, packed_managed_fields

        async def build_update(old: ApiObject) -> UpdateWrite | None:
            if not kind.is_built_in:
                return await self._custom.writer.update(
                    kind, old, merge, subresource, dry_run, write_options, work_bytes
                )
            merge_bytes = max(work_bytes, weight_of(old))
            new, packed_managed_fields = await self._run_pure(
                kind, write_options, merge_bytes, partial(merge, scope, write_options, old)
            )
            return UpdateWrite(
                kind,
                new,
                old,
                subresource,
                dry_run,
                write_options,
                packed_managed_fields=packed_managed_fields,
            )

        async def create() -> CreateWrite:
            merge_into_empty = partial(_merge_manifest, scope, None, config, force, write_options.resource)
            new, packed_managed_fields = await self._run_pure(
                kind, write_options, work_bytes, merge_into_empty
            )
            if new.metadata.uid:
                raise Conflict(
                    f'Operation cannot be fulfilled on {kind.resource} "{name}": uid mismatch: the provided '
                    f"object specified uid {new.metadata.uid}, and no existing object was found",
                    kind=kind.resource,
                    name=name,
                )
            _check_name_and_namespace(kind, new, namespace, name)
            # As in Kubernetes, an apply creates a missing object regardless of its resourceVersion.
            new.metadata.ClearField("resourceVersion")
            write = CreateWrite(
                kind,
                new,
                dry_run=dry_run,
                write_options=write_options,
                packed_managed_fields=packed_managed_fields,
                uid=self.new_uid(),
            )
            return write if kind.is_built_in else await self._custom.writer.create(write)

        for _ in range(WRITE_TRIES_WITHOUT_BACKOFF):
            try:
                return (await self._retrier.run(kind, namespace, name, build_update)).obj, False
            except NotFound as error:
                # Go on to create the object only if it is the thing that was not found.
                if subresource or (error.kind, error.name) != (kind.resource, name):
                    raise
            with suppress(AlreadyExists):
                return await self._retrier.create(create), True
        raise conflict_error(kind, name)


def _merge_manifest(
    scope: WriteScope, old: ApiObject | None, config: dict[str, Any], force: bool, resource: Resource | None
) -> tuple[ApiObject, bytes]:
    """Merges the manifest `config` into `old`. Returns the new object and its packed managed fields."""
    if scope.subresource != "scale":
        new, packed_managed_fields = recording.apply_to_object(scope, old, config, force=force)
        if resource is not None:
            # For a custom kind, this rejects nulls that the schema does not allow.
            resource.check_applied(new, config, scope.subresource)
        if kind_of(new) in SCALE_TO_ZERO_KINDS and waking_replicas(new) and sets_zero_replicas(config):
            # The manifest asks for zero replicas explicitly, so traffic must not start the workload again.
            new.metadata.annotations[ASLEEP] = STAYS_DOWN
        return new, packed_managed_fields
    # Only an apply of a whole object can create one.
    assert old is not None
    scale, packed_managed_fields = recording.apply_to_scale(
        scope, old, scaling.scale_of(old, resource), config, force=force
    )
    new = scaling.with_scale(old, scale, current_replicas=None, version=resource)
    new.metadata.name = scale.metadata.name
    new.metadata.namespace = scale.metadata.namespace
    return new, packed_managed_fields


def _check_name_and_namespace(kind: Kind, obj: ApiObject, namespace: str, name: str) -> None:
    """Gives the object the request's namespace. Raises: BadRequest if it has another namespace or name."""
    metadata = obj.metadata
    if not kind.namespaced:
        metadata.ClearField("namespace")
    elif metadata.namespace in ("", namespace):
        metadata.namespace = namespace
    else:
        raise BadRequest(
            "the namespace of the provided object does not match the namespace sent on the request"
        )
    if not metadata.name:
        raise BadRequest(
            f"the name of the object ({name} based on URL) was undeterminable: name must be provided"
        )
    if metadata.name != name:
        raise BadRequest(
            f"the name of the object ({metadata.name}) does not match the name on the URL ({name})"
        )
