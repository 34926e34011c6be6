"""Keeps a node's nftables tables equal to the Services of its catalog and the ports of its pods."""

import asyncio
import contextlib
import os
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Final, Protocol

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra.linux.ip import Ip
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import conntrack, nftables
from orchestra_agent.network.netfilter.ruleset import FrontendOwner, Ruleset
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, frontends_of

log = get_logger("agent.network")

# After computing this many Services, the task lets other tasks run.
_PER_TURN: Final = 100
_RETRY_MS: Final = (200, 30_000)
# Shorter than the second after which resolvers repeat a query at the earliest.
_DNS_FLOWS_DELAY_SECONDS: Final = 0.5
# The name under which `set_extra_frontends` gets the frontends of the node's DNS server.
DNS_SERVER: Final = "dns"

FrontendProvider = Callable[[NetworkLayout], Mapping[NatFrontend, NatTarget]]


class ScaleToZeroHooks(Protocol):
    """Holds the packets for sleeping Services. `scale_to_zero/packet_holder.py` implements it."""

    async def attach(self, rules: Ruleset) -> None:
        """The tables have got their chains for that, and need a queue."""
        ...

    def release(self) -> None:
        """The tables have changed."""
        ...

    def detach(self) -> None:
        """The agent leaves the tables alone from now on."""
        ...


