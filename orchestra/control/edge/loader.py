"""Imports and starts the controllers of HTTP routing (the "edge") only when the cluster needs them.

The edge has three parts: the controllers of Ingresses, of the Gateway API, and of TLS certificates. Each part
is imported when the cluster first has an object for it, which saves memory in a cluster without routes. The
parts share one `Edge`, which holds the table of all routes and sends its changes to the node agents.

`master/control_plane.py` runs the `EdgeLoader` on the leader, the master that runs the controllers.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.base.errors import DeadlineExceeded, Unavailable
from orchestra.base.log import get_logger
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.objects.kinds import INGRESS, SECRET, Kind
from orchestra.objects.network import gateways
from orchestra.objects.network.https import DNS_ZONE_SECRET_TYPE
from orchestra.pb import core
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE

if TYPE_CHECKING:
    from orchestra.control.edge.context import Edge

# The Gateway API's part creates the GatewayClass "orchestra". It starts with the first Gateway or
# GatewayClass, or as soon as a user installs the CustomResourceDefinition of this resource in place of the
# bundled one.
_GATEWAY_CLASSES: Final = f"gatewayclasses.{gateways.GROUP}"
_GATEWAYS: Final = f"gateways.{gateways.GROUP}"
# This stands for the Secrets that describe DNS zones. It is not the name of a resource.
_DNS_ZONES: Final = "DNS zones"
log = get_logger("edge")

_RETRY_SECONDS: Final = 0.2
# The module of each part, and the resources whose first object starts it. The module has a coroutine function
# `run(edge, caught_up)`, which runs until it is cancelled and is called again after a crash. It calls
# `caught_up()` once the route table has the routes of all objects that existed when the part started.
PARTS: Final[Mapping[str, tuple[str, ...]]] = {
    "orchestra.control.edge.ingress.controllers": (INGRESS.resource,),
    "orchestra.control.edge.gateways.controllers": (_GATEWAY_CLASSES, _GATEWAYS),
    "orchestra.control.edge.certificates.controllers": (INGRESS.resource, _GATEWAYS, _DNS_ZONES),
}


async def no_sign_in_provider() -> str:
    """The `sign_in_provider` of a control plane without access control, as in a simulation."""
    return ""


class EdgeLoader:
    """Starts the parts on demand.

    `feed` sends the route table to the agents, which serve exactly the routes in it. A new leader's table
    starts empty, and sending it too early would remove working routes. So the agents keep their old routes
    until `feed.complete()` is called, which sends them the table and sets the event `feed.completed`.
    """

    def __init__(self, context: ControllerContext, feed: RouteFeed) -> None:
        self._context = context
        self._feed = feed
        self._watched_resources = frozenset(
            resource for resources in PARTS.values() for resource in resources
        )
        self._changed = asyncio.Event()
        # The informer of each watched kind. The mapping is live: it grows when a CRD defines such a kind.
        self._caches = context.informers.subscribe_all(self._is_watched, self._object_changed)
        self._has_seen_dns_zone = False
        context.informers.of(SECRET).subscribe(self._secret_changed)
        # The callback runs whenever a custom kind is added, replaced or removed.
        context.informers.follow_kinds(lambda kind: self._changed.set())
        # See `Edge.sign_in_provider`. `master/control_plane.py` replaces it.
        self.sign_in_provider: Callable[[], Awaitable[str]] = no_sign_in_provider
        # None until the first part starts.
        self.edge: Edge | None = None
        feed.completed.clear()

    def _is_watched(self, kind: Kind) -> bool:
        return kind.resource in self._watched_resources

    def _object_changed(self, old: object, new: object) -> None:
        if old is None:
            self._changed.set()

    def _secret_changed(self, old: core.Secret | None, new: core.Secret | None) -> None:
        if new is not None and (new.metadata.namespace, new.type) == (SYSTEM_NAMESPACE, DNS_ZONE_SECRET_TYPE):
            self._has_seen_dns_zone = True
            self._changed.set()

    async def run(self) -> None:
        """Starts the parts that have objects now, and the others when they get some. Runs until cancelled."""
        objects = self._context.objects
        await self._catch_up()
        # The supervisor restarts a task that crashes, after a delay that is randomized with `rng`.
        async with Supervisor("edge", rng=objects.rng) as tasks:
            unstarted = dict(PARTS)
            for caught_up in await self._start_needed_parts(unstarted, tasks):
                await caught_up.wait()
            if self.edge is not None:
                # This waits until all changes of the route table are queued for the agents.
                await self.edge.wait_flushed()
            if not self._feed.completed.is_set():
                self._feed.complete()
            while unstarted:
                await self._changed.wait()
                await self._start_needed_parts(unstarted, tasks)
            # Each task is restarted if it crashes, so none ever fails and this waits until cancellation.
            await tasks.wait_for_failure()

    async def _catch_up(self) -> None:
        """Waits until the informers have every kind and every object that an earlier leader has seen."""
        objects = self._context.objects
        while True:
            try:
                # `defined` is this master's cache of CustomResourceDefinitions. Wait until it is up to date.
                await objects.defined.catch_up()
                for cache in tuple(self._caches.values()):
                    await cache.wait_revision(objects.store.revision)
            except (Unavailable, DeadlineExceeded) as error:
                log.info("cannot tell yet whether the cluster has routes", why=error)
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                return

    async def _start_needed_parts(
        self, unstarted: dict[str, tuple[str, ...]], tasks: Supervisor
    ) -> list[asyncio.Event]:
        """Starts the parts that have objects, and removes them from `unstarted`.

        Returns an event for each of them, which is set when the part has caught up.
        """
        self._changed.clear()
        defined = self._context.objects.defined
        present = {
            kind.resource
            for kind, cache in self._caches.items()
            if len(cache) or (kind.resource == _GATEWAY_CLASSES and not defined.is_bundled(kind))
        }
        if self._has_seen_dns_zone:
            present.add(_DNS_ZONES)
        needed = [name for name, resources in unstarted.items() if present.intersection(resources)]
        if needed and self.edge is None:
            self.edge = (await import_in_thread("orchestra.control.edge.context")).Edge(
                self._context, self._feed, self.sign_in_provider
            )
        if needed and len(unstarted) == len(PARTS) and self.edge is not None:
            # These are the first parts to start, so also start sending the route table's changes to `feed`.
            tasks.start("feed", self.edge.run)
        events = []
        for name in needed:
            del unstarted[name]
            events.append(asyncio.Event())
            tasks.start(name, partial(self._run_part, name, events[-1]))
        return events

    async def _run_part(self, name: str, caught_up: asyncio.Event) -> None:
        await (await import_in_thread(name)).run(self.edge, caught_up.set)
