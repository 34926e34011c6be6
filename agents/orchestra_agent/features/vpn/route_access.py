"""Decides which routes of the proxy an access covers, and so which host names its clients get.

A request is permitted if the access covers the port of the Service to which it goes, and that of any
fallback. What the proxy answers itself, such as a redirect, goes with any Service of the same route. A route
without Services needs its whole namespace. The Service in front of a Gateway or of all Ingresses stands for
all routes there, because its cluster IP leads to them anyway.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Final, NamedTuple

from orchestra.features.ingress.model.route_scripts import only_redirects_to_https
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.dns.proxy_link import HostKey, PermittedRoutes, ServicePort, Target
from orchestra_agent.network.services.catalog import ServiceKey

# The most pairs of a host and a backend, for all accesses together. It bounds the entries of the proxy's map.
USES_MAX: Final = 20_000
# Browsers sign in to a protected route at the published dashboard, which asks for credentials itself.
_DASHBOARD: Final = "Ingress/kube-system/orchestra-dashboard"


class Grant(NamedTuple):
    """A parsed grant. "" stands for any namespace or name, and None for any port."""

    namespace: str
    name: str
    port: str | None


ALL_SERVICES: Final = Grant("", "", None)


class RouteAccess(NamedTuple):
    """The routes of one access."""

    permitted: PermittedRoutes = PermittedRoutes()
    # The hosts at which it may use a route.
    hosts: frozenset[HostKey] = frozenset()
    # The access covers too many routes, and so gets none.
    is_over_limit: bool = False


class _Use(NamedTuple):
    """One backend of a route at a host."""

    # The access must cover all of these. A Service with the name "" stands for its whole namespace.
    needs: tuple[ServicePort, ...]
    host: HostKey
    target: Target
    is_stream: bool = False
    has_sign_in: bool = False


def _with_fallbacks(backend: routes.Backend) -> Iterator[ServicePort]:
    while backend.service:
        yield backend.namespace, backend.service, backend.port
        backend = backend.fallback


def _uses_of(key: HostKey, host: routes.Host) -> Iterator[_Use]:
    """Yields the uses of a host. One without a Service needs nothing."""
    if host.HasField("stream"):
        needs = tuple(each for backend in host.stream.backends for each in _with_fallbacks(backend))
        yield _Use(needs, key, (host.stream.source, None), is_stream=True)
    for rule in host.rules:
        has_sign_in = rule.access.HasField("sign_in")
        options = [tuple(_with_fallbacks(each)) for each in rule.backends] or [()]
        if rule.canary.backend.service:
            # A canary without endpoints falls back to the rule's own backend.
            options.append((*_with_fallbacks(rule.canary.backend), *options[0]))
        for needs in options:
            yield _Use(needs, key, (rule.source, needs[0] if needs else None), has_sign_in=has_sign_in)


class RouteIndex:
    """Finds the routes of a grant. `front_services` has the Service's port in front of each front, if any."""

    def __init__(
        self, hosts: Mapping[HostKey, routes.Host], front_services: Mapping[str, ServicePort]
    ) -> None:
        uses = {use for key, host in hosts.items() for use in _uses_of(key, host)}
        forwarding = {use.target[0] for use in uses if use.needs}
        # By (namespace, name), where "" stands for any.
        self._by_service: dict[ServiceKey, list[_Use]] = {}
        # The hosts at which the proxy itself responds for a route, by the route.
        self._responding: dict[str, list[HostKey]] = {}
        for use in uses:
            route = use.target[0]
            if use.needs:
                self._add(use)
            elif not use.is_stream:
                self._responding.setdefault(route, []).append(use.host)
            if route not in forwarding:
                namespace = route.partition("/")[2].partition("/")[0]
                self._add(use._replace(needs=((namespace, "", 0),)))
            if use.host[0] in front_services:
                self._add(use._replace(needs=(front_services[use.host[0]],)))
        self._dashboard = [use for use in uses if use.target[0] == _DASHBOARD]
        # In the Gateway API, the redirect to HTTPS is a route of its own. It reveals nothing, so all get it.
        rules = [rule for host in hosts.values() for rule in host.rules if rule.source not in forwarding]
        others = {rule.source for rule in rules if not only_redirects_to_https(rule)}
        self._upgrading = {rule.source for rule in rules} - others

    def _add(self, use: _Use) -> None:
        namespace, name, _ = use.needs[0]
        for pattern in {(namespace, name), (namespace, ""), ("", name)}:
            self._by_service.setdefault(pattern, []).append(use)

    def size_of(self, grants: Collection[Grant]) -> int:
        """Returns an upper bound of the uses that `access_of` looks at."""
        return len(self._upgrading) + sum(len(self._by_service.get(grant[:2], ())) for grant in grants)

    def access_of(
        self, grants: frozenset[Grant], port_name: Callable[[ServicePort], str | None]
    ) -> RouteAccess:
        """Returns the routes of some grants, other than ALL_SERVICES."""

        def covers(service: ServicePort) -> bool:
            namespace, name, number = service
            patterns = ((namespace, name), (namespace, ""), ("", name))
            ports = (None, str(number), port_name(service))
            return any((*pattern, port) in grants for pattern in patterns for port in ports)

        candidates = (use for grant in grants for use in self._by_service.get(grant[:2], ()))
        uses = [use for use in candidates if all(map(covers, use.needs))]
        if any(use.has_sign_in for use in uses):
            uses += self._dashboard
        used_routes = {use.target[0] for use in uses}
        targets = {use.target for use in uses if not use.is_stream}
        targets.update((route, None) for route in used_routes | self._upgrading)
        hosts = {use.host for use in uses}
        hosts.update(host for route in used_routes for host in self._responding.get(route, ()))
        streams = frozenset(use.host for use in uses if use.is_stream)
        return RouteAccess(PermittedRoutes(frozenset(targets), streams), frozenset(hosts))


def resolve_routes(
    index: RouteIndex,
    accesses: Mapping[str, frozenset[Grant]],
    port_name: Callable[[ServicePort], str | None],
) -> dict[str, RouteAccess]:
    """Returns the routes of each access. The smallest are served first, so that none can crowd out others."""
    sizes = {access: index.size_of(grants) for access, grants in accesses.items()}
    resolved = dict.fromkeys(accesses, RouteAccess(is_over_limit=True))
    room = USES_MAX
    for access in sorted(accesses, key=sizes.__getitem__):
        if sizes[access] <= room:
            room -= sizes[access]
            resolved[access] = index.access_of(accesses[access], port_name)
    return resolved


class HostNames:
    """Finds the hosts that serve a DNS name."""

    def __init__(self, hosts: Mapping[HostKey, routes.Host]) -> None:
        # By the name, and whether it is a wildcard for only one label.
        self._hosts: dict[tuple[str, bool], list[HostKey]] = {}
        for key, host in hosts.items():
            if host.name and (host.rules or host.HasField("stream")):
                self._hosts.setdefault((host.name, host.one_label and "*" in host.name), []).append(key)

    def most_specific(self, name: str) -> list[HostKey]:
        """Returns the hosts, of all fronts, with the exact name or else the narrowest wildcard for it."""
        parent = name.partition(".")[2]
        found = self._hosts.get((name, False)) or self._hosts.get((f"*.{parent}", True))
        while parent and not found:
            found = self._hosts.get((f"*.{parent}", False))
            parent = parent.partition(".")[2]
        return found or []
