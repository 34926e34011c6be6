"""Builds the write requests for custom objects: chooses their version, and computes their managed fields.

Each entry of managedFields lists field paths in the API version that its manager used. Updating the entries
may therefore call the conversion webhook, which must be awaited. So it happens here, and not in
`writes/chain.py`, which records the managed fields of built-in kinds synchronously.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast

from orchestra.apiserver.admission.contract import run_in_thread_if_long, weight_of
from orchestra.apiserver.custom.conversion import Converter
from orchestra.apiserver.custom.operations import CustomCreate, CustomUpdate
from orchestra.apiserver.options import WriteOptions
from orchestra.apiserver.writes.chain import FieldManagers, check_size_limits
from orchestra.apiserver.writes.operations import CreateWrite, UpdateWrite
from orchestra.base.errors import InternalError, NotFound
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES
from orchestra.objects.custom import CustomDefinition, CustomVersion
from orchestra.objects.kinds import Kind
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.ownership import recording
from orchestra.objects.ownership.layouts import Layout
from orchestra.objects.ownership.scopes import CustomServedVersion, WriteScope

if TYPE_CHECKING:
    from orchestra.pb import custom

T = TypeVar("T")


class CustomWriter:
    """Builds the write requests for custom objects."""

    def __init__(self, kinds: Registry, converter: Converter, scope_factory: FieldManagers) -> None:
        self._kinds = kinds
        self._converter = converter
        self._scope_factory = scope_factory

    def with_current_version(
        self, kind: Kind, write_options: WriteOptions, api_version: str = ""
    ) -> WriteOptions:
        """Returns the options with `resource` set to a version of the current CRD.

        The version is that of the existing `resource`, or else `api_version`, or else the CRD's storage
        version. Each attempt of a write calls this again, because the CRD may have changed. Raises: NotFound.
        """
        definition = cast("CustomDefinition | None", self._kinds.definition(kind))
        if definition is None:
            raise NotFound("the server could not find the requested resource", kind=kind.resource)
        api_version = api_version if write_options.resource is None else write_options.resource.api_version
        version = definition.versions.get(api_version) if api_version else definition.storage
        if version is None:
            raise NotFound(f'{kind.resource} have no version "{api_version.rpartition("/")[2][:64]}"')
        return (
            write_options if version is write_options.resource else replace(write_options, resource=version)
        )

    def with_stored_version(self, kind: Kind, write_options: WriteOptions, stored: Any) -> WriteOptions:
        """Defaults the options' `resource` to the stored object's version, to avoid a conversion."""
        definition = self._kinds.definition(kind)
        if write_options.resource is not None or definition is None:
            return write_options
        return replace(write_options, resource=definition.versions.get(stored.apiVersion, definition.storage))

    async def create(self, generic: CreateWrite[Any]) -> CreateWrite[Any]:
        """Turns a plain CreateWrite into a CustomCreate, in the version that its write options name."""
        write_options = self.with_current_version(generic.kind, generic.write_options)
        version = cast("CustomVersion", write_options.resource)
        request: CustomCreate = CustomCreate(
            generic.kind,
            generic.obj,
            dry_run=generic.dry_run,
            write_options=write_options,
            packed_managed_fields=generic.packed_managed_fields,
            uid=generic.uid,
            name_suffix=generic.name_suffix,
        ).with_version(version, self._converter)
        await self._default_and_record(request)
        return request

    async def update(
        self,
        kind: Kind[Any],
        stored: Any,
        make: Callable[[WriteScope, WriteOptions, Any], tuple[Any | None, bytes | None]],
        subresource: str,
        dry_run: bool,
        write_options: WriteOptions,
        size: int,
    ) -> UpdateWrite | None:
        """Returns the request that updates a stored object, or None if there is nothing to write.

        make: returns the desired object (None to write nothing), and its packed managed fields (None to have
            them computed). It gets the old object in the version `write_options.resource`. Without one it
            gets the object as stored, which needs no webhook.
        size: about how many bytes `make` processes in addition to the old object.
        Raises: NotFound for a subresource that the version lacks; InternalError if a conversion fails.
        """
        old = stored
        # A controller's write names no version, and so works on the object as it is stored.
        is_unconverted = write_options.resource is None
        write_options = self.with_current_version(kind, self.with_stored_version(kind, write_options, stored))
        version = cast("CustomVersion", write_options.resource)
        name = stored.metadata.name
        # Whether the version has the subresource. "" stands for the object itself.
        if not {"": True, "status": version.has_status, "scale": version.scalable}.get(subresource):
            raise NotFound(
                f'{kind.resource} have no subresource "{subresource}"', kind=kind.resource, name=name
            )
        if not is_unconverted:
            [old] = await self._converter.served([stored], version)
        scope = self._scope_factory.scope(kind, subresource, write_options)
        if is_unconverted:
            new, packed_fields = make(scope, write_options, old)
        else:
            is_long = weight_of(old) > OFFLOAD_THRESHOLD_BYTES or size > OFFLOAD_THRESHOLD_BYTES
            new, packed_fields = await self.run_with_conversions(
                scope, is_long, lambda scope: make(scope, write_options, old)
            )
        if new is None:
            return None
        request: CustomUpdate = CustomUpdate(
            kind, new, old, subresource, dry_run, write_options, packed_managed_fields=packed_fields
        ).with_version(version, self._converter, stored=stored)
        request.is_unconverted = is_unconverted
        await self._default_and_record(request)
        return request

    async def _default_and_record(self, request: CustomCreate | CustomUpdate) -> None:
        """Sets the defaults and computes the managed fields, which may need a thread or the webhook."""
        if request.is_large:
            await request.run_pure_step(partial(check_size_limits, request))
        await request.run_pure_step(request.set_defaults)
        if request.packed_managed_fields is not None:
            return
        new = request.obj
        old = request.old
        scope = self._scope_factory.scope(request.kind, request.subresource, request.write_options)
        pack = partial(recording.pack_after_write, new=new, old=old)
        if old is not None and new.content != old.content and request.version.definition.webhook:
            # A failure of the webhook (InternalError) must not fail the write. The managed fields are then
            # computed from the unconverted objects instead.
            with suppress(InternalError):
                request.packed_managed_fields = await self.run_with_conversions(scope, request.is_large, pack)
                return
        request.packed_managed_fields = await request.run_pure_step(partial(pack, scope))

    async def run_with_conversions(
        self, scope: WriteScope, is_long: bool, step: Callable[[WriteScope], T]
    ) -> T:
        """Runs a synchronous step that may convert objects through its scope.

        The step cannot await the webhook. So when it needs a conversion that is not cached, it is aborted,
        the webhook's result is added to the cache, and the step runs again from its start.

        is_long: whether to run the step in a thread.
        Raises: InternalError if a conversion fails.
        """
        version = cast("CustomVersion", scope.version)
        is_long = is_long or version.is_slow_to_load
        if version.definition.webhook:
            # The converted objects, by (target apiVersion, encoded source object).
            conversions: dict[tuple[str, bytes], custom.CustomObject] = {}
            versions = {
                name: _CachedConversions(each, conversions)
                for name, each in version.definition.versions.items()
            }
            scope = scope._replace(version=versions[version.api_version], version_of=versions.get)
        while True:
            try:
                return await run_in_thread_if_long(is_long, partial(step, scope))
            except _ConversionNeeded as missing:
                key, wanted, source = missing.args
                [conversions[key]] = await self._converter.by_webhook([source], wanted)


class _ConversionNeeded(Exception):
    """Aborts a step that needs a conversion. The arguments are the cache key, the version and the object."""


class _CachedConversions(CustomServedVersion):
    """Wraps a version, so that converting an object to it (`from_stored`) uses only a cache.

    If the result is not in the cache, `from_stored` raises `_ConversionNeeded`.

    It offers what the recording of managed fields needs of a version.
    """

    def __init__(
        self, version: CustomVersion, conversions: "dict[tuple[str, bytes], custom.CustomObject]"
    ) -> None:
        self._version = version
        self._conversions = conversions
        self.api_version = version.api_version
        self.kind = version.kind
        self.message = version.message
        self.replicas_path = version.replicas_path

    @property
    def has_status(self) -> bool:
        return self._version.has_status

    @property
    def layout(self) -> Layout:
        return self._version.layout

    def replicas(self, obj: Any) -> int:
        return self._version.replicas(obj)

    def from_stored(self, obj: Any) -> Any:
        if obj.apiVersion == self.api_version:
            return obj
        key = self.api_version, obj.SerializeToString(deterministic=True)
        if key not in self._conversions:
            raise _ConversionNeeded(key, self._version, obj)
        return self._conversions[key]

    def to_stored(self, obj: Any) -> Any:
        # Like CustomVersion's `to_stored`, this does not convert to the storage version, so it needs no
        # webhook.
        return self._version.set_type_fields(obj)
