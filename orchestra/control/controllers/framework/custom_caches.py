"""Runs informers that cache the custom resources of one API group, including their spec and status.

The informers that the controllers share keep only the metadata of custom resources. Code that needs more runs
its own informers through `run_with_caches`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Any, Final

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.informers import Informer
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import Kind
from orchestra.objects.network.gateways import GROUP
from orchestra.objects.ownership.last_applied import LAST_APPLIED
from orchestra.objects.trimmed_objects import compact
from orchestra.pb import custom

# The CustomResourceDefinitions of a group are applied together. Waiting this long after the first change
# avoids restarting the informers for each of them.
_SETTLE_SECONDS: Final = 0.1

# A coroutine function that gets the informers by the name of their kind. They may not have synced yet.
CacheReader = Callable[[Mapping[str, Informer[custom.CustomObject]]], Awaitable[None]]


async def run_with_caches(
    objects: ObjectStore, kinds: Collection[str], name: str, reader: CacheReader, group: str = GROUP
) -> None:
    """Runs `reader` with an informer for each of `kinds` that is installed. It ends only when cancelled.

    Whenever the CustomResourceDefinition of one of these kinds changes, `reader` is cancelled and started
    again with new informers. `name` is the name of the task that runs `reader`. The default `group` is the
    Gateway API's.
    """
    definition_changed = asyncio.Event()

    def kind_changed(kind: Kind) -> None:
        if kind.group == group and kind.kind in kinds:
            definition_changed.set()

    unfollow = objects.kinds.follow(kind_changed)
    try:
        while True:
            definition_changed.clear()
            defined: Iterable[Kind[Any]] = filter(
                None, (objects.kinds.in_group(group, each) for each in kinds)
            )
            caches = {kind.kind: Informer(objects, kind, trim=_trim) for kind in defined}
            async with Supervisor(group, rng=objects.rng) as tasks:
                for kind, cache in caches.items():
                    tasks.start(f"informer/{kind}", cache.run)
                tasks.start(name, partial(reader, caches))
                await definition_changed.wait()
                await asyncio.sleep(_SETTLE_SECONDS)
    finally:
        unfollow()


def _trim(obj: custom.CustomObject) -> custom.CustomObject:
    """Returns a smaller copy for the cache, without managedFields and kubectl's last-applied annotation."""
    trimmed = copy_of(obj)
    trimmed.metadata.annotations.pop(LAST_APPLIED, None)
    return compact(trimmed)
