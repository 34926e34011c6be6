"""Tells the user where the services of a Compose project answer: at published ports, and at host names."""

import asyncio
from collections.abc import Collection
from typing import Final

from orchestra.features.compose.commands.projects import DeployedProject
from orchestra.features.compose.conversion.labels import SERVICE_LABEL
from orchestra.features.compose.conversion.target import Target
from orchestra.features.ingress.model import exposing, https
from orchestra.features.published_ports.commands import port_lines
from orchestra.objects.kinds import INGRESS, SERVICE
from orchestra.objects.network.private_hosts import is_in_domain
from orchestra.pb import networking

_ROUTE_SECONDS: Final = 10.0


async def address_lines(deployed: DeployedProject, target: Target, labels: Collection[str]) -> list[str]:
    """Returns a line for each published port and each host name of the services with these labels."""
    client = deployed.client
    services = await client.list(SERVICE, deployed.namespace, labels=deployed.selector)
    ingresses = await client.list(INGRESS, deployed.namespace, labels=deployed.selector)
    local = [node for node in target.nodes if node.metadata.name in target.local_nodes]
    lines = [
        line
        for service in services
        if service.metadata.labels.get(SERVICE_LABEL) in labels
        for line in port_lines(service, is_local=bool(local))
    ]
    checks = [
        _check_route(deployed, ingress, route, is_local=bool(local))
        for ingress in ingresses
        if ingress.metadata.labels.get(SERVICE_LABEL) in labels
        for route in exposing.routes_of(ingress)
    ]
    return [*lines, *await asyncio.gather(*checks)]


async def _check_route(
    deployed: DeployedProject, ingress: networking.Ingress, route: exposing.IngressRoute, *, is_local: bool
) -> str:
    from orchestra.features.ingress.commands.waiting import wait_for_route

    name = ingress.metadata.labels[SERVICE_LABEL]
    route = route._replace(host=route.host.replace("*", "www"))
    check = await wait_for_route(deployed.client, ingress, route, _ROUTE_SECONDS)
    url = route.url(check.port)
    if check.why_not:
        return f"warning: {url} does not answer yet: {check.why_not}. See `orchestra why {url}`"
    remarks = []
    if not (is_local and is_in_domain(route.host, "localhost")):
        address = "this machine" if check.addresses[0].startswith("127.") else check.addresses[0]
        remarks.append(f"once that name points to {address}")
    if exposing.issuer_of(ingress, route.host) == https.CLUSTER:
        remarks.append("with a certificate from the cluster's own authority")
    return f"{name} answers at  {url}  ({', '.join(remarks)})" if remarks else f"{name} answers at  {url}"
