"""Checks of delete requests, and deletion of collections."""

import asyncio
from collections.abc import Awaitable, Callable

from orchestra.base.errors import BadRequest, NotFound, forbidden
from orchestra.objects.kinds import NAMESPACE, SERVICE_CIDR, ApiObject, Kind
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.pb import meta
from orchestra.store.mvcc.model import Compare, DeleteRange, KeyValue, Result, Target
from orchestra.store.objects.encoding import Decoder, UnreadableObject, name_only
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.listing import Filter, Lister
from orchestra.store.objects.namespaces import PERMANENT
from orchestra.store.objects.writing import modified

COLLECTION_PAGE = 500
COLLECTION_AT_ONCE = 64


def is_dry_run(options: meta.DeleteOptions | None) -> bool:
    """Whether this is a dry run. Raises: BadRequest for a dryRun value other than "All"."""
    values = list(options.dryRun) if options is not None else []
    for value in values:
        if value != "All":
            raise BadRequest(f'dryRun: Unsupported value: "{value}": supported values: "All"')
    return bool(values)


def check_deletable(kind: Kind, name: str) -> None:
    """Raises Forbidden for the objects that must stay: permanent namespaces and the default ServiceCIDR."""
    if kind is SERVICE_CIDR and name == KUBERNETES:
        why = "it holds the cluster's ranges: change them with `orchestra edit`"
        raise forbidden(kind.resource, name, why)
    if kind is NAMESPACE and name in PERMANENT:
        raise forbidden(kind.resource, name, "this namespace may not be deleted")


async def delete_matching(
    lister: Lister, wanted: Filter, delete: Callable[[ApiObject], Awaitable[None]]
) -> int:
    """Deletes every matching object; returns how many it deleted.

    Bound: holds COLLECTION_PAGE objects, deletes COLLECTION_AT_ONCE at once.
    Raises: the first error of `delete`, after the deletions that run beside it have ended.
    """

    async def one(obj: ApiObject) -> bool:
        try:
            await delete(obj)
        except NotFound:
            return False
        return True

    count, after = 0, None
    while True:
        page = await lister.page(wanted, COLLECTION_PAGE, after=after)
        objects = await lister.decoded(wanted.kind, page.kvs)
        for first in range(0, len(objects), COLLECTION_AT_ONCE):
            batch = objects[first : first + COLLECTION_AT_ONCE]
            for outcome in await asyncio.gather(*map(one, batch), return_exceptions=True):
                if isinstance(outcome, BaseException):
                    raise outcome
                count += outcome
        if not page.continue_:
            return count
        after = page.kvs[-1].key


async def remove_unreadable(store: GuardedStore, kind: Kind, kv: KeyValue) -> ApiObject:
    """Deletes a key that holds no object, and returns an object with only its name. Raises: Conflict."""
    obj = name_only(kind, kv.key)
    try:
        Decoder().decode(kind, kv)
    except UnreadableObject:
        unchanged = Compare(kv.key, Target.MOD, Result.EQUAL, kv.mod_revision)
        if (await store.commit([unchanged], [DeleteRange(kv.key)])).succeeded:
            return obj
    raise modified(kind, obj.metadata.name)
