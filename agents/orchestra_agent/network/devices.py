"""Creates and removes the network devices of a node's pod network. All functions block, and raise OSError.

The gateway device holds the node's own addresses in its pod CIDRs. Each pod has a veth pair, whose end
outside the pod is the "host end", and the node has a route to each pod. There is no bridge between pods:
every packet is routed, so that replies from a Service pass through connection tracking without the kernel
module br_netfilter.

`@netns.in_pod_network` runs a function in the machine's own network namespace if the agent runs as root, and
in a separate one if it is rootless.
"""

import array
import contextlib
import errno
import fcntl
import os
import socket
import struct
from collections.abc import Container, Iterator
from ipaddress import ip_network
from pathlib import Path

from orchestra.base.log import get_logger
from orchestra.linux.rtnetlink import (
    LOCAL,
    LOCAL_TABLE,
    MAIN_TABLE,
    ORCHESTRA_PROTOCOL,
    Neighbour,
    Route,
    Rtnetlink,
)
from orchestra_agent.network.addressing.layout import (
    CLOSE_WAIT_SECONDS,
    GATEWAY_DEVICE_PREFIX,
    HOST_NAMESPACE_NUMBER,
    MESH_RULE_PRIORITIES,
    MESH_TABLES,
    POD_INTERFACE,
    VPN_RULE_PRIORITIES,
    VPN_UNCHECKED_TABLE,
    FamilyRanges,
    KernelNames,
    NetworkLayout,
    mac_of,
)
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import iptables, nftables
from orchestra_agent.network.netfilter.ruleset import table_removal_commands
from orchestra_agent.node.user_ids import owns_network
from orchestra_agent.runtime.spawner.linux import process_tags

log = get_logger("agent.network")

_SYSCTL_ROOT = Path("/proc/sys/net")
# The sysctls that decide what unprivileged programs may do. A host namespace gets the machine's values.
_INHERITED_SYSCTLS = ("ipv4/ip_unprivileged_port_start", "ipv4/ping_group_range")
# The ifindex of the loopback device in every network namespace.
_LOOPBACK_IFINDEX = 1
# Source: linux/sockios.h and ethtool.h.
_SIOCETHTOOL = 0x8946
_ETHTOOL_STXCSUM = 0x17


@netns.in_pod_network
def make_gateway(layout: NetworkLayout) -> None:
    """Creates or repairs the gateway device, and turns on IP forwarding."""
    name = layout.names.gateway_device
    with Rtnetlink() as kernel:
        # The device is a bridge without ports, because all kernels support bridges, but some lack dummy
        # devices.
        with contextlib.suppress(FileExistsError):
            kernel.add_bridge(name)
        link = kernel.link(name).ifindex
        set_ipv6_sysctls(name, layout)
        # The alias shows operators the node's name. `remove_abandoned` parses its last word, the node's tag.
        kernel.set_alias(link, f"orchestra {layout.node[:63]} {layout.names.tag}")
        kernel.set_up(link)
        for family in layout.families:
            kernel.add_address(link, family.gateway)
            # The proxy connects to pods from this second address.
            kernel.add_address(link, family.proxy_address)
    start_forwarding(layout)


def start_forwarding(layout: NetworkLayout) -> list[str]:
    """Turns on IP forwarding for the node's IP families. Returns the sysctls that it had to change."""
    names = [
        "ipv4/ip_forward" if each.version == 4 else "ipv6/conf/all/forwarding" for each in layout.families
    ]
    changed = [name for name in names if not _read_sysctl(name)]
    for name in changed:
        if name.startswith("ipv6"):
            _keep_router_advertisements()
        set_sysctl(name, 1)
    return changed


def _keep_router_advertisements() -> None:
    """Makes the devices that accept IPv6 router advertisements go on accepting them with forwarding on.

    A machine that forwards ignores advertisements unless accept_ra is 2, and would lose its default route.
    """
    for device in os.listdir(_SYSCTL_ROOT / "ipv6/conf"):
        with ignore_missing_device():
            if _read_sysctl(f"ipv6/conf/{device}/accept_ra") == 1:
                set_sysctl(f"ipv6/conf/{device}/accept_ra", 2)


