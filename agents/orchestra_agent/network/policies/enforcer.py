"""Enforces NetworkPolicies on a node: updates an nftables table as the node's policies and pods change.

The enforcer also repairs the table after another program has changed it, ends the connections that a change
forbids, and reports dropped packets in Events.

`table.py` explains the table. The *model* is the agent's in-memory copy of the table's content. Ordinary
changes update the table in place. To rebuild it, the enforcer fills a new table with a random name, and then
deletes the old one. So the kernel may have several tables for a while.

A change *narrows* the table if it may forbid something that was allowed.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import first_of, in_thread
from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra.objects.pods.network import POLICY_NOT_ENFORCED
from orchestra.objects.traffic.drops import POLICY_DROPPED_REASON, drop_message
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.policies import flows, installer
from orchestra_agent.network.policies.catalog import INGRESS, PodPolicies, PolicyCatalog
from orchestra_agent.network.policies.classes import ClassIndex
from orchestra_agent.network.policies.drops import DropAggregator
from orchestra_agent.network.policies.installer import TableInstaller
from orchestra_agent.network.policies.model import Verdicts
from orchestra_agent.network.policies.profiles import Row
from orchestra_agent.network.policies.selected_pods import PodPolicyEntry, SelectedPods
from orchestra_agent.network.policies.sets import SetsConnection
from orchestra_agent.network.policies.table import MAIN_CHAIN
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

log = get_logger("agent.policies")

# The shortest and the longest pause before a failed write of the table is retried.
_RETRY_MS: Final = (200, 30_000)
# After this many failures in a row, which take some seconds, the pods whose policies are missing are stopped.
_FAILURES_MAX: Final = 6
# The table outlasts the node's last policy by this time, because creating it again would delay a pod's start.
_UNUSED_S: Final = 60.0
# Groups are saved at most this often. They can change with every pod of the cluster, and saving each change
# would wear out an SD card.
_SAVE_GROUPS_S: Final = 30.0
# How often the record of dropped packets is read from the kernel.
_READ_DROPS_S: Final = 2.0
# After the table has narrowed, the enforcer searches conntrack for forbidden connections. It waits this long
# first, for further changes. After each search it rests for ten times the search's duration, at least 1 s.
_SEARCH_WAIT_S = 0.2
_SEARCH_REST_S = 1.0
_SEARCH_REST_FACTOR = 10
# `nftables.has_rules` takes an IP version, or this number for a table of the family `inet` (IPv4 and IPv6).
_INET: Final = 0
# The pause after repairing the table, so that a program that undoes each write cannot keep the agent busy.
_REPAIR_PAUSE_S = 0.02


class Enforcer(Actor):
    """Enforces one node's policies. It runs one nftables transaction at a time, with all pending changes.

    `inherited` names the tables from before the agent's restart. They may be newer than the policies on disk,
    so they stay in force until a master has sent the current policies. `save(encode)` writes the bytes that
    `encode()` returns to disk, for `restore`. `record` records an Event about a pod, and `changed` is called
    when `error` has changed. `unprotected` is called with the uid of each pod that `is_unprotected`.
    """

    def __init__(
        self,
        inherited: Collection[str],
        save: Callable[[Callable[[], bytes]], None],
        record: Callable[[core.Pod, RecordEvent], None],
        changed: Callable[[], None],
        unprotected: Callable[[str], Awaitable[None]],
    ) -> None:
        self._inherited = inherited
        self._save = save
        self._record = record
        self._changed = changed
        self._unprotected = unprotected
        # Called when the result of `verdicts` may have changed.
        self.on_sync: Callable[[], None] = lambda: None
        self._catalog = PolicyCatalog()
        self.pods = SelectedPods(self._catalog)
        # Why the last transaction failed; "" if it succeeded.
        self.error = ""
        self._failures = 0
        # By the pod's uid, the policies that the kernel had after the last successful transaction.
        self._in_force: dict[str, PodPolicies] = {}
        self._layout: NetworkLayout | None = None
        # The netlink connection for changing the table and its nftables sets, opened at first use.
        self._sets: SetsConnection | None = None
        # The current table. It is None if none is needed, or if the kernel's content may differ from the
        # agent's model of it, in which case the next `sync` builds a new table.
        self._installer: TableInstaller | None = None
        # Whether the inherited tables suffice for now, so that `sync` writes nothing. That ends when a master
        # has sent the policies, a pod starts that a policy selects, or another program changes those tables.
        self._relies_on_inherited = bool(inherited)
        # False from `restore` until a master has sent a snapshot of the policies.
        self._is_current = True
        # Whether policies, groups or pods have changed since the last transaction, and whether those changes
        # could forbid an open connection.
        self._has_changes = True
        self._may_narrow = True
        # Whether the kernel may still have obsolete tables of this enforcer, which `sync` then deletes.
        self._has_old_tables = False
        # Whether another program has changed the table.
        self._was_modified = False
        # Whether notifications may have been missed, so that the table must be checked.
        self._needs_check = False
        # Processes the nftables notifications that have arrived, without waiting for the event loop to do so.
        self._read_notifications: Callable[[], None] = lambda: None
        # Held while a thread uses `_sets` or changes the model.
        self._working = asyncio.Lock()
        # Each of these events gives work to one of the tasks in `run`: `_sync_loop`,
        # `_end_forbidden_connections`, `_save_groups` and `_report_drops`.
        self._wake = asyncio.Event()
        self._is_narrowed = asyncio.Event()
        self._has_unsaved_groups = asyncio.Event()
        self._may_drop_packets = asyncio.Event()
        self._wake.set()

    def restore(self, stored: bytes) -> None:
        """Loads the policies that were saved before the agent's restart, in the format of master updates."""
        self._catalog.apply(wire.Orders.FromString(stored).orders)
        self._is_current = False

    def apply(self, orders: Sequence[wire.Order], *, is_snapshot: bool) -> None:
        """Applies the master's updates of policies and groups. A snapshot lists all of them."""
        version = self._catalog.version
        if self._relies_on_inherited:
            self._in_force = self._selected_policies()
        self._catalog.apply(orders, is_snapshot=is_snapshot)
        if is_snapshot and not self._is_current:
            self._inherited = ()
            self._relies_on_inherited = False
            self._is_current = True
            # The inherited tables are obsolete now.
            self._has_old_tables = True
        # Policies are saved at once. The agent also saves its pods, and after a reboot, a saved pod whose
        # policies were not saved would start unprotected.
        if is_snapshot or version != self._catalog.version:
            self._save(self._catalog.dump)
        else:
            self._has_unsaved_groups.set()
        self._schedule_update()

    def set_pod(self, pod: core.Pod, number: int | None) -> None:
        """Adds or replaces a pod that has no `hostNetwork`.

        `number` is None until the pod has an address. The special value 0 means that the pod runs in the
        node's network namespace anyway, as on a node without a pod network. No policy can be enforced then.
        """
        had_number = self.pods.has_number(pod.metadata.uid)
        affects_table = self.pods.set_pod(pod, number)
        if affects_table and (had_number or number is not None):
            # A pod that had no address until now has no connections that the change could forbid.
            self._schedule_update(may_narrow=had_number)

    def remove_pod(self, uid: str) -> None:
        """Forgets a pod whose processes have ended."""
        was_selected = self.pods.remove_pod(uid)
        if was_selected:
            self._schedule_update(may_narrow=False)

    def selects_differently(self, one: core.Pod, other: core.Pod) -> bool:
        return self._catalog.policies_of(one) != self._catalog.policies_of(other)

    def _schedule_update(self, *, may_narrow: bool = True) -> None:
        """Schedules a `sync`.

        `may_narrow` is False for a change that concerns only a pod that is starting or has ended, because
        that pod has no open connections.
        """
        self._has_changes = True
        self._may_narrow |= may_narrow
        self._wake.set()

    async def use(self, layout: NetworkLayout | None) -> None:
        """Sets the node's layout. While it is None, the enforcer does not touch the kernel."""
        async with self._working:
            if layout is None or self._layout is None or layout.families != self._layout.families:
                self._installer = None
                self._schedule_update()
            self._layout = layout
            if layout is None and self._sets is not None:
                self._sets.close()
                self._sets = None
                self.error = ""

    async def enforce(self, uid: str) -> None:
        """Returns once the policies of a pod are in force. Raises: OSError, with the reason."""
        entry = self.pods.selected(uid)
        if entry is None:
            return
        self._relies_on_inherited = False
        await self.sync()
        why = self.error or self._refusal(entry)
        if not why and self._layout is None:
            why = "the node has no pod network"
        if why:
            raise OSError(f"the pod's network policies cannot be installed: {why}")

    def _selected_policies(self) -> dict[str, PodPolicies]:
        return {entry.pod.metadata.uid: policies for entry, policies in self.pods.all_selected()}

    def is_unprotected(self, uid: str) -> bool:
        """Whether policies select a pod, and the node cannot put them into force."""
        entry = self.pods.selected(uid)
        if entry is None or entry.is_pinned:
            return False
        is_missing = self._failures >= _FAILURES_MAX and self._in_force.get(uid) != entry.policies
        return entry.number == 0 or is_missing

    def verdicts(self) -> Verdicts:
        """Returns a copy of what is in force. Without a table, selected pods accept nothing."""
        if self._installer is not None:
            rows, classes = self._installer.model.verdicts
            return Verdicts(rows, classes.copy())
        closed: Row = {}
        numbers = (entry.number for entry, _ in self.pods.all_selected())
        return Verdicts({(each, INGRESS): closed for each in numbers if each}, ClassIndex({}, {}, []))

    # -- the table ---------------------------------------------------------------------------------

    async def sync(self) -> None:
        """Puts all changes into effect. A failure sets `error`, and `run` tries again."""
        async with self._working:
            before = self.error
            had_changes = self._has_changes
            table_before = self._installer
            if self._layout is not None and not self._relies_on_inherited:
                wanted = self._selected_policies()
                self.error = await self._write_table(self._layout)
                self._failures = self._failures + 1 if self.error else 0
                if not self.error:
                    self._in_force = wanted
            self._warn_of_refused_pods()
            if had_changes or self._installer is not table_before:
                self.on_sync()
        if self.error:
            self._wake.set()
        if self.error != before:
            self._changed()

    async def _write_table(self, layout: NetworkLayout) -> str:
        """Updates or rebuilds the table, and then deletes old tables. Returns the error message, or ""."""
        self._read_notifications()
        if self._installer is not None and self._has_changes and not self._was_modified:
            try:
                await self._update(self._installer, everything=False)
            except OSError as error:
                log.warning("cannot change the network policies' table: making a new one", why=error)
        try:
            sets = self._sets = self._sets or installer.connect()
            if self._installer is None or self._was_modified:
                await self._rebuild(layout, sets)
            if self._has_old_tables:
                kept = [*self._inherited, *self._active_tables()]
                await in_thread(installer.delete_tables, sets, layout, kept)
                self._has_old_tables = False
                self._is_narrowed.set()
        except OSError as error:
            log.warning("cannot write the network policies' table", why=error)
            return str(error)
        return ""

    async def _update(self, current: TableInstaller, *, everything: bool) -> None:
        """Writes the changes to the table. With `everything`, it writes all groups, not only changed ones."""
        may_narrow = self._may_narrow
        self._has_changes = False
        self._may_narrow = False
        try:
            is_narrowed = await in_thread(current.update, self.pods.take_desired_state(everything=everything))
        except BaseException:
            self._installer = None
            raise
        if is_narrowed and may_narrow:
            self._is_narrowed.set()
        if current.model.isolates:
            self._may_drop_packets.set()

    async def _rebuild(self, layout: NetworkLayout, sets: SetsConnection) -> None:
        """Builds a new table beside the old ones, unless the node has no policies."""
        self._installer = None
        self._has_old_tables = True
        if not self._is_needed():
            return
        new_table = TableInstaller(layout, sets)
        await in_thread(new_table.create)
        # Consume the notifications from the nft program that has just created the table. They would look like
        # another program's change.
        self._read_notifications()
        self._installer = new_table
        self._was_modified = False
        try:
            await self._update(new_table, everything=True)
        except OSError:
            with contextlib.suppress(OSError):
                await in_thread(sets.delete_tables, [new_table.name])
            raise

    def _is_needed(self) -> bool:
        """Whether the node has any policies, or a pod that a policy selects."""
        return bool(self._catalog) or any(self.pods.all_selected())

    def _refusal(self, entry: PodPolicyEntry) -> str:
        """Returns a message if a pod's policies are too large for the table, or else ""."""
        return self._installer.model.refusals.get(entry.number or 0, "") if self._installer else ""

    def _warn_of_refused_pods(self) -> None:
        """Records an Event for each pod whose policies are too large."""
        for entry, _ in self.pods.all_selected():
            warning = ""
            if why := self._refusal(entry):
                warning = f"the pod's network policies allow nothing, because they cannot be installed: {why}"
            if warning and warning != entry.warning:
                self._record(entry.pod, RecordEvent("Warning", POLICY_NOT_ENFORCED, warning, container=""))
            entry.warning = warning

    # -- tasks -------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Does the background work, until it is cancelled."""
        await first_of(
            self._sync_loop(), self._end_forbidden_connections(), self._report_drops(), self._save_groups()
        )

    async def _sync_loop(self) -> None:
        """Calls `sync` after each change or failure, and after another program has changed the table."""
        with contextlib.ExitStack() as stack:
            backoff = Backoff(*_RETRY_MS)
            is_listening = False
            while True:
                await self._wait_for_work()
                if self._layout is not None and not is_listening:
                    self._read_notifications = stack.enter_context(
                        netlink.notifications(
                            netlink.NETFILTER,
                            nftables.NOTIFICATION_GROUP,
                            self._notified,
                            # The socket must be in the table's network namespace. An agent that is not root
                            # keeps the pod network, and so the table, outside the machine's own namespace.
                            make_socket=netns.pod_network_socket,
                        )
                    )
                    stack.callback(setattr, self, "_read_notifications", lambda: None)
                    is_listening = True
                    self._needs_check = True
                if is_damaged := self._is_damaged():
                    log.warning("the network policies' table is gone or changed: making a new one")
                    self._was_modified = True
                    self._relies_on_inherited = False
                    self._in_force = {}
                await self.sync()
                for uid in list(filter(self.is_unprotected, self._selected_policies())):
                    await self._unprotected(uid)
                if self.error:
                    await asyncio.sleep(backoff.next_ms() / 1000)
                else:
                    backoff.reset()
                    await asyncio.sleep(_REPAIR_PAUSE_S if is_damaged else 0)

    async def _wait_for_work(self) -> None:
        is_unused = self._installer is not None and not self._is_needed()
        try:
            async with asyncio.timeout(_UNUSED_S if is_unused else None):
                await self._wake.wait()
        except TimeoutError:
            # The table has been unused for long enough. The next `sync` deletes it.
            async with self._working:
                self._installer = None
        self._wake.clear()

    def _active_tables(self) -> Collection[str]:
        """Returns the names of the tables that enforcement currently depends on."""
        if self._installer is not None:
            return [self._installer.name]
        return self._inherited if self._relies_on_inherited else ()

    def _notified(self, notification: bytes) -> None:
        """Handles a notification of a change in nftables. An empty one means that some were lost."""
        if not notification:
            self._needs_check = True
        elif self._sets is not None and netlink.sender_port_id(notification) == self._sets.port_id:
            # The change is this enforcer's own.
            return
        elif any(name.encode() in notification for name in self._active_tables()):
            self._was_modified = True
        else:
            return
        self._wake.set()

    def _is_damaged(self) -> bool:
        """Whether another program has changed or deleted a table that enforcement depends on."""
        names = self._active_tables()
        needs_check = self._needs_check
        self._needs_check = False
        if self._layout is None or not names:
            return False
        if self._was_modified:
            return True
        return needs_check and not all(nftables.has_rules(_INET, name, MAIN_CHAIN) for name in names)

    async def _end_forbidden_connections(self) -> None:
        while await self._is_narrowed.wait():
            await asyncio.sleep(_SEARCH_WAIT_S)
            self._is_narrowed.clear()
            current = self._installer
            began = time.monotonic()
            # Groups from the disk may be outdated, and ending a connection cannot be undone.
            if current is None or not self._is_current:
                continue
            try:
                # The long search runs without the lock, so its results are checked again under the lock.
                # It only reads, so it needs no `in_thread`, which makes a cancelled task wait for the thread.
                if suspects := await asyncio.to_thread(flows.find_forbidden, current.layout, current.model):
                    async with self._working:
                        if current is self._installer:
                            await in_thread(current.end_flows, suspects)
            except OSError as error:
                log.warning("cannot end the connections that a network policy forbids", why=error)
            await asyncio.sleep(max(_SEARCH_REST_S, (time.monotonic() - began) * _SEARCH_REST_FACTOR))

    async def _report_drops(self) -> None:
        aggregator = DropAggregator()
        while await self._may_drop_packets.wait():
            await asyncio.sleep(_READ_DROPS_S)
            async with self._working:
                current = self._installer
                if current is None or not current.model.isolates:
                    self._may_drop_packets.clear()
                    # Discard the unreported drops, which would otherwise be attributed to a later policy.
                    aggregator = DropAggregator()
                    continue
                try:
                    drops = await in_thread(current.take_drops)
                except OSError as error:
                    # Usually another program has just flushed the table.
                    log.debug("cannot read what network policies have dropped", why=error)
                    continue
            pods = {entry.pod.metadata.uid: (entry, policies) for entry, policies in self.pods.all_selected()}
            if drops:
                names = current.layout.names
                uid_by_device = {names.pod_device(entry.number or 0): uid for uid, (entry, _) in pods.items()}
                for device, drop, packets in drops:
                    if device in uid_by_device:
                        aggregator.add(uid_by_device[device], drop, packets)
            for uid, drop, packets in aggregator.due(pods, time.monotonic()):
                entry, pod_policies = pods[uid]
                if policies := pod_policies.isolating_names(drop.direction):
                    message = drop_message(*drop, policies)
                    event = RecordEvent(
                        "Warning", POLICY_DROPPED_REASON, message, container="", times=packets
                    )
                    self._record(entry.pod, event)

    async def _save_groups(self) -> None:
        while await self._has_unsaved_groups.wait():
            self._has_unsaved_groups.clear()
            self._save(self._catalog.dump)
            await asyncio.sleep(_SAVE_GROUPS_S)
