"""Finds the URLs at which HTTPRoutes lead to Services, while someone has the overview open.

It reads only the Gateway API objects and their status, so it works with any Gateway controller.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from typing import Any, NamedTuple

from orchestra.apiserver import ObjectStore
from orchestra.control.controllers.framework.custom_caches import run_with_caches
from orchestra.features.ingress.control.gateways.plans.hostnames import intersection
from orchestra.features.ingress.control.gateways.plans.inputs import (
    GATEWAY,
    HTTP_ROUTE,
    LISTENER_SET,
    ResourceRef,
)
from orchestra.features.ingress.model.exposing import IngressRoute
from orchestra.informers import Informer, latest
from orchestra.objects.codec.content import content_of
from orchestra.objects.kinds import ApiObject

Json = Mapping[str, Any]


class _Listener(NamedTuple):
    name: str
    hostname: str
    port: int
    has_tls: bool


class _ListenerOwner(NamedTuple):
    """A Gateway or a ListenerSet."""

    # Its HTTP and HTTPS listeners, HTTPS first.
    listeners: list[_Listener]
    # The Gateway itself, or the ListenerSet's parent.
    gateway: ResourceRef
    # A Gateway's first address, or "". An IPv6 address is in brackets.
    address: str


class _Parent(NamedTuple):
    """A parentRef of an HTTPRoute that has accepted the route."""

    # A Gateway or a ListenerSet.
    owner: ResourceRef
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


def _parent_of(parent_ref: Json, namespace: str) -> ResourceRef:
    kind = str(parent_ref.get("kind", GATEWAY))
    return ResourceRef(kind, str(parent_ref.get("namespace") or namespace), str(parent_ref["name"]))


def _parse_owner(ref: ResourceRef, content: Json) -> _ListenerOwner:
    spec = content.get("spec", {})
    listeners = [
        _Listener(
            str(each["name"]), str(each.get("hostname", "")), int(each["port"]), each["protocol"] == "HTTPS"
        )
        for each in spec.get("listeners", ())
        if each["protocol"] in ("HTTP", "HTTPS")
    ]
    listeners.sort(key=lambda listener: not listener.has_tls)
    gateway = _parent_of(spec["parentRef"], ref.namespace) if "parentRef" in spec else ref
    address = next((str(each["value"]) for each in content.get("status", {}).get("addresses", ())), "")
    return _ListenerOwner(listeners, gateway, f"[{address}]" if ":" in address else address)


def _parse_route(namespace: str, route: Json) -> _RouteInfo:
    parents = []
    paths = dict[str, str]()
    for status in route.get("status", {}).get("parents", ()):
        ref = status["parentRef"]
        conditions = status.get("conditions", ())
        is_accepted = any((each["type"], each["status"]) == ("Accepted", "True") for each in conditions)
        if is_accepted:
            parents.append(
                _Parent(_parent_of(ref, namespace), str(ref.get("sectionName", "")), int(ref.get("port", 0)))
            )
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
    """An index of Gateways, ListenerSets and HTTPRoutes.

    It calls `changed` with the namespace whose URLs may have changed, or with "" for all.
    """

    def __init__(self, objects: ObjectStore, changed: Callable[[str], None]) -> None:
        self._objects = objects
        self._changed = changed
        # Set once `run` has indexed the existing objects.
        self.synced = asyncio.Event()
        self._owners: dict[ResourceRef, _ListenerOwner] = {}
        # By namespace, then name.
        self._routes: dict[str, dict[str, _RouteInfo]] = {}

    async def run(self) -> None:
        """Watches these objects until it is cancelled."""
        await run_with_caches(self._objects, (GATEWAY, LISTENER_SET, HTTP_ROUTE), "routes", self._follow)

    async def _follow(self, caches: Mapping[str, Informer]) -> None:
        for cache in caches.values():
            await cache.synced.wait()
        self._owners = {}
        self._routes = {}
        self._changed("")
        for kind, cache in caches.items():
            handler = self._route_changed if kind == HTTP_ROUTE else partial(self._owner_changed, kind)
            await cache.subscribe_time_sliced(handler)
        self.synced.set()
        # Keeps the subscriptions until this task is cancelled.
        await asyncio.Event().wait()

    def _owner_changed(self, kind: str, old: ApiObject | None, new: ApiObject | None) -> None:
        metadata = latest(old, new).metadata
        ref = ResourceRef(kind, metadata.namespace, metadata.name)
        before = self._owners.pop(ref, None)
        if new is not None:
            self._owners[ref] = _parse_owner(ref, content_of(new))
        if before != self._owners.get(ref):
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
            for listener, address in self._listeners_of(routes[name]):
                for host in (intersection(listener.hostname, each) for each in routes[name].hostnames):
                    if host is not None and "*" not in host:
                        # The IngressRoute serves only to format the URL.
                        route = IngressRoute(host or address, path, service="", has_tls=listener.has_tls)
                        yield route.url(listener.port)

    def _listeners_of(self, route: _RouteInfo) -> Iterator[tuple[_Listener, str]]:
        """Yields a route's listeners, each with its Gateway's address, if that has one."""
        for ref, section, port in route.parents:
            owner = self._owners.get(ref)
            gateway = None if owner is None else self._owners.get(owner.gateway)
            if owner is None or gateway is None or not gateway.address:
                continue
            for listener in owner.listeners:
                if section in ("", listener.name) and port in (0, listener.port):
                    yield listener, gateway.address