@contextlib.contextmanager
def ignore_missing_device() -> Iterator[None]:
    """Suppresses the error of a `with` block whose device has been deleted meanwhile."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENODEV, errno.ENOENT):
            raise


def set_ipv6_sysctls(name: str, layout: NetworkLayout) -> None:
    """Turns IPv6 on or off for a new device, depending on whether pods have IPv6 addresses.

    The device ignores router advertisements, so that no pod can make itself the machine's router.
    """
    if layout.family(6):
        for setting, value in (("accept_ra", 0), ("accept_dad", 0), ("disable_ipv6", 0)):
            set_sysctl(f"ipv6/conf/{name}/{setting}", value)
    else:
        # The kernel may have no IPv6.
        with contextlib.suppress(FileNotFoundError):
            set_sysctl(f"ipv6/conf/{name}/disable_ipv6", 1)


def set_checksum_offload(name: str, is_enabled: bool) -> None:
    """Turns a device's checksum and segmentation offload on or off, like `ethtool -K NAME tx on|off`.

    With offload, a packet that passes only through virtual devices never gets a checksum. Linux accepts that,
    but slirp4netns, which relays the packets of a rootless agent's pods, needs valid checksums.
    """
    # struct ethtool_value, and a struct ifreq that points to it.
    value = array.array("I", (_ETHTOOL_STXCSUM, is_enabled))
    with socket.socket(type=socket.SOCK_DGRAM) as control:
        fcntl.ioctl(control, _SIOCETHTOOL, struct.pack("16sP16x", name.encode(), value.buffer_info()[0]))


@netns.in_pod_network
def connect_pod(
    layout: NetworkLayout, number: int, namespace: int, mtu: int, *, has_subnet: bool = False
) -> None:
    """Connects a pod to the node with a veth pair, and gives it the addresses of the pod number `number`.

    `namespace` is a file descriptor of the pod's network namespace. With `has_subnet`, the cluster's pod
    range appears to the pod as a directly attached subnet.
    """
    name = layout.names.pod_device(number)
    primary = layout.families[0]
    node_mac = mac_of(primary.gateway)
    pod_mac = mac_of(primary.node_cidr[number])
    with Rtnetlink() as node:
        # A device of this name may be left from an interrupted attempt, or from a pod that has ended: the
        # kernel deletes a namespace and its devices with a delay.
        node.delete_link(name)
        node.add_veth(ends=((name, node_mac), (POD_INTERFACE, pod_mac)), mtu=mtu, namespace=namespace)
        host_end = bring_up_pod_link(node, layout, name)
        with netns.entered(namespace), Rtnetlink() as pod:
            pod_end = pod.link(POD_INTERFACE).ifindex
            set_ipv6_sysctls(POD_INTERFACE, layout)
            pod.set_up(_LOOPBACK_IFINDEX)
            pod.set_up(pod_end)
            for family in layout.families:
                pod_ip = family.node_cidr[number]
                pod.add_address(pod_end, pod_ip, family.cluster_cidr.prefixlen if has_subnet else None)
                if has_subnet:
                    _route_subnet_through_node(pod, pod_end, family)
                if family.version == 6:
                    # The kernel delivers packets to a new IPv6 address only once the address has a route in
                    # the table "local". It adds that route itself, but after a delay, so add it now.
                    pod.set_route(Route(ip_network(pod_ip), pod_end, kind=LOCAL, table=LOCAL_TABLE))
                pod.set_neighbour(Neighbour(pod_end, family.gateway, node_mac))
                # The default route.
                pod.set_route(Route(family.node_cidr.supernet(new_prefix=0), pod_end, family.gateway))
                if family.version == 4 and layout.loopback_ranges:
                    # In a cluster on one machine, the nodes and the API server have addresses in 127.0.0.0/8:
                    # the `loopback_ranges`. The pod must send those to its node, and not to its own `lo`.
                    # The routes go into the table "local", to override the kernel's 127.0.0.0/8 route there.
                    set_sysctl(f"ipv4/conf/{POD_INTERFACE}/route_localnet", 1)
                    for cidr in layout.loopback_ranges:
                        pod.set_route(Route(cidr, pod_end, family.gateway, table=LOCAL_TABLE))
        route_to_pod(node, layout, number, host_end)


def _route_subnet_through_node(pod: Rtnetlink, link: int, family: FamilyRanges) -> None:
    """Overrides the route that the kernel has added for a pod's subnet.

    VPN clients read that route to learn what to keep out of their tunnel, and allow in their firewall. But
    nothing answers ARP or NDP on the link, so two more specific routes carry the packets.
    """
    subnet = family.cluster_cidr
    for half in subnet.subnets():
        pod.set_route(Route(half, link, family.gateway))
    if family.version == 4:
        # Both ends of the range are addresses of nodes. Before Linux 5.14 the first is for broadcasts too.
        for end in (subnet.network_address, subnet.broadcast_address):
            pod.delete_broadcast_route(link, end)


def connect_host_namespace(layout: NetworkLayout, namespace: int, mtu: int) -> None:
    """Connects the namespace of the node's hostNetwork pods like a pod, and gives it the node's address.

    `namespace` is its file descriptor.
    """
    family = layout.family(4)
    assert family is not None
    sysctls = {name: (_SYSCTL_ROOT / name).read_bytes() for name in _INHERITED_SYSCTLS}
    connect_pod(layout, HOST_NAMESPACE_NUMBER, namespace, mtu)
    with netns.entered(namespace), Rtnetlink() as inside:
        for name, value in sysctls.items():
            (_SYSCTL_ROOT / name).write_bytes(value)
        link = inside.link(POD_INTERFACE).ifindex
        inside.add_address(link, layout.address)
        # A UDP server on 0.0.0.0 takes the source of its replies from the route, and that has to be the
        # address at which the request has arrived.
        everywhere = family.node_cidr.supernet(new_prefix=0)
        inside.set_route(Route(everywhere, link, family.gateway, source=layout.address))


def is_host_namespace_connected(layout: NetworkLayout) -> bool:
    """Whether this thread's namespace has the route that `connect_host_namespace` adds as its last step."""
    with Rtnetlink() as inside:
        return any(not route.to.prefixlen and route.source == layout.address for route in inside.routes())


