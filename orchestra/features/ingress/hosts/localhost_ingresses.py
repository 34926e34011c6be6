"""Makes the web applications of `orchestra up` reachable at http://NAME.localhost, and reports their URLs.

For each Service that seems to serve HTTP, this module creates an Ingress with a host name under `localhost`.
It then sends a request to the host of each Ingress, also of those that the user has created, to report
whether it works.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import ApiError
from orchestra.features.ingress.hosts.haproxy_provider import HAProxyProvider
from orchestra.features.ingress.model.exposing import (
    UP_LABELS,
    IngressRoute,
    add_route,
    is_made_by_up,
    routes_of,
    web_ports,
)
from orchestra.objects.kinds import INGRESS, INGRESS_CLASS
from orchestra.objects.network.http_routes import guessed_scheme
from orchestra.objects.network.ingress_classes import OWN_CLASS, class_of, served_names
from orchestra.objects.network.private_hosts import is_in_domain
from orchestra.pb import core, networking

if TYPE_CHECKING:
    from orchestra.client import Client

# Browsers resolve NAME.localhost to this address, at which the local cluster serves its Ingresses.
_LOOPBACK: Final = "127.0.0.1"
# How long to wait for a download of HAProxy, and for a route to answer.
_DOWNLOAD_SECONDS = 60.0
_ANSWER_SECONDS = 10.0
# At most this many hosts are tested and shown.
_SHOWN_MAX: Final = 20


def local_ingresses(
    services: Iterable[core.Service], existing: Sequence[networking.Ingress]
) -> Iterator[networking.Ingress]:
    """Yields an Ingress for each Service that seems to serve HTTP and has no host name under localhost."""
    # The user's own routes under localhost, each with its namespace.
    routes = [
        (each.metadata.namespace, route)
        for each in existing
        for route in routes_of(each)
        if is_in_domain(route.host, "localhost") and not is_made_by_up(each)
    ]
    for service in services:
        meta = service.metadata
        in_default = meta.namespace == "default"
        host = f"{meta.name}.localhost" if in_default else f"{meta.name}.{meta.namespace}.localhost"
        likeliest_http_ports = web_ports([port for port in service.spec.ports if _may_speak_http(port)])
        has_route = any(
            route.host == host or (namespace, route.service) == (meta.namespace, meta.name)
            for namespace, route in routes
        )
        if likeliest_http_ports and service.spec.selector and not has_route:
            ingress = networking.Ingress()
            ingress.metadata.namespace = meta.namespace
            ingress.metadata.name = f"{meta.name}.localhost"
            ingress.metadata.labels.update(UP_LABELS)
            ingress.metadata.ownerReferences.add(
                apiVersion="v1", kind="Service", name=meta.name, uid=meta.uid
            )
            ingress.spec.ingressClassName = OWN_CLASS
            add_route(ingress, host, path="/", service=meta.name, port=likeliest_http_ports[0].port)
            yield ingress


def _may_speak_http(port: core.ServicePort) -> bool:
    """Guesses whether a Service's port serves HTTP, from its appProtocol, name, targetPort and number."""
    names = [each for each in (port.appProtocol, port.name, port.targetPort.strVal) if each]
    has_web_name = any(each.partition("-")[0] in ("http", "web", "ui") for each in names)
    # `guessed_scheme` takes a nodePort as a sign of HTTP, even if the port is named "postgres". So for a port
    # that has a name, its guess counts only if the number is 80 or 8080.
    return has_web_name or (guessed_scheme(port) == "http" and (not names or port.port in (80, 8080)))


def shown_routes(ingresses: Iterable[networking.Ingress]) -> list[tuple[networking.Ingress, IngressRoute]]:
    """Returns one route for each host: that with the shortest path. Hosts under localhost come first.

    A wildcard or an empty host is replaced by a concrete name, so that each route can be requested.
    """
    found: dict[str, tuple[networking.Ingress, IngressRoute]] = {}
    routes = [(each, route) for each in ingresses for route in routes_of(each)]
    for ingress, route in sorted(routes, key=lambda each: (len(each[1].path), not each[1].has_tls)):
        host = route.host.replace("*", "www") or "localhost"
        found.setdefault(host, (ingress, route._replace(host=host)))
    return [
        found[host] for host in sorted(found, key=lambda host: (not is_in_domain(host, "localhost"), host))
    ]


