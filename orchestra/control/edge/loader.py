"""Loads and starts each part of the edge when the cluster first has an object for it."""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.base.errors import DeadlineExceeded, Unavailable
from orchestra.base.log import get_logger
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.objects.kinds import INGRESS, Kind
from orchestra.objects.network import gateways

if TYPE_CHECKING:
    from orchestra.control.edge.context import Edge

# Its definition alone wakes its part, which then creates the first object.
_GATEWAY_CLASSES: Final = f"gatewayclasses.{gateways.GROUP}"
log = get_logger("edge")

_RETRY_SECONDS: Final = 0.2
# The module of each part, and the resources whose first object wakes it. The module has a coroutine function
# `run(edge, caught_up)`, which works until it is cancelled and is called again after a crash. It calls
# `caught_up()` once the table has the routes of all objects that existed at its start.
PARTS: Final[Mapping[str, tuple[str, ...]]] = {
    "orchestra.control.edge.ingress.controllers": (INGRESS.resource,),
    "orchestra.control.edge.gateways.controllers": (_GATEWAY_CLASSES,),
    "orchestra.control.edge.certificates.controllers": (INGRESS.resource, f"gateways.{gateways.GROUP}"),
}


class EdgeWaker:
    """Keeps the feed incomplete until each part that a new leader has to wake has caught up."""

    def __init__(self, context: ControllerContext, feed: RouteFeed) -> None:
        self._context = context
        self._feed = feed
        self._wanted = frozenset(resource for resources in PARTS.values() for resource in resources)
        self._changed = asyncio.Event()
        self._caches = context.informers.subscribe_all(self._is_wanted, self._object_changed)
        context.informers.follow_kinds(lambda kind: self._changed.set())
        # None while the cluster has had no routes.
        self.edge: Edge | None = None
        feed.completed.clear()

    def _is_wanted(self, kind: Kind) -> bool:
        return kind.resource in self._wanted

    def _object_changed(self, old: object, new: object) -> None:
        if old is None:
            self._changed.set()

    async def run(self) -> None:
        """Works until it is cancelled."""
        objects = self._context.objects
        await self._catch_up()
        async with Supervisor("edge", rng=objects.rng) as tasks:
            asleep = dict(PARTS)
            for caught_up in await self._wake(asleep, tasks):
                await caught_up.wait()
            if self.edge is not None:
                await self.edge.flushed()
            if not self._feed.completed.is_set():
                self._feed.complete()
            while asleep:
                await self._changed.wait()
                await self._wake(asleep, tasks)
            await tasks.wait_for_failure()

    async def _catch_up(self) -> None:
        """Returns once the caches have every kind and every object that an earlier leader has known."""
        objects = self._context.objects
        while True:
            try:
                await objects.defined.catch_up()
                for cache in tuple(self._caches.values()):
                    await cache.wait_revision(objects.store.revision)
            except (Unavailable, DeadlineExceeded) as error:
                log.info("cannot tell yet whether the cluster has routes", why=error)
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                return

    async def _wake(self, asleep: dict[str, tuple[str, ...]], tasks: Supervisor) -> list[asyncio.Event]:
        """Starts the parts that have objects. Returns an event for each, set when it has caught up."""
        self._changed.clear()
        defined = {kind.resource: len(cache) for kind, cache in self._caches.items()}
        present = {resource for resource, count in defined.items() if count or resource == _GATEWAY_CLASSES}
        woken = [name for name, resources in asleep.items() if present.intersection(resources)]
        if woken and self.edge is None:
            self.edge = (await import_in_thread("orchestra.control.edge.context")).Edge(
                self._context, self._feed
            )
        if woken and len(asleep) == len(PARTS) and self.edge is not None:
            tasks.start("feed", self.edge.run)
        events = []
        for name in woken:
            del asleep[name]
            events.append(asyncio.Event())
            tasks.start(name, partial(self._run_part, name, events[-1]))
        return events

    async def _run_part(self, name: str, caught_up: asyncio.Event) -> None:
        await (await import_in_thread(name)).run(self.edge, caught_up.set)