def bring_up_pod_link(node: Rtnetlink, layout: NetworkLayout, name: str) -> int:
    """Configures and brings up the host end of a pod's veth pair. Returns its ifindex."""
    link = node.link(name)
    mac = mac_of(layout.families[0].gateway)
    set_ipv6_sysctls(name, layout)
    if layout.family(4):
        # This lets Services and hostPorts forward between pods and loopback addresses.
        set_sysctl(f"ipv4/conf/{name}/route_localnet", 1)
    # An empty `mac` leaves the device's MAC address unchanged.
    node.set_up(link.ifindex, mac=mac if link.mac != mac else b"")
    return link.ifindex


def route_to_pod(node: Rtnetlink, layout: NetworkLayout, number: int, link: int) -> None:
    """Adds the routes and neighbour entries for a pod's addresses. `link` is the ifindex of its host end."""
    # The kernel processes a device's change to "link up" asynchronously, and drops packets until then.
    # Querying the device makes the kernel process the change at once.
    node.link(link)
    pod_mac = mac_of(layout.families[0].node_cidr[number])
    for family in layout.families:
        pod_ip = family.node_cidr[number]
        node.set_neighbour(Neighbour(link, pod_ip, pod_mac))
        node.set_route(Route(ip_network(pod_ip), link, source=family.gateway))


@netns.in_pod_network
def exists(names: KernelNames) -> bool:
    """Returns whether the pod network whose devices have these names exists in this kernel."""
    with Rtnetlink() as kernel:
        return any(link.name == names.gateway_device for link in kernel.links())


@netns.in_pod_network
def remove(names: KernelNames) -> None:
    """Removes a node's pod network. Forwarding stays on, as other programs may need it."""
    if not exists(names):
        return
    remove_vpn(names)
    with Rtnetlink() as kernel:
        for link in kernel.links():
            if link.name.startswith((names.pod_device_prefix, names.tunnel_device)):
                kernel.delete_link(link.name)
        for route in kernel.routes():
            is_own = (route.protocol, route.metric) == (ORCHESTRA_PROTOCOL, names.route_metric)
            if is_own and route.table == MAIN_TABLE:
                kernel.delete_route(route)
        versions = [version for version in (4, 6) if nftables.has_table(version, names.table)]
        if versions or nftables.has_table(0, names.table):
            nftables.commit(table_removal_commands(names, versions))
        nftables.delete_policy_tables(names)
        nftables.delete_tables(0, names.compose_table)
        try:
            iptables.remove_rules(names)
        except OSError as error:
            log.warning("cannot remove the node's rules from iptables", why=error)
        if nftables.has_firewalld():
            from orchestra_agent.network.netfilter import firewalld

            try:
                firewalld.remove_rules(names)
            except OSError as error:
                log.warning("cannot remove the node's rules from firewalld", why=error)
        # The gateway device is deleted last, because `exists` treats it as the sign that anything is left.
        kernel.delete_link(names.gateway_device)