class LocalhostIngresses:
    """Creates the Ingresses of `orchestra up`, and tests all Ingresses.

    `say` prints a line for the user. Without `creates_ingresses`, it only tests the user's own.
    """

    def __init__(
        self,
        client: "Client",
        haproxy: HAProxyProvider,
        say: Callable[[str], None],
        *,
        creates_ingresses: bool,
    ) -> None:
        self._client = client
        self._haproxy = haproxy
        self._say = say
        self._creates_ingresses = creates_ingresses

    async def create_for(self, services: Sequence[core.Service]) -> list[networking.Ingress]:
        """Creates Ingresses for these Services, which must exist in the cluster. Returns the Ingresses."""
        if not services or not self._creates_ingresses:
            return []
        created = []
        existing = (await self._client.list(INGRESS, namespace="")).items
        for ingress in local_ingresses(services, existing):
            try:
                created.append((await self._client.apply(ingress))[0])
            except ApiError as error:
                self._say(f"warning: cannot make the ingress {ingress.metadata.name}: {error}")
        return created

    async def publish(self, service: core.Service) -> list[str]:
        """Creates the Ingress for a Service. Returns a line with its URL or a warning."""
        return await self.report_urls(await self.create_for([service]))

    async def report_urls(self, ingresses: Sequence[networking.Ingress] | None = None) -> list[str]:
        """Tests each host of the Ingresses, by default of all. Returns a line with its URL or a warning."""
        if ingresses is None:
            ingresses = (await self._client.list(INGRESS, namespace="")).items
        if not ingresses:
            return []
        # Test only the Ingresses whose IngressClass belongs to the built-in ingress controller.
        served_classes = served_names([*(await self._client.list(INGRESS_CLASS)).items])
        routes = shown_routes(each for each in ingresses if class_of(each) in served_classes)
        try:
            async with asyncio.timeout(_DOWNLOAD_SECONDS):
                if not routes or not await self._haproxy.provide():
                    return []
        except TimeoutError:
            return [
                "when HAProxy has been downloaded, `orchestra get ingress -A` shows the names that answer"
            ]
        results = await asyncio.gather(*(self._test_route(*each) for each in routes[:_SHOWN_MAX]))
        lines = [line for line in results if line]
        if len(routes) > _SHOWN_MAX:
            lines.append(f"`orchestra get ingress -A` shows {len(routes) - _SHOWN_MAX} more names")
        return lines

    async def _test_route(self, ingress: networking.Ingress, route: IngressRoute) -> str:
        """Requests a route. Returns a line for the user, or "" if it has deleted the route's Ingress."""
        from orchestra.features.ingress.waiting import wait_for_route

        try:
            # Use HTTPS only if HTTP redirects to it. The route's certificate may never be issued, because a
            # public CA usually cannot validate a host name that is served on a developer's machine.
            http_route = route._replace(has_tls=False)
            outcome = await wait_for_route(self._client, ingress, http_route, _ANSWER_SECONDS, _LOOPBACK)
            if route.has_tls and not outcome.why_not and outcome.status in (301, 302, 307, 308):
                outcome = await wait_for_route(self._client, ingress, route, _ANSWER_SECONDS / 2, _LOOPBACK)
            else:
                route = http_route
        except ApiError as error:
            return f"warning: cannot try {route.host}: {error}"
        if outcome.status == 502 and is_made_by_up(ingress):
            # "Bad Gateway" means that the Service does not serve HTTP after all.
            with contextlib.suppress(ApiError):
                await self._client.delete(INGRESS, ingress.metadata.namespace, ingress.metadata.name)
            return ""
        if outcome.why_not:
            return f"warning: {route.host} does not answer: {outcome.why_not}"
        when = "" if is_in_domain(route.host, "localhost") else f"  (once that name points to {_LOOPBACK})"
        return f"{route.service or ingress.metadata.name} in a browser:  {route.url(outcome.port)}{when}"
