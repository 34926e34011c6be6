"""Watches Leases for a client: the stored ones together with those of the nodes.

It merges a watch of the stored Leases and a watch of Nodes in the order of their revisions, so that the
client can resume at any event without missing a change of either. A renewal is no write and has no revision
of its own. It is a MODIFIED event with the revision that the watch has reached.
"""

import asyncio
from collections import deque
from collections.abc import Iterator
from typing import Any, Final, Self

from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import cancel_and_forget
from orchestra.apiserver.encoding import ObjectDecoder
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.node_leases.reader import leases_at, node_filter
from orchestra.apiserver.store import ObjectStore
from orchestra.apiserver.watches.events import ChangeType, ObjectBatch, ObjectEvent
from orchestra.apiserver.watches.object_watch import ObjectWatch
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.field_selectors import FieldSelector
from orchestra.objects.kinds import LEASE, NODE
from orchestra.objects.nodes import LEASE_NAMESPACE
from orchestra.objects.nodes.leases import RENEW_INTERVAL_NS, NodeLease, lease_of
from orchestra.objects.selectors import Selector

_RENEWALS_PER_BATCH: Final = 500


class _Source:
    """One of the two watches, with the events that it has returned ahead of the other."""

    def __init__(self, watch: ObjectWatch[Any], revision: int) -> None:
        self.watch = watch
        # It has returned all its events up to this revision.
        self.revision = revision
        self.events: deque[ObjectEvent[Any]] = deque()
        self.reading: asyncio.Task[ObjectBatch[Any] | None] | None = None

    def start_reading(self) -> "asyncio.Task[ObjectBatch[Any] | None]":
        """Returns the task that reads the next batch. Its result is None at the end of the watch."""
        if self.reading is None:
            self.reading = asyncio.get_running_loop().create_task(self._read())
        return self.reading

    async def _read(self) -> ObjectBatch[Any] | None:
        return await anext(self.watch, None)

    def take(self, revision: int) -> Iterator[ObjectEvent[Any]]:
        """Removes and yields the events up to a revision."""
        while self.events and self.events[0].revision <= revision:
            yield self.events.popleft()


