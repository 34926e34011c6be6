"""Keeps a node's nftables tables in sync with the cluster's Services and with hostPorts, like kube-proxy.

A frontend's owner is a Service, a pod with hostPorts, or another part of the agent, such as its DNS server.
`KernelServices` records which owners have changed, has `Ruleset` compute the commands for them, and runs
`nft`. It also watches netlink notifications, and rewrites the tables if another program changes them.

A UDP flow is stale if it leads to an endpoint that its frontend no longer has.
"""

import asyncio
import contextlib
import errno
import os
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, Protocol

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import in_thread, run_to_completion
from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra.linux.ip import Ip
from orchestra.objects.exposure.defaults import keys_of_service
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.exposure.state import HostPort
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import conntrack, nftables
from orchestra_agent.network.netfilter.exposure_rules import Boundary
from orchestra_agent.network.netfilter.ruleset import FrontendOwner, Ruleset
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, frontends_of
from orchestra_agent.network.services.privacy import ServicePrivacy, socket_frontends
from orchestra_agent.runtime.spawner.linux.syscalls import is_host_root

log = get_logger("agent.network")

# A sync yields to the event loop after computing the rules of this many owners.
_OWNERS_PER_BATCH: Final = 100
# The first and the longest delay before a failed sync is retried.
_RETRY_MIN_MS: Final = 200
_RETRY_MAX_MS: Final = 30_000
# The delay before stale DNS flows are deleted. It is shorter than one second, the shortest time after which a
# resolver repeats a query.
_DNS_FLOWS_DELAY_SECONDS: Final = 0.5
# The name under which `set_extra_frontends` gets the frontends of the node's DNS server.
DNS_SERVER: Final = "dns"

# Computes frontends that belong to no Service. It is called again whenever the tables are rewritten.
FrontendProvider = Callable[[NetworkLayout], Mapping[NatFrontend, NatTarget]]


class ScaleToZeroHooks(Protocol):
    """Holds the packets to Services that are scaled to zero, until a pod has started."""

    async def attach(self, rules: Ruleset) -> None:
        """Opens the queue. Called after the chains for holding packets were added to the tables."""
        ...

    def release(self) -> None:
        """Releases the packets whose Services have endpoints now. Called after each change of the tables."""
        ...

    def detach(self) -> None:
        """Closes the queue. Called when the agent stops maintaining the current tables."""
        ...


