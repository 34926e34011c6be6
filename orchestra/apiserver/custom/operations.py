"""The write requests that create and update custom objects.

An object goes through defaulting, admission and validation in the request's version. In `commit`, the
`converter` converts it to the storage version, if necessary through the conversion webhook.

A custom object has typed metadata, and keeps all its other fields as JSON in `content`. To "settle" the
content is to prune it and set its defaults by the version's schema. An object's `schemaHash` is the hash of
the schema by which it was settled, or 0 if it is not known to be settled.
"""

from collections.abc import Callable
from typing import Self, TypeVar

from orchestra.apiserver.admission.contract import run_in_thread_if_long
from orchestra.apiserver.custom.conversion import Converter
from orchestra.apiserver.writes.commit import Committer, WriteConflict, Written
from orchestra.apiserver.writes.operations import CreateWrite, UpdateWrite, WriteRequest
from orchestra.base.errors import BadRequest, Violation
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.objects.codec.problems import UNKNOWN
from orchestra.objects.copying import copy_field, copy_of
from orchestra.objects.custom import CustomVersion, rules
from orchestra.objects.generic import lifecycle, requests
from orchestra.objects.generic.deletion import is_ready_for_removal
from orchestra.objects.generic.validation import validate_create, validate_status_update, validate_update
from orchestra.objects.ownership import recording
from orchestra.pb.custom import CustomObject
from orchestra.store.mvcc.model import KeyValue

T = TypeVar("T")


class _CustomWrite(WriteRequest[CustomObject]):
    """The steps that the create and the update of a custom object have in common."""

    version: CustomVersion
    converter: Converter
    # The currently stored object, unconverted. `old` is this object in the request's version. None for a
    # create.
    stored: CustomObject | None = None
    # The content when it was last pruned and defaulted.
    _settled: bytes | None = None

    def with_version(
        self, version: CustomVersion, converter: Converter, stored: CustomObject | None = None
    ) -> Self:
        """Sets the attributes that only a custom object's request has, and returns the request."""
        self.version = version
        self.converter = converter
        self.stored = stored
        if self.write_options.manager and self.obj.schemaHash == version.schema_hash:
            # The content was already settled when the client's request was decoded, to report unknown fields.
            self._settled = self.obj.content
        return self

    @property
    def is_verbatim(self) -> bool:
        """Whether this is a controller's update of only the metadata, which skips schema and conversion."""
        return False

    async def run_pure_step(self, step: Callable[[], T]) -> T:
        """Runs `step`, in a thread if the object is large or a large schema has yet to be compiled."""
        return await run_in_thread_if_long(
            self.is_large or (self.version.is_slow_to_load and not self.is_verbatim), step
        )

    def set_defaults(self) -> None:
        obj = self.obj
        self._drop_misplaced_namespace()
        if self.is_verbatim:
            return
        self.version.set_type_fields(obj)
        self._drop_repeated_owners()
        if obj.content == self._settled:
            return
        for each in self.version.normalize(obj):
            if each.reason != UNKNOWN:
                raise BadRequest(f'{self.version.singular} "{self.name}": {each.violation()}')
        self._settled = obj.content

    def default_again(self) -> None:
        # Admission calls this after a mutating webhook has patched the object. A large object gets its
        # defaults only in `prepare`, which runs in a thread.
        if not self.is_large:
            self.set_defaults()

    def _content_violations(self) -> list[Violation]:
        if self.is_verbatim:
            return []
        warnings: list[str] = []
        is_status = self.subresource == "status"
        found = rules.violations(self.version, self.obj, self.old, status_only=is_status, warnings=warnings)
        for each in warnings:
            self.write_options.warn(each)
        return found

    def warnings(self) -> list[Violation]:
        return rules.finalizer_warnings(self.obj, self.old)

    async def commit(self, committer: Committer, kv: KeyValue | None) -> Written | WriteConflict:
        """Commits the object in the storage version, and returns it as a read would.

        `kv` is the store's entry that is replaced, or None for a create.
        """
        if self.is_verbatim or self.removes:
            return await committer.commit(self, kv)
        as_read = await self._convert()
        if self.stored is not None and _is_same(self.obj, self.stored):
            return Written(self.existing)
        # Convert the response before the commit, so that a failing webhook cannot fail a committed write.
        [response] = await self.converter.converted([as_read], self.version)
        written = await committer.commit(self, kv)
        if isinstance(written, WriteConflict) or response is written.obj:
            return written
        copy_field("resourceVersion", response.metadata, written.obj.metadata)
        return Written(response)

    async def _convert(self) -> CustomObject:
        """Converts `obj` to the storage version. Returns it with the defaults that a later read will add."""
        storage = self.version.definition.storage  # The CRD's storage version.
        obj = self.obj
        obj.schemaHash = self.version.schema_hash if obj.content == self._settled else 0
        [obj] = await self.converter.converted([obj], storage)
        is_long = estimate_work_bytes(obj.content) > OFFLOAD_THRESHOLD_BYTES or storage.is_slow_to_load
        as_read: CustomObject = await run_in_thread_if_long(
            is_long and not obj.schemaHash, lambda: storage.read(obj)
        )
        # If the contents are equal, store `as_read`: it has the `schemaHash`, so later reads need not settle
        # it again. Otherwise store `obj`, because defaults that only a read adds are not to be stored. For
        # example, a create drops the status, and a read then fills in the status's defaults.
        self.obj = as_read if as_read.content == obj.content else obj
        return as_read


