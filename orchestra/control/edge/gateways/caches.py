"""Caches of the Gateway API's whole objects. The shared informers keep only the metadata of custom kinds."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Any, Final

from orchestra.aio.supervisor import Supervisor
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import Kind
from orchestra.objects.network.gateways import GROUP
from orchestra.objects.ownership.last_applied import LAST_APPLIED
from orchestra.objects.trimmed_objects import compact
from orchestra.pb import custom
from orchestra.store.informer import Informer
from orchestra.store.objects import ObjectStore

# The definitions come and change together.
_SETTLE_SECONDS: Final = 0.1

Reader = Callable[[Mapping[str, Informer[custom.CustomObject]]], Awaitable[None]]


async def run_with_caches(objects: ObjectStore, kinds: Collection[str], name: str, reader: Reader) -> None:
    """Runs a reader under a name, with the caches of those kinds that are defined, until it is cancelled.

    The reader begins again with new caches whenever one of the definitions changes.
    """
    redefined = asyncio.Event()

    def kind_changed(kind: Kind) -> None:
        if kind.group == GROUP and kind.kind in kinds:
            redefined.set()

    unfollow = objects.kinds.follow(kind_changed)
    try:
        while True:
            redefined.clear()
            defined: Iterable[Kind[Any]] = filter(
                None, (objects.kinds.in_group(GROUP, each) for each in kinds)
            )
            caches = {kind.kind: Informer(objects, kind, trim=_outline) for kind in defined}
            async with Supervisor("gateways", rng=objects.rng) as tasks:
                for kind, cache in caches.items():
                    tasks.start(f"informer/{kind}", cache.run)
                tasks.start(name, partial(reader, caches))
                await redefined.wait()
                await asyncio.sleep(_SETTLE_SECONDS)
    finally:
        unfollow()


def _outline(obj: custom.CustomObject) -> custom.CustomObject:
    outline = copy_of(obj)
    outline.metadata.annotations.pop(LAST_APPLIED, None)
    return compact(outline)