class KernelServices:
    """Writes changes of Services and hostPorts to the kernel, in nftables transactions.

    One transaction runs at a time. The next one carries all changes that came in the meantime.
    """

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        # Called whenever `error` changes.
        self.on_error: Callable[[], None] = lambda: None
        # Called when another program has changed its own rules.
        self.on_foreign_change: Callable[[], None] = lambda: None
        # Set with the first Service whose pods may sleep.
        self.holder: ScaleToZeroHooks | None = None
        self._layout: NetworkLayout | None = None
        # None while the tables are not known to be as wanted.
        self._rules: Ruleset | None = None
        self._ports: dict[FrontendOwner, FrontendProvider] = {}
        self._changed: set[FrontendOwner] = set()
        # The current endpoints of each changed UDP frontend whose stale flows are not deleted yet.
        self._changed_udp: dict[NatFrontend, set[Address]] = {}
        self._dns_changed = asyncio.Event()
        self._nodes: Collection[Ip] = ()
        # The nodes that are out of reach.
        self.unreachable_nodes: Collection[str] = frozenset()
        self._working = asyncio.Lock()
        self._is_committing = False
        # The netlink ports that have changed the node's tables during the current commit.
        self._senders: set[int] = set()
        # Whether another program has changed the node's tables.
        self._is_touched = False
        self._read_notifications: Callable[[], None] = lambda: None
        self._wake = asyncio.Event()
        # Why the last transaction failed; "" if it succeeded.
        self.error = ""
        catalog.subscribe(self._mark)

    @property
    def is_current(self) -> bool:
        """Whether the kernel has the tables that this agent has written."""
        return self._rules is not None and not self._is_touched

    @property
    def has_layout(self) -> bool:
        """Whether the kernel serves this node's Services."""
        return self._layout is not None

    def set_unreachable_nodes(self, nodes: set[str]) -> None:
        """Sets the nodes that are out of reach, whose endpoints get no new connections if others can."""
        if changed := nodes.symmetric_difference(self.unreachable_nodes):
            self.unreachable_nodes = nodes
            for key in self._catalog.service_keys():
                if any(
                    each.nodeName in changed for part in self._catalog.slices(key) for each in part.endpoints
                ):
                    self._mark(key)
            self._wake.set()

    def _mark(self, owner: FrontendOwner) -> None:
        if self._rules is not None:
            self._changed.add(owner)

    async def set_layout(self, layout: NetworkLayout | None, nodes: Collection[Ip] = ()) -> None:
        """Sets the node's layout and the addresses of all nodes, which take effect at the next `sync`.

        While the layout is None, this object leaves the kernel alone.
        """
        async with self._working:
            self._nodes = nodes
            if layout != self._layout:
                self._layout = layout
                self._rules = None
                self.error = ""
                self._changed_udp.clear()
                if self.holder is not None:
                    self.holder.detach()

    def set_extra_frontends(self, name: str, ports: FrontendProvider | None) -> None:
        """Sets frontends that belong to no Service, such as a pod's hostPorts.

        They take effect at the next `sync`. None removes the frontends of that name, and `run` soon syncs
        that.
        """
        if ports is not None:
            self._ports["", name] = ports
        elif self._ports.pop(("", name), None) is None:
            return
        self._mark(("", name))
        self._wake.set()

    async def sync(self) -> None:
        """Puts all changes into effect. A failure sets `error`, and `run` tries again."""
        async with self._working:
            if self._layout is None:
                return
            before, self.error = self.error, await self._try(self._layout)
        if self.error:
            self._wake.set()
        if self.error != before:
            self.on_error()

    async def wait_for_syncs(self) -> None:
        """Returns when the syncs that have begun are over."""
        async with self._working:
            pass

    async def _try(self, layout: NetworkLayout) -> str:
        if self._rules is not None:
            if not (why := await self._commit(self._rules)):
                return ""
            log.warning("cannot change the node's nftables rules: writing all of them again", why=why)
        for with_timeouts in (True, False):
            self._rules = Ruleset(layout, f"epoch_{os.urandom(6).hex()}", with_timeouts=with_timeouts)
            self._is_touched = False
            self._changed = {*self._catalog.service_keys(), *self._ports}
            if not (why := await self._commit(self._rules)):
                return ""
        log.warning("cannot write the node's nftables rules", why=why)
        self._rules = None
        return why

    async def _commit(self, rules: Ruleset) -> str:
        """Commits the pending changes. Returns why that failed, or "" if it succeeded."""
        changed, self._changed = list(self._changed), set()
        # Without root, nft cannot enlarge its socket's buffer, which has to hold a whole transaction.
        step = _PER_TURN if netns.pod_network.is_rootless else len(changed) + 1
        for first in range(0, len(changed) or 1, step):
            if why := await self._commit_part(rules, changed[first : first + step]):
                return why
        return ""

    async def _commit_part(self, rules: Ruleset, changed: list[FrontendOwner]) -> str:
        for count, owner in enumerate(changed, 1):
            rules.set_frontends(owner, self._frontends(owner, rules.layout))
            if count % _PER_TURN == 0:
                await asyncio.sleep(0)
        rules.set_nodes(self._nodes)
        transaction = rules.take_transaction()
        try:
            if transaction.commands:
                with self._committing():
                    await in_thread(nftables.commit, transaction.commands)
                if transaction.adds_holding and self.holder is not None:
                    with self._committing():
                        await self.holder.attach(rules)
        except OSError as error:
            return str(error)
        if self.holder is not None:
            self.holder.release()
        self._changed_udp |= transaction.udp
        if any(rules.owner(frontend) != ("", DNS_SERVER) for frontend in transaction.udp):
            await self._delete_stale_flows()
        elif transaction.udp:
            self._dns_changed.set()
        return ""

    async def _delete_stale_flows(self) -> None:
        changed = self._changed_udp
        self._changed_udp = {}
        try:
            if changed:
                await asyncio.to_thread(conntrack.delete_stale_flows, changed)
        except OSError as error:
            log.warning(
                "cannot delete UDP flows: their clients may stay with endpoints that have left", why=error
            )

    async def delete_stale_dns_flows(self) -> None:
        """Deletes stale flows a little after the DNS server's frontends have changed. Runs until cancelled.

        Every start of an agent sets these frontends, and the kernel takes about 10 ms to list even no flows.
        The node need not wait for that to become ready.
        """
        while True:
            await self._dns_changed.wait()
            await asyncio.sleep(_DNS_FLOWS_DELAY_SECONDS)
            async with self._working:
                self._dns_changed.clear()
                await self._delete_stale_flows()

    @contextlib.contextmanager
    def _committing(self) -> Iterator[None]:
        """Announces one transaction of the agent, whose notifications come during the `with` block.

        The netlink port of the nft that sends it is unknown. But notifications from a second port mean that
        another program has changed the tables too.
        """
        self._read_notifications()
        self._senders.clear()
        self._is_committing = True
        try:
            yield
        finally:
            self._read_notifications()
            self._is_committing = False

    def _notified(self, notification: bytes) -> None:
        is_ours = self._layout is not None and self._layout.names.table.encode() in notification
        if is_ours and self._is_committing:
            self._senders.add(netlink.sender_port_id(notification))
        is_touch = is_ours and (not self._is_committing or len(self._senders) > 1)
        self._is_touched |= is_touch
        # The transaction is in force some milliseconds before nft ends.
        if is_ours and self._is_committing and self.holder is not None:
            self.holder.release()
        # One datagram may be about several tables, and a large commit of our own loses notifications.
        if is_touch or (
            nftables.is_foreign_change(notification) and (notification or not self._is_committing)
        ):
            self.on_foreign_change()
        # A look at the tables just after a transaction blocks for some milliseconds, until its socket closes.
        if is_ours or not notification:
            self._wake.set()

    def _frontends(self, owner: FrontendOwner, layout: NetworkLayout) -> Mapping[NatFrontend, NatTarget]:
        if owner in self._ports:
            return self._ports[owner](layout)
        service = self._catalog.service(owner)
        if service is None:
            return {}
        slices = self._catalog.slices(owner)
        offline = self._catalog.offline
        return frontends_of(
            service, slices, layout, offline=offline, unreachable_nodes=self.unreachable_nodes
        )

    async def run(self) -> None:
        """Writes the tables again after a failure, and when another program has flushed or changed them.

        It runs until it is cancelled.
        """
        backoff = Backoff(*_RETRY_MS)
        with netlink.notifications(
            netlink.NETFILTER,
            nftables.NOTIFICATION_GROUP,
            self._notified,
            make_socket=netns.pod_network_socket,
        ) as self._read_notifications:
            while True:
                await self._wake.wait()
                self._wake.clear()
                async with self._working:
                    is_flushed = self._is_flushed()
                    if is_flushed:
                        log.warning("the node's nftables rules are gone or changed: writing them again")
                        self._rules = None
                if is_flushed or self.error or self._changed:
                    await self.sync()
                if self.error:
                    await asyncio.sleep(backoff.next_ms() / 1000)
                else:
                    backoff.reset()
                    # A program that undoes each write must not keep the agent busy.
                    await asyncio.sleep(_RETRY_MS[0] / 1000 * is_flushed)

    def _is_flushed(self) -> bool:
        layout = self._layout
        rules = self._rules
        if layout is None or self.error:
            return False
        if rules is None:
            return not has_tables(layout)
        return self._is_touched or not all(
            nftables.has_rules(each, layout.names.table, rules.epoch) for each in rules.versions
        )


def has_tables(layout: NetworkLayout) -> bool:
    """Returns whether the kernel has the node's tables, written by this agent or an earlier one.

    Raises: OSError.
    """
    return all(nftables.has_rules(each.version, layout.names.table, "look_up") for each in layout.families)
