"""Describes a node's paths through the mesh for `orchestra mesh status`, `doctor` and the dashboard."""

from typing import Final

from orchestra.objects.network.sites import MESH_PORT, is_private
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.network.mesh.members import MeshPlan, Peer
from orchestra_agent.network.mesh.paths import PathFinder, Route

# A relay can report any number, and the sum must fit into `Path.latency_us`.
_LATENCY_US_MAX: Final = 60_000_000


def describe_paths(finder: PathFinder, has_public_address: bool) -> list[pb.Path]:
    """Returns the path to each peer. `has_public_address` means that the agent has --public-address."""
    is_public = has_public_address or not is_private(finder.plan.local_address)
    return [_describe(finder, route, is_public) for route in finder.routes.values()]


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
        path.latency_us = round(relay.latency * 1e6) + min(second_part.latency_us, _LATENCY_US_MAX)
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
