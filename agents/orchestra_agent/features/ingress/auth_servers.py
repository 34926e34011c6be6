"""Checks that the authentication servers outside the cluster accept this node's connections.

A route fails every request while the server of its `auth-url` is down. The leader knows the endpoints of a
Service, but only the proxy's node can tell whether it reaches any other server. A check opens a TCP
connection and sends nothing, and only to an address that the proxy itself would use.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import Iterator, Sequence
from functools import partial
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.addresses import host_port
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import Address, DesiredConfig
from orchestra_agent.features.ingress.haproxy.subrequests import is_node_local
from orchestra_agent.network.services.catalog import ServiceCatalog

_INTERVAL_SECONDS: Final = 10.0
# The pause before a failed attempt is repeated, and after each round.
_PAUSE_SECONDS: Final = 1.0
_ATTEMPT_SECONDS: Final = 3.0
_SERVERS_MAX: Final = 64
_FAILURES_MAX: Final = 1000


def outside_auth_servers(desired: DesiredConfig, catalog: ServiceCatalog) -> Iterator[tuple[str, Address]]:
    """Yields the source and the server of each rule that is authenticated outside the cluster."""
    for host in desired.hosts.values():
        for rule in host.rules:
            if not rule.HasField("access"):
                continue
            destination = rule.access.external.destination
            backend = destination.backend
            service = catalog.service((backend.namespace, backend.service))
            if destination.outside_host:
                yield rule.source, (destination.outside_host, backend.port)
            elif service is not None and service.spec.type == "ExternalName":
                endpoints = desired.endpoints.get((backend.namespace, backend.service, backend.port), ())
                # An alias of another Service has that Service's endpoints instead.
                name = service.spec.externalName.removesuffix(".")
                yield from ((rule.source, each) for each in endpoints if each[0] == name)


async def why_unreachable(server: Address, cluster_ranges: Sequence[str]) -> str:
    """Returns why the proxy cannot connect to a server, such as "refuses connections", or ""."""
    host, port = server
    try:
        address = ip_address(host)
    except ValueError:
        # Like HAProxy, this uses no search domain. A silent DNS server must not fill the shared thread pool.
        look_up = partial(socket.getaddrinfo, f"{host.removesuffix('.')}.", port, socket.AF_INET)
        try:
            async with asyncio.timeout(_ATTEMPT_SECONDS):
                found = await in_daemon_thread(look_up)
        except (OSError, UnicodeError):
            return "has a name that does not resolve to an IPv4 address"
        address = ip_address(found[0][4][0])
    is_in_cluster = any(address in ip_network(each) for each in cluster_ranges)
    if is_node_local(address) or is_in_cluster:
        # NetworkPolicies may treat the agent and the proxy differently, so a pod's address is not checked.
        return "" if host == str(address) else "has a name that leads to the node itself or into the cluster"
    try:
        async with asyncio.timeout(_ATTEMPT_SECONDS):
            _, writer = await asyncio.open_connection(str(address), port)
    except TimeoutError:
        return "does not answer"
    except ConnectionRefusedError:
        return "refuses connections"
    except OSError as error:
        return f"cannot be reached ({os.strerror(error.errno or 0).lower()})"
    writer.close()
    return ""


class AuthServerMonitor:
    """Checks the servers after each change of the routes, and periodically while there are any."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self.failures: Sequence[routes.AuthServerFailure] = ()
        self._catalog = catalog
        self._desired = DesiredConfig()
        self._changed = asyncio.Event()

    def follow(self, desired: DesiredConfig) -> None:
        self._desired = desired
        self._changed.set()

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        results: dict[Address, str] = {}
        due = loop.time()
        while True:
            self._changed.clear()
            uses = sorted(set(outside_auth_servers(self._desired, self._catalog)))
            servers = list(dict.fromkeys(server for _, server in uses))[:_SERVERS_MAX]
            results = {each: results[each] for each in servers if each in results}
            if loop.time() >= due:
                due = loop.time() + _INTERVAL_SECONDS
                results = {}
            unknown = [each for each in servers if each not in results]
            results.update(zip(unknown, await asyncio.gather(*map(self._check, unknown)), strict=True))
            self.failures = [
                routes.AuthServerFailure(source=source, address=host_port(*server), why=results[server])
                for source, server in uses
                if results.get(server)
            ][:_FAILURES_MAX]
            await asyncio.sleep(_PAUSE_SECONDS)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(due if servers else None):
                    await self._changed.wait()

    async def _check(self, server: Address) -> str:
        """Only the second failure in a row counts, so that one lost packet raises no alarm."""
        if not await why_unreachable(server, self._desired.cluster_ranges):
            return ""
        await asyncio.sleep(_PAUSE_SECONDS)
        return await why_unreachable(server, self._desired.cluster_ranges)
