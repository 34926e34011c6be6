"""Decides whether the cluster's encryption may change. It does no I/O."""

from collections.abc import Sequence
from itertools import combinations

from orchestra.features.mesh.control.findings import some
from orchestra.features.mesh.control.placement import Location, is_same_lan, location_of, site_of
from orchestra.objects.network import sites
from orchestra.objects.pods.isolation import IDS_LABEL, RUNTIME_LABEL
from orchestra.pb import core
from orchestra.pb import sites_v1_pb2 as pb

_FORCE = "--force changes the setting anyway"


def refusal(wanted: str, nodes: Sequence[core.Node], stored: pb.StoredMesh, *, is_forced: bool) -> str:
    """Returns why the encryption cannot be set to `wanted`, or "" if it can."""
    if wanted == sites.OFF:
        why = "" if is_forced else _why_mesh_is_needed(stored)
        return f"without the mesh, {why}. {_FORCE}" if why else ""
    if is_forced or (wanted == sites.SITES and len(set(filter(None, map(site_of, nodes)))) <= 1):
        return ""
    why = why_no_mesh(nodes) or _cannot_run_wireguard(nodes)
    return f"{why}. {_FORCE}" if why else ""


def why_no_mesh(nodes: Sequence[core.Node]) -> str:
    """Returns why these nodes cannot form a mesh, or ""."""
    if len(nodes) > sites.MESH_MEMBERS_MAX:
        return f"the mesh is limited to {sites.MESH_MEMBERS_MAX} nodes, and the cluster has {len(nodes)}"
    return ""


def real_nodes(nodes: Sequence[core.Node]) -> list[core.Node]:
    """Leaves out the simulated nodes, which have no traffic."""
    return [each for each in nodes if each.metadata.labels.get(RUNTIME_LABEL, "simulated") != "simulated"]


def _cannot_run_wireguard(nodes: Sequence[core.Node]) -> str:
    real = real_nodes(nodes)
    # Only an agent that does not run as root sets IDS_LABEL.
    rootless = [each.metadata.name for each in real if IDS_LABEL in each.metadata.labels]
    if rootless:
        return (
            f"WireGuard needs an agent that runs as root, so the other nodes could not reach {some(rootless)}"
        )
    # By the kernel's boot ID and the address, which together identify a network namespace: its first node.
    first_nodes: dict[tuple[str, str], str] = {}
    for node in real:
        name = node.metadata.name
        machine = node.status.nodeInfo.bootID, location_of(node).interface
        if all(machine) and first_nodes.setdefault(machine, name) != name:
            return (
                f"{first_nodes[machine]} and {name} run on one machine, where only one of them can have "
                f"WireGuard's UDP port {sites.MESH_PORT}"
            )
    return ""


def _why_mesh_is_needed(stored: pb.StoredMesh) -> str:
    """Returns what would break without the mesh, or "" if the nodes seem to reach each other directly."""
    if cut_off := [
        each.member.name for each in stored.members if each.connects_through_mesh or each.is_invited
    ]:
        return f"{some(cut_off)} could not reach the masters"
    if overlapping := [each.member.name for each in stored.members if each.member.uses_mesh_address]:
        return f"the addresses of {some(overlapping)} would be ambiguous, because their networks overlap"
    by_site = {each.member.site: Location.decode(each.uplink) for each in stored.members}
    for (site, first), (other_site, second) in combinations(sorted(by_site.items()), 2):
        has_private_address = any(each.address and sites.is_private(each.address) for each in (first, second))
        is_routed = is_same_lan(first, second) or "" != first.masters == second.masters
        if has_private_address and not is_routed:
            return (
                f'the nodes of the sites "{site}" and "{other_site}" could not reach each other through NAT'
            )
    return ""
