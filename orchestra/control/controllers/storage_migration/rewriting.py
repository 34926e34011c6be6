"""Rewrites one page of a kind's stored objects in their current form."""

from functools import partial
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import encode_for_storage
from orchestra.apiserver.options import WriteOptions
from orchestra.base.errors import ApiError, NotFound
from orchestra.control.controllers.framework.writes import run_in_batches
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, Kind, api_version_of, name_of
from orchestra.objects.kinds.resources import Resource
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue, Put, Range

PAGE_OBJECTS: Final = 32
_CONCURRENT_WRITES: Final = 4


class Page(NamedTuple):
    """The outcome of one page."""

    # Where the next page begins, or None after the last page.
    next_key: bytes | None
    # The number of objects on later pages.
    remaining: int
    writes: int


async def rewrite_page(objects: ObjectStore, kind: Kind, start_key: bytes, start_revision: int) -> Page:
    """Migrates the objects from `start_key` on. `start_revision` is the store's when the migration began.

    Raises: ApiError, whose message names the object.
    """
    found = await objects.guarded_store.range(
        Range(start_key, prefix_end(kind.prefix.encode()), limit=PAGE_OBJECTS)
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
