"""Finds the node's IP address (its InternalIP), and follows changes of the machine's addresses and routes.

Unless the user sets an address, it is the source address of the route to the masters, not counting a VPN that
merely carries all traffic. If another site of the cluster uses the same private range, it is instead the
node's address in the mesh.

Source: rtnetlink(7); ipv6(7) and RFC 5014 for the choice between stable and temporary IPv6 addresses.
"""

import asyncio
import contextlib
import errno
import ipaddress
import os
import socket
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from typing import Final

from orchestra.base.addresses import host_port
from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra.linux.ip import Ip
from orchestra.linux.routing_rules import RULE_CHANGES
from orchestra.linux.rtnetlink import ADDRESS_CHANGES, ROUTE_CHANGES, is_about_virtual_ip
from orchestra.objects.network.sites import MESH_PORT, is_private, is_public
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.node.tunnels import OUTSIDE, device_past_tunnel
from orchestra_agent.node.uplink import describe as describe_uplink

log = get_logger("agent.address")

LOOPBACK: Final = "127.0.0.1"
# A socket option of Linux, and its value that prefers a stable source address to a temporary one.
_IPV6_ADDR_PREFERENCES: Final = 72
_IPV6_PREFER_SRC_PUBLIC: Final = 2
_IPV6_LAN_PREFIX: Final = 64
# The interval of polling. It is needed where the kernel sends no netlink notifications, and for masters whose
# DNS entry changes.
_POLL_S: Final = 30.0
# How long a node that starts without an address waits before it falls back to 127.0.0.1.
_LOOPBACK_AFTER_S: Final = 20.0
# One change of the network causes many notifications. This delay collects them.
_BATCH_WAIT_S: Final = 0.1
# While the current address still works, a new route has to last this long before the address changes.
_SETTLE_S: Final = 5.0


