"""The controller of StorageVersionMigrations. Its keys are resources, such as `widgets.example.com`."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import UnreadableObject, encode_for_storage
from orchestra.apiserver.options import WriteOptions
from orchestra.base.errors import ApiError, BadRequest, Forbidden, Invalid, NotFound
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites, run_in_batches, unless_gone
from orchestra.control.controllers.storage_migration import plans
from orchestra.informers import latest
from orchestra.objects.copying import copy_of
from orchestra.objects.definition_status import is_migrating
from orchestra.objects.kinds import (
    CUSTOM_RESOURCE_DEFINITION,
    STORAGE_VERSION_MIGRATION,
    ApiObject,
    Kind,
    api_version_of,
    name_of,
)
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.strategies.storage_version_migration import RUNNING, has_condition, resource_of
from orchestra.objects.times import ns_of
from orchestra.pb.apiextensions import CustomResourceDefinition
from orchestra.pb.storagemigration import StorageVersionMigration as Migration
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue, Put, Range

_BY_RESOURCE: Final = "resource"
# The pause after each write, which limits a migration to 200 writes a second.
_PAUSE_NS_PER_WRITE: Final = 5 * NS_PER_MS
_REPORT_INTERVAL_NS: Final = 10 * NS_PER_SECOND
# How long a new migration waits for its resource, whose definition may have been applied together with it.
_DEFINITION_WAIT_NS: Final = 60 * NS_PER_SECOND
# These errors fail a migration. Others, such as that of an unreachable conversion webhook, are retried.
_PERMANENT_ERRORS: Final = (BadRequest, Forbidden, Invalid, NotFound, UnreadableObject)
_ERROR_LENGTH_MAX: Final = 2000
_PAGE_OBJECTS: Final = 32
_CONCURRENT_WRITES: Final = 4


@dataclass(slots=True)
class _Scan:
    """How far this leader has come with a migration."""

    uid: str
    # The kind changes if its definition is replaced by one with other names.
    kind: Kind
    next_key: bytes
    # When the progress was last written to the status, on the monotonic clock.
    reported_ns: int


class MigrationsReconciler:
    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = context.recorder("storage-version-migrator")
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._scans: dict[str, _Scan] = {}
        self._migrations = context.informers.of(STORAGE_VERSION_MIGRATION)
        self._migrations.add_index(_BY_RESOURCE, lambda migration: [resource_of(migration)])
        self._migrations.subscribe(self._migration_changed)
        # A definition's name is its resource.
        self._definitions = context.informers.of(CUSTOM_RESOURCE_DEFINITION)
        self._definitions.subscribe(self._definition_changed)
        self.informers = (self._migrations, self._definitions)

    def all_keys(self) -> set[str]:
        migrating = (each.metadata.name for each in self._definitions.list() if is_migrating(each))
        return {*map(resource_of, self._migrations.list()), *migrating}

    def _migration_changed(self, old: Migration | None, new: Migration | None) -> None:
        # A report of an error must not cut short the back-off after that error.
        if old is None or new is None or _states(old) != _states(new):
            for migration in filter(None, (old, new)):
                self.queue.add(resource_of(migration))

    def _definition_changed(
        self, old: CustomResourceDefinition | None, new: CustomResourceDefinition | None
    ) -> None:
        resource = latest(old, new).metadata.name
        if self._migrations.by_index(_BY_RESOURCE, resource):
            self.queue.add(resource)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Starts the resource's next migration, or takes it one page further."""
        await self._writes.wait_until_cached(key, *self.informers)
        migration = plans.next_migration(self._migrations.by_index(_BY_RESOURCE, key))
        if migration is None:
            self._scans.pop(key, None)
            await self._end_on_definition(key, succeeded=False)
            return DONE
        await self._objects.crd_cache.catch_up()
        kind = self._stored_kind(migration)
        if kind is None:
            return await self._wait_for_kind(key, migration)
        if not has_condition(migration, RUNNING) or not migration.status.resourceVersion:
            await self._begin(key, migration)
            return ReconcileResult(requeue_after_ns=0)
        return await self._advance(key, migration, kind)

    def _stored_kind(self, migration: Migration) -> Kind | None:
        target = migration.spec.resource
        kinds = self._objects.kinds
        # A resource may be a view of a kind in another group, and a custom kind may serve no version.
        served = (each.stored for each in kinds.resources(target.group))
        stored = (kind for kind in kinds.stored() if kind.group == target.group)
        return next((kind for kind in (*served, *stored) if kind.plural == target.resource), None)

    async def _wait_for_kind(self, key: str, migration: Migration) -> ReconcileResult:
        problem = f"the masters store no resource {key}"
        left_ns = ns_of(migration.metadata.creationTimestamp) + _DEFINITION_WAIT_NS - self._clock.wall_ns()
        if left_ns <= 0:
            return await self._end(key, migration, problem)
        self._recorder.record(migration, "Warning", "UnknownResource", f"{problem}: waiting for a minute")
        return ReconcileResult(requeue_after_ns=min(left_ns, _DEFINITION_WAIT_NS))

    async def _begin(self, key: str, migration: Migration) -> None:
        # The definition comes first. Every API write after the revision then follows the recorded generation.
        await self._change_definition(
            key,
            partial(
                plans.begin_on_definition,
                migration_name=migration.metadata.name,
                now_ns=self._clock.wall_ns(),
            ),
        )
        self._scans.pop(key, None)
        await self._report(key, migration, progress="")

    async def _advance(self, key: str, migration: Migration, kind: Kind) -> ReconcileResult:
        now_ns = self._clock.monotonic_ns()
        scan = self._scans.get(key)
        if scan is None or scan.uid != migration.metadata.uid or scan.kind is not kind:
            scan = self._scans[key] = _Scan(migration.metadata.uid, kind, kind.prefix.encode(), now_ns)
        try:
            page = await _rewrite_page(
                self._objects, kind, scan.next_key, int(migration.status.resourceVersion)
            )
        except _PERMANENT_ERRORS as error:
            return await self._end(key, migration, error.message[:_ERROR_LENGTH_MAX])
        except ApiError as error:
            await self._report(key, migration, f"and retries after: {error.message[:_ERROR_LENGTH_MAX]}")
            scan.reported_ns = now_ns - _REPORT_INTERVAL_NS
            raise
        if page.next_key is None:
            return await self._end(key, migration, failure="")
        scan.next_key = page.next_key
        if now_ns - scan.reported_ns >= _REPORT_INTERVAL_NS:
            scan.reported_ns = now_ns
            await self._report(key, migration, f"with {page.remaining} objects left to check")
        return ReconcileResult(requeue_after_ns=0, cooldown_ns=page.writes * _PAUSE_NS_PER_WRITE)

    async def _report(self, key: str, migration: Migration, progress: str) -> None:
        revision = await self._objects.newest_revision()
        change = partial(
            plans.mark_running, revision=revision, progress=progress, now_ns=self._clock.wall_ns()
        )
        await unless_gone(self._writes.mutate(key, migration, change, subresource="status"))

    async def _end(self, key: str, migration: Migration, failure: str) -> ReconcileResult:
        # The definition comes first, so that a client that waits for Succeeded finds the new storedVersions.
        await self._end_on_definition(key, succeeded=not failure)
        change = partial(plans.mark_ended, failure=failure, now_ns=self._clock.wall_ns())
        await unless_gone(self._writes.mutate(key, migration, change, subresource="status"))
        return ReconcileResult(requeue_after_ns=0)

    async def _end_on_definition(self, key: str, *, succeeded: bool) -> None:
        definition = self._definitions.get("", key)
        if definition is not None and is_migrating(definition):
            change = partial(plans.end_on_definition, succeeded=succeeded, now_ns=self._clock.wall_ns())
            await self._change_definition(key, change)

    async def _change_definition(self, key: str, change: Callable[[CustomResourceDefinition], None]) -> None:
        """Changes the status of the resource's definition, if it has one."""
        write = self._objects.mutate(CUSTOM_RESOURCE_DEFINITION, "", key, change, subresource="status")
        if (written := await unless_gone(write)) is not None:
            self._writes.expect(key, written)


