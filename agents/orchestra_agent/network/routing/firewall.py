"""Makes the machine's firewall accept pods' packets if possible, and tests whether they really pass.

The agent has its own nftables table, but a rule there cannot accept a packet that a firewall drops. So it
adds accept rules to iptables, which Docker and ufw use, and to firewalld. To detect drops by any other
firewall, it creates two temporary network namespaces, connects them like pods, and sends real packets. The
result is reported in the Node condition PodNetwork.

The firewall's explicit rules for incoming connections are applied to the cluster's ports by `IncomingRules`.
"""

import asyncio
import contextlib
import os
import select
import socket
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.waiting import in_thread, wait_until_set
from orchestra.base.log import get_logger
from orchestra.linux.ip import Ip
from orchestra.linux.rtnetlink import family_of
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import DeviceRange, NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import iptables, nftables
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.network.services.port_events import REPORT_AGAIN_S
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

if TYPE_CHECKING:
    from orchestra_agent.network.netfilter.firewalld import FirewalldRules
    from orchestra_agent.network.routing.incoming_rules import IncomingRules

log = get_logger("agent.network")

# Each test packet is sent up to this many times, with this timeout. Within a machine the kernel delivers at
# once, but a new device may need a moment.
_SEND_ATTEMPTS = 10
_RECEIVE_TIMEOUT_SECONDS = 0.1
# How often iptables-legacy is polled, and how long the monitor pauses when it could not make a check.
_POLL_SECONDS: Final = 3.0
# A check is delayed by this time, because a firewall that starts makes many changes in a row.
_DEBOUNCE_SECONDS: Final = 0.5
# How often the copies of the incoming rules are looked for, and unknown rules are compared with new ports.
_AUDIT_SECONDS: Final = 15.0
# How long after a failure firewalld is configured again, unless its rules change earlier.
_FIREWALLD_RETRY_SECONDS: Final = 60.0


