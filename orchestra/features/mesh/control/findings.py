"""Explains what is wrong with a cluster's sites and its mesh, with the remedy for each problem.

It does no I/O. Each agent knows only its own end of a path, so this module combines the reports of both ends.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address, ip_network
from itertools import islice
from typing import Final

from orchestra.features.mesh.control.members import is_on_master
from orchestra.features.mesh.control.placement import Location, valid_endpoint
from orchestra.objects.network import sites
from orchestra.objects.nodes import AGENT_LABELS
from orchestra.pb import core
from orchestra.pb import mesh_v1_pb2 as mesh
from orchestra.pb import sites_v1_pb2 as pb

# The reason of a problem about the broken paths to a node that is not connected to the masters either.
MEMBER_OFFLINE: Final = "MemberOffline"
_FINDINGS_MAX: Final = 50
_NAMES_MAX: Final = 3


def some(names: Iterable[str]) -> str:
    """Lists the first few names, such as "a, b, c and 4 more"."""
    ordered = sorted(names)
    if len(ordered) > _NAMES_MAX:
        return f"{', '.join(ordered[:_NAMES_MAX])} and {len(ordered) - _NAMES_MAX} more"
    return " and ".join(filter(None, (", ".join(ordered[:-1]), *ordered[-1:])))


def mesh_findings(
    status: pb.MeshStatus, locations: Mapping[str, Location], masters: Collection[str]
) -> list[pb.Finding]:
    """Returns the problems, the failures first.

    `locations` has the evidence about each member, and `masters` the IP addresses that the masters advertise.
    """
    if status.encryption == sites.OFF and len(status.sites) > 1:
        message = f"the nodes are at several sites ({some(status.sites)}), and their traffic is not encrypted"
        advice = (
            "run `orchestra mesh encrypt sites`; if the nodes share a private network, give them the same "
            f"label {sites.SITE_LABEL}"
        )
        return [pb.Finding(reason="NotEncrypted", message=message, advice=advice)]
    found = [
        *_member_findings(status, locations),
        *islice(_path_findings(status, locations), _FINDINGS_MAX),
        *_master_findings([each.member for each in status.members], locations, masters),
        *_reachability_findings(status, locations),
    ]
    return sorted(found, key=lambda each: not each.is_failure)[:_FINDINGS_MAX]


def outsider_findings(nodes: Sequence[core.Node], member_count: int) -> list[pb.Finding]:
    """Reports the nodes that are no members, although the cluster needs a mesh."""
    # Only the Node of an agent has AGENT_LABELS.
    names = [each.metadata.name for each in nodes if AGENT_LABELS in each.metadata.annotations]
    if not names:
        return []
    is_full = member_count >= sites.MESH_MEMBERS_MAX
    advice = "a node joins when its agent connects; delete the Node of a revoked machine"
    if is_full:
        advice = f"the mesh is limited to {sites.MESH_MEMBERS_MAX} members: remove nodes, or use one site"
    message = f"not in the mesh, and so cut off from encrypted traffic: {some(names)}"
    return [
        pb.Finding(reason="NotMember", message=message, advice=advice, is_failure=is_full, node=min(names))
    ]


def _member_findings(status: pb.MeshStatus, locations: Mapping[str, Location]) -> Iterator[pb.Finding]:
    for each in status.members:
        name = each.member.name
        network = locations[name].network
        if network is not None and network.overlaps(ip_network(status.cidr)):
            yield pb.Finding(
                reason="RangeOverlaps",
                message=f"the network {network} of {name} overlaps the mesh's range {status.cidr}",
                advice="give that network another range, or turn the encryption off and change the "
                "annotation orchestra.dev/mesh-cidr with `orchestra edit servicecidr kubernetes`",
                node=name,
            )
        if each.state.error:
            yield pb.Finding(
                reason="NoWireGuard",
                message=f"node {name} cannot run WireGuard: {each.state.error}",
                advice=f"run `sudo orchestra doctor` on {name}",
                is_failure=True,
                node=name,
            )
        elif each.presence == pb.MemberStatus.ANSWERED and not each.member.HasField("keys"):
            yield pb.Finding(
                reason="NoKey",
                message=f"node {name} has reported no WireGuard key, or the key of another node",
                advice="if its data directory is a copy, delete its folder `mesh` and restart the agent",
                is_failure=True,
                node=name,
            )
        elif each.presence == pb.MemberStatus.SILENT:
            yield pb.Finding(
                reason="NoAnswer",
                message=f"node {name} has not reported its paths in time",
                advice=f"try again, or see the log of the agent on {name}",
                node=name,
            )


def _path_findings(status: pb.MeshStatus, locations: Mapping[str, Location]) -> Iterator[pb.Finding]:
    """Reports the broken paths that carry pods, with one finding for each pair of sites."""
    # The paths to an invited machine cannot work yet, and one without WireGuard has a finding of its own.
    usable = [
        each
        for each in status.members
        if each.presence != pb.MemberStatus.INVITED and not each.state.error and each.member.HasField("keys")
    ]
    members = {each.member.name: each.member for each in usable}
    offline = {each.member.name for each in usable if each.presence == pb.MemberStatus.DISCONNECTED}
    # By a sorted pair of sites, and whether one end is offline: the broken pairs of members, each with the
    # problem that an agent reports.
    broken: dict[tuple[str, str, bool], dict[tuple[str, str], str]] = {}
    # The members with a direct path to another site, which shows that their UDP port works.
    working: set[str] = set()
    for each in usable:
        name = each.member.name
        for path in each.state.paths:
            if path.member not in members:
                continue
            first_site, second_site = sorted((each.member.site, members[path.member].site))
            if path.kind == mesh.Path.KIND_NONE and path.carries_pods:
                pair = min(name, path.member), max(name, path.member)
                problems = broken.setdefault((first_site, second_site, path.member in offline), {})
                problems[pair] = problems.get(pair) or path.problem
            elif path.kind in (mesh.Path.KIND_DIRECT, mesh.Path.KIND_NAT) and first_site != second_site:
                working.add(name)
    connected_sites = {members[name].site for name in working}
    for (first_site, second_site, is_offline), problems in sorted(broken.items()):
        pair = min(problems)
        names = {name for each in problems for name in each}
        reason = "PathDown"
        message = f"no path between {pair[0]} and {pair[1]}"
        if len(problems) > 1:
            message += f" ({len(problems)} paths are down)"
        if first_site != second_site and not {first_site, second_site} <= connected_sites:
            reason = "SiteUnreachable"
            message = f'the sites "{first_site}" and "{second_site}" cannot reach each other: {message}'
        advice = _port_advice([members[name] for name in sorted(names)], locations, working)
        if is_offline:
            reason = MEMBER_OFFLINE
            message += f"; not connected to the masters either: {some(names & offline)}"
            advice = f"check that the machine and its agent run. If they do, {advice}"
        elif problems[pair].startswith(sites.POD_TRAFFIC_LOST):
            cause, _, advice = problems[pair].partition(": ")
            message += f": {cause}"
        elif problems[pair] and f"port {sites.MESH_PORT}" not in problems[pair]:
            # An agent's advice about the port is left out, because the agent knows only its own end.
            message += f": {problems[pair]}"
        yield pb.Finding(reason=reason, message=message, advice=advice, is_failure=True, node=pair[0])


def _fixed_endpoint(location: Location) -> str:
    """Returns the IP:PORT at which a machine can accept packets from everywhere, or "" if none is known."""
    address = location.address
    if location.endpoint:
        return location.endpoint
    if address is not None and not sites.is_private(address):
        return valid_endpoint(str(address))
    # A machine that has a master's public address, such as a cloud VM behind 1:1 NAT.
    return valid_endpoint(location.public) if location.public == location.masters else ""


def _port_advice(
    ends: Sequence[mesh.Member], locations: Mapping[str, Location], working: Collection[str] = ()
) -> str:
    """Names the port to open, given the members at the ends of some broken paths.

    `working` names the members that have a direct path to some other site.
    """
    if len({each.site for each in ends}) == 1:
        return f"allow UDP port {sites.MESH_PORT} in the firewalls of {some(each.name for each in ends)}"
    for member in ends:
        if endpoint := _fixed_endpoint(locations[member.name]):
            host, _, port = endpoint.rpartition(":")
            target = f"UDP port {port} at {host} ({member.name})"
            others = some(each.name for each in ends if each.site != member.site)
            if member.name in working:
                return f"allow packets from {others} to {target}, which other nodes reach"
            return (
                f"allow incoming {target}, also in its provider's firewall or its router, and allow outgoing "
                f"UDP from {others}"
            )
    # A machine on a master's site accepts TCP from outside, so it is the most likely to accept UDP too.
    member = next((each for each in ends if locations[each.name].masters), ends[0])
    return (
        f'forward UDP port {sites.MESH_PORT} from the public address of the site "{member.site}" to '
        f"{member.local_address} ({member.name}), and give its agent that address with --public-address; "
        "or add a node with a public address, which relays"
    )


def _master_findings(
    members: Sequence[mesh.Member], locations: Mapping[str, Location], masters: Collection[str]
) -> Iterator[pb.Finding]:
    """Reports the masters whose private addresses some sites cannot use."""
    master_sites = {each.site for each in members if locations[each.name].masters}
    remote = [each for each in members if each.site not in master_sites]
    mesh_addresses = {each.address for each in members}
    for master in sorted(masters):
        address = ip_address(master)
        if not sites.is_private(address) or address.is_loopback or master in mesh_addresses:
            continue
        overlapping = [
            each.name
            for each in members
            if each.uses_mesh_address
            and each.site not in master_sites
            and address in (locations[each.name].network or ())
        ]
        if overlapping:
            own = next(
                (each for each in members if each.local_address == master and each.site in master_sites), None
            )
            target = "the mesh address of the node on its machine" if own is None else own.address
            yield pb.Finding(
                reason="MasterAddressOverlaps",
                message=f"the master's address {master} also lies in the local network of "
                f"{some(overlapping)}, at another site, from where it cannot be reached",
                advice=f"make that master listen on and advertise {target}, or renumber one of the networks",
                node=overlapping[0],
            )
        elif remote and not any(is_on_master(each, {master}) for each in members):
            yield pb.Finding(
                reason="MasterWithoutAgent",
                message=f"the master at the private address {master} has no agent on its machine, so "
                f"{some(each.name for each in remote)} cannot reach it through the mesh",
                advice="run an agent on that machine; `orchestra cordon` keeps pods off it",
            )


def _reachability_findings(status: pb.MeshStatus, locations: Mapping[str, Location]) -> Iterator[pb.Finding]:
    """Warns if all sites are behind NAT. A change of one site's public address may then cut it off."""
    members = [each.member for each in status.members]
    if len({each.site for each in members}) < 2 or any(map(_fixed_endpoint, locations.values())):
        return
    kinds = {path.kind for each in status.members for path in each.state.paths if path.carries_pods}
    if mesh.Path.KIND_NAT in kinds:
        yield pb.Finding(
            reason="NoPublicMember",
            message="no site has a member that is reachable from outside, so a path may not recover when a "
            "public address changes",
            advice=_port_advice(members, locations),
        )