def _states(migration: Migration) -> list[tuple[str, str]]:
    return [(each.type, each.status) for each in migration.status.conditions]


class Page(NamedTuple):
    """The outcome of one page."""

    # Where the next page begins, or None after the last page.
    next_key: bytes | None
    # The number of objects on later pages.
    remaining: int
    writes: int


async def _rewrite_page(objects: ObjectStore, kind: Kind, start_key: bytes, start_revision: int) -> Page:
    """Migrates the objects from `start_key` on. `start_revision` is the store's when the migration began.

    Raises: ApiError, whose message names the object.
    """
    found = await objects.guarded_store.range(
        Range(start_key, prefix_end(kind.prefix.encode()), limit=_PAGE_OBJECTS)
    )
    writes = await run_in_batches(
        (partial(_rewrite, objects, kind, kv, start_revision) for kv in found.kvs), _CONCURRENT_WRITES
    )
    return Page(found.kvs[-1].key + b"\0" if found.more else None, found.count - len(found.kvs), sum(writes))


async def _rewrite(objects: ObjectStore, kind: Kind, kv: KeyValue, start_revision: int) -> bool:
    """Returns whether the object needed a write."""
    await yield_if_due()
    obj = objects.decoder.decode(kind, kv)
    is_old = kv.mod_revision <= start_revision
    if kind.is_built_in:
        return is_old and await _encode_again(objects, kind, kv, obj)
    definition = objects.kinds.definition(kind)
    if definition is None:
        raise NotFound(f"the definition of {kind.resource} has been deleted")
    # Even a new write may be in an old version: a controller that changes only metadata does not convert.
    if not is_old and api_version_of(obj) == definition.storage.api_version:
        return False
    await _convert(objects, kind, obj, definition.storage)
    if is_old and objects.encrypts(kind):
        await _encode_again(objects, kind, kv, obj)
    return True


async def _encode_again(objects: ObjectStore, kind: Kind, kv: KeyValue, obj: ApiObject) -> bool:
    """Stores the same object in today's encoding and under the newest key. Returns whether that was needed.

    It bypasses the write chain, whose new defaults could change a pod template and so restart its pods.
    """
    value = encode_for_storage(copy_of(obj))
    if value == kv.value and not objects.encrypts(kind):
        return False
    # If the comparison fails, another writer has done the same.
    unchanged = Compare(kv.key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision)
    await objects.guarded_store.commit([unchanged], [Put(kv.key, value, kv.lease)])
    return True


async def _convert(objects: ObjectStore, kind: Kind, obj: ApiObject, storage: Resource) -> None:
    """Updates a custom object without a change, which stores it in the storage version and its schema."""
    metadata = obj.metadata
    try:
        await objects.mutate(
            kind,
            metadata.namespace,
            metadata.name,
            lambda _: True,
            write_options=WriteOptions(resource=storage),
        )
    except ApiError as error:
        is_deleted = isinstance(error, NotFound) and (error.kind, error.name) == (
            kind.resource,
            metadata.name,
        )
        if not is_deleted:
            raise type(error)(f"{name_of(obj)}: {error.message}") from error
