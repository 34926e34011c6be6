"""Gives the web applications of a local cluster names under `localhost`, and says where they answer."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import ApiError
from orchestra.hosts.local.own_haproxy import OwnHAProxy
from orchestra.objects.kinds import INGRESS, INGRESS_CLASS
from orchestra.objects.network.exposing import (
    UP_LABELS,
    Route,
    add_route,
    guessed_scheme,
    is_made_by_up,
    routes_of,
    web_ports,
)
from orchestra.objects.network.https import is_in_domain
from orchestra.objects.network.ingress_classes import OWN_CLASS, class_of, served_names
from orchestra.pb import core, networking

if TYPE_CHECKING:
    from orchestra.client import Client

# Where browsers look for NAME.localhost. One node of the cluster listens there.
_LOOPBACK: Final = "127.0.0.1"
_DOWNLOAD_S = 60.0
_ANSWER_S = 10.0
_SHOWN_MAX: Final = 20


def local_ingresses(
    services: Iterable[core.Service], existing: Sequence[networking.Ingress]
) -> Iterator[networking.Ingress]:
    """Yields an Ingress for each Service that seems to speak HTTP and has no name under localhost."""
    routes = [
        (each.metadata.namespace, route)
        for each in existing
        for route in routes_of(each)
        if is_in_domain(route.host, "localhost") and not is_made_by_up(each)
    ]
    for service in services:
        its = service.metadata
        host = f"{its.name}{f'.{its.namespace}' * (its.namespace != 'default')}.localhost"
        ports = web_ports([port for port in service.spec.ports if _may_speak_http(port)])
        is_named = any(
            route.host == host or (at, route.service) == (its.namespace, its.name) for at, route in routes
        )
        if ports and service.spec.selector and not is_named:
            made = networking.Ingress()
            made.metadata.namespace = its.namespace
            made.metadata.name = f"{its.name}.localhost"
            made.metadata.labels.update(UP_LABELS)
            made.metadata.ownerReferences.add(apiVersion="v1", kind="Service", name=its.name, uid=its.uid)
            made.spec.ingressClassName = OWN_CLASS
            add_route(made, host, "/", its.name, ports[0].port)
            yield made


def _may_speak_http(port: core.ServicePort) -> bool:
    """A node port alone is a sign of HTTP only if no name of the port says otherwise."""
    names = [each for each in (port.appProtocol, port.name, port.targetPort.strVal) if each]
    is_said = any(each.partition("-")[0] in ("http", "web", "ui") for each in names)
    return is_said or (guessed_scheme(port) == "http" and (not names or port.port in (80, 8080)))


def shown_routes(ingresses: Iterable[networking.Ingress]) -> list[tuple[networking.Ingress, Route]]:
    """Returns the shortest path of each host, those under localhost first. Each has a host to call."""
    found: dict[str, tuple[networking.Ingress, Route]] = {}
    routes = [(each, route) for each in ingresses for route in routes_of(each)]
    for ingress, route in sorted(routes, key=lambda each: (len(each[1].path), not each[1].has_tls)):
        host = route.host.replace("*", "www") or "localhost"
        found.setdefault(host, (ingress, route._replace(host=host)))
    return [
        found[host] for host in sorted(found, key=lambda host: (not is_in_domain(host, "localhost"), host))
    ]


class Names:
    """Makes and tries the Ingresses of `orchestra up`. Without `makes`, it only tries the user's own."""

    def __init__(
        self, client: "Client", haproxy: OwnHAProxy, say: Callable[[str], None], *, makes: bool
    ) -> None:
        self._client = client
        self._haproxy = haproxy
        self._say = say
        self._makes = makes

    async def give(self, services: Sequence[core.Service]) -> list[networking.Ingress]:
        """Gives names to stored Services, and returns the Ingresses that it has made."""
        if not services or not self._makes:
            return []
        made = []
        for ingress in local_ingresses(services, (await self._client.list(INGRESS, "")).items):
            try:
                made.append((await self._client.apply(ingress))[0])
            except ApiError as error:
                self._say(f"warning: cannot make the ingress {ingress.metadata.name}: {error}")
        return made

    async def lines(self, ingresses: Sequence[networking.Ingress] | None = None) -> list[str]:
        """Returns a line for each host of the Ingresses, by default of all: its URL, or a warning."""
        if ingresses is None:
            ingresses = (await self._client.list(INGRESS, "")).items
        if not ingresses:
            return []
        classes = served_names([*(await self._client.list(INGRESS_CLASS)).items])
        routes = shown_routes(each for each in ingresses if class_of(each) in classes)
        try:
            async with asyncio.timeout(_DOWNLOAD_S):
                if not routes or not await self._haproxy.provide():
                    return []
        except TimeoutError:
            return [
                "when HAProxy has been downloaded, `orchestra get ingress -A` shows the names that answer"
            ]
        lines = await asyncio.gather(*(self._line(*each) for each in routes[:_SHOWN_MAX]))
        more = len(routes) - _SHOWN_MAX
        return [*filter(None, lines), *[f"`orchestra get ingress -A` shows {more} more names"] * (more > 0)]

    async def _line(self, ingress: networking.Ingress, route: Route) -> str:
        from orchestra.client.waiting.routes import wait_for_route

        try:
            # HTTP comes first, because a certificate of a public authority may never come.
            plain = route._replace(has_tls=False)
            outcome = await wait_for_route(self._client, ingress, plain, _ANSWER_S, _LOOPBACK)
            if route.has_tls and not outcome.why_not and outcome.status in (301, 302, 307, 308):
                outcome = await wait_for_route(self._client, ingress, route, _ANSWER_S / 2, _LOOPBACK)
            else:
                route = plain
        except ApiError as error:
            return f"warning: cannot try {route.host}: {error}"
        if outcome.status == 502 and is_made_by_up(ingress):
            # The guess was wrong.
            with contextlib.suppress(ApiError):
                await self._client.delete(INGRESS, ingress.metadata.namespace, ingress.metadata.name)
            return ""
        if outcome.why_not:
            return f"warning: {route.host} does not answer: {outcome.why_not}"
        when = "" if is_in_domain(route.host, "localhost") else f"  (once that name points to {_LOOPBACK})"
        return f"{route.service or ingress.metadata.name} in a browser:  {route.url(outcome.port)}{when}"
