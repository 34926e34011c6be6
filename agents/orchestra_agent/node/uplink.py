"""Describes the network to which this machine is connected. The masters derive the node's site from that."""

import contextlib
import socket
import time
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.node.tunnels import OUTSIDE, full_tunnel, physical_route

_DMI: Final = Path("/sys/class/dmi/id")
# By file. The vendors "Google" and "Microsoft Corporation" make other machines too. The number is Azure's.
_CLOUDS: Final = {
    "sys_vendor": ("Amazon EC2", "Alibaba Cloud", "Tencent Cloud"),
    "product_name": ("Google Compute Engine",),
    "chassis_asset_tag": ("OracleCloud.com", "HUAWEICLOUD", "7783-7084-3265-9085-8269-3286-77"),
}
_DISCARD_PORT: Final = 9
# How often the ARP table is read while the router's entry is being resolved, and the pause before each read.
_RESOLVE_READS: Final = 10
_RESOLVE_PAUSE_SECONDS: Final = 0.02


def describe(address: str, public_address: str = "", *, resolve: bool = True) -> wire.Uplink:
    """Returns the uplink of the machine's own IP address `address`. It blocks.

    With `resolve`, it makes the kernel look up the router's MAC address if that is not in the ARP table.
    """
    ip = ip_address(address)
    uplink = wire.Uplink(interface=f"{ip}/{ip.max_prefixlen}", public_address=public_address)
    if ip.is_loopback:
        return uplink
    # Some sandboxes have no netlink. The masters then decide by the address of the node's connection.
    with contextlib.suppress(OSError), Rtnetlink() as kernel:
        own = next((each for each in kernel.assigned_addresses() if each.ip == ip), None)
        if own is None:
            return uplink
        uplink.interface = f"{ip}/{own.prefix_length}"
        uplink.has_full_tunnel = any(full_tunnel(kernel, each) not in (0, own.link) for each in OUTSIDE)
        if router := _router(kernel, own.link):
            uplink.router_mac = _mac_of(router) or (_resolve(router) if resolve else b"")
        # A container on such a machine sees its firmware, but has only virtual devices.
        links = {each.link for each in kernel.assigned_addresses() if not each.ip.is_loopback}
        devices = map(kernel.link, links)
        uplink.is_in_cloud = is_cloud_vm(_DMI) and any(each.is_ethernet and not each.kind for each in devices)
    return uplink


def is_cloud_vm(dmi: Path) -> bool:
    """Whether the firmware's description in the folder `dmi` names a cloud with 1:1 NAT."""
    for file, names in _CLOUDS.items():
        # Many machines, such as a Raspberry Pi, have no such description.
        with contextlib.suppress(OSError):
            if (dmi / file).read_text(errors="replace").strip() in names:
                return True
    return False


def _router(kernel: Rtnetlink, link: int) -> str:
    """Returns the IPv4 address of the default router if it is on this device, and otherwise ""."""
    if full_tunnel(kernel, 4):
        route = physical_route(kernel, 4)
        return str(route.via or "") if route is not None and route.link == link else ""
    hop = kernel.next_hop(OUTSIDE[4])
    return str(hop.router or "") if hop is not None and hop.link == link else ""


def _mac_of(neighbour: str) -> bytes:
    with open("/proc/thread-self/net/arp") as table:
        for line in table:
            host, _, _, mac, *_ = line.split()
            # An entry that is not resolved has only zeros.
            if host == neighbour and mac.strip("0:"):
                return bytes.fromhex(mac.replace(":", ""))
    return b""


def _resolve(neighbour: str) -> bytes:
    # The kernel sends an ARP request before it sends the datagram.
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.sendto(b"", (neighbour, _DISCARD_PORT))
    for _ in range(_RESOLVE_READS):
        time.sleep(_RESOLVE_PAUSE_SECONDS)
        if mac := _mac_of(neighbour):
            return mac
    return b""
