"""Puts a virtual IP on one of this machine's interfaces, and tells the neighbours that it has moved here.

A master uses it for `--virtual-ip` (see `orchestra/master/virtual_ip.py`). Unlike the address of a
LoadBalancer Service, this one is a real address of the machine, so the kernel answers ARP and NDP for it. It
has a short lifetime: the kernel removes it by itself if the master is killed or frozen.
"""

import asyncio
import contextlib
import socket
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.linux import arp_ndp, rtnetlink
from orchestra.linux.ip import Ip
from orchestra.linux.rtnetlink import Link, Rtnetlink
from orchestra.linux.socket_filter import JUMP_IF_EQUAL, LOAD_HALF, RETURN, attach_filter

# The bits of CAP_NET_ADMIN and CAP_NET_RAW. Source: linux/capability.h.
_NEEDED_CAPABILITIES: Final = 1 << 12 | 1 << 13
_PROBES: Final = 3
_PROBE_SECONDS: Final = 0.2
# The most frames that are read after one probe, and how much of each.
_ANSWERS_MAX: Final = 256
_ANSWER_BYTES: Final = 64
# By EtherType, the offset and the value of two bytes that mark an answer: ARP's operation, or ICMPv6's type
# and code. The kernel drops all other frames, so that a busy link does not fill the socket.
_ANSWER_MARKS: Final = {
    arp_ndp.ARP: (6, 2),
    arp_ndp.IPV6: (40, arp_ndp.NEIGHBOUR_ADVERTISEMENT << 8),
}


class LocalVirtualIp:
    """One virtual IP on this machine. No method blocks on the network, and all raise OSError."""

    def __init__(self, ip: Ip) -> None:
        self.ip = ip

    def prepare(self) -> None:
        """Removes what a killed master has left of the address.

        Raises: OrchestraError if this process may not change addresses, or the machine has this one already.
        """
        status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
        if int(status["CapEff"], 16) & _NEEDED_CAPABILITIES != _NEEDED_CAPABILITIES:
            raise OrchestraError("--virtual-ip needs root, or the capabilities CAP_NET_ADMIN and CAP_NET_RAW")
        self.remove()
        with Rtnetlink() as kernel:
            hop = kernel.next_hop(self.ip)
        if hop is not None and hop.kind != rtnetlink.UNICAST:
            raise OrchestraError(
                f"--virtual-ip: {self.ip} is this machine's own or broadcast address: choose an unused one"
            )

    def find_link(self) -> Link | None:
        """Returns the Ethernet interface in whose network the address lies, while the machine lacks it."""
        with Rtnetlink() as kernel:
            hop = kernel.next_hop(self.ip)
            if hop is None or hop.kind != rtnetlink.UNICAST or not hop.is_direct:
                return None
            link = kernel.link(hop.link)
        return link if link.is_ethernet and link.is_up else None

    async def find_other_owner(self, link: Link) -> str:
        """Probes the link. Returns the MAC address of another machine that has the address, or ""."""
        frame = arp_ndp.probe_frame(self.ip.packed, link.mac)
        offset, mark = _ANSWER_MARKS[frame.ether_type]
        with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, 0) as prober:
            steps = [
                (LOAD_HALF, 0, 0, offset),
                (JUMP_IF_EQUAL, 0, 1, mark),
                (RETURN, 0, 0, _ANSWER_BYTES),
                (RETURN, 0, 0, 0),
            ]
            attach_filter(prober, steps)
            prober.bind((link.name, frame.ether_type))
            for _ in range(_PROBES):
                prober.sendto(frame.payload, (link.name, frame.ether_type, 0, 0, frame.destination_mac))
                await asyncio.sleep(_PROBE_SECONDS)
                with contextlib.suppress(BlockingIOError):
                    for _ in range(_ANSWERS_MAX):
                        payload, (*_, mac) = prober.recvfrom(_ANSWER_BYTES)
                        if arp_ndp.address_in_reply(frame.ether_type, payload) == self.ip.packed:
                            return str(mac.hex(":"))
        return ""

    def assign(self, link: Link, lifetime_seconds: int) -> None:
        """Adds the address to an interface, or renews its lifetime there."""
        with Rtnetlink() as kernel:
            kernel.set_virtual_ip(link.ifindex, self.ip, lifetime_seconds)

    def announce(self, link: Link) -> None:
        """Sends a gratuitous ARP request or an unsolicited neighbour advertisement."""
        frame = arp_ndp.announcement_frame(self.ip.packed, link.mac)
        # With the protocol 0 the socket receives nothing.
        with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0) as sender:
            sender.sendto(frame.payload, (link.name, frame.ether_type, 0, 0, frame.destination_mac))

    def remove(self) -> None:
        """Takes the address off the machine, if `assign` has put it there."""
        with Rtnetlink() as kernel:
            kernel.delete_virtual_ip(self.ip)