def _is_same(new: CustomObject, stored: CustomObject) -> bool:
    """Whether two objects differ at most in their `schemaHash`."""
    return bool(
        new.content == stored.content
        and new.apiVersion == stored.apiVersion
        and new.metadata == stored.metadata
    )


class CustomCreate(_CustomWrite, CreateWrite[CustomObject]):
    """Stores a new custom object."""

    def set_defaults(self) -> None:
        if self.kind.namespaced and not self.obj.metadata.namespace:
            self.obj.metadata.namespace = lifecycle.NAMESPACE_DEFAULT
        super().set_defaults()

    def prepare(self, now_ns: int) -> bool:
        # A webhook may have changed the object.
        self.set_defaults()
        if self.version.has_status:
            # With a status subresource, a create cannot set the status.
            self.obj.content = rules.with_status_of(self.obj.content, b"")
        return CreateWrite.prepare(self, now_ns)

    def violations(self) -> list[Violation]:
        return validate_create(self.obj) + self._content_violations()


class CustomUpdate(_CustomWrite, UpdateWrite[CustomObject]):
    """Replaces a custom object, its status or its scale."""

    old: CustomObject
    stored: CustomObject

    # True for a write by one of Orchestra's controllers, which does not ask for a particular CRD version.
    # `old` is then `stored` itself, and `version` is the one in which that object is stored.
    is_unconverted = False

    @property
    def is_verbatim(self) -> bool:
        return self.is_unconverted and self.obj.content == self.stored.content

    def prepare(self, now_ns: int) -> bool:
        self.set_defaults()
        wanted = self.obj
        old = self.old
        requests.check_update(wanted, old, self._strategy_subresource)
        if self.subresource == "status":
            given = wanted.metadata
            lifecycle.check_same_object(self.kind, old.metadata, given.uid, given.resourceVersion)
            self.obj = copy_of(old)
            self.obj.content = rules.with_status_of(old.content, wanted.content)
        else:
            if self.version.has_status:
                wanted.content = rules.with_status_of(wanted.content, old.content)
            # A different `schemaHash` must not count as a change. `_convert` sets the hash that is stored.
            wanted.schemaHash = old.schemaHash
            self.obj = lifecycle.prepare_update(wanted, old, subresource="", now_ns=now_ns)
        recording.attach_pack(self.obj, old, self.packed_managed_fields or b"")
        self.removes = is_ready_for_removal(self.obj)
        return not _is_same(self.obj, old) or (not self.is_verbatim and self._is_outdated)

    @property
    def _is_outdated(self) -> bool:
        """Whether an unchanged object would now be stored differently, for example in a new storage version.

        Such an update must not be skipped, because storage version migration relies on it.
        """
        storage = self.version.definition.storage
        stored = self.stored
        return bool(
            stored.apiVersion != storage.api_version
            # `old` is `stored` after settling. They differ if the schema has gained a default, for example.
            or (self.version is storage and stored.content != self.old.content)
        )

    def violations(self) -> list[Violation]:
        validate = validate_status_update if self.subresource == "status" else validate_update
        return validate(self.obj, self.old) + self._content_violations()
