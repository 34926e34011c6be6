"""Describes a node's paths through the mesh for `orchestra mesh status`, `doctor` and the dashboard."""

from collections.abc import Collection
from ipaddress import IPv4Address

from orchestra.objects.network.sites import MESH_PORT, POD_TRAFFIC_LOST, is_private
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh.members import MeshPlan, Peer
from orchestra_agent.features.mesh.paths import PathFinder, Route


def describe_paths(
    finder: PathFinder, has_public_address: bool, silent: Collection[str] = ()
) -> list[pb.Path]:
    """Returns the path to each peer.

    `has_public_address` means that the agent has --public-address. `silent` names the peers whose pod
    addresses do not reply. Their paths are down, whatever the tunnels show.
    """
    is_public = has_public_address or not is_private(finder.plan.local_address)
    paths = [_describe(finder, route, is_public) for route in finder.routes.values()]
    return [_without_pod_traffic(path) if path.kind and path.member in silent else path for path in paths]


def _without_pod_traffic(path: pb.Path) -> pb.Path:
    if path.relay:
        relays = " and ".join(filter(None, (path.relay, path.second_relay)))
        problem = (
            f"{POD_TRAFFIC_LOST} through {relays}: check that the nodes on this path run the same version, "
            "and that no firewall there drops forwarded packets"
        )
    else:
        problem = (
            f"{POD_TRAFFIC_LOST}, although the tunnel works: run `sudo orchestra doctor` on both nodes, and "
            "look for firewall rules or routes that cover the pods' addresses"
        )
    return pb.Path(member=path.member, carries_pods=path.carries_pods, problem=problem)


def _describe(finder: PathFinder, route: Route, is_public: bool) -> pb.Path:
    tunnel = route.tunnel
    path = pb.Path(member=tunnel.peer.name, carries_pods=tunnel.peer.carries_pods)
    endpoint = tunnel.state.endpoint
    if tunnel.is_up and endpoint is not None:
        path.latency_us = round(tunnel.latency * 1e6)
        path.endpoint = str(endpoint)
        if tunnel.peer.is_same_site or is_private(endpoint.ip):
            path.kind = pb.Path.KIND_LAN
        elif endpoint.ip == tunnel.peer.local_address and not is_private(finder.plan.local_address):
            path.kind = pb.Path.KIND_DIRECT
        else:
            path.kind = pb.Path.KIND_NAT
    elif route.offer is not None and route.offer.relay in finder.routes:
        relay = finder.routes[route.offer.relay].tunnel
        second_part = relay.neighbours.get(int(tunnel.peer.address), pb.Neighbour())
        path.kind = pb.Path.KIND_RELAYED
        path.relay = relay.peer.name
        if (second_relay := finder.routes.get(IPv4Address(second_part.relay))) is not None:
            path.second_relay = second_relay.tunnel.peer.name
        path.latency_us = route.offer.latency_us
    else:
        path.problem = _problem(finder.plan, tunnel.peer, is_public)
    return path


def _problem(plan: MeshPlan, peer: Peer, is_public: bool) -> str:
    """Returns the likely reason why no path works, and its remedy."""
    if not peer.current_key:
        return f"{peer.name} has not reported its WireGuard key: check that its agent runs as root"
    port = f"UDP port {MESH_PORT}"
    if peer.is_same_site:
        return f"{peer.name} does not answer at {peer.local_address}: if it runs, open {port} in its firewall"
    if peer.local_address is not None and not is_private(peer.local_address):
        return (
            f"{peer.name} does not answer at {peer.local_address}: if it runs, open {port} in its firewall, "
            f"and allow outgoing UDP from {plan.name}"
        )
    if is_public:
        return (
            f"nothing arrives from {peer.name}: if it runs, open {port} in the firewall of {plan.name}, "
            f"and allow outgoing UDP from {peer.name}"
        )
    return (
        f"{peer.name} does not answer, and no other node reaches both it and {plan.name}: if it runs, open "
        f"{port} on a node with a public address, or forward that port on the router of one of them"
    )
