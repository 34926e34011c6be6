"""Prints the summary of `orchestra up` once its local cluster runs: the objects, and how to reach them.

The summary has tables of the nodes, pods and Services, the applications' URLs, a link to the dashboard, and
the commands that point the `orchestra` CLI and kubectl at this cluster's masters.
"""

import os
import shlex
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.addresses import host_port
from orchestra.cli.config import DEFAULT_NAMESPACE, resolve_settings
from orchestra.cli.no_cluster import down_command, own_command
from orchestra.client.contexts import load_config
from orchestra.client.credentials import DEFAULT_SERVER
from orchestra.client.waiting.readiness import pod_network_obstacle
from orchestra.hosts.local.readiness import serving_nodes
from orchestra.hosts.local.records import ClusterRecord
from orchestra.objects.kinds import NODE, POD, SERVICE, ApiObject
from orchestra.objects.network.http_routes import guessed_scheme
from orchestra.objects.network.published_ports import ports_condition, publishes_ports
from orchestra.objects.pods.static_pods import PROXY, RELAY
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.client import Client

# Yields where the published ports of a Service answer.
_PortLines = Callable[[core.Service], Iterable[str]]


async def print_objects(
    client: "Client", cluster: ClusterRecord, port_lines: _PortLines = lambda _: ()
) -> None:
    """Prints the first part of the summary: the tables, and the URLs of the Services."""
    from orchestra.cli.printing.tables import TableOptions, TablePrinter
    from orchestra.objects.network.dns_service import is_served_by_nodes

    # Orchestra's built-in kube-dns Service and its Ingress proxy are left out, since they are not the user's
    # applications.
    services = [each for each in (await client.list(SERVICE)).items if not is_served_by_nodes(each)]
    for kind in (NODE, POD, SERVICE):
        found = services if kind is SERVICE else (await client.list(kind)).items
        found = [each for each in found if not _belongs_to_ingress_proxy(each)]
        if found:
            options = TableOptions(wide=kind is not NODE, with_namespace=False)
            print("\n" + TablePrinter(kind, options).text(found, time.time_ns()), end="")
    print()
    # Cluster IPs are reachable from this machine only if the cluster runs as root and has a pod network.
    has_cluster_ips = not os.geteuid() and not await pod_network_obstacle(client)
    for service in services:
        nodes = [cluster.address(name) for name in await serving_nodes(client, cluster, service)]
        for line in _service_url_lines(service, nodes, port_lines, has_cluster_ips=has_cluster_ips):
            print(line)


def print_instructions(cluster: ClusterRecord, url_lines: Sequence[str]) -> None:
    """Prints the rest of the summary: `url_lines`, and how to point commands at the cluster."""
    first_server = cluster.server.partition(",")[0]
    instructions = how_to_reach(cluster.server, cluster.data_dir, os.environ, is_detached=cluster.is_detached)
    print("\n".join([*url_lines, *instructions]))
    # Without --server, the command below would use the configured server, or else the default address.
    needs_server_flag = resolve_settings().is_server_configured or first_server != DEFAULT_SERVER
    flag = f" --server={first_server}" if needs_server_flag else ""
    print(f"for kubectl, helm and k9s: {own_command()} config kubeconfig{flag}", flush=True)


def _service_url_lines(
    service: core.Service, nodes: Sequence[str], port_lines: _PortLines, *, has_cluster_ips: bool
) -> Iterator[str]:
    """Yields a line with URLs for each port of a Service that this machine can reach.

    `nodes` are the IP addresses of the nodes that answer on its node ports: all nodes, unless its
    externalTrafficPolicy is Local.
    """
    name = service.metadata.name
    spec = service.spec
    if (service.metadata.namespace, name) == ("default", "kubernetes"):
        return
    if publishes_ports(service):
        condition = ports_condition(service)
        if condition is not None and condition.status != "True":
            yield f"{name} does not answer at all its ports: {condition.message}"
        else:
            yield from port_lines(service)
        return
    for port in spec.ports:
        endpoints = [(node, port.nodePort) for node in nodes if port.nodePort]
        if has_cluster_ips:
            endpoints += [(each.ip, port.port) for each in service.status.loadBalancer.ingress if each.ip]
            if not endpoints and spec.clusterIP not in ("", "None"):
                endpoints = [(spec.clusterIP, port.port)]
        if endpoints:
            urls = [f"{guessed_scheme(port)}://{host_port(*each)}" for each in endpoints]
            yield f"{name} answers at  " + "  ".join(urls)


def _belongs_to_ingress_proxy(obj: ApiObject) -> bool:
    """Whether an object belongs to the built-in proxy that serves Ingresses, or to its relay.

    On a node that runs without root, the proxy cannot listen on the host's ports. A second pod, the relay,
    listens on them and forwards the connections to the proxy.
    """
    return bool(obj.metadata.namespace == "kube-system" and obj.metadata.name.startswith((PROXY, RELAY)))


def how_to_reach(
    server: str, data_dir: Path, environment: Mapping[str, str], *, is_detached: bool = False
) -> list[str]:
    """Returns the lines that explain how other terminals can reach the cluster at `server`.

    They include a warning if commands would go to another cluster. `up` never changes the user's current
    context, because commands in other terminals would then go to a different cluster without notice.
    """
    # The server and the namespace that a command without flags would use.
    settings = resolve_settings(environment=environment)
    lines = []
    context = load_config(environment).current
    separate_config = shlex.quote(str(data_dir / "config.yaml"))
    variables = f"ORCHESTRA_SERVER={server}"
    if context:
        # A separate configuration file keeps commands from using that context's credentials and namespace.
        variables += f" ORCHESTRA_CONFIG={separate_config}"
    # A command needs only one of the masters' addresses.
    is_reached = not set(settings.server.split(",")).isdisjoint(server.split(","))
    is_elsewhere = not is_reached and settings.is_server_configured
    if is_elsewhere:
        source = "$ORCHESTRA_SERVER" if environment.get("ORCHESTRA_SERVER") else f'the context "{context}"'
        lines.append(f"warning: commands go to ANOTHER cluster, {settings.server}, because {source} says so")
    if settings.server != server or settings.namespace != DEFAULT_NAMESPACE:
        where = "" if is_detached else " in another terminal"
        lines.append(f"to reach this cluster{where}: export {variables}")
    # With these flags, the suggested command reaches this cluster even without the variables.
    flags = (
        f" --server={server} -n {DEFAULT_NAMESPACE}"
        if not is_reached and (is_elsewhere or is_detached)
        else ""
    )
    command = own_command()
    if is_detached:
        lines.append(f"the cluster runs in the background; to see how it is doing: {command} status{flags}")
        return [*lines, f"to stop it, and keep its objects and volumes: {down_command(data_dir)}"]
    return [*lines, f"the cluster runs until Ctrl-C; in another terminal: {command} get pods -w{flags}"]
