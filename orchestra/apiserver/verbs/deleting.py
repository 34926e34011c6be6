"""Helpers for the delete verbs: dry runs, deleting a collection, and undecodable objects."""

import asyncio
from collections.abc import Awaitable, Callable

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.encoding import ObjectDecoder, UnreadableObject, name_only
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.lists.lister import ObjectLister
from orchestra.apiserver.writes.commit import conflict_error
from orchestra.base.errors import BadRequest, NotFound, Unavailable
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.pb import meta
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, DeleteRange, KeyValue

# Deleting a collection lists this many objects at a time, and deletes this many of them concurrently.
COLLECTION_PAGE_SIZE = 500
COLLECTION_CONCURRENCY = 64


def is_dry_run(options: meta.DeleteOptions | None) -> bool:
    """Returns whether the options ask for a dry run. Raises: BadRequest for a value other than "All"."""
    values = list(options.dryRun) if options is not None else []
    for value in values:
        if value != "All":
            raise BadRequest(f'dryRun: Unsupported value: "{value}": supported values: "All"')
    return bool(values)


async def delete_matching(
    lister: ObjectLister,
    object_filter: Filter[ObjectT],
    delete: Callable[[str, str], Awaitable[object]],
    on_deleted: Callable[[ObjectT], None] | None,
) -> int:
    """Deletes every object that matches the filter, and returns how many were deleted.

    delete: deletes one object, given its namespace and name.
    on_deleted: is called with each deleted object, as it was listed.
    Raises: the first error of `delete`, after the concurrent deletions have finished.
    """

    async def delete_one(obj: ObjectT) -> None:
        await yield_if_due()
        await delete(obj.metadata.namespace, obj.metadata.name)

    count = 0
    after = None
    try:
        while True:
            page = await lister.page(object_filter, COLLECTION_PAGE_SIZE, after=after)
            objects = await lister.decoded(object_filter.kind, page.kvs)
            for first in range(0, len(objects), COLLECTION_CONCURRENCY):
                batch = objects[first : first + COLLECTION_CONCURRENCY]
                calls = map(delete_one, batch)
                for obj, outcome in zip(
                    batch, await asyncio.gather(*calls, return_exceptions=True), strict=True
                ):
                    if isinstance(outcome, NotFound):
                        continue
                    if isinstance(outcome, BaseException):
                        raise outcome
                    count += 1
                    if on_deleted is not None:
                        on_deleted(obj)
                        # The callback may encode the object, which can have a megabyte.
                        await yield_if_due()
            # The continue token would keep reading at the first page's revision. Passing the last key reads
            # the next page at the newest revision.
            if not page.continue_:
                return count
            after = page.kvs[-1].key
    except Unavailable as error:
        # `not_done` would tell the client that its request had no effect, but some objects may be gone.
        error.not_done = False
        raise


async def remove_unreadable(store: GuardedStore, kind: Kind[ObjectT], kv: KeyValue) -> ObjectT:
    """Deletes a key whose value cannot be decoded, and returns an object with only its name.

    Raises: Conflict if the value is decodable after all, or has changed since it was read.
    """
    obj = name_only(kind, kv.key)
    try:
        ObjectDecoder().decode(kind, kv)
    except UnreadableObject:
        unchanged = Compare(kv.key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision)
        if (await store.commit([unchanged], [DeleteRange(kv.key)])).succeeded:
            return obj
    raise conflict_error(kind, obj.metadata.name)
