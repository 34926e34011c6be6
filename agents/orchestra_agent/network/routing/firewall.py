"""Follows the machine's firewall: opens it for pods if that is possible, and tries whether they pass."""

import asyncio
import contextlib
import os
import select
import socket
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.linux.ip import Ip
from orchestra.linux.rtnetlink import family_of
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import iptables, nftables
from orchestra_agent.network.pod_network.links import PodLinks

log = get_logger("agent.network")

# The kernel delivers within a machine at once; only a new device may take a moment.
_TRIES = 10
_TRY_S = 0.1
_POLL_S: Final = 3.0
# A firewall that starts makes many changes. They are looked at together, after this time.
_BATCH_WAIT_S: Final = 0.5


class FirewallMonitor:
    """What the machine's other rules do to pods. `changed` is called when `problem` has changed."""

    def __init__(self, pods: PodLinks, changed: Callable[[], None]) -> None:
        self._pods = pods
        self._changed = changed
        # A sentence that says which packets are dropped, or "".
        self.problem = ""
        # The ports of the node's proxy. With None, the ports of an earlier agent stay open.
        self._ports: frozenset[int] | None = None
        self._is_due = asyncio.Event()
        self._is_due.set()
        pods.rules.on_foreign_change = self._is_due.set

    def open_ports(self, ports: frozenset[int]) -> None:
        """Lets clients reach these TCP ports of the machine and no others, as they reach node ports."""
        if ports != self._ports:
            self._ports = ports
            self._is_due.set()

    async def check(self, layout: NetworkLayout) -> str:
        """Opens iptables, and returns which packets are still dropped, or "". Raises: OSError.

        The node's rules must be in the kernel.
        """
        if not await asyncio.to_thread(_has_foreign_rules, layout):
            return ""
        try:
            for program in await in_thread(iptables.accept_pod_traffic, layout, self._ports):
                log.info(
                    "the firewall drops by default: added rules that accept pods' packets", program=program
                )
        except OSError as error:
            log.warning("cannot add rules for pods to the firewall", why=error)
        async with self._pods.device_lock:
            numbers = self._pods.pool.free_numbers(layout)[-2:]
            return (
                await in_thread(find_dropped_traffic, layout, numbers) if len(numbers) == 2 else self.problem
            )

    async def run(self, changing: asyncio.Lock) -> None:
        """Checks after each change of another program's rules, until it is cancelled.

        `device_lock` is held while the layout changes.
        """
        outline = b""
        last = ""
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_POLL_S):
                    await self._is_due.wait()
            before, outline = outline, self._legacy_outline(outline)
            if outline == before and not self._is_due.is_set():
                continue
            self._is_due.set()
            await asyncio.sleep(_BATCH_WAIT_S)
            async with changing:
                found = await self._check_again()
            # A reload of the firewall may drop packets for a moment, so a problem has to show twice.
            if found and found != last:
                self._is_due.set()
            elif found is not None and found != self.problem:
                self.problem = found
                self._changed()
            last = found or ""
            if found is None:
                await asyncio.sleep(_POLL_S)

    async def _check_again(self) -> str | None:
        """Returns what `check` does, or None if that cannot be known at the moment."""
        layout = self._pods.layout
        if layout is None:
            self._is_due.clear()
            return ""
        if self._pods.rules.is_current:
            self._is_due.clear()
            try:
                return await self.check(layout)
            except OSError as error:
                log.warning("cannot try whether the firewall lets pods' packets pass", why=error)
                self._is_due.set()
        return None

    def _legacy_outline(self, before: bytes) -> bytes:
        families = self._pods.layout.families if self._pods.layout is not None else ()
        try:
            return b"".join(iptables.legacy_fingerprint(family.version) for family in families)
        except (BlockingIOError, PermissionError):
            # The table has changed between two calls, or the agent lacks CAP_NET_RAW.
            return before


def _has_foreign_rules(layout: NetworkLayout) -> bool:
    return nftables.has_foreign_tables() or any(
        iptables.has_legacy_table(each.version) for each in layout.families
    )


def find_dropped_traffic(layout: NetworkLayout, numbers: Sequence[int]) -> str:
    """Sends datagrams as two pods would, and returns a sentence that says which are dropped, or "".

    `numbers` are two pod numbers that are not in use. The call blocks. Raises: OSError.
    """
    with contextlib.ExitStack() as stack:
        namespaces = []
        for number in numbers:
            with netns.entered(None):
                namespaces.append(netns.open_current())
            stack.callback(os.close, namespaces[-1])
            devices.connect_pod(layout, number, namespaces[-1], 1500)
        for family in layout.families:
            node = stack.enter_context(_bound(family.gateway))
            pods = []
            for number, namespace in zip(numbers, namespaces, strict=True):
                with netns.entered(namespace):
                    pods.append(stack.enter_context(_bound(family.node_cidr[number])))
            for sender, receiver, host, where in (
                (pods[0], pods[1], family.node_cidr[numbers[1]], "between pods"),
                (pods[0], node, family.firewall_test_address, "from pods to the node's DNS"),
                (node, pods[0], family.node_cidr[numbers[0]], "from the node to pods"),
            ):
                if not any(_arrives(sender, receiver, host) for _ in range(_TRIES)):
                    packets = "packets" if len(layout.families) == 1 else f"IPv{family.version} packets"
                    return (
                        f"this machine's firewall drops {packets} {where}: let it accept those of the "
                        'devices orch* ("Firewalls" in docs/network.md)'
                    )
    return ""


def _bound(ip: Ip) -> socket.socket:
    with socket.socket(family_of(ip), socket.SOCK_DGRAM) as made:
        made.bind((str(ip), 0))
        return made.dup()


def _arrives(sender: socket.socket, receiver: socket.socket, host: Ip) -> bool:
    # The sender gets this error if the rule that drops is on its own machine's way out.
    with contextlib.suppress(PermissionError):
        sender.sendto(b"?", (str(host), receiver.getsockname()[1]))
    waiting = select.poll()
    waiting.register(receiver, select.POLLIN)
    return bool(waiting.poll(_TRY_S * 1000) and receiver.recv(1))
