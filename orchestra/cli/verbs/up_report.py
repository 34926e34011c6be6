"""What `orchestra up` prints once its cluster runs: the objects, and how to reach them."""

import os
import shlex
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.cli.config import DEFAULT_NAMESPACE, settle
from orchestra.cli.dashboard import sign_in_link
from orchestra.cli.verbs.service_addresses import address_lines
from orchestra.client.contexts import load_config
from orchestra.client.credentials import DEFAULT_SERVER
from orchestra.client.waiting.readiness import pod_network_obstacle
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import serving_nodes
from orchestra.objects.kinds import NODE, POD, SERVICE, ApiObject
from orchestra.objects.pods.static_pods import PROXY, RELAY

if TYPE_CHECKING:
    from orchestra.client import Client


async def print_state(client: "Client", cluster: LocalCluster, by_name: Sequence[str]) -> None:
    """Prints the tables and the addresses. `by_name` has the lines about addresses with host names."""
    from orchestra.cli.printing.tables import TableOptions, TablePrinter
    from orchestra.objects.network.dns_service import is_served_by_nodes

    # The cluster's own DNS and proxy are none of the user's applications.
    services = [each for each in (await client.list(SERVICE)).items if not is_served_by_nodes(each)]
    for kind in (NODE, POD, SERVICE):
        found = services if kind is SERVICE else (await client.list(kind)).items
        found = [each for each in found if not _is_of_proxy(each)]
        if found:
            options = TableOptions(wide=kind is not NODE, with_namespace=False)
            print("\n" + TablePrinter(kind, options).text(found, time.time_ns()), end="")
    print()
    # An ordinary user's pod network is apart from the machine's.
    has_cluster_ips = not os.geteuid() and not await pod_network_obstacle(client)
    for service in services:
        nodes = [cluster.address(name) for name in await serving_nodes(client, cluster, service)]
        for line in address_lines(service, nodes, has_cluster_ips=has_cluster_ips):
            print(line)
    first = cluster.server.partition(",")[0]
    link = sign_in_link(f"http://{first}/dashboard/", (await client.create_session()).code)
    reach = how_to_reach(cluster.server, cluster.data_dir, os.environ)
    print("\n".join([*by_name, f"to see it in a browser: {link}", *reach]))
    # It names the server unless no context or variable can lead elsewhere.
    flag = f" --server={first}" * (settle().server_named or first != DEFAULT_SERVER)
    print(f"for kubectl, helm and k9s: orchestra config kubeconfig{flag}", flush=True)


def _is_of_proxy(obj: ApiObject) -> bool:
    return bool(obj.metadata.namespace == "kube-system" and obj.metadata.name.startswith((PROXY, RELAY)))


def how_to_reach(server: str, data_dir: Path, environment: Mapping[str, str]) -> list[str]:
    """The last lines of `up`: how commands reach the masters at `server`, and where they go otherwise.

    The current context stays, since terminals that work on its cluster would change clusters unnoticed, and
    again at Ctrl-C.
    """
    settings = settle(environment=environment)
    lines = []
    # Without its context, a command has neither the credentials nor the namespace of the other cluster.
    context = load_config(environment).current
    own_config = shlex.quote(str(data_dir / "config.yaml"))
    variables = f"ORCHESTRA_SERVER={server}" + f" ORCHESTRA_CONFIG={own_config}" * bool(context)
    is_elsewhere = settings.server != server and settings.server_named
    if is_elsewhere:
        source = "$ORCHESTRA_SERVER" if environment.get("ORCHESTRA_SERVER") else f'the context "{context}"'
        lines.append(f"warning: commands go to ANOTHER cluster, {settings.server}, because {source} says so")
    if settings.server != server or settings.namespace != DEFAULT_NAMESPACE:
        lines.append(f"to reach this cluster in another terminal: export {variables}")
    # This command is safe to copy by itself.
    flags = f" --server={server} -n {DEFAULT_NAMESPACE}" * is_elsewhere
    return [*lines, f"the cluster runs until Ctrl-C; in another terminal: orchestra get pods -w{flags}"]