class LeaseWatch:
    """Is used like an `ObjectWatch`. `stored` is the watch of the stored Leases with the same selectors."""

    def __init__(
        self,
        objects: ObjectStore,
        stored: ObjectWatch[Any],
        namespace: str,
        labels: Selector | None,
        fields: FieldSelector | None,
    ) -> None:
        self._objects = objects
        self._filter = Filter(LEASE, namespace, labels, fields)
        self._stored = stored
        # All events up to this revision have been returned. It is 0 until the initial events are.
        self.revision = stored.revision
        # The stored Leases and the Nodes. It is empty until the state at the first revision has been read.
        self._sources: tuple[_Source, ...] = ()
        # The nodes' Leases at `revision`, and the names of the stored Leases that replace them.
        self._derived: dict[str, NodeLease] = {}
        self._replaced: set[str] = set()
        # The Unix time of the last renewal, and the names whose renewals have yet to be returned.
        self._renewed_ns = objects.clock.wall_ns()
        self._unsent_renewals: list[str] = []
        self._wants_bookmark = False
        self._is_closed = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ObjectBatch[Any]:
        batch = None
        while batch is None and not self._is_closed:
            if not self._sources:
                batch = await self._begin()
            elif self._unsent_renewals:
                batch = await self._renewals()
            else:
                batch = await self._changes()
        if batch is None:
            raise StopAsyncIteration
        return batch

    async def _begin(self) -> ObjectBatch[Any] | None:
        """Returns the next initial events, if the client wants them, and then opens the watch of Nodes."""
        revision = self.revision
        initial = None
        if not revision:
            initial = await anext(self._stored)
            if not initial.initial_end:
                return initial
            revision = initial.revision
        elif revision > await self._objects.newest_revision():
            # This raises the error for a revision that the store has not reached.
            self._stored.request_progress()
            await anext(self._stored)
        self._derived, self._replaced = await leases_at(self._objects, self._filter, revision)
        if self._is_closed:
            return None
        nodes = self._objects.watch(NODE, fields=node_filter(self._filter).fields, revision=revision)
        self._sources = _Source(self._stored, revision), _Source(nodes, revision)
        self.revision = revision
        if initial is None:
            return None
        events = list(initial.events)
        for name, lease in self._derived.items():
            await yield_if_due(for_response=True)
            if name not in self._replaced:
                events += self._event("ADDED", lease, revision)
        return ObjectBatch(revision, events, initial_end=True)

    async def _changes(self) -> ObjectBatch[Any] | None:
        """Waits for either watch or for the next renewal. Returns the events that are ready, if any."""
        now_ns = self._objects.clock.wall_ns()
        if now_ns // RENEW_INTERVAL_NS != self._renewed_ns // RENEW_INTERVAL_NS:
            # A master that is cut off does not know whether the nodes are alive. This then ends the watch.
            await self._objects.newest_revision()
            self._renewed_ns = now_ns
            self._unsent_renewals = sorted(self._derived, reverse=True)
            return None
        newest = max(each.revision for each in self._sources)
        # Only the watches that are behind are read, which bounds the events that wait for them.
        behind = [each for each in self._sources if each.revision < newest]
        is_held_up = any(each.events for each in self._sources)
        if is_held_up or self._wants_bookmark:
            for source in behind:
                source.watch.request_progress()
        read = behind if is_held_up else self._sources
        timeout = (RENEW_INTERVAL_NS - now_ns % RENEW_INTERVAL_NS) / NS_PER_SECOND
        tasks = [each.start_reading() for each in read]
        done, _ = await asyncio.wait(tasks, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
        for source in self._sources:
            if source.reading in done and not self._is_closed:
                batch = source.reading.result()
                source.reading = None
                if batch is None:
                    self.close()
                    return None
                source.revision = max(source.revision, batch.revision)
                source.events += batch.events
        return self._merged() if done else None

    def _merged(self) -> ObjectBatch[Any] | None:
        """Returns the events up to the revision that both watches have reached, or a requested bookmark."""
        stored, nodes = self._sources
        before = self.revision
        self.revision = min(stored.revision, nodes.revision)
        changes = [(event, self._lease_changed) for event in stored.take(self.revision)]
        changes += [(event, self._node_changed) for event in nodes.take(self.revision)]
        changes.sort(key=lambda change: change[0].revision)
        events = [each for event, handle in changes for each in handle(event)]
        is_current = self.revision > before or stored.revision == nodes.revision
        if not events and not (self._wants_bookmark and is_current):
            return None
        self._wants_bookmark = False
        return ObjectBatch(self.revision, events)

    def _lease_changed(self, event: ObjectEvent[Any]) -> Iterator[ObjectEvent[Any]]:
        """Passes on the event of a stored Lease, which may hide or reveal the Lease of a node.

        It yields one event, because a client that resumed between two of the same revision would miss one.
        """
        namespace, name = event.key.decode().split("/")[-2:]
        if namespace != LEASE_NAMESPACE:
            yield event
            return
        derived = self._derived.get(name)
        revealed = None if derived is None else next(self._event("MODIFIED", derived, event.revision), None)
        if event.type == "DELETED":
            self._replaced.discard(name)
            yield revealed or event
        else:
            hides_derived = revealed is not None and name not in self._replaced
            self._replaced.add(name)
            yield event.with_object("MODIFIED", event.value) if hides_derived else event

    def _node_changed(self, event: ObjectEvent[Any]) -> Iterator[ObjectEvent[Any]]:
        name = event.key.decode().rpartition("/")[2]
        before = self._derived.pop(name, None)
        after = None if event.type == "DELETED" else lease_of(event.obj)
        if after is not None:
            self._derived[name] = after
        if name in self._replaced:
            return
        if before is None and after is not None:
            yield from self._event("ADDED", after, event.revision)
        elif before is not None and after is None:
            yield from self._event("DELETED", before, event.revision)
        elif before and after and before.renewed_ns(self._renewed_ns) != after.renewed_ns(self._renewed_ns):
            yield from self._event("MODIFIED", after, event.revision)

    async def _renewals(self) -> ObjectBatch[Any] | None:
        events: list[ObjectEvent[Any]] = []
        while self._unsent_renewals and len(events) < _RENEWALS_PER_BATCH:
            await yield_if_due(for_response=True)
            lease = self._derived[self._unsent_renewals.pop()]
            if lease.is_renewed and lease.name not in self._replaced:
                events += self._event("MODIFIED", lease, self.revision)
        return ObjectBatch(self.revision, events) if events else None

    def _event(self, type_: ChangeType, derived: NodeLease, revision: int) -> Iterator[ObjectEvent[Any]]:
        """Yields an event about a node's Lease, if the selectors match that."""
        lease = derived.build(self._renewed_ns)
        if self._filter.matches(lease):
            key = LEASE.key(LEASE_NAMESPACE, derived.name).encode()
            # The shared decoder caches by key and revision, which all renewals of a Lease have in common.
            yield ObjectEvent(type_, LEASE, ObjectDecoder(), key, lease.SerializeToString(), revision, None)

    def request_progress(self) -> None:
        """Requests a batch soon, a bookmark if there are no events."""
        self._wants_bookmark = True
        for source in self._sources:
            source.watch.request_progress()

    def close(self) -> None:
        """Ends the watch and a waiting iteration. Safe to call twice."""
        self._is_closed = True
        self._stored.close()
        for source in self._sources:
            source.watch.close()
            if source.reading is None:
                continue
            if not source.reading.done():
                cancel_and_forget(source.reading)
            elif not source.reading.cancelled():
                # Marks an error as retrieved, so that asyncio does not log it.
                source.reading.exception()
