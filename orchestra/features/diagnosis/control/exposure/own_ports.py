"""The openings of Orchestra itself, and those of the ranges of pods and cluster IPs. It is pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from orchestra.base.addresses import HEALTH_PORT, host_and_port
from orchestra.features.diagnosis.control.exposure.hosts import CREDENTIALS
from orchestra.features.diagnosis.control.exposure.ports import BY_HOST_NAME
from orchestra.features.diagnosis.control.exposure.reach import NodeClass, Nodes, Reach, is_on_loopback
from orchestra.objects.components import MASTER_COMPONENTS, Component
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.nodes import NodePlace, PublicAddress
from orchestra.objects.exposure.verdicts import Default, Exposure, Verdict
from orchestra.objects.network.ranges import Network
from orchestra.objects.network.sites import MESH_PORT, is_dns_name, is_public
from orchestra.objects.network.vpn import VPN_PORT
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import insight_v1_pb2 as pb

_KEY: Final = "a WireGuard key"
# Nodes by the port at which they listen.
NodesByPort = Mapping[int, Collection[str]]


class Listeners(NamedTuple):
    """Where the cluster's own programs listen."""

    masters: Collection[api.ClusterMember]
    proxies: NodesByPort
    kubelets: NodesByPort
    image_servers: NodesByPort
    mesh_members: Collection[str]
    # The VPN's gateway and its relay, if it has clients.
    vpn_gateways: Collection[str]
    # The components whose metrics a monitoring stack has asked for.
    monitored: Collection[Component]


def own_openings(listeners: Listeners, nodes: Nodes) -> Iterator[pb.Opening]:
    def opening(name: str, port: int, sign_in: str, protocol: str = "TCP") -> pb.Opening:
        return pb.Opening(type=pb.Opening.PORT, object=name, protocol=protocol, ports=[port], sign_in=sign_in)

    def everywhere(names: Iterable[str]) -> Reach:
        return Reach(nodes).add(nodes.select(sorted(names)), Exposure(), Default.ALWAYS)

    for (name, port), masters in _master_ports(listeners).items():
        reach = Reach(nodes)
        for master, host in masters:
            reach.add_class(_class_of_master(master, host, nodes), [master], Verdict.PUBLIC)
        yield reach.fill(opening(name, port, "" if name == "metrics of etcd" else CREDENTIALS))
    for name, by_port, sign_in in (
        ("proxy", listeners.proxies, BY_HOST_NAME),
        ("kubelet API", listeners.kubelets, CREDENTIALS),
        ("image server", listeners.image_servers, CREDENTIALS),
    ):
        for port, names in sorted(by_port.items()):
            yield everywhere(names).fill(opening(name, port, sign_in))
    for name, port, names in (
        ("mesh", MESH_PORT, listeners.mesh_members),
        ("VPN", VPN_PORT, listeners.vpn_gateways),
    ):
        if names:
            yield everywhere(names).fill(opening(name, port, _KEY, "UDP"))
    of_agents = {
        f"metrics of {it.name}": it.port for it in listeners.monitored if it not in MASTER_COMPONENTS
    }
    for name, port in {"health checks": HEALTH_PORT, **of_agents}.items():
        yield Reach(nodes).add(nodes.all, Exposure(), defaults.of_agent_port).fill(opening(name, port, ""))


def _master_ports(listeners: Listeners) -> dict[tuple[str, int], list[tuple[str, str]]]:
    """Returns the name and the host of each master, by the name and the number of a port."""
    found: dict[tuple[str, int], list[tuple[str, str]]] = {}
    for member in listeners.masters:
        addresses = [("API", member.api_address), ("etcd API", member.etcd_address)]
        addresses += (("replication", each) for each in member.peer_addresses)
        ports = [
            (name, *host_and_port(text)) for name, text in addresses if text.rpartition(":")[2].isdecimal()
        ]
        monitored = (each for each in listeners.monitored if each in MASTER_COMPONENTS)
        ports += [
            (f"metrics of {each.name}", host, each.port) for each in monitored for _, host, _ in ports[:1]
        ]
        for name, host, port in ports:
            found.setdefault((name, port), []).append((member.name or member.id, host))
    return found


def _class_of_master(name: str, host: str, nodes: Nodes) -> NodeClass:
    """Returns the class of a master's machine, which need not be a node."""
    node = nodes.classes.get(nodes.names_by_address.get(host, name))
    is_local = is_on_loopback(host)
    if node is not None and not is_local:
        return node
    may_be_public = is_public(host) or (is_dns_name(host) and defaults.of_host(host) is Default.IN_SCOPE)
    place = NodePlace(public_address=PublicAddress.OWN if may_be_public else PublicAddress.NONE)
    return NodeClass(place, enforces=False, is_local=is_local)


def network_openings(name: str, networks: Iterable[Network], nodes: Nodes) -> Iterator[pb.Opening]:
    """Yields an opening for each range of pods, or of cluster IPs."""
    routed = [str(each) for each in nodes.policy.routed_networks] if nodes.policy else []
    for network in networks:
        opening = pb.Opening(type=pb.Opening.NETWORK, object=name)
        Reach(nodes).add(nodes.all, Exposure(), Default.NEVER).fill(opening)
        opening.address = str(network)
        if opening.public_at:
            opening.reach = pb.Opening.FORWARDED
            opening.reach_text = f"any neighbour of {abbreviate_names(opening.public_at)} that adds a route"
        elif routed:
            opening.reach = pb.Opening.PRIVATE
            opening.reach_text = f"the cluster, its VPN and {abbreviate_names(routed)}"
        else:
            opening.reach = pb.Opening.CLUSTER
            opening.reach_text = "the cluster and its VPN"
        yield opening
