"""Chooses and validates the VPN's gateway: its node, the endpoint that clients dial, and the clients' range.

It does no I/O.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Network, ip_address, ip_network
from typing import Final

from orchestra.base.addresses import host_port
from orchestra.base.errors import BadRequest, PreconditionFailed
from orchestra.control.home.nodes import away_nodes
from orchestra.features.mesh.control.placement import location_of, site_of
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.objects import names
from orchestra.objects.network import vpn
from orchestra.objects.network.ranges import ClusterRanges
from orchestra.objects.network.sites import is_dns_name, is_private
from orchestra.objects.nodes import is_marked_as_master
from orchestra.objects.pods.isolation import IDS_LABEL
from orchestra.objects.pods.network import gives_pods_addresses
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import core
from orchestra.pb import vpn_v1_pb2 as pb

# The ranges for the clients, of which the first one is used that the cluster leaves free.
_DEFAULT_CIDRS: Final = ("10.94.0.0/22", "172.31.252.0/22", "100.127.252.0/22")
_PREFIX_LENGTHS: Final = range(20, 30)
# The default range of the mesh between sites, which a cluster may begin to use at any time.
DEFAULT_MESH_CIDR: Final = ip_network("10.95.0.0/16")


def _addresses(node: core.Node) -> list[Ip]:
    """Returns a node's IP addresses, with IPv4 first because more clients have it."""
    texts = (each.address for each in node.status.addresses if each.type in ("ExternalIP", "InternalIP"))
    return sorted((ip_address(each) for each in texts if not ip_problem(each)), key=lambda ip: ip.version)


def public_address(node: core.Node) -> str:
    """Returns the node's public IPv4 address, its public DNS name, its public IPv6 address, or ""."""
    public = [ip for ip in _addresses(node) if not is_private(ip)]
    if public and public[0].version == 4:
        return str(public[0])
    dns_names = (each.address for each in node.status.addresses if each.type == "ExternalDNS")
    return next(filter(is_dns_name, dns_names), str(public[0]) if public else "")


def _rank(node: core.Node, site_sizes: Counter[str]) -> tuple[int, ...]:
    """Returns a sort key that puts first the node that most clients are likely to reach."""
    host = public_address(node)
    if not host:
        return (3,)
    is_given = any(each.address == host and each.type != "InternalIP" for each in node.status.addresses)
    if is_dns_name(host):
        return (1,)
    if ":" not in host:
        # A given address may be that of a router, which forwards only the port of the mesh.
        return 0, is_given
    # Every machine on a home network has a public IPv6 address, but the router's firewall blocks it. Such a
    # machine has neighbours and IPv4 behind NAT, and the other sites do not dial a master on it.
    location = location_of(node)
    is_behind_nat = any(map(is_private, _addresses(node)))
    return (
        2,
        not is_given,
        is_behind_nat,
        bool(location.router),
        site_sizes[site_of(node)],
        location.masters != host,
    )


def _suitable(nodes: Sequence[core.Node]) -> list[core.Node]:
    """Returns the nodes that can be the gateway or its relay, with the easiest to reach first."""
    suitable = [
        node
        for node in nodes
        if any((each.type, each.status) == ("Ready", "True") for each in node.status.conditions)
        and gives_pods_addresses(node)
        # Only an agent that does not run as root sets this label.
        and IDS_LABEL not in node.metadata.labels
    ]
    site_sizes = Counter(map(site_of, nodes))
    return sorted(suitable, key=lambda node: (_rank(node, site_sizes), node.metadata.name))


def _without_keys(nodes: Sequence[core.Node]) -> set[str]:
    """Returns the nodes that get no keys of private names."""
    return away_nodes(nodes).keys() - {node.metadata.name for node in nodes if is_marked_as_master(node)}


def relay_for(gateway: str, nodes: Sequence[core.Node]) -> str:
    """Returns the public node through which clients reach a gateway at home, or "" if they dial that."""
    without_keys = _without_keys(nodes)
    for node in _suitable(nodes)[:1]:
        host = public_address(node)
        # The packets keep their IP family in the pod network.
        has_family = any((":" in cidr) == (":" in host) for cidr in node.spec.podCIDRs)
        if host and has_family and node.metadata.name in without_keys and gateway not in without_keys:
            return node.metadata.name
    return ""


def default_node(nodes: Sequence[core.Node]) -> str:
    """Returns the ready node that suits best as the gateway. Raises: PreconditionFailed."""
    suitable = [node.metadata.name for node in _suitable(nodes)]
    if not suitable:
        raise PreconditionFailed(
            "the VPN needs a ready node that has a pod network and whose agent runs as root: "
            "see `orchestra get nodes`"
        )
    without_keys = _without_keys(nodes)
    with_keys = next((name for name in suitable if name not in without_keys), "")
    return with_keys if with_keys and relay_for(with_keys, nodes) else suitable[0]