class KernelServices:
    """Writes changes of Services and hostPorts to the kernel, in nftables transactions.

    One transaction runs at a time. The next transaction contains all changes that came in the meantime.
    """

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        # Why the last sync failed; "" if it succeeded.
        self.error = ""
        # Called whenever a sync changes `error`.
        self.on_error: Callable[[], None] = lambda: None
        # Called after each sync that had changes to write, with the monotonic time at which it began.
        self.on_synced: Callable[[float], None] = lambda began: None
        # Called when another program may have changed any nftables table, not only this agent's.
        self.on_foreign_change: Callable[[], None] = lambda: None
        # Holds the packets to Services that are scaled to zero. None until a Service can scale to zero.
        self.holder: ScaleToZeroHooks | None = None

        # The inputs of the rules, apart from the catalog. The layout is None without a pod network.
        self._layout: NetworkLayout | None = None
        self._extra_frontends: dict[FrontendOwner, FrontendProvider] = {}
        # The frontends of each Service's published ports.
        self._published: dict[FrontendOwner, Collection[NatFrontend]] = {}
        # The sockets at which the userspace proxy serves them.
        self._published_sockets: dict[FrontendOwner, Collection[HostPort]] = {}
        # The addresses of all nodes. Only these may send packets into the pod network's VXLAN tunnel.
        self._node_addresses: Collection[Ip] = ()
        # The names of the nodes that this agent has failed to reach over the network.
        self.unreachable_nodes: Collection[str] = frozenset()
        # For each node on this machine that runs its hostNetwork pods in a network namespace: the node's
        # address, mapped to the address that leads into that namespace.
        self._host_namespaces: Mapping[str, str] = {}

        # The model of what the tables contain. None if that is unknown: before the first sync, after a change
        # of the layout, and after a failure. The next sync then replaces the tables.
        self._rules: Ruleset | None = None
        # The owners that have changed since they were last passed to `_rules`. Unused while that is None.
        self._dirty: set[FrontendOwner] = set()
        # The current endpoints of each changed UDP frontend whose stale flows have not been deleted yet.
        self._changed_udp: dict[NatFrontend, set[Address]] = {}
        # Wakes `delete_stale_dns_flows`.
        self._dns_changed = asyncio.Event()
        # 0 means no limit. Only the host's root can enlarge nft's socket buffer, which has to hold a whole
        # transaction. For other agents, this is halved until a transaction fits.
        self._owners_per_transaction = 0 if is_host_root() else _OWNERS_PER_BATCH
        # Held during a sync, and by all other code that replaces `_layout` or `_rules`.
        self._lock = asyncio.Lock()
        # Wakes `run`.
        self._wake = asyncio.Event()

        # The detection of changes by other programs, which `_own_transaction` explains.
        self._is_committing = False
        # The netlink port ids that have changed the node's tables during the current transaction.
        self._senders: set[int] = set()
        # Whether another program has changed the node's tables since they were last replaced.
        self._was_modified_externally = False
        # Handles all queued notifications immediately. It does nothing until `run` has subscribed to them.
        self._drain_notifications: Callable[[], None] = lambda: None
        catalog.subscribe(self._mark_dirty)
        catalog.exposure.on_change.append(self._exposure_changed)
        catalog.exposure.on_host_ports.append(self._host_ports_changed)

    @property
    def is_current(self) -> bool:
        """Whether the kernel has the tables that this agent has written, unchanged by other programs."""
        return self._rules is not None and not self._was_modified_externally

    @property
    def has_layout(self) -> bool:
        """Whether the node has a pod network. Without one, this object writes no tables."""
        return self._layout is not None

    def set_unreachable_nodes(self, nodes: set[str]) -> None:
        """Sets the nodes whose endpoints get no new connections, as long as a Service has other endpoints."""
        if changed := nodes.symmetric_difference(self.unreachable_nodes):
            self.unreachable_nodes = nodes
            for key in self._catalog.service_keys():
                endpoints = (each for slice_ in self._catalog.slices(key) for each in slice_.endpoints)
                if any(endpoint.nodeName in changed for endpoint in endpoints):
                    self._mark_dirty(key)
            self._wake.set()

    def set_host_namespaces(self, addresses: Mapping[str, str]) -> None:
        """Sets the result of `Topology.host_namespaces`, by which Services reach hostNetwork pods."""
        changed = {node_address for node_address, _ in addresses.items() ^ self._host_namespaces.items()}
        self._host_namespaces = addresses
        if not changed:
            return
        for key in self._catalog.service_keys():
            endpoints = (each for slice_ in self._catalog.slices(key) for each in slice_.endpoints)
            if any(not changed.isdisjoint(endpoint.addresses) for endpoint in endpoints):
                self._mark_dirty(key)
                self._wake.set()

    def _exposure_changed(self) -> None:
        for service in filter(keys_of_service, self._catalog.all_services()):
            self._mark_dirty((service.metadata.namespace, service.metadata.name))
        # There is always one, for the agent's own ports. Its sync also writes the boundary.
        for key in self._catalog.exposure.host_ports:
            self._host_ports_changed(key)

    def _host_ports_changed(self, key: str) -> None:
        self._mark_dirty(("", key))
        self._wake.set()

    def _mark_dirty(self, owner: FrontendOwner) -> None:
        if self._rules is not None:
            self._dirty.add(owner)

    async def set_layout(self, layout: NetworkLayout | None, node_addresses: Collection[Ip] = ()) -> None:
        """Sets the node's layout and the addresses of all nodes, which take effect at the next `sync`.

        While the layout is None, this object makes no changes in the kernel.
        """
        async with self._lock:
            self._node_addresses = node_addresses
            if layout != self._layout:
                self._layout = layout
                self._rules = None
                self.error = ""
                self._changed_udp.clear()
                if self.holder is not None:
                    self.holder.detach()

    def set_extra_frontends(self, name: str, provider: FrontendProvider | None) -> None:
        """Sets frontends that belong to no Service, such as a pod's hostPorts. None removes them.

        The change takes effect at the next `sync`, which `run` starts soon if the caller does not.
        """
        # An owner is a (namespace, name). The empty namespace distinguishes these owners from Services.
        owner = ("", name)
        if provider is not None:
            self._extra_frontends[owner] = provider
        elif self._extra_frontends.pop(owner, None) is None:
            return
        self._mark_dirty(owner)
        self._wake.set()

    def set_published_ports(
        self, service: FrontendOwner, frontends: Sequence[NatFrontend], sockets: Sequence[HostPort] = ()
    ) -> None:
        """Replaces the places at which a Service answers at its own port numbers, at the next `sync`."""
        before = self._published.pop(service, ()), self._published_sockets.pop(service, ())
        if before != (tuple(frontends), tuple(sockets)):
            self._mark_dirty(service)
            self._wake.set()
        if frontends or sockets:
            self._published[service] = tuple(frontends)
            self._published_sockets[service] = tuple(sockets)

    async def sync(self) -> None:
        """Writes all pending changes to the kernel. A failure sets `error`, and `run` retries.

        A sync that has begun is completed even if the caller is cancelled. It has already emptied `_dirty`
        and recorded the changes in `_rules`, so no later sync would write them to the kernel.
        """
        async with self._lock:
            if self._layout is not None:
                await run_to_completion(self._sync_locked(self._layout))

    async def _sync_locked(self, layout: NetworkLayout) -> None:
        previous_error = self.error
        has_changes = self._rules is None or bool(self._dirty)
        began = time.monotonic()
        self.error = await self._update_or_replace_tables(layout)
        if has_changes:
            self.on_synced(began)
        if self.error:
            self._wake.set()
        if self.error != previous_error:
            self.on_error()

    async def wait_for_syncs(self) -> None:
        """Waits until all syncs that have begun are finished."""
        async with self._lock:
            pass

    async def _update_or_replace_tables(self, layout: NetworkLayout) -> str:
        """Tries an incremental update, and otherwise replaces the tables. Returns the error, or ""."""
        if self._rules is not None:
            if not (error := await self._commit(self._rules)):
                return ""
            log.warning("cannot change the node's nftables rules: writing all of them again", why=error)
        # The second attempt is for kernels without CONFIG_NF_CONNTRACK_TIMEOUT. It leaves out the `ct
        # timeout` object, which makes a flow expire quickly if the endpoint does not answer its TCP SYN.
        for with_timeouts in (True, False):
            error = await self._replace_tables(layout, with_timeouts=with_timeouts)
            while os.strerror(errno.EMSGSIZE) in error and self._owners_per_transaction > 1:
                self._owners_per_transaction //= 2
                error = await self._replace_tables(layout, with_timeouts=with_timeouts)
            if not error:
                return ""
        log.warning("cannot write the node's nftables rules", why=error)
        self._rules = None
        return error

    async def _replace_tables(self, layout: NetworkLayout, *, with_timeouts: bool) -> str:
        # The new tables get a chain with this random name and one rule. `_are_tables_damaged` looks for that
        # rule, to tell whether the tables are still the ones written here.
        epoch = f"epoch_{os.urandom(6).hex()}"
        self._rules = Ruleset(layout, epoch, with_timeouts=with_timeouts)
        self._was_modified_externally = False
        self._dirty = {*self._catalog.service_keys(), *self._extra_frontends}
        self._dirty.update(("", key) for key in self._catalog.exposure.host_ports)
        return await self._commit(self._rules)

    async def _commit(self, rules: Ruleset) -> str:
        """Commits the changes of all dirty owners. Returns the error, or ""."""
        # DNS and hostPorts come first: their clients would be refused, or wait for seconds.
        owners = sorted(self._dirty, key=lambda owner: (owner != ("", DNS_SERVER), owner[0] != ""))
        self._dirty = set()
        batch_size = self._owners_per_transaction or len(owners) + 1
        # Commit once even without dirty owners: new tables or changed node addresses may have to be written.
        for first in range(0, max(len(owners), 1), batch_size):
            rules.set_incomplete(first + batch_size < len(owners))
            if error := await self._commit_batch(rules, owners[first : first + batch_size]):
                return error
        return ""

    async def _commit_batch(self, rules: Ruleset, owners: list[FrontendOwner]) -> str:
        """Commits the changes of these owners in one transaction. Returns the error, or ""."""
        for count, owner in enumerate(owners, 1):
            targets, private_sockets = self._frontends(owner, rules.layout)
            rules.set_frontends(owner, targets)
            rules.exposure.set_private_sockets(owner, socket_frontends(private_sockets))
            if count % _OWNERS_PER_BATCH == 0:
                await asyncio.sleep(0)
        rules.set_nodes(self._node_addresses)
        exposure = self._catalog.exposure
        rules.exposure.set_boundary(Boundary(exposure.clients, exposure.view.routed_networks))
        transaction = rules.take_transaction()
        try:
            if transaction.commands:
                with self._own_transaction():
                    await in_thread(nftables.commit, transaction.commands)
                # The first Service that scales to zero adds the chains that send its packets to the queue.
                if transaction.adds_holding_chains and self.holder is not None:
                    with self._own_transaction():
                        await self.holder.attach(rules)
        except OSError as error:
            return str(error)
        if self.holder is not None:
            self.holder.release()
        self._changed_udp |= transaction.changed_udp
        if any(rules.owner(frontend) != ("", DNS_SERVER) for frontend in transaction.changed_udp):
            await self._delete_stale_flows()
        elif transaction.changed_udp:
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
        """Deletes stale flows shortly after the DNS server's frontends have changed. Runs until cancelled.

        Deleting them requires a dump of the connection tracking table, which takes about 10 ms even if it is
        empty. The agent sets these frontends at startup, and the delay keeps the dump from slowing that down.
        """
        while True:
            await self._dns_changed.wait()
            await asyncio.sleep(_DNS_FLOWS_DELAY_SECONDS)
            async with self._lock:
                self._dns_changed.clear()
                await self._delete_stale_flows()

    @contextlib.contextmanager
    def _own_transaction(self) -> Iterator[None]:
        """Marks a `with` block in which this agent commits exactly one transaction.

        Outside such a block, any notification about the node's tables is caused by another program. Inside
        it, the netlink port id of the agent's `nft` process is unknown. But notifications from a second port
        id prove that another program has changed the tables too.
        """
        self._drain_notifications()
        self._senders.clear()
        self._is_committing = True
        try:
            yield
        finally:
            self._drain_notifications()
            self._is_committing = False

    def _on_notification(self, notification: bytes) -> None:
        """Handles a datagram of nftables notifications. b"" means that notifications were lost."""
        is_about_own_table = self._layout is not None and self._layout.names.table.encode() in notification
        is_external = False
        if is_about_own_table:
            if self._is_committing:
                self._senders.add(netlink.sender_port_id(notification))
            is_external = not self._is_committing or len(self._senders) > 1
            self._was_modified_externally |= is_external
            # The kernel notifies only after it has applied the transaction. So the packets that wait for
            # endpoints can be released now, before the `nft` process has exited.
            if self._is_committing and self.holder is not None:
                self.holder.release()
        # This agent's own large transactions overflow the socket's buffer, which says nothing about others.
        is_own_loss = not notification and self._is_committing
        may_affect_other_tables = nftables.is_foreign_change(notification) and not is_own_loss
        if is_external or may_affect_other_tables:
            self.on_foreign_change()
        # Wake `run` only if the node's own tables may have changed. It checks them with a netlink query,
        # which can block the event loop for some milliseconds just after a transaction.
        if is_about_own_table or not notification:
            self._wake.set()

    def _frontends(
        self, owner: FrontendOwner, layout: NetworkLayout
    ) -> tuple[Mapping[NatFrontend, NatTarget], Iterable[HostPort]]:
        """Returns an owner's frontends, and its further ports that are private."""
        exposure = self._catalog.exposure
        service = self._catalog.service(owner)
        if service is None:
            provider = self._extra_frontends.get(owner)
            private = () if owner[0] else exposure.private_host_ports(owner[1])
            return provider(layout) if provider else {}, private
        slices = self._catalog.slices(owner)
        # While the catalog is `offline`, readiness may be out of date, so a port without ready endpoints uses
        # the unready ones.
        offline = self._catalog.offline
        published = self._published.get(owner, ())
        targets = frontends_of(
            service,
            slices,
            layout,
            published=published,
            offline=offline,
            unreachable_nodes=self.unreachable_nodes,
            site_nodes=self._catalog.site_nodes,
            host_namespaces=self._host_namespaces,
        )
        if not keys_of_service(service):
            return targets, ()
        privacy = ServicePrivacy(service, slices, exposure.view, layout.node)
        sockets = self._published_sockets.get(owner, ())
        return privacy.marked(targets, set(published)), privacy.private_sockets(layout, sockets)

    async def run(self) -> None:
        """Syncs in the background: after a failure, after changes by other programs, and for pending changes.

        It runs until it is cancelled.
        """
        backoff = Backoff(_RETRY_MIN_MS, _RETRY_MAX_MS)
        with netlink.notifications(
            netlink.NETFILTER,
            nftables.NOTIFICATION_GROUP,
            self._on_notification,
            # An agent without root has its tables in a separate network namespace. Open the socket there.
            make_socket=netns.pod_network_socket,
        ) as self._drain_notifications:
            while True:
                await self._wake.wait()
                self._wake.clear()
                async with self._lock:
                    needs_rewrite = self._are_tables_damaged()
                    if needs_rewrite:
                        log.warning("the node's nftables rules are gone or changed: writing them again")
                        self._rules = None
                if needs_rewrite or self.error or self._dirty:
                    await self.sync()
                if self.error:
                    await asyncio.sleep(backoff.next_ms() / 1000)
                else:
                    backoff.reset()
                    # The pause keeps a program that undoes each write from keeping the agent busy.
                    await asyncio.sleep(_RETRY_MIN_MS / 1000 if needs_rewrite else 0)

    def _are_tables_damaged(self) -> bool:
        """Returns whether another program has deleted, flushed or changed the node's tables."""
        layout = self._layout
        rules = self._rules
        if layout is None or self.error:
            return False
        if rules is None:
            # The tables from before the agent's restart stay in use until the first sync.
            return not has_tables(layout)
        # There is a table per IP version. The chain named `rules.epoch` is empty or missing after a flush, so
        # this detects a flush even if notifications were lost.
        return self._was_modified_externally or not all(
            nftables.has_rules(version, layout.names.table, rules.epoch) for version in rules.versions
        )


def has_tables(layout: NetworkLayout) -> bool:
    """Returns whether the kernel has the node's tables, written by this agent or before its restart.

    Raises: OSError.
    """
    # There is a table for each of the node's IP families. Its chain "look_up", which finds a packet's
    # frontend, has rules even without Services.
    return all(nftables.has_rules(each.version, layout.names.table, "look_up") for each in layout.families)
