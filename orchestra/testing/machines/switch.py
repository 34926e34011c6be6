"""The network of a test cluster that runs as root: a bridge in a network namespace of its own.

The namespaces have no names and no device on the host, so parallel clusters cannot collide, and the kernel
removes them with their last process. Connections to the outside end at the gateway: see `testing/gateway.py`.
"""

import contextlib
import os
import socket
from collections.abc import Iterator
from contextlib import AbstractContextManager
from ipaddress import IPv4Address, ip_network
from pathlib import Path
from typing import Final

from orchestra.linux.rtnetlink import Route, Rtnetlink
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.runtime.spawner.linux import syscalls

PREFIX: Final = "10.77"
SUBNET: Final = ip_network(f"{PREFIX}.0.0/24")
GATEWAY: Final = f"{PREFIX}.0.254"
# The masters' default ranges. Packets for a lost node's pods take the default route, and get no answer.
CLUSTER_RANGES: Final = ("10.244.0.0/16", "10.96.0.0/16")
_BRIDGE: Final = "switch"
_MTU: Final = 1500
# Source: linux/rtnetlink.h. Agents remove the routes with Orchestra's own protocol number.
_RTPROT_STATIC: Final = 4


def why_unavailable() -> str:
    """Returns what keeps this process from giving each machine its own namespaces, or ""."""
    if not syscalls.owns_namespace("net"):
        return "the test does not run as root"
    if not nftables.find_program():
        return "the program nft is missing: install nftables"
    try:
        with netns.entered(None), Rtnetlink() as kernel:
            kernel.add_bridge(_BRIDGE)
    except OSError as error:
        return f"root may not create a network namespace with a bridge here ({error.strerror})"
    return ""


class Switch:
    """All methods block briefly, and raise OSError."""

    def __init__(self) -> None:
        with netns.entered(None), Rtnetlink() as kernel:
            self._namespace = netns.open_current()
            kernel.add_bridge(_BRIDGE)
            self._bridge = kernel.link(_BRIDGE).ifindex
            kernel.set_up(self._bridge, mac=_mac_of(GATEWAY))
            kernel.add_address(self._bridge, IPv4Address(GATEWAY), SUBNET.prefixlen)
            # The cluster's packets are only bridged, also where the kernel has br_netfilter.
            with contextlib.suppress(FileNotFoundError):
                Path("/proc/sys/net/bridge/bridge-nf-call-iptables").write_text("0")

    def close(self) -> None:
        os.close(self._namespace)

    def network(self) -> AbstractContextManager[None]:
        return netns.entered(self._namespace)

    def open_socket(self, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
        with self.network():
            return socket.socket(socket.AF_INET, kind)

    def redirect_outbound(self, port: int, *, spared_port: int) -> None:
        """Sends TCP connections that leave the cluster, or go to the gateway, to a port of the gateway."""
        ranges = ", ".join(CLUSTER_RANGES)
        with self.network():
            nftables.commit([
                "add table ip gateway",
                "add chain ip gateway outbound { type nat hook prerouting priority dstnat; }",
                f"add rule ip gateway outbound ip daddr {{ {ranges} }} return",
                f"add rule ip gateway outbound ip daddr {GATEWAY} tcp dport {spared_port} return",
                f"add rule ip gateway outbound meta l4proto tcp dnat to {GATEWAY}:{port}",
            ])  # fmt: skip

    def plug_in(self, name: str, address: str) -> int:
        """Creates a machine's network namespace with the device eth0, and returns its descriptor."""
        with netns.entered(None), Rtnetlink() as machine, self._kernel() as switch:
            namespace = netns.open_current()
            try:
                ends = ((name, b"\x06" + _mac_of(address)[1:]), ("eth0", _mac_of(address)))
                switch.add_veth(ends, _MTU, namespace)
                port = switch.link(name).ifindex
                switch.join_bridge(port, self._bridge)
                switch.set_up(port)
                device = machine.link("eth0").ifindex
                machine.set_up(device)
                machine.add_address(device, IPv4Address(address), SUBNET.prefixlen)
                everywhere = ip_network("0.0.0.0/0")
                machine.set_route(Route(everywhere, device, IPv4Address(GATEWAY), protocol=_RTPROT_STATIC))
            except OSError:
                os.close(namespace)
                raise
        return namespace

    def unplug(self, name: str) -> None:
        """Removes a machine's link, so that its peers see nothing of its end."""
        with self._kernel() as switch:
            switch.delete_link(name)

    @contextlib.contextmanager
    def _kernel(self) -> Iterator[Rtnetlink]:
        with self.network():
            kernel = Rtnetlink()
        with kernel:
            yield kernel


def _mac_of(address: str) -> bytes:
    # It survives a reboot, so the peers' neighbour entries stay valid.
    return b"\x02\x00" + IPv4Address(address).packed
