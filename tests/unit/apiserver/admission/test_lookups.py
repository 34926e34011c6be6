"""The cache of the objects that admission plugins read."""

import asyncio
from types import SimpleNamespace

from orchestra.apiserver.admission.lookups import CACHE_SECONDS, LookupCache
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.objects.kinds import NAMESPACE
from orchestra.pb import core


async def test_a_new_entry_evicts_the_old_ones(objects, store):
    cache = LookupCache(GuardedStore(store), objects.decoder)
    request = SimpleNamespace(dry_run=False, preconditions={})
    assert await cache.get(request, NAMESPACE, "shop") is None
    await objects.create(core.Namespace(metadata={"name": "shop"}))
    await cache.get(request, NAMESPACE, "first")
    assert await cache.get(request, NAMESPACE, "shop") is None, "the entry is still cached"
    await asyncio.sleep(CACHE_SECONDS + 1)
    await cache.get(request, NAMESPACE, "second")
    assert await cache.get(request, NAMESPACE, "shop") is not None