def is_assigned(address: str) -> bool:
    """Returns whether an IP address is assigned to this machine, so that programs can listen on it."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.bind((address, 0))
    except OSError as error:
        return error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
    return True


def source_address(masters: Sequence[str], registered: str = "") -> str:
    """Returns this machine's source address for the first master to which it has a route, or "". It blocks.

    It looks past a VPN that merely carries all traffic. `registered` is as in `NodeAddress`.
    Connecting a datagram socket consults the routing table and sends nothing. Only DNS requests are sent.
    """
    # A VPN's address serves only if no other route leads to a master, and the mesh does not either.
    last_resort = ""
    for master in masters:
        if master.startswith("unix:"):
            return LOOPBACK
        for family, address in _socket_addresses(master):
            found = _source(family, address)
            if not found:
                continue
            device = device_past_tunnel(ipaddress.ip_address(found), _ip_of(address), registered)
            if device is None:
                return found
            if own := device and _source(family, address, device):
                return own
            if not last_resort and registered in ("", found):
                last_resort = found
    return last_resort


def _outside(version: int) -> str:
    """Returns a HOST:PORT to which only the default route of an IP version leads."""
    return host_port(str(OUTSIDE[version]), 0)


def _is_at_other_site(own_ipv6: str, masters: Sequence[str]) -> bool:
    """Whether the masters' IPv6 addresses are public, and outside of this address's network. It blocks."""
    network = ipaddress.ip_network((own_ipv6, _IPV6_LAN_PREFIX), strict=False)
    addresses = (_ip_of(address) for master in masters for _, address in _socket_addresses(master))
    return not any(is_private(ip) or ip in network for ip in addresses if ip.version == 6)


def _ip_of(socket_address: tuple[object, ...]) -> Ip:
    return ipaddress.ip_address(str(socket_address[0]).partition("%")[0])


def _socket_addresses(master: str) -> list[tuple[int, tuple[object, ...]]]:
    host = master.rpartition(":")[0].strip("[]")
    try:
        found = socket.getaddrinfo(host, MESH_PORT, type=socket.SOCK_DGRAM)
    except (OSError, ValueError):
        return []
    return [(family, address) for family, _, _, _, address in found]


def _source(family: int, address: tuple[object, ...], device: str = "") -> str:
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        if device:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, os.fsencode(device))
        if family == socket.AF_INET6:
            # Prefer a stable address to a temporary one, which changes every day.
            with contextlib.suppress(OSError):
                probe.setsockopt(socket.IPPROTO_IPV6, _IPV6_ADDR_PREFERENCES, _IPV6_PREFER_SRC_PUBLIC)
        probe.connect(address)
        found = str(probe.getsockname()[0])
        # A link-local address is useless without the name of its interface.
        return "" if ipaddress.ip_address(found.partition("%")[0]).is_link_local else found
    return ""


@contextlib.contextmanager
def _address_changes(changed: asyncio.Event) -> Iterator[None]:
    """Sets the event whenever an address, a route or a routing rule changes, during a `with` block."""

    def notified(message: bytes) -> None:
        # A master on this machine may hold a virtual IP, at which clients reach the API. It renews that
        # address twice a second. Those notifications are ignored, because it is never the node's address.
        if not is_about_virtual_ip(message):
            changed.set()

    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(
                netlink.notifications(netlink.ROUTE, ADDRESS_CHANGES | ROUTE_CHANGES | RULE_CHANGES, notified)
            )
        except OSError as error:
            log.warning("the kernel does not notify of address changes: polling", why=error, poll_s=_POLL_S)
        yield


class NodeAddress:
    """The node's IP address, which its Node object reports as the InternalIP.

    `configured` is the address that the user has set; "" to use the source address towards the masters.
    `former` is the node's address before the agent restarted. `idle` means that no container from before that
    restart is still running. If an idle node finds no address at startup, it falls back to 127.0.0.1 after
    20 s, so that its pods can run. `mesh_file` is the file that has the node's mesh address while that is
    its InternalIP. `registered` is the machine's own address in the list of the mesh's members, or "".

    `can_use_mesh` lets a machine that reaches the masters over IPv6, at another site, take its private IPv4
    address instead. That is the one which its LAN uses, and it outlasts the provider's IPv6 prefix.
    """

    def __init__(
        self,
        configured: str,
        masters: Sequence[str],
        former: str = "",
        *,
        idle: bool = True,
        mesh_file: Path | None = None,
        registered: str = "",
        can_use_mesh: bool = False,
    ) -> None:
        self.registered = registered
        # A node that has had an IPv6 address keeps that IP family.
        self._prefers_ipv4 = can_use_mesh and ":" not in (registered or former)
        # The public IPv6 address from which a node with an IPv4 address reaches the masters, or "".
        self.second_address = ""
        self._mesh_file = mesh_file
        # The node's address in the mesh if that is its InternalIP, and otherwise "".
        self.mesh_address = ""
        if self._mesh_file is not None:
            # A missing or damaged file means no mesh address, until the mesh says otherwise.
            with contextlib.suppress(OSError, ValueError):
                self.mesh_address = str(ipaddress.ip_address(self._mesh_file.read_text()))
        self._configured = configured
        self._masters = masters
        # Whether the fallback to 127.0.0.1 is still allowed. This becomes false once an address is found.
        self._may_use_loopback = idle and not configured
        # Whether the node has fallen back to 127.0.0.1, and has found no other address since.
        self._on_loopback = False
        # The machine's own address, and the network that it belongs to.
        self.local = configured or ("" if self.mesh_address else former) or LOOPBACK
        self.uplink = wire.Uplink()
        # The node's current address: `mesh_address`, or else `local`.
        self.value = self.mesh_address or self.local
        # Set when the address has to be determined again.
        self._changed = asyncio.Event()
        # Set while `value` is assigned to this machine.
        self.assigned = asyncio.Event()

    @property
    def is_on_loopback(self) -> bool:
        """Whether the machine's own address is a loopback address."""
        return self.local.startswith("127.") or self.local == "::1"

    async def use_mesh_address(self, address: str) -> None:
        """Makes a mesh address the node's address, or with "" its own again. Raises: OSError.

        The change takes effect through `changes`.
        """
        if address != self.mesh_address and self._mesh_file is not None:
            if address:
                await asyncio.to_thread(self._mesh_file.write_text, address)
            else:
                await asyncio.to_thread(self._mesh_file.unlink, missing_ok=True)
        self.mesh_address = address
        if self.value != (address or self.local) or (address and not self.assigned.is_set()):
            self._changed.set()

    def require_masters_family(self) -> None:
        """Undoes `can_use_mesh`, because the encryption is off. It takes effect through `changes`."""
        self._prefers_ipv4 = False
        if self.second_address:
            self._changed.set()

    async def find(self) -> None:
        """Determines the address when the agent starts."""
        await self._set_address(await self._detect())
        if not self.assigned.is_set() and not self.mesh_address:
            # The containerPorts of a pod without a network namespace are on this address, so its start is
            # delayed until `assigned` is set.
            log.warning(
                "this machine does not have the node's address yet: pods that declare ports wait for it",
                address=self._configured or "any",
            )

    async def _detect(self) -> str:
        """Returns the address to use, or "" if the machine has none."""
        if self._configured:
            return self._configured if is_assigned(self._configured) else ""
        outside = _outside(6 if ":" in self.registered else 4)
        found = await asyncio.to_thread(source_address, self._masters, self.registered)
        if found and found == self.mesh_address:
            # A master on this machine advertises the mesh address, so another route has to be looked up.
            targets = [*self._remote_masters(), outside]
            found = await asyncio.to_thread(source_address, targets, self.registered)
        source = found
        if self._prefers_ipv4 and ":" in source and is_public(source):
            found = await asyncio.to_thread(self._prefer_ipv4, source)
        self.second_address = source if found != source else ""
        if found:
            return found
        # No route to a master, or no DNS: keep the previous address if the machine still has it. But `local`
        # also starts as 127.0.0.1 if no address is known, which must not count as a previous address.
        is_placeholder = self.local == LOOPBACK and not self._on_loopback
        if not is_placeholder and is_assigned(self.local) and not (self._on_loopback and self.registered):
            return self.local
        # A member of the mesh needs no route to the masters, which may even have another IP family.
        return await asyncio.to_thread(source_address, [outside]) if self.registered else ""

    def _prefer_ipv4(self, ipv6: str) -> str:
        """Returns the address to use in place of a public IPv6 address, or "" to wait for it. It blocks."""
        # With `registered`, a machine whose only IPv4 address is that of a VPN gets none.
        ipv4 = source_address([_outside(4)], registered=ipv6)
        if self.registered and ":" not in self.registered:
            # After a boot, the IPv6 address usually arrives before DHCP has answered.
            is_preferred = bool(ipv4) or not self._on_loopback
        else:
            is_preferred = bool(ipv4) and not is_public(ipv4) and _is_at_other_site(ipv6, self._masters)
        return ipv4 if is_preferred else ipv6

    def _remote_masters(self) -> list[str]:
        return [each for each in self._masters if each.rpartition(":")[0] != self.mesh_address]

    async def _set_address(self, found: str) -> None:
        # If none is found, `local` stays: if the machine gets it back, sockets that are bound to it work
        # again.
        if found:
            await self._update_uplink(found)
            self._may_use_loopback = False
            if found != LOOPBACK:
                self._on_loopback = False
            self.local = found
        self.value = self.mesh_address or self.local
        is_usable = is_assigned(self.mesh_address) if self.mesh_address else bool(found)
        if is_usable:
            self.assigned.set()
        else:
            self.assigned.clear()

    async def _update_uplink(self, local: str) -> None:
        is_new = local != self.local or not self.uplink.interface
        uplink = await asyncio.to_thread(describe_uplink, local, resolve=is_new)
        # The kernel forgets the MAC address of a router that is idle or restarting.
        if not uplink.router_mac and uplink.interface == self.uplink.interface:
            uplink.router_mac = self.uplink.router_mac
        self.uplink = uplink

    async def changes(self) -> AsyncIterator[str]:
        """Runs forever, and yields the previous address after each change of the public attributes."""
        changed = self._changed
        # `_detect` sets `second_address` also in a round that is repeated, and so yields nothing.
        details = (self.uplink, self.second_address)
        with _address_changes(changed):
            while True:
                before = self.value
                local_before = self.local
                was_assigned = self.assigned.is_set()
                use_loopback = self._may_use_loopback and not was_assigned
                try:
                    async with asyncio.timeout(_LOOPBACK_AFTER_S if use_loopback else _POLL_S):
                        await changed.wait()
                except TimeoutError:
                    if use_loopback:
                        self._on_loopback = True
                await asyncio.sleep(_BATCH_WAIT_S)
                changed.clear()
                found = await self._detect() or (LOOPBACK if self._on_loopback else "")
                still_works = was_assigned and local_before != LOOPBACK and is_assigned(local_before)
                if still_works and found not in ("", local_before):
                    await asyncio.sleep(_SETTLE_S)
                    if await self._detect() != found:
                        changed.set()
                        continue
                await self._set_address(found)
                details_before = details
                details = (self.uplink, self.second_address)
                if (self.value, self.assigned.is_set()) != (before, was_assigned):
                    log.info(
                        "the node's address has changed", address=self.value, assigned=self.assigned.is_set()
                    )
                    yield before
                elif details != details_before:
                    yield before
