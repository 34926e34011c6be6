"""Makes the DNS server in netd give the VPN's clients the proxy's address for the host names of routes."""

import asyncio
from typing import Final

from orchestra_agent.features.vpn.route_names import leads_to_proxy
from orchestra_agent.network.dns.messages import Name
from orchestra_agent.network.dns.proxy_link import Ask, RouteName
from orchestra_agent.network.dns.server import DnsServer
from orchestra_agent.network.netd.server import NetdServer, Part

_ASK_AGENT_S: Final = 1.0
_REMEMBERED_MAX: Final = 4096


class RouteNamesPart(Part):
    """Asks the agent, which knows the routes. While that is away, its last answers apply."""

    def __init__(self, netd: NetdServer) -> None:
        self._exposure = netd.catalog.exposure
        self._resolve = netd.calls("proxy-link").resolve
        self._server: DnsServer = netd.target("dns").server
        # By the name and the client's address, the least recently used first.
        self._remembered: dict[tuple[Name, str], RouteName] = {}

    def set_clients(self, addresses: frozenset[str]) -> None:
        self._server.set_route_clients(addresses, self.addresses_of)

    async def addresses_of(self, name: Name, client: str, ask: Ask) -> tuple[bytes, ...]:
        route = await self._route_name(name, client)
        if route is not None and await leads_to_proxy(name, route, self._exposure.clients, ask):
            return route.addresses
        return ()

    async def _route_name(self, name: Name, client: str) -> RouteName | None:
        try:
            async with asyncio.timeout(_ASK_AGENT_S):
                route: RouteName | None = await self._resolve(b".".join(name).decode("latin-1"), client)
        except (ConnectionError, TimeoutError):
            return self._remembered.get((name, client))
        self._remembered.pop((name, client), None)
        if route is None or not route.addresses:
            return None
        self._remembered[name, client] = route
        if len(self._remembered) > _REMEMBERED_MAX:
            del self._remembered[next(iter(self._remembered))]
        return route
