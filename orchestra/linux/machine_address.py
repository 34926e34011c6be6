"""Adds a virtual IP to one of this machine's interfaces, and announces it to the local network.

The kernel then answers ARP and NDP for it. The address has a short lifetime, so the kernel removes it if the
master is killed or frozen and stops renewing it.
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
# How many probes look for another owner of the address, and how long each waits for replies.
_PROBE_COUNT: Final = 3
_PROBE_SECONDS: Final = 0.2
# The maximum number of frames that are read after one probe, and the number of bytes read of each.
_REPLIES_MAX: Final = 256
_REPLY_BYTES: Final = 64
# For each EtherType, the offset and the value of the two bytes that identify a reply: ARP's operation, or
# ICMPv6's type and code. A socket filter drops all other frames, so that a busy link cannot fill the socket.
_REPLY_SIGNATURES: Final = {
    arp_ndp.ARP: (6, 2),
    arp_ndp.IPV6: (40, arp_ndp.NEIGHBOUR_ADVERTISEMENT << 8),
}


class LocalVirtualIp:
    """Manages one virtual IP on this machine. All methods can raise OSError.

    Only `find_other_owner`, a coroutine, waits for the network.
    """

    def __init__(self, ip: Ip) -> None:
        self.ip = ip

    def prepare(self) -> None:
        """Checks that this process can manage the address, and removes it if a killed master left it behind.

        Raises: OrchestraError if this process lacks the capabilities, or if the address is one of the
        machine's ordinary addresses or a broadcast address.
        """
        status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
        if int(status["CapEff"], 16) & _NEEDED_CAPABILITIES != _NEEDED_CAPABILITIES:
            raise OrchestraError("--virtual-ip needs root, or the capabilities CAP_NET_ADMIN and CAP_NET_RAW")
        self.remove()
        with Rtnetlink() as kernel:
            route = kernel.next_hop(self.ip)
        if route is not None and route.kind != rtnetlink.UNICAST:
            raise OrchestraError(
                f"--virtual-ip: {self.ip} is this machine's own or broadcast address: choose an unused one"
            )

    def find_link(self) -> Link | None:
        """Returns the running Ethernet interface whose subnet contains the address.

        Returns None if there is no such interface, or if the address is already assigned to this machine.
        """
        with Rtnetlink() as kernel:
            route = kernel.next_hop(self.ip)
            if route is None or route.kind != rtnetlink.UNICAST or not route.is_direct:
                return None
            interface_index = route.link
            link = kernel.link(interface_index)
        return link if link.is_ethernet and link.is_up else None

    async def find_other_owner(self, link: Link) -> str:
        """Probes the link. Returns the MAC address of another machine that has the address, or ""."""
        frame = arp_ndp.probe_frame(self.ip.packed, link.mac)
        offset, signature = _REPLY_SIGNATURES[frame.ether_type]
        with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, 0) as prober:
            # Classic BPF: (opcode, instructions to skip if true, instructions to skip if false, operand).
            # RETURN's operand is how many bytes of the frame to keep; 0 drops it.
            only_replies = [
                (LOAD_HALF, 0, 0, offset),
                (JUMP_IF_EQUAL, 0, 1, signature),
                (RETURN, 0, 0, _REPLY_BYTES),
                (RETURN, 0, 0, 0),
            ]
            attach_filter(prober, only_replies)
            prober.bind((link.name, frame.ether_type))
            for _ in range(_PROBE_COUNT):
                prober.sendto(frame.payload, (link.name, frame.ether_type, 0, 0, frame.destination_mac))
                await asyncio.sleep(_PROBE_SECONDS)
                with contextlib.suppress(BlockingIOError):
                    for _ in range(_REPLIES_MAX):
                        payload, (*_, mac) = prober.recvfrom(_REPLY_BYTES)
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
        """Removes the address from the machine, if it has the properties that `assign` gives it.

        Those are a /32 or /128 prefix, a limited lifetime, and the kernel's flag "deprecated", which keeps
        the address from being the source of outgoing connections. So an ordinary address of the machine
        stays, whereas one that an earlier master process has assigned is removed.
        """
        with Rtnetlink() as kernel:
            kernel.delete_virtual_ip(self.ip)
