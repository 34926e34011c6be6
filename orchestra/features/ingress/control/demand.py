"""Decides which parts of the edge the cluster needs, and when a new leader's route table is complete.

A new leader's table starts empty, and sending it too early would remove working routes. So the agents keep
their routes until each part that has objects has put their routes into the table.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from orchestra.base.errors import DeadlineExceeded, Unavailable
from orchestra.base.log import get_logger
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.features.ingress.model.https import DNS_ZONE_SECRET_TYPE
from orchestra.objects.kinds import INGRESS, SECRET
from orchestra.objects.network import gateways
from orchestra.pb import core
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE

log = get_logger("edge")

_GATEWAY_CLASSES: Final = f"gatewayclasses.{gateways.GROUP}"
_GATEWAYS: Final = f"gateways.{gateways.GROUP}"
# Stands for the Secrets that describe DNS zones.
_DNS_ZONES: Final = "DNS zones"
_RETRY_SECONDS: Final = 0.2


class EdgePart:
    """The state of the controllers that the first object of one of `resources` starts."""

    def __init__(self, *resources: str) -> None:
        self.resources = resources
        self.needed = asyncio.Event()
        # The part sets it once the table has the routes of all objects that existed at its start.
        self.caught_up = asyncio.Event()


class EdgeDemand:
    def __init__(self, context: ControllerContext, feed: RouteFeed) -> None:
        self.ingresses = EdgePart(INGRESS.resource)
        self.gateways = EdgePart(_GATEWAY_CLASSES, _GATEWAYS)
        self.certificates = EdgePart(INGRESS.resource, _GATEWAYS, _DNS_ZONES)
        self._parts = (self.ingresses, self.gateways, self.certificates)
        self._objects = context.objects
        self._feed = feed
        self._changed = asyncio.Event()
        watched = {resource for part in self._parts for resource in part.resources}
        # The mapping is live: it grows when a CRD defines such a kind.
        self._caches = context.informers.subscribe_all(
            lambda kind: kind.resource in watched, self._object_changed
        )
        self._has_seen_dns_zone = False
        context.informers.of(SECRET).subscribe(self._secret_changed)
        context.informers.follow_kinds(lambda kind: self._changed.set())
        feed.completed.clear()

    def _object_changed(self, old: object, new: object) -> None:
        if old is None:
            self._changed.set()

    def _secret_changed(self, old: core.Secret | None, new: core.Secret | None) -> None:
        if new is not None and (new.metadata.namespace, new.type) == (SYSTEM_NAMESPACE, DNS_ZONE_SECRET_TYPE):
            self._has_seen_dns_zone = True
            self._changed.set()

    async def run(self, wait_flushed: Callable[[], Awaitable[None]]) -> None:
        """Returns once all parts are needed. `wait_flushed` waits until the table's changes are queued."""
        await self._catch_up()
        self._wake_needed_parts()
        if not self._feed.completed.is_set():
            needed = [part for part in self._parts if part.needed.is_set()]
            for part in needed:
                await part.caught_up.wait()
            if needed:
                await wait_flushed()
            self._feed.complete()
        while not all(part.needed.is_set() for part in self._parts):
            await self._changed.wait()
            self._wake_needed_parts()

    async def _catch_up(self) -> None:
        """Waits until the informers have every kind and every object that an earlier leader has seen."""
        while True:
            try:
                await self._objects.crd_cache.catch_up()
                for cache in tuple(self._caches.values()):
                    await cache.wait_revision(self._objects.store.revision)
            except (Unavailable, DeadlineExceeded) as error:
                log.info("cannot tell yet whether the cluster has routes", why=error)
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                return

    def _wake_needed_parts(self) -> None:
        self._changed.clear()
        # A user who installs the CRD of GatewayClasses expects the class "orchestra" to appear.
        present = {
            kind.resource
            for kind, cache in self._caches.items()
            if len(cache)
            or (kind.resource == _GATEWAY_CLASSES and not self._objects.crd_cache.is_bundled(kind))
        }
        if self._has_seen_dns_zone:
            present.add(_DNS_ZONES)
        for part in self._parts:
            if present.intersection(part.resources):
                part.needed.set()