def remove_mesh(names: KernelNames) -> None:
    """Removes a node's WireGuard device for the mesh, with its routes, routing rules and nftables table."""
    # Without root, an agent has no mesh.
    if not owns_network():
        return
    with Rtnetlink() as kernel:
        kernel.delete_link(names.mesh_device)
        _remove_policy_routes(kernel, names, MESH_TABLES, MESH_RULE_PRIORITIES)
    nftables.delete_tables(0, names.mesh_table)


def _remove_policy_routes(
    kernel: Rtnetlink, names: KernelNames, tables: tuple[int, ...], rule_priorities: Container[int]
) -> None:
    """Removes a node's routes from these routing tables, and with the last routes there the routing rules."""
    routes = [
        each for each in kernel.routes() if each.protocol == ORCHESTRA_PROTOCOL and each.table in tables
    ]
    own = [each for each in routes if each.metric in (names.route_metric, names.fallback_metric)]
    # All agents of a machine share the rules.
    if own and own == routes:
        from orchestra.linux.routing_rules import set_rules

        set_rules(kernel, rule_priorities, ())
    for route in own:
        kernel.delete_route(route)


@netns.in_pod_network
def remove_vpn(names: KernelNames) -> None:
    """Removes the device of the VPN for laptops and phones, and only then the rules that restrict them."""
    with Rtnetlink() as kernel:
        kernel.delete_link(names.vpn_device)
        _remove_policy_routes(kernel, names, (VPN_UNCHECKED_TABLE,), VPN_RULE_PRIORITIES)
    nftables.delete_tables(0, names.vpn_table)


@netns.in_pod_network
def remove_abandoned(own_names: KernelNames) -> None:
    """Removes the pod networks that other nodes have left behind on this machine.

    If no spawner runs for the node whose tag is in a gateway device's alias, that node has no pods, and its
    network is abandoned.
    """
    with Rtnetlink() as kernel:
        gateways = [link for link in kernel.links() if link.name.startswith(GATEWAY_DEVICE_PREFIX)]
    for gateway in gateways:
        text = gateway.alias.rpartition(" ")[2]
        if not text.isdecimal():
            continue
        tag = int(text)
        if tag != own_names.tag and not process_tags.spawners(node_tag=tag):
            remove_mesh(KernelNames(tag))
            remove(KernelNames(tag))


@netns.in_pod_network
def track_half_closed_connections() -> None:
    """Makes the kernel track half-closed TCP connections for at least an hour, as kube-proxy does.

    The kernel's default is a minute. After that, a late response would no longer have its address translated.
    The sysctl exists only once a rule has loaded connection tracking.
    """
    name = "netfilter/nf_conntrack_tcp_timeout_close_wait"
    try:
        if _read_sysctl(name) < CLOSE_WAIT_SECONDS:
            set_sysctl(name, CLOSE_WAIT_SECONDS)
    except OSError as error:
        log.warning("cannot raise the time for which half-closed connections are tracked", why=error)


def _read_sysctl(name: str) -> int:
    return int((_SYSCTL_ROOT / name).read_bytes())


def ensure_sysctl(name: str, value: int) -> None:
    """Sets a sysctl unless it has the value already. Some writes cause a netlink notification."""
    if _read_sysctl(name) != value:
        set_sysctl(name, value)


def set_sysctl(name: str, value: int) -> None:
    """Sets a sysctl of this thread's network namespace. `name` is a path below /proc/sys/net."""
    with open(f"{_SYSCTL_ROOT}/{name}", "wb", buffering=0) as file:
        file.write(b"%d" % value)
