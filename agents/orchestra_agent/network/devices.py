"""Creates and removes the devices of a node's pod network. All functions block, and raise OSError.

Each pod has a veth pair and a route to it. There is no bridge between pods: every packet is routed, so that
answers from a Service pass connection tracking without the module br_netfilter.
"""

import array
import contextlib
import errno
import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from ipaddress import ip_network
from pathlib import Path

from orchestra.base.log import get_logger
from orchestra.linux.rtnetlink import (
    LOCAL,
    LOCAL_TABLE,
    ORCHESTRA_PROTOCOL,
    Neighbour,
    Route,
    Rtnetlink,
)
from orchestra_agent.network.addressing.layout import (
    CLOSE_WAIT_SECONDS,
    GATEWAY_DEVICE_PREFIX,
    KernelNames,
    NetworkLayout,
    mac_of,
)
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import iptables, nftables
from orchestra_agent.network.netfilter.ruleset import table_removal_commands
from orchestra_agent.runtime.spawner.linux import process_tags

log = get_logger("agent.network")

_SETTINGS = Path("/proc/sys/net")
_IN_POD = "eth0"
# The number of the loopback device in every network namespace.
_LOOPBACK = 1
# Source: linux/sockios.h and ethtool.h.
_SIOCETHTOOL = 0x8946
_ETHTOOL_STXCSUM = 0x17


@netns.in_pod_network
def make_gateway(layout: NetworkLayout) -> None:
    """Makes the device with the node's own addresses in its ranges, and lets the machine forward packets."""
    name = layout.names.gateway_device
    with Rtnetlink() as kernel:
        # The device is a bridge without ports, because every kernel has bridges but not every one has dummy
        # devices.
        with contextlib.suppress(FileExistsError):
            kernel.add_bridge(name)
        link = kernel.link(name).ifindex
        set_ipv6_sysctls(name, layout)
        kernel.set_alias(link, f"orchestra {layout.node[:63]} {layout.names.tag}")
        kernel.set_up(link)
        for family in layout.families:
            kernel.add_address(link, family.gateway)
            kernel.add_address(link, family.proxy_address)
    start_forwarding(layout)


def start_forwarding(layout: NetworkLayout) -> list[str]:
    """Lets the machine forward packets, and returns the settings that it had to change."""
    names = [
        "ipv4/ip_forward" if each.version == 4 else "ipv6/conf/all/forwarding" for each in layout.families
    ]
    changed = [name for name in names if not _setting(name)]
    for name in changed:
        # A router ignores advertisements unless accept_ra is 2: the machine would lose its default route.
        for device in os.listdir(_SETTINGS / "ipv6/conf") if name.startswith("ipv6") else ():
            with ignore_missing_device():
                if _setting(f"ipv6/conf/{device}/accept_ra") == 1:
                    set_sysctl(f"ipv6/conf/{device}/accept_ra", 2)
        set_sysctl(name, 1)
    return changed


@contextlib.contextmanager
def ignore_missing_device() -> Iterator[None]:
    """Ends a `with` block quietly if the device that it works on has gone."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENODEV, errno.ENOENT):
            raise


def set_ipv6_sysctls(name: str, layout: NetworkLayout) -> None:
    """Sets the IPv6 sysctls of a new device.

    The device ignores router advertisements, so that no pod can make itself the machine's router.
    """
    if layout.family(6):
        for setting, value in (("accept_ra", 0), ("accept_dad", 0), ("disable_ipv6", 0)):
            set_sysctl(f"ipv6/conf/{name}/{setting}", value)
    else:
        # The kernel may have no IPv6.
        with contextlib.suppress(FileNotFoundError):
            set_sysctl(f"ipv6/conf/{name}/disable_ipv6", 1)


def set_checksum_offload(name: str, is_allowed: bool) -> None:
    """Says whether a device may leave checksums and the splitting of packets to the device below it.

    A virtual network never does that work, because kernels do not need it. But slirp4netns does.
    """
    value = array.array("I", (_ETHTOOL_STXCSUM, is_allowed))
    with socket.socket(type=socket.SOCK_DGRAM) as control:
        fcntl.ioctl(control, _SIOCETHTOOL, struct.pack("16sP16x", name.encode(), value.buffer_info()[0]))


@netns.in_pod_network
def connect_pod(layout: NetworkLayout, number: int, namespace: int, mtu: int) -> None:
    """Connects a pod's network namespace to the node, and gives it the addresses of its pod number."""
    name = layout.names.pod_device(number)
    primary = layout.families[0]
    node_mac = mac_of(primary.gateway)
    pod_mac = mac_of(primary.node_cidr[number])
    with Rtnetlink() as node:
        # A device of this name may be left from an interrupted attempt, or from a pod that has ended: the
        # kernel deletes a namespace and its devices with a delay.
        node.delete_link(name)
        node.add_veth(((name, node_mac), (_IN_POD, pod_mac)), mtu, namespace)
        outer = bring_up_pod_link(node, layout, name)
        with netns.entered(namespace), Rtnetlink() as pod:
            inner = pod.link(_IN_POD).ifindex
            set_ipv6_sysctls(_IN_POD, layout)
            pod.set_up(_LOOPBACK)
            pod.set_up(inner)
            for family in layout.families:
                pod.add_address(inner, family.node_cidr[number])
                if family.version == 6:
                    # The kernel adds this route in the background, and drops the pod's packets until then.
                    pod.set_route(
                        Route(ip_network(family.node_cidr[number]), inner, kind=LOCAL, table=LOCAL_TABLE)
                    )
                pod.set_neighbour(Neighbour(inner, family.gateway, node_mac))
                pod.set_route(Route(family.node_cidr.supernet(new_prefix=0), inner, family.gateway))
                if family.version == 4 and layout.loopback_ranges:
                    set_sysctl(f"ipv4/conf/{_IN_POD}/route_localnet", 1)
                    for each in layout.loopback_ranges:
                        pod.set_route(Route(each, inner, family.gateway, table=LOCAL_TABLE))
        route_to_pod(node, layout, number, outer)