class FirewallMonitor:
    """Repeats the check whenever another program changes the machine's firewall rules.

    It calls `on_change` when `problem` or `closed_ports` changes, and `record_event` with the node's Events.
    """

    def __init__(
        self, pods: PodLinks, on_change: Callable[[], None], record_event: Callable[[RecordEvent], None]
    ) -> None:
        self._pods = pods
        self._on_change = on_change
        self._record_event = record_event
        self._incoming: IncomingRules | None = None
        # The addresses of the nodes, to whose connections the incoming rules do not apply.
        self._nodes: Collection[Ip] = ()
        # When each current warning about those rules was last recorded, and when the next audit is due. Both
        # are in the event loop's time.
        self._warned_at: dict[str, float] = {}
        self._audit_at = 0.0
        # A message for users about the packets that the firewall drops, or "" if it drops none.
        self.problem = ""
        # The first of the current warnings about the incoming rules, or "".
        self.closed_ports = ""
        # The ports from the latest call of `open_ports`. Before the first call it is None, and `check` leaves
        # the agent's existing rules for ports in iptables, so that a restart does not close those ports.
        self._ports: frozenset[int] | None = None
        # The matches from the calls of `accept`, by their owner and then by built-in chain.
        self._matches: dict[str, dict[str, list[str]]] = {}
        self._ranges: dict[str, Sequence[DeviceRange]] = {}
        self._firewalld: FirewalldRules | None = None
        # Why firewalld could not be configured, or "", and the event loop's time of the next attempt.
        self._firewalld_error = ""
        self._firewalld_retry_at = 0.0
        self._check_needed = asyncio.Event()
        self._check_needed.set()
        pods.rules.on_foreign_change = self._check_needed.set

    def open_ports(self, ports: frozenset[int]) -> None:
        """Makes the firewall accept all clients at these TCP ports, on which the ingress proxy listens."""
        if ports != self._ports:
            self._ports = ports
            self._check_needed.set()

    def accept(self, owner: str, matches: dict[str, list[str]], behind: Sequence[DeviceRange] = ()) -> None:
        """Makes the firewall accept further packets, in place of those from the owner's previous call.

        `matches` has the conditions of rules, such as "-p udp -m udp --dport 53", by built-in chain. If
        some name a device, `behind` has the addresses behind it.
        """
        if matches != self._matches.get(owner, {}) or behind != self._ranges.get(owner, ()):
            self._ranges[owner] = behind
            self._matches[owner] = matches
            self._check_needed.set()

    def set_nodes(self, addresses: Collection[Ip]) -> None:
        """Exempts the connections from these addresses from the firewall's rules for the cluster's ports."""
        if frozenset(addresses) != self._nodes:
            self._nodes = frozenset(addresses)
            if self._incoming is not None and self._incoming.needs_audit:
                self._check_needed.set()

    async def apply_incoming_rules(self, layout: NetworkLayout) -> None:
        """Makes the firewall's explicit rules hold for the ports of Services and pods. Raises: OSError."""
        if self._incoming is None:
            if not await asyncio.to_thread(iptables.is_in_use, layout.names):
                return
            # Imported here, so that an agent on a machine without iptables does not load it.
            from orchestra_agent.network.routing.incoming_rules import IncomingRules

            self._incoming = IncomingRules()
        await in_thread(self._incoming.update, layout, self._nodes)
        self._audit_at = 0.0

    async def _audit_incoming_rules(self, layout_lock: asyncio.Lock) -> None:
        """If it is time, repairs the copies of the incoming rules, and records the new warnings."""
        now = asyncio.get_running_loop().time()
        if self._incoming is None or now < self._audit_at:
            return
        self._audit_at = now + _AUDIT_SECONDS
        warnings = []
        try:
            async with layout_lock:
                layout = self._pods.layout
                if layout is not None and self._incoming.needs_audit:
                    if not await in_thread(self._incoming.is_current, layout):
                        await in_thread(self._incoming.update, layout, self._nodes)
                    warnings = await in_thread(self._incoming.warnings, layout)
        except OSError as error:
            log.warning("cannot compare the firewall's rules with the node's ports", why=error)
            return
        closed_ports = warnings[0] if warnings else ""
        if closed_ports != self.closed_ports:
            self.closed_ports = closed_ports
            self._on_change()
        self._warned_at = {
            message: at
            for message, at in self._warned_at.items()
            if message in warnings and now - at < REPORT_AGAIN_S
        }
        for message in warnings:
            if message not in self._warned_at:
                self._warned_at[message] = now
                log.warning(message)
                text = f'{message} ("Firewalls" in docs/concepts/network.md)'
                self._record_event(RecordEvent("Warning", "FirewallRuleNotApplied", text, container=""))

    async def check(self, layout: NetworkLayout, *, only_primary_family: bool = False) -> str:
        """Adds the accept rules. Returns a message about packets that are still dropped, or "".

        The agent's own nftables rules must be in the kernel. Raises: OSError.
        """
        if not await asyncio.to_thread(_has_foreign_rules, layout):
            return ""
        matches: dict[str, list[str]] = {}
        for _, of_owner in sorted(self._matches.items()):
            for chain, conditions in of_owner.items():
                matches.setdefault(chain, []).extend(conditions)
        try:
            programs_with_new_rules = await in_thread(
                iptables.accept_pod_traffic, layout, self._ports, matches
            )
            for program in programs_with_new_rules:
                log.info(
                    "the firewall drops by default: added rules that accept pods' packets", program=program
                )
        except OSError as error:
            log.warning("cannot add rules for pods to the firewall", why=error)
        has_firewalld = await asyncio.to_thread(nftables.has_firewalld)
        self._firewalld_error = ""
        if has_firewalld:
            await self._configure_firewalld(layout, matches.get("INPUT", ()))
        if only_primary_family:
            layout = replace(layout, families=layout.families[:1])
        async with self._pods.device_lock:
            # The test needs two unused addresses, one for each temporary namespace.
            pod_numbers = self._pods.pool.free_numbers(layout)[-2:]
            if len(pod_numbers) < 2:
                # The node is full, so the last result stands.
                return self.problem
            dropped = await in_thread(find_dropped_traffic, layout, pod_numbers)
        if not dropped:
            return ""
        remedy = "let it accept the traffic of the devices orch*"
        if self._firewalld_error:
            remedy = f"repair firewalld, which the agent cannot configure ({self._firewalld_error})"
        elif has_firewalld:
            remedy += ", and keep firewalld's StrictForwardPorts off"
        return f'{dropped}: {remedy} ("Firewalls" in docs/concepts/network.md)'

    async def _configure_firewalld(self, layout: NetworkLayout, input_matches: Sequence[str]) -> None:
        # Imported here, so that an agent on a machine without firewalld does not load it.
        from orchestra_agent.network.netfilter import firewalld

        self._firewalld = self._firewalld or firewalld.FirewalldRules()
        ranges = [each for of_owner in self._ranges.values() for each in of_owner]
        wanted = firewalld.wanted_rules(layout, self._ports or (), input_matches, ranges)
        update = partial(self._firewalld.update, layout.names, wanted, keeps_ports=self._ports is None)
        try:
            if await in_thread(update):
                log.info("updated the rules in firewalld that accept pods' packets and the node's ports")
        except OSError as error:
            self._firewalld_error = str(error)
            self._firewalld_retry_at = asyncio.get_running_loop().time() + _FIREWALLD_RETRY_SECONDS
            log.warning("cannot add rules for pods to firewalld", why=error)

    async def run(self, layout_lock: asyncio.Lock) -> None:
        """Checks after each change of another program's rules, until it is cancelled.

        `layout_lock` keeps the node's address ranges and devices from changing during a check.
        """
        fingerprint = b""
        last_result = ""
        while True:
            await self._audit_incoming_rules(layout_lock)
            await wait_until_set(self._check_needed, _POLL_SECONDS)
            if self._firewalld_error and asyncio.get_running_loop().time() >= self._firewalld_retry_at:
                self._check_needed.set()
            previous_fingerprint = fingerprint
            fingerprint = await self._legacy_fingerprint(previous_fingerprint)
            if fingerprint == previous_fingerprint and not self._check_needed.is_set():
                continue
            self._check_needed.set()
            await asyncio.sleep(_DEBOUNCE_SECONDS)
            async with layout_lock:
                result = await self._try_check()
            # A reload of the firewall may drop packets for a moment. So a new problem is reported only if the
            # next check finds it too.
            if result and result != last_result:
                self._check_needed.set()
            elif result is not None and result != self.problem:
                self.problem = result
                self._on_change()
            last_result = result or ""
            if result is None:
                await asyncio.sleep(_POLL_SECONDS)

    async def _try_check(self) -> str | None:
        """Returns the result of `check`, or None if the check is not possible now and is still needed."""
        layout = self._pods.layout
        if layout is None:
            self._check_needed.clear()
            return ""
        if self._pods.rules.is_current:
            self._check_needed.clear()
            try:
                # This comes first, as the test takes a while. If the check opens a port, another follows.
                await self.apply_incoming_rules(layout)
                return await self.check(layout)
            except OSError as error:
                log.warning("cannot test whether the firewall lets pods' packets pass", why=error)
                self._check_needed.set()
        return None

    async def _legacy_fingerprint(self, fallback: bytes) -> bytes:
        """Returns bytes that change with the rules of iptables-legacy, which sends no notifications."""
        families = self._pods.layout.families if self._pods.layout is not None else ()
        versions = [family.version for family in families if iptables.has_legacy_table(family.version)]
        try:
            return b"".join([await asyncio.to_thread(iptables.legacy_fingerprint, each) for each in versions])
        except (BlockingIOError, PermissionError):
            # The table has changed while it was being read, or the agent lacks CAP_NET_RAW.
            return fallback


