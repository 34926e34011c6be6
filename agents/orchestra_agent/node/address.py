"""Finds the node's IP address (its InternalIP), and follows changes of the machine's addresses and routes.

Unless the user sets an address, it is the source address of the route to the masters (control plane servers).
The node agent (Orchestra's kubelet) creates one `NodeAddress`, and uses it for networking and for the Node's
status.

Source: rtnetlink(7); ipv6(7) and RFC 5014 for the choice between stable and temporary IPv6 addresses.
"""

import asyncio
import contextlib
import errno
import ipaddress
import socket
from collections.abc import AsyncIterator, Sequence
from typing import Final

from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra.linux.rtnetlink import ADDRESS_CHANGES, ROUTE_CHANGES, is_about_virtual_ip

log = get_logger("agent.address")

LOOPBACK: Final = "127.0.0.1"
# A socket option of Linux, and its value that prefers a stable source address to a temporary one.
_IPV6_ADDR_PREFERENCES: Final = 72
_IPV6_PREFER_SRC_PUBLIC: Final = 2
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


def source_address(masters: Sequence[str]) -> str:
    """Returns this machine's source address for the first master to which it has a route, or "". It blocks.

    Connecting a datagram socket consults the routing table and sends nothing. Only DNS requests are sent.
    """
    for master in masters:
        if master.startswith("unix:"):
            return LOOPBACK
        host, _, port = master.rpartition(":")
        with contextlib.suppress(OSError, ValueError):
            for family, kind, protocol, _, address in socket.getaddrinfo(
                host.strip("[]"), int(port), type=socket.SOCK_DGRAM
            ):
                found = _source(family, kind, protocol, address)
                if found:
                    return found
    return ""


def _source(family: int, kind: int, protocol: int, address: tuple[object, ...]) -> str:
    with contextlib.suppress(OSError), socket.socket(family, kind, protocol) as probe:
        if family == socket.AF_INET6:
            # Prefer a stable address to a temporary one, which changes every day.
            with contextlib.suppress(OSError):
                probe.setsockopt(socket.IPPROTO_IPV6, _IPV6_ADDR_PREFERENCES, _IPV6_PREFER_SRC_PUBLIC)
        probe.connect(address)
        found = str(probe.getsockname()[0])
        # A link-local address is useless without the name of its interface.
        return "" if ipaddress.ip_address(found.partition("%")[0]).is_link_local else found
    return ""


@contextlib.asynccontextmanager
async def _address_changes() -> AsyncIterator[asyncio.Event]:
    """Yields an event that is set whenever an address or a route of the machine changes."""
    changed = asyncio.Event()

    def notified(message: bytes) -> None:
        # A master on this machine may hold a virtual IP, at which clients reach the API. It renews that
        # address twice a second. Those notifications are ignored, because it is never the node's address.
        if not is_about_virtual_ip(message):
            changed.set()

    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(
                netlink.notifications(netlink.ROUTE, ADDRESS_CHANGES | ROUTE_CHANGES, notified)
            )
        except OSError as error:
            log.warning("the kernel does not notify of address changes: polling", why=error, poll_s=_POLL_S)
        yield changed


class NodeAddress:
    """The node's IP address, which its Node object reports as the InternalIP.

    `configured` is the address that the user has set; "" to use the source address towards the masters.
    `former` is the node's address before the agent restarted. `idle` means that no container from before that
    restart is still running. If an idle node finds no address at startup, it falls back to 127.0.0.1 after
    20 s, so that its pods can run.
    """

    def __init__(
        self, configured: str, masters: Sequence[str], former: str = "", *, idle: bool = True
    ) -> None:
        self._configured = configured
        self._masters = masters
        # Whether the fallback to 127.0.0.1 is still allowed. This becomes false once an address is found.
        self._may_use_loopback = idle and not configured
        # Whether the node has fallen back to 127.0.0.1, and has found no other address since.
        self._on_loopback = False
        # The node's current address.
        self.value = configured or former or LOOPBACK
        # Set while `value` is assigned to this machine.
        self.assigned = asyncio.Event()

    async def find(self) -> None:
        """Determines the address when the agent starts."""
        self._set_address(await self._detect())
        if not self.assigned.is_set():
            # Orchestra can run pods without network namespaces. Such a pod's containerPorts are on this
            # address, so its start is delayed until `assigned` is set.
            log.warning(
                "this machine does not have the node's address yet: pods that declare ports wait for it",
                address=self._configured or "any",
            )

    async def _detect(self) -> str:
        """Returns the address to use, or "" if the machine has none."""
        if self._configured:
            return self._configured if is_assigned(self._configured) else ""
        found = await asyncio.to_thread(source_address, self._masters)
        if found:
            return found
        # No route to a master, or no DNS: keep the previous address if the machine still has it. But `value`
        # also starts as 127.0.0.1 if no address is known, which must not count as a previous address.
        is_placeholder = self.value == LOOPBACK and not self._on_loopback
        return self.value if not is_placeholder and is_assigned(self.value) else ""

    def _set_address(self, found: str) -> None:
        if not found:
            # Keep `value`: if the machine gets that address back, sockets that are bound to it work again.
            self.assigned.clear()
            return
        self._may_use_loopback = False
        if found != LOOPBACK:
            self._on_loopback = False
        self.value = found
        self.assigned.set()

    async def changes(self) -> AsyncIterator[str]:
        """Runs forever, and yields the previous address after each change of `value` or `assigned`."""
        async with _address_changes() as changed:
            while True:
                before = self.value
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
                if was_assigned and found not in ("", before) and before != LOOPBACK and is_assigned(before):
                    await asyncio.sleep(_SETTLE_S)
                    if await self._detect() != found:
                        changed.set()
                        continue
                self._set_address(found)
                if (self.value, self.assigned.is_set()) != (before, was_assigned):
                    log.info(
                        "the node's address has changed", address=self.value, assigned=self.assigned.is_set()
                    )
                    yield before