def bring_up_pod_link(node: Rtnetlink, layout: NetworkLayout, name: str) -> int:
    """Switches on the node's end of a pod's link, and returns its number."""
    link = node.link(name)
    mac = mac_of(layout.families[0].gateway)
    set_ipv6_sysctls(name, layout)
    if layout.family(4):
        set_sysctl(f"ipv4/conf/{name}/route_localnet", 1)
    node.set_up(link.ifindex, mac=mac if link.mac != mac else b"")
    return link.ifindex


def route_to_pod(node: Rtnetlink, layout: NetworkLayout, number: int, link: int) -> None:
    """Leads the addresses of a pod number to the pod's link."""
    # The device drops packets until the kernel has noticed its carrier. Querying the device makes the kernel
    # notice at once.
    node.link(link)
    for family in layout.families:
        node.set_neighbour(
            Neighbour(link, family.node_cidr[number], mac_of(layout.families[0].node_cidr[number]))
        )
        node.set_route(Route(ip_network(family.node_cidr[number]), link, source=family.gateway))


@netns.in_pod_network
def exists(names: KernelNames) -> bool:
    """Returns whether the node with these names has a pod network in this kernel."""
    with Rtnetlink() as kernel:
        return any(link.name == names.gateway_device for link in kernel.links())


@netns.in_pod_network
def remove(names: KernelNames) -> None:
    """Removes a node's devices, routes and rules. Forwarding stays on: other programs may need it."""
    if not exists(names):
        return
    with Rtnetlink() as kernel:
        for link in kernel.links():
            if link.name.startswith((names.pod_device_prefix, names.tunnel_device)):
                kernel.delete_link(link.name)
        for route in kernel.routes():
            if (route.protocol, route.metric) == (ORCHESTRA_PROTOCOL, names.route_metric):
                kernel.delete_route(route)
        if versions := [version for version in (4, 6) if nftables.has_table(version, names.table)]:
            nftables.commit(table_removal_commands(names, versions))
        nftables.delete_policy_tables(names)
        try:
            iptables.remove_rules(names)
        except OSError as error:
            log.warning("cannot remove the node's rules from iptables", why=error)
        # The gateway goes last, because `exists` takes it as the sign that something is left to remove.
        kernel.delete_link(names.gateway_device)


@netns.in_pod_network
def remove_abandoned(own: KernelNames) -> None:
    """Removes the networks of other nodes on this machine whose spawner has ended, and so have no pods."""
    with Rtnetlink() as kernel:
        tags = [
            link.alias.rpartition(" ")[2]
            for link in kernel.links()
            if link.name.startswith(GATEWAY_DEVICE_PREFIX)
        ]
    for tag in (int(text) for text in tags if text.isdecimal()):
        if tag != own.tag and not process_tags.spawners(tag):
            remove(KernelNames(tag))


@netns.in_pod_network
def track_half_closed_connections() -> None:
    """Makes the kernel track a connection that one peer has closed for an hour, as kube-proxy does.

    The kernel's default is a minute. After that, the other peer's late answer would lose its address
    translation. The setting exists only once a rule has loaded connection tracking.
    """
    name = "netfilter/nf_conntrack_tcp_timeout_close_wait"
    try:
        if _setting(name) < CLOSE_WAIT_SECONDS:
            set_sysctl(name, CLOSE_WAIT_SECONDS)
    except OSError as error:
        log.warning("cannot raise the time for which half-closed connections are tracked", why=error)


def _setting(name: str) -> int:
    return int((_SETTINGS / name).read_bytes())


def set_sysctl(name: str, value: int) -> None:
    """Writes a file below /proc/sys/net."""
    with open(f"{_SETTINGS}/{name}", "wb", buffering=0) as file:
        file.write(b"%d" % value)