def parse_endpoint(text: str) -> str:
    """Turns HOST or HOST:PORT into HOST:PORT. Raises: BadRequest."""
    host = text
    port = str(vpn.VPN_PORT)
    if ip_problem(text) and ":" in text and not text.endswith("]"):
        host, _, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    host = host.lower()
    # A name whose last label is a number is a mistyped IP address.
    is_name = not names.dns_subdomain(host) and not host.rpartition(".")[2].isdecimal()
    is_port = port.isascii() and port.isdecimal() and len(port) <= 5 and not names.port_number(int(port))
    if not is_port or not (is_name or not ip_problem(host)):
        raise BadRequest(f"the endpoint must be HOST or HOST:PORT, with a name or an IP address: {text!r}")
    return host_port(host, int(port))


def _conflict(cidr: IPv4Network, cluster: Sequence[IpNetwork], nodes: Iterable[core.Node]) -> str:
    for each in cluster:
        if each.version == 4 and cidr.overlaps(each):
            return f"the cluster's range {each}"
    for node in nodes:
        if any(ip in cidr for ip in _addresses(node)):
            return f"the address of the node {node.metadata.name}"
    return ""


def choose_cidr(wanted: str, cluster: Sequence[IpNetwork], nodes: Sequence[core.Node]) -> str:
    """Validates the clients' range, or with "" chooses one. `cluster` has the cluster's other ranges.

    Raises: BadRequest, PreconditionFailed.
    """
    if not wanted:
        for each in _DEFAULT_CIDRS:
            if not _conflict(IPv4Network(each), cluster, nodes):
                return each
        raise PreconditionFailed("the VPN needs a free range: set one with `orchestra vpn gateway --cidr`")
    try:
        cidr = IPv4Network(wanted)
    except ValueError:
        raise BadRequest(f"the range must be an IPv4 CIDR, such as {_DEFAULT_CIDRS[0]}: {wanted!r}") from None
    if cidr.prefixlen not in _PREFIX_LENGTHS:
        raise BadRequest(f"the range must have a size from /{_PREFIX_LENGTHS[0]} to /{_PREFIX_LENGTHS[-1]}")
    if not is_private(cidr[0]) or cidr.is_loopback or cidr.is_link_local:
        raise BadRequest(f"the range {cidr} is not a private range")
    conflict = _conflict(cidr, cluster, nodes)
    if conflict:
        raise BadRequest(f"the range {cidr} overlaps {conflict}")
    return str(cidr)


def routes_problem(node: str, state: pb.GatewayState, proxy_nodes: Sequence[str]) -> str:
    """Returns why the clients of a working gateway reach no Ingresses and Gateway routes, or ""."""
    if state.problem or node in proxy_nodes:
        return ""
    return (
        f"clients reach no Ingresses and Gateway routes, because the gateway node {node} does not run the "
        f"proxy: label it and every other node that should with {names.PROXY_LABEL}=true, or choose another "
        "with `orchestra vpn gateway --node`"
    )


def keys_problem(name: str, nodes: Sequence[core.Node]) -> str:
    """Returns why a gateway serves private names without their certificates and passwords, or ""."""
    if name not in _without_keys(nodes):
        return ""
    return (
        f"the gateway {name} is a public node, and gets no keys of private names. Clients get a self-signed "
        "certificate for these, and 503 where they need a password. Choose a node at home with "
        f"`orchestra vpn gateway --node`, or run `orchestra label node {name} {names.HOME_LABEL}=true`"
    )


def gateway_status(
    gateway: pb.Gateway,
    node: core.Node,
    state: pb.GatewayState,
    ranges: ClusterRanges,
    service_cidrs: Sequence[IpNetwork],
    relay: core.Node | None = None,
) -> pb.GatewayStatus:
    """Returns the values that the clients' configurations share. `node` is empty if it does not exist."""
    cidr = IPv4Network(gateway.cidr)
    versions = [each.version for each in ranges.pods]
    dns_server = vpn.gateway_address(cidr, versions[0])
    status = pb.GatewayStatus(
        gateway=gateway,
        public_key=state.public_key,
        problem=state.problem,
        dns_server=str(dns_server),
        domain=ranges.domain,
    )
    # The agent's address becomes a part of users' configuration files, so it must be only an address.
    reported = "" if ip_problem(state.address) else state.address
    # A node whose InternalIP is its address in the mesh between sites has its LAN address as an ExternalIP.
    external = (each.address for each in node.status.addresses if each.type == "ExternalIP")
    host = public_address(relay or node) or next(
        (each for each in external if not ip_problem(each)), reported
    )
    if host and not gateway.endpoint:
        status.gateway.endpoint = host_port(host, vpn.VPN_PORT)
    # The pods' ranges are needed for headless Services.
    own = (ip_network(vpn.gateway_address(cidr, version)) for version in versions)
    status.routes.extend(str(each) for each in (*own, *service_cidrs, *ranges.pods))
    status.gateway.relay = "" if relay is None else relay.metadata.name
    status.source_cidrs.extend(str(vpn.client_range(cidr, version)) for version in versions)
    status.source_cidrs.extend(
        str(ip_network(vpn.source_address(ip_network(each, strict=False)))) for each in node.spec.podCIDRs
    )
    return status
