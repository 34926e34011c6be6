"""Keeps the node's Compose pods from connecting to Compose pods with which they share no network.

The client's node enforces that, because only it knows whether a connection was made to a Service or a
published port. Every packet from the client is checked, so a change also ends open connections. The table is
created when there first is something to forbid.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address
from itertools import product
from typing import Final, NamedTuple

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.features.compose.networks.separation import Attachment, may_connect
from orchestra.linux import netlink
from orchestra_agent.features.compose.directory import ComposeDirectory
from orchestra_agent.network.addressing.layout import KernelNames, NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.pod_network.links import NetworkSeparator
from orchestra_agent.network.policies.sets import SetsConnection
from orchestra_agent.network.policies.table import NOTHING, SetChange
from orchestra_agent.network.services.catalog import ServiceCatalog

log = get_logger("agent.network")

_CHAIN: Final = "separated"
# `members` has the addresses of all Compose pods. `pairs` has the allowed (local pod, member) combinations.
_SETS: Final = ("pairs4", "pairs6", "members4", "members6")
_RETRY_MS: Final = (200, 30_000)
# The pause after each round, in which further changes collect.
_PAUSE_SECONDS: Final = 0.02

# The keys in each of _SETS.
_Content = dict[str, set[bytes]]


class Separation(NamedTuple):
    """The addresses of the pods with each attachment: of all pods, and of those on this node."""

    members: Mapping[Attachment, Sequence[str]]
    local: Mapping[Attachment, Sequence[str]]

    def forbids_anything(self) -> bool:
        return not all(may_connect(one, other) for one, other in product(self.local, self.members))

    def content(self) -> _Content:
        content: _Content = {name: set() for name in _SETS}
        if not self.forbids_anything():
            return content
        members = {attachment: _packed(addresses) for attachment, addresses in self.members.items()}
        for addresses in members.values():
            for version, packed in addresses:
                content[f"members{version}"].add(packed)
        for attachment, own in self.local.items():
            peers = [each for other in members if may_connect(attachment, other) for each in members[other]]
            for version, source in _packed(own):
                content[f"pairs{version}"].update(
                    source + peer for family, peer in peers if family == version
                )
        return content


def _packed(addresses: Iterable[str]) -> list[tuple[int, bytes]]:
    return [(each.version, each.packed) for each in map(ip_address, addresses)]


def separation_of(directory: ComposeDirectory) -> Separation:
    members: dict[Attachment, list[str]] = {}
    local: dict[Attachment, list[str]] = {}
    for pod, attachment, *_ in directory.members():
        if not pod.shares_node_address:
            members.setdefault(attachment, []).extend(pod.addresses)
            if pod.addresses[0] in directory.pods.local:
                local.setdefault(attachment, []).extend(pod.addresses)
    return Separation(members, local)


def _table_commands(names: KernelNames) -> Iterator[str]:
    """Yields commands that create or repair the table, and keep the elements of its sets."""
    table = f"inet {names.compose_table}"
    yield f"add table {table}"
    yield f"add chain {table} {_CHAIN} {{ type filter hook forward priority 0; }}"
    yield f"flush chain {table} {_CHAIN}"
    for version, ip in ((4, "ip"), (6, "ip6")):
        address = f"ipv{version}_addr"
        yield f"add set {table} members{version} {{ type {address}; }}"
        yield f"add set {table} pairs{version} {{ type {address} . {address}; }}"
        yield (
            f'add rule {table} {_CHAIN} iifname "{names.pod_device_prefix}*" '
            f"{ip} daddr @members{version} {ip} saddr @members{version} "
            f"{ip} saddr . {ip} daddr != @pairs{version} ct direction original ct status & dnat == 0 drop"
        )


def _change(name: str, keys: Iterable[bytes], *, is_added: bool) -> SetChange:
    return SetChange(name, is_added, [(key, NOTHING, b"") for key in keys])


class Separator(NetworkSeparator):
    """Writes the table. `layout` returns None while the node has no pod network."""

    def __init__(self, catalog: ServiceCatalog, layout: Callable[[], NetworkLayout | None]) -> None:
        self._directory = ComposeDirectory(catalog)
        self._layout = layout
        self._sets: SetsConnection | None = None
        # What was last applied, and the table's content. Both are None if the kernel's state is unknown, and
        # the content also without a table.
        self._applied: Separation | None = None
        self._content: _Content | None = None
        # Whether another program has changed the table, or may have.
        self._was_modified = False
        self._is_creating = False
        self._read_notifications: Callable[[], None] = lambda: None
        self._writing = asyncio.Lock()
        self._wake = asyncio.Event()
        self._wake.set()
        self._directory.on_change = self._wake.set

    async def sync(self) -> None:
        async with self._writing:
            if self._was_modified:
                self._was_modified = False
                self._applied = self._content = None
            layout = self._layout()
            wanted = separation_of(self._directory)
            if layout is None or wanted == self._applied:
                return
            try:
                await self._write(layout.names, wanted)
                self.error = ""
            except OSError as error:
                log.warning("cannot separate the networks of Compose projects", why=error)
                self.error = str(error)
                self._wake.set()

    async def _write(self, names: KernelNames, wanted: Separation) -> None:
        has_no_table = self._content is None and self._applied is not None
        before = self._content
        self._applied = self._content = None
        if before is None:
            if not wanted.forbids_anything() and (
                has_no_table or not nftables.has_table(0, names.compose_table)
            ):
                self._applied = wanted
                return
            self._is_creating = True
            try:
                await in_thread(nftables.commit, _table_commands(names))
            finally:
                self._read_notifications()
                self._is_creating = False
        self._content = await in_thread(self._write_sets, names.compose_table, before, wanted)
        self._applied = wanted

    def _write_sets(self, table: str, before: _Content | None, wanted: Separation) -> _Content:
        sets = self._sets = self._sets or netns.in_pod_network(SetsConnection)()
        after = wanted.content()
        if before is None:
            sets.commit(table, [_change(name, after[name], is_added=True) for name in _SETS], flushed=_SETS)
        else:
            added = [_change(name, after[name] - before[name], is_added=True) for name in _SETS]
            removed = [_change(name, before[name] - after[name], is_added=False) for name in reversed(_SETS)]
            sets.commit(table, added + removed)
        return after

    async def run(self) -> None:
        """Follows the directory, and repairs the table after another program has changed it."""
        backoff = Backoff(*_RETRY_MS)
        with contextlib.ExitStack() as stack:
            self._read_notifications = stack.enter_context(
                netlink.notifications(
                    netlink.NETFILTER,
                    nftables.NOTIFICATION_GROUP,
                    self._notified,
                    make_socket=netns.pod_network_socket,
                )
            )
            stack.callback(setattr, self, "_read_notifications", lambda: None)
            while await self._wake.wait():
                self._wake.clear()
                # The table of the previous agent knows the other nodes' pods, and this agent does not yet.
                if self._directory.pods.is_synced or self._applied is not None or self.error:
                    await self.sync()
                if not self.error:
                    backoff.reset()
                await asyncio.sleep(backoff.next_ms() / 1000 if self.error else _PAUSE_SECONDS)

    def _notified(self, notification: bytes) -> None:
        """Handles a notification of a change in nftables. An empty one means that some were lost."""
        layout = self._layout()
        if layout is None or self._is_creating:
            return
        table = layout.names.compose_table
        if notification:
            is_own = self._sets is not None and netlink.sender_port_id(notification) == self._sets.port_id
            is_damaged = not is_own and table.encode() in notification
        else:
            is_damaged = self._content is not None and not nftables.has_rules(0, table, _CHAIN)
        if is_damaged:
            self._was_modified = True
            self._wake.set()