def _has_foreign_rules(layout: NetworkLayout) -> bool:
    """Returns whether nftables or iptables-legacy has a table that is not Orchestra's."""
    return nftables.has_foreign_tables() or any(
        iptables.has_legacy_table(family.version) for family in layout.families
    )


def find_dropped_traffic(layout: NetworkLayout, pod_numbers: Sequence[int]) -> str:
    """Sends UDP datagrams as two pods would. Returns a message about the first dropped traffic, or "".

    `pod_numbers` are two pod numbers that are not in use. The call blocks. Raises: OSError.
    """
    with contextlib.ExitStack() as stack:
        namespaces = []
        for number in pod_numbers:
            # With None, this creates a namespace. The kernel deletes it and its devices once it is closed.
            with netns.entered(namespace=None):
                namespace = netns.open_current()
            stack.callback(os.close, namespace)
            namespaces.append(namespace)
            devices.connect_pod(layout, number, namespace, mtu=1500)
        for family in layout.families:
            node = stack.enter_context(_bound_udp_socket(family.gateway))
            pods = []
            for number, namespace in zip(pod_numbers, namespaces, strict=True):
                with netns.entered(namespace):
                    pods.append(stack.enter_context(_bound_udp_socket(family.node_cidr[number])))
            for sender, receiver, destination, description in (
                (pods[0], pods[1], family.node_cidr[pod_numbers[1]], "between pods"),
                # Pods' DNS queries reach the node through DNAT. To imitate them, this packet goes to an
                # unused address, which the agent's nftables rules DNAT to `family.gateway`.
                (pods[0], node, family.firewall_test_address, "from pods to the node's DNS"),
                (node, pods[0], family.node_cidr[pod_numbers[0]], "from the node to pods"),
            ):
                if not any(_datagram_arrives(sender, receiver, destination) for _ in range(_SEND_ATTEMPTS)):
                    packets = "packets" if len(layout.families) == 1 else f"IPv{family.version} packets"
                    return f"this machine's firewall drops {packets} {description}"
    return ""


def _bound_udp_socket(ip: Ip) -> socket.socket:
    # The `with` closes the socket if binding fails, so the caller gets a duplicate.
    with socket.socket(family_of(ip), socket.SOCK_DGRAM) as sock:
        sock.bind((str(ip), 0))
        return sock.dup()


def _datagram_arrives(sender: socket.socket, receiver: socket.socket, destination: Ip) -> bool:
    # Sending fails with this error if a rule in the sender's own output hook drops the packet.
    with contextlib.suppress(PermissionError):
        sender.sendto(b"?", (str(destination), receiver.getsockname()[1]))
    poller = select.poll()
    poller.register(receiver, select.POLLIN)
    return bool(poller.poll(_RECEIVE_TIMEOUT_SECONDS * 1000) and receiver.recv(1))
