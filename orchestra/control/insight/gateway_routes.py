"""Finds the URLs at which HTTPRoutes lead to Services, so that the dashboard's overview page can show them.

This module reads only the Gateway API objects and their status, so it works with any Gateway controller.
These are custom resources, so the code reads them as JSON data: `content_of(obj)` returns an object in that
form. `publisher.py` runs `GatewayRoutes` while someone has the overview open.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, NamedTuple

from orchestra.control.edge.gateways.caches import run_with_caches
from orchestra.control.edge.gateways.plans.hostnames import intersection
from orchestra.control.edge.gateways.plans.inputs import GATEWAY, HTTP_ROUTE
from orchestra.objects.codec.content import content_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.network.exposing import IngressRoute
from orchestra.store.informer import Informer, Key, latest
from orchestra.store.objects import ObjectStore

Json = Mapping[str, Any]


class _Listener(NamedTuple):
    name: str
    hostname: str
    port: int
    has_tls: bool
    # The first address of the listener's Gateway. An IPv6 address is in brackets.
    address: str


class _Parent(NamedTuple):
    """A parentRef of an HTTPRoute whose Gateway has accepted the route."""

    # The Gateway's namespace and name.
    gateway: Key
    # The sectionName and the port select listeners. The values "" and 0 select all.
    section: str
    port: int


class _RouteInfo(NamedTuple):
    """The fields of an HTTPRoute that URLs are built from."""

    parents: list[_Parent]
    # It is [""] for a route without hostnames.
    hostnames: list[str]
    # Maps the name of each backend Service in the route's namespace to the first of its paths in spec.rules.
    paths: dict[str, str]


def _parse_listeners(gateway: Json) -> list[_Listener]:
    """Returns a Gateway's HTTP and HTTPS listeners, HTTPS first. A Gateway without an address has none."""
    found = []
    for address in (str(each["value"]) for each in gateway.get("status", {}).get("addresses", ())[:1]):
        for each in gateway["spec"]["listeners"]:
            if each["protocol"] in ("HTTP", "HTTPS"):
                found.append(
                    _Listener(
                        name=str(each["name"]),
                        hostname=str(each.get("hostname", "")),
                        port=int(each["port"]),
                        has_tls=each["protocol"] == "HTTPS",
                        address=f"[{address}]" if ":" in address else address,
                    )
                )
    return sorted(found, key=lambda listener: not listener.has_tls)


def _parse_route(namespace: str, route: Json) -> _RouteInfo:
    parents = []
    paths = dict[str, str]()
    for status in route.get("status", {}).get("parents", ()):
        ref = status["parentRef"]
        conditions = status.get("conditions", ())
        is_accepted = any((each["type"], each["status"]) == ("Accepted", "True") for each in conditions)
        if is_accepted and ref.get("kind", GATEWAY) == GATEWAY:
            gateway = str(ref.get("namespace") or namespace), str(ref["name"])
            parents.append(_Parent(gateway, str(ref.get("sectionName", "")), int(ref.get("port", 0))))
    for rule in route["spec"].get("rules", ()):
        for path in [match.get("path", {}) for match in rule.get("matches", ())] or [{}]:
            if path.get("type") == "RegularExpression":
                continue
            for backend in rule.get("backendRefs", ()):
                is_service = not backend.get("group") and backend.get("kind", "Service") == "Service"
                if is_service and backend.get("namespace", namespace) == namespace:
                    paths.setdefault(str(backend["name"]), str(path.get("value", "/")))
    return _RouteInfo(parents, [str(each) for each in route["spec"].get("hostnames") or ("",)], paths)


class GatewayRoutes:
    """An index of Gateways and HTTPRoutes.

    It calls `changed` with the namespace whose URLs may have changed, or with "" for all.
    """

    def __init__(self, objects: ObjectStore, changed: Callable[[str], None]) -> None:
        self._objects = objects
        self._changed = changed
        # Set once `run` has indexed the existing objects.
        self.synced = asyncio.Event()
        self._gateways: dict[Key, list[_Listener]] = {}
        # By namespace, then name.
        self._routes: dict[str, dict[str, _RouteInfo]] = {}

    async def run(self) -> None:
        """Watches Gateways and HTTPRoutes until it is cancelled."""
        # This calls `_follow` with the informers ("caches") by kind, for the kinds whose CRD is installed. It
        # restarts `_follow` whenever one of those CRDs changes. "routes" is only the asyncio task's name.
        await run_with_caches(self._objects, (GATEWAY, HTTP_ROUTE), "routes", self._follow)

    async def _follow(self, caches: Mapping[str, Informer]) -> None:
        for cache in caches.values():
            await cache.synced.wait()
        self._gateways = {}
        self._routes = {}
        self._changed("")
        for kind, cache in caches.items():
            # The handler is first called for all cached objects, with pauses that let other tasks run.
            await cache.subscribe_in_slices(self._gateway_changed if kind == GATEWAY else self._route_changed)
        self.synced.set()
        # Keeps the subscriptions until this task is cancelled.
        await asyncio.Event().wait()

    def _gateway_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        # `latest` returns `new`, or `old` after a deletion.
        metadata = latest(old, new).metadata
        before = self._gateways.pop((metadata.namespace, metadata.name), None)
        if new is not None:
            self._gateways[metadata.namespace, metadata.name] = _parse_listeners(content_of(new))
        if before != self._gateways.get((metadata.namespace, metadata.name)):
            self._changed("")

    def _route_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        metadata = latest(old, new).metadata
        self._changed(metadata.namespace)
        routes = self._routes.setdefault(metadata.namespace, {})
        routes.pop(metadata.name, None)
        if new is not None:
            routes[metadata.name] = _parse_route(metadata.namespace, content_of(new))
        elif not routes:
            del self._routes[metadata.namespace]

    def urls(self, namespace: str, services: Collection[str]) -> Iterator[str]:
        """Yields the URLs that lead to the Services named in `services`, ordered by the HTTPRoutes' names."""
        routes = self._routes.get(namespace, {})
        for name in sorted(name for name, route in routes.items() if route.paths.keys() & services):
            path = min(path for service, path in routes[name].paths.items() if service in services)
            for listener in self._listeners_of(routes[name]):
                # `intersection` returns the more specific of the two host names, which may be wildcards, or
                # None if no host matches both.
                for host in (intersection(listener.hostname, each) for each in routes[name].hostnames):
                    if host is not None and "*" not in host:
                        # An IngressRoute is a host and a path. It is used here only to format the URL.
                        route = IngressRoute(
                            host or listener.address, path, service="", has_tls=listener.has_tls
                        )
                        yield route.url(listener.port)

    def _listeners_of(self, route: _RouteInfo) -> Iterator[_Listener]:
        for gateway, section, port in route.parents:
            for listener in self._gateways.get(gateway, ()):
                if section in ("", listener.name) and port in (0, listener.port):
                    yield listener
