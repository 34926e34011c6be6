"""Keeps the kernel's table equal to the node's policies and pods, and reports what it drops."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Sequence
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import first_of, in_thread
from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra.objects.pods.network import POLICY_NOT_ENFORCED
from orchestra.objects.traffic.drops import DROPPED, drop_message
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.policies import flows, installer
from orchestra_agent.network.policies.catalog import Catalog
from orchestra_agent.network.policies.drops import Tally
from orchestra_agent.network.policies.installer import Installer
from orchestra_agent.network.policies.selected_pods import Entry, Roster
from orchestra_agent.network.policies.sets import Sets
from orchestra_agent.network.policies.table import MAIN_CHAIN
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

log = get_logger("agent.policies")

_RETRY_MS: Final = (200, 30_000)
# The table outlasts the node's last policy by this time, because making it again would delay a pod's start.
_UNUSED_S: Final = 60.0
# Groups change with every pod of the cluster, which must not wear out an SD card.
_SAVE_GROUPS_S: Final = 30.0
_READ_DROPS_S: Final = 2.0
# The search for forbidden connections waits this long for further changes. Afterwards it rests ten times as
# long as it took, and at least a second.
_SEARCH_WAIT_S = 0.2
_SEARCH_REST_S = 1.0
_SEARCH_REST_FACTOR = 10


class Enforcer:
    """The policies of one node. One transaction runs at a time, and carries all changes since the last.

    `inherited` are the tables of the previous agent. They are newer than its files, so they stay in force
    until a master has sent the current policies. `save` stores the policies, `record` sends an event about a
    pod, and `changed` is called when `error` has changed.
    """

    def __init__(
        self,
        inherited: Collection[str],
        save: Callable[[Callable[[], bytes]], None],
        record: Callable[[core.Pod, RecordEvent], None],
        changed: Callable[[], None],
    ) -> None:
        self._inherited = inherited
        self._save = save
        self._record = record
        self._changed = changed
        self._catalog = Catalog()
        self.roster = Roster(self._catalog)
        # Why the last transaction failed; "" if it succeeded.
        self.error = ""
        self._layout: NetworkLayout | None = None
        self._sets: Sets | None = None
        # None while no table is known to be as its model says.
        self._installer: Installer | None = None
        # Whether the inherited tables alone are enough for now.
        self._is_waiting = bool(inherited)
        # Whether the policies have come from a master, and not from the disk.
        self._is_current = True
        self._has_changes = self._may_narrow = True
        self._has_old_tables = False
        # Whether another program has changed the table, and whether it may have without a notification.
        self._is_touched = self._is_doubted = False
        self._read_notifications: Callable[[], None] = lambda: None
        self._working = asyncio.Lock()
        self._wake, self._is_narrowed, self._is_unsaved, self._isolates = (asyncio.Event() for _ in range(4))
        self._wake.set()

    def restore(self, stored: bytes) -> None:
        """Takes what the previous agent has saved."""
        self._catalog.apply(wire.Orders.FromString(stored).orders)
        self._is_current = False

    def apply(self, orders: Sequence[wire.Order], *, is_whole: bool) -> None:
        """Carries out orders about policies. With `is_whole` they are the initial list of a session."""
        version = self._catalog.version
        self._catalog.apply(orders, is_whole=is_whole)
        if is_whole and not self._is_current:
            self._inherited = ()
            self._is_waiting = False
            self._is_current = self._has_old_tables = True
        # A pod must not be on the disk before its policies are.
        if is_whole or version != self._catalog.version:
            self._save(self._catalog.dump)
        else:
            self._is_unsaved.set()
        self._mark()

    def set_pod(self, pod: core.Pod, number: int | None) -> None:
        """Adds or replaces a pod. See `Entry` for its number."""
        was_placed = self.roster.is_placed(pod.metadata.uid)
        if self.roster.set_pod(pod, number) and (was_placed or number is not None):
            self._mark(may_narrow=was_placed)

    def remove_pod(self, uid: str) -> None:
        """Forgets a pod whose processes have ended."""
        if self.roster.remove_pod(uid):
            self._mark(may_narrow=False)

    def _mark(self, *, may_narrow: bool = True) -> None:
        """Has the table updated soon. A pod that begins or has ended has no connections to search."""
        self._has_changes = True
        self._may_narrow |= may_narrow
        self._wake.set()

    async def use(self, layout: NetworkLayout | None) -> None:
        """Sets the node's layout. While it is None, this object leaves the kernel alone."""
        async with self._working:
            if layout is None or self._layout is None or layout.families != self._layout.families:
                self._installer = None
                self._mark()
            self._layout = layout
            if layout is None and self._sets is not None:
                self._sets.close()
                self._sets = None
                self.error = ""

    async def enforce(self, uid: str) -> None:
        """Returns once the policies of a pod are in force. Raises: OSError, with the reason."""
        if (entry := self.roster.selected(uid)) is not None:
            self._is_waiting = False
            await self.sync()
            if (
                why := self.error
                or self._refusal(entry)
                or "the node has no pod network" * (not self._layout)
            ):
                raise OSError(f"the pod's network policies cannot be installed: {why}")

    # -- the table ---------------------------------------------------------------------------------

    async def sync(self) -> None:
        """Puts all changes into effect. A failure sets `error`, and `run` tries again."""
        async with self._working:
            before = self.error
            if self._layout is not None and not self._is_waiting:
                self.error = await self._try(self._layout)
            self._warn()
        if self.error:
            self._wake.set()
        if self.error != before:
            self._changed()

    async def _try(self, layout: NetworkLayout) -> str:
        self._read_notifications()
        if self._installer is not None and self._has_changes and not self._is_touched:
            try:
                await self._update(self._installer, everything=False)
            except OSError as error:
                log.warning("cannot change the network policies' table: making a new one", why=error)
        try:
            sets = self._sets = self._sets or installer.connect()
            if self._installer is None or self._is_touched:
                await self._rebuild(layout, sets)
            if self._has_old_tables:
                kept = [*self._inherited, *self._watched()]
                await in_thread(installer.delete_tables, sets, layout, kept)
                self._has_old_tables = False
                self._is_narrowed.set()
        except OSError as error:
            log.warning("cannot write the network policies' table", why=error)
            return str(error)
        return ""

    async def _update(self, current: Installer, *, everything: bool) -> None:
        may_narrow, self._has_changes, self._may_narrow = self._may_narrow, False, False
        try:
            is_narrowed = await in_thread(current.update, self.roster.take_wanted(everything=everything))
        except BaseException:
            self._installer = None
            raise
        if is_narrowed and may_narrow:
            self._is_narrowed.set()
        if current.model.isolates:
            self._isolates.set()

    async def _rebuild(self, layout: NetworkLayout, sets: Sets) -> None:
        self._installer = None
        self._has_old_tables = True
        if not self._is_needed():
            return
        made = Installer(layout, sets)
        await in_thread(made.create)
        # What nft has just done is no other program's change.
        self._read_notifications()
        self._installer = made
        self._is_touched = False
        try:
            await self._update(made, everything=True)
        except OSError:
            with contextlib.suppress(OSError):
                await in_thread(sets.delete_tables, [made.name])
            raise

    def _is_needed(self) -> bool:
        return bool(self._catalog) or any(self.roster.subjects())

    def _refusal(self, entry: Entry) -> str:
        return self._installer.model.refusals.get(entry.number or 0, "") if self._installer else ""

    def _warn(self) -> None:
        """Records an event for each pod whose policies have ceased to work as they are written."""
        for entry, _ in self.roster.subjects():
            warning = ""
            # The leader warns of the pods on a node without a pod network.
            if entry.number == 0 and self._layout is not None:
                warning = (
                    "a NetworkPolicy selects the pod, but cannot isolate it: "
                    "the pod has started in its node's network. Replace the pod"
                )
            elif why := self._refusal(entry):
                warning = f"the pod's network policies allow nothing, because they cannot be installed: {why}"
            if warning and warning != entry.warning:
                self._record(entry.pod, RecordEvent("Warning", POLICY_NOT_ENFORCED, warning, ""))
            entry.warning = warning

    # -- tasks -------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Does all work that no pod waits for, until it is cancelled."""
        await first_of(self._follow(), self._end_forbidden(), self._report_drops(), self._save_groups())

    async def _follow(self) -> None:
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
                            make_socket=netns.pod_network_socket,
                        )
                    )
                    stack.callback(setattr, self, "_read_notifications", lambda: None)
                    is_listening = self._is_doubted = True
                if is_damaged := self._is_damaged():
                    log.warning("the network policies' table is gone or changed: making a new one")
                    self._is_touched = True
                    self._is_waiting = False
                await self.sync()
                if self.error:
                    await asyncio.sleep(backoff.next_ms() / 1000)
                else:
                    backoff.reset()
                    # A program that undoes each write must not keep the agent busy.
                    await asyncio.sleep(0.02 * is_damaged)

    async def _wait_for_work(self) -> None:
        is_unused = self._installer is not None and not self._is_needed()
        try:
            async with asyncio.timeout(_UNUSED_S if is_unused else None):
                await self._wake.wait()
        except TimeoutError:
            async with self._working:
                self._installer = None
        self._wake.clear()

    def _watched(self) -> Collection[str]:
        if self._installer is not None:
            return [self._installer.name]
        return self._inherited if self._is_waiting else ()

    def _notified(self, notification: bytes) -> None:
        if not notification:
            self._is_doubted = True
        elif self._sets is not None and netlink.sender_port_id(notification) == self._sets.port_id:
            return
        elif any(name.encode() in notification for name in self._watched()):
            self._is_touched = True
        else:
            return
        self._wake.set()

    def _is_damaged(self) -> bool:
        names, is_doubted, self._is_doubted = self._watched(), self._is_doubted, False
        if self._layout is None or not names:
            return False
        return self._is_touched or (
            is_doubted and not all(nftables.has_rules(0, name, MAIN_CHAIN) for name in names)
        )

    async def _end_forbidden(self) -> None:
        while await self._is_narrowed.wait():
            await asyncio.sleep(_SEARCH_WAIT_S)
            self._is_narrowed.clear()
            current = self._installer
            began = time.monotonic()
            # Stored groups may be out of date, and a connection that has been ended does not come back.
            if current is None or not self._is_current:
                continue
            try:
                if suspects := await asyncio.to_thread(flows.suspects, current.layout, current.model):
                    async with self._working:
                        if current is self._installer:
                            await in_thread(current.end_flows, suspects)
            except OSError as error:
                log.warning("cannot end the connections that a network policy forbids", why=error)
            await asyncio.sleep(max(_SEARCH_REST_S, (time.monotonic() - began) * _SEARCH_REST_FACTOR))

    async def _report_drops(self) -> None:
        tally = Tally()
        while await self._isolates.wait():
            await asyncio.sleep(_READ_DROPS_S)
            async with self._working:
                current = self._installer
                if current is None or not current.model.isolates:
                    self._isolates.clear()
                    # Drops that are still waiting must not be blamed on a later policy.
                    tally = Tally()
                    continue
                try:
                    found = await in_thread(current.take_drops)
                except OSError as error:
                    # As a rule the table has just been flushed.
                    log.debug("cannot read what network policies have dropped", why=error)
                    continue
            pods = {entry.pod.metadata.uid: (entry, subject) for entry, subject in self.roster.subjects()}
            names = current.layout.names
            uids = (
                {names.pod_device(entry.number or 0): uid for uid, (entry, _) in pods.items()}
                if found
                else {}
            )
            for device, drop, packets in found:
                if device in uids:
                    tally.add(uids[device], drop, packets)
            for uid, drop, packets in tally.due(pods, time.monotonic()):
                entry, subject = pods[uid]
                if policies := subject.names(drop.direction):
                    message = drop_message(*drop, policies)
                    self._record(entry.pod, RecordEvent("Warning", DROPPED, message, "", packets))

    async def _save_groups(self) -> None:
        while await self._is_unsaved.wait():
            self._is_unsaved.clear()
            self._save(self._catalog.dump)
            await asyncio.sleep(_SAVE_GROUPS_S)
