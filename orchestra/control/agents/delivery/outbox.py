"""The queue of everything that the leader has yet to send in one session.

Updates are sent in *batches* of one or more `Orders` messages, each with a sequence number that the agent
acknowledges. The first batch of a session is the *initial snapshot* of all that the node needs.

Shared objects, such as Services, are not queued here, but kept once in the `SharedTable`. The outbox keeps
only the agent's position in that table, and fetches the later chunks.

The protobuf wire format is written by hand, so that an update is encoded only once for all its recipients.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Hashable, Iterable, Mapping
from itertools import count, repeat
from typing import Final

from orchestra.aio.rpc.server import end_call
from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import ApiError, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.varint import varint
from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.delivery.shared_chunks import Chunk, TablePosition
from orchestra.control.agents.delivery.shared_table import ALL_PODS
from orchestra.objects.envelopes import envelope
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.pb import agent_v1_pb2 as agent

log = get_logger("agents")

# An Orders message ends with the update that brings it to this size.
ORDERS_BYTES: Final = 1024 * 1024
# The same limit for a message with Packs, which are several times as large once the agent decompresses them.
PACKED_ORDERS_BYTES: Final = 64 * 1024
# How many messages other than updates may wait for a slow agent.
MESSAGES_MAX: Final = 4096
# How many unacknowledged batches are tracked separately. Further batches are merged into the last entry.
UNACKNOWLEDGED_MAX: Final = 1024
# How long a write to the stream may block before the agent is disconnected.
STALL_SECONDS: Final = 10.0

# Encoded protobuf field tags, some with their value.
_REMOVED: Final = b"\x08\x01"  # Order.removed: true
_TOKEN: Final = b"\xe2\x03"  # Order.token
_SYNCED: Final = b"\x18\x01"  # Orders.synced: true, which ends the initial snapshot
_BOOKMARK: Final = b"\xc2\x02"  # Orders.bookmark
_RESUMED: Final = b"\xc8\x02\x01"  # Orders.resumed: true, for a snapshot of the changes since a bookmark
_DRAIN_DELAY: Final = b"\xd0\x02"  # Orders.drain_delay_ms
_SEQUENCE: Final = b"\x08"  # Orders.sequence
_FIELD_2: Final = b"\x12"  # Order.object, Orders.orders and MasterMessage.orders all have field number 2


def object_key(obj: ApiObject) -> Hashable:
    """Returns the key under which an object's update is queued.

    It contains the uid, so that the update of a recreated object does not replace the old object's removal.
    """
    return kind_of(obj).number, obj.metadata.uid


def encode_update(
    obj: ApiObject, *, removed: bool = False, token: bytes = b"", deterministic: bool = False
) -> bytes:
    """Encodes an object as one entry of `Orders.orders`. A removed object keeps only name, namespace and uid.

    `token` is the ServiceAccount token for a pod. With `deterministic`, all masters produce the same bytes.
    """
    if removed:
        reference = kind_of(obj).new()
        for field in ("name", "namespace", "uid"):
            setattr(reference.metadata, field, getattr(obj.metadata, field))
        obj = reference
    wrapped = envelope(kind_of(obj), obj.SerializeToString(deterministic=deterministic))
    body = b"".join((_REMOVED if removed else b"", _FIELD_2, varint(len(wrapped)), wrapped))
    if token:
        body += _TOKEN + varint(len(token)) + token
    return b"".join((_FIELD_2, varint(len(body)), body))


class Outbox:
    """Queues the updates and messages for one agent.

    An update is queued under a key that identifies its object (see `object_key`), and replaces an unsent
    update with the same key. Besides the updates, the outbox holds at most MESSAGES_MAX other messages.

    `bookmark` comes from the agent's Register message. It is b"" if the agent has nothing to resume from.

    Create the outbox in the task that serves the agent's call: it ends that call if the agent stops reading.
    """

    def __init__(self, node: str, rounds: Rounds, bookmark: bytes = b"") -> None:
        self.node = node
        self._rounds = rounds
        self._bookmark = bookmark
        # The queued updates, by key. A batch has `_priority_updates`, then shared objects, then `_updates`.
        self._updates: dict[Hashable, bytes] = {}
        self._priority_updates: dict[Hashable, bytes] = {}
        self._messages: deque[agent.MasterMessage] = deque()
        # The position up to which the agent has been sent the shared objects. It is None before the initial
        # snapshot.
        self._position: TablePosition | None = None
        # The namespaces of the queued pods, as an ordered set.
        self._namespaces: dict[str, None] = {}
        # By namespace, or ALL_PODS: how many previews were sent since the agent's position last moved.
        self._previews_sent: dict[str, int] = {}
        # Set when there may be something to send.
        self._wake = asyncio.Event()
        # The last sequence number that was sent.
        self._sequence = 0
        # For each batch that the agent has yet to acknowledge: its last sequence number, the drain version of
        # its position, and the futures of applied() that wait for it.
        self._unacknowledged: deque[tuple[int, int, list[asyncio.Future[None]]]] = deque()
        # The futures of applied() that belong to no batch yet, each with the `number` of the position that
        # the agent must reach.
        self._waiters: list[tuple[int, asyncio.Future[None]]] = []
        # Whether the agent was asked to acknowledge the last batch.
        self._is_ack_requested = False
        # Whether begin() has queued the initial snapshot.
        self.has_begun = False
        self._closed = False
        self._reason: ApiError | None = None
        self._task = asyncio.current_task()
        self._loop = asyncio.get_running_loop()

    @property
    def closed(self) -> bool:
        """Whether close() was called; the call may still be ending."""
        return self._closed

    @property
    def has_updates(self) -> bool:
        """Whether any update for this agent alone is still queued."""
        return bool(self._updates or self._priority_updates)

    def begin(self, snapshot: Mapping[Hashable, bytes], *, may_resume: bool = True) -> None:
        """Queues the initial snapshot's non-shared objects. Updates pushed earlier are newer, and are kept.

        If `may_resume` is false, the agent's bookmark is ignored, and it is sent all shared objects.
        """
        self._updates = {**snapshot, **self._updates}
        if not may_resume:
            self._bookmark = b""
        self.has_begun = True
        if not self._closed:
            self._rounds.join(self._wake)
        self._rounds.wake(self._wake)

    def push(self, key: Hashable, update: bytes) -> None:
        """Queues an encoded update."""
        self._updates[key] = update
        self._rounds.wake(self._wake)

    def push_pod(self, key: Hashable, update: bytes, namespace: str) -> None:
        """Queues a pod's update, behind the previews that the pod may depend on."""
        self._namespaces[namespace] = None
        self.push(key, update)

    def expect_pods(self, namespaces: Iterable[str]) -> None:
        """Puts these namespaces' previews into the next batch, for the pods of the initial snapshot."""
        self._namespaces.update(dict.fromkeys(namespaces))

    def push_all(self, entries: Mapping[Hashable, bytes]) -> None:
        """Queues updates. Unlike with push(), one that replaces a queued update goes to the queue's end."""
        for key in self._updates.keys() & entries.keys():
            del self._updates[key]
        self._updates.update(entries)
        self._rounds.wake(self._wake)

    def applied(self) -> asyncio.Future[None]:
        """Returns a future that completes once the agent has applied all updates so far, or has disconnected.

        In a large cluster that may take until the end of the next round.
        """
        done: asyncio.Future[None] = self._loop.create_future()
        table = self._rounds.table
        is_current = self._position is table.position and not (
            table.unsealed_count or self._updates or self._priority_updates
        )
        if self._closed or (is_current and self._is_ack_requested and not self._unacknowledged):
            done.set_result(None)
        else:
            self._waiters = [each for each in self._waiters if not each[1].done()]
            # Wait for the first position that includes all changes so far, even the unsealed ones.
            self._waiters.append((table.next_position_number(), done))
            self._rounds.expedite()
            self._rounds.wake(self._wake)
        return done

    def push_ahead(self, key: Hashable, update: bytes) -> None:
        """Queues an update to be sent before the shared objects and before all updates queued by push()."""
        self._priority_updates.pop(key, None)
        self._priority_updates[key] = update
        self._rounds.wake(self._wake)

    def send(self, message: agent.MasterMessage) -> None:
        """Queues a message other than an update, behind all updates queued so far."""
        if len(self._messages) >= MESSAGES_MAX:
            self.close(Unavailable("the agent reads too slowly: session ended, dial again"))
            return
        self._messages.append(message)
        self._rounds.wake(self._wake)

    def close(self, reason: ApiError | None) -> None:
        """Ends the agent's gRPC call, with an error if a reason is given. Closing again does nothing."""
        if not self._closed:
            self._closed = True
            self._reason = reason
            self._rounds.leave(self._wake)
            _complete_futures(waiter for _, waiter in self._waiters)
            _complete_futures(waiter for _, _, waiters in self._unacknowledged for waiter in waiters)
            self._wake.set()

    def acknowledge(self, sequence: int) -> int | None:
        """Handles the agent's acknowledgement of all batches up to a sequence number.

        Returns the `TablePosition.drain_version` that the agent has now applied, or None if nothing is new.
        """
        version = None
        while self._unacknowledged and self._unacknowledged[0][0] <= sequence:
            _, version, waiters = self._unacknowledged.popleft()
            _complete_futures(waiters)
        return version

    async def outgoing(self) -> AsyncGenerator[bytes | agent.MasterMessage, None]:
        """Yields the messages to write to the stream, until close(). Raises: the reason given to close()."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            if self._closed:
                if self._reason is not None:
                    raise self._take_reason()
                return
            # A message that is queued during the writes below must wait for the updates queued before it.
            message_count = len(self._messages)
            for message in await self._take_orders():
                # In a large cluster, other tasks get a turn before each big message.
                if len(message) >= PACKED_ORDERS_BYTES and self._rounds.is_large:
                    await yield_if_due()
                with self._stall_timer():
                    yield message
            for _ in range(message_count):
                with self._stall_timer():
                    yield self._messages.popleft()

    def _take_reason(self) -> ApiError:
        """Returns and forgets the reason for closing, whose traceback would form a cycle with this outbox."""
        reason, self._reason = self._reason, None
        assert reason is not None
        return reason

    async def _take_orders(self) -> Iterable[bytes]:
        """Empties the queues of updates, and returns the next batch as encoded MasterMessages."""
        previous_position = self._position
        chunks, is_resumed = self._take_chunks()
        position = self._rounds.table.position
        previews = self._take_previews()
        waiters = [waiter for number, waiter in self._waiters if number <= position.number]
        if self._closed or not (chunks or previews or waiters or self._updates or self._priority_updates):
            return ()
        entries = [*self._priority_updates.values()]
        node_updates = [*previews, *self._updates.values()]
        self._priority_updates = {}
        self._updates = {}
        self._is_ack_requested = False
        # The encoded fields of Orders for all messages of the batch, for its last, and for all but its last.
        common_fields = _RESUMED if is_resumed else b""
        last_fields = _SYNCED if previous_position is None else b""
        earlier_fields = b""
        # Before an agent stops a deleted pod, it waits until no node sends traffic to it, up to a timeout. It
        # extends that timeout by `delay_ms`, the longest that rounds may delay a change.
        if delay_ms := self._rounds.delay_ms():
            common_fields += _DRAIN_DELAY + varint(delay_ms)
        if chunks or previews:
            # After previews the agent's objects differ from those at its position, and the bookmark must say
            # so.
            bookmark = self._rounds.table.bookmark(has_previews=bool(self._previews_sent))
            last_fields += _BOOKMARK + varint(len(bookmark)) + bookmark
            # An agent that has applied only a part of the batch has no valid bookmark.
            earlier_fields = _BOOKMARK + varint(0)
        # The batch's content is fixed by now, so changes during the following awaits go into the next batch.
        for chunk in chunks:
            entries += await chunk.packed()
        limit_bytes = PACKED_ORDERS_BYTES if chunks else ORDERS_BYTES
        groups = _split_by_size(entries + node_updates, limit_bytes)
        # An agent does not acknowledge a batch that repeats the previous sequence number. Acknowledgements
        # are expensive for the leader, so it asks for them only for the initial snapshot, for a new drain
        # version, and if a caller of applied() waits.
        sequences: Iterable[int] = repeat(self._sequence)
        if previous_position is None or previous_position.drain_version != position.drain_version or waiters:
            sequences = count(self._sequence + 1)
            self._sequence += len(groups)
            self._expect_acknowledgement(position.drain_version, waiters)
        return (
            _encode_message(
                sequence, group, common_fields + (last_fields if group is groups[-1] else earlier_fields)
            )
            for sequence, group in zip(sequences, groups, strict=False)
        )

    def _take_chunks(self) -> tuple[list[Chunk], bool]:
        """Advances the agent to the shared table's current position.

        Returns the chunks that take it there, and whether they are an initial snapshot resumed from a
        bookmark.
        """
        self._rounds.refresh()
        table = self._rounds.table
        previous_position = self._position
        if previous_position is table.position:
            return [], False
        self._position = table.position
        self._previews_sent.clear()
        if previous_position is None:
            return table.initial_chunks(self._bookmark)
        if (chunks := table.chunks_after(previous_position)) is None:
            self.close(Unavailable("the agent has missed too many changes: session ended, dial again"))
        return chunks or [], False

    def _take_previews(self) -> list[bytes]:
        """Returns the unsent previews that must precede the queued pods.

        The agent gets these changes a second time with the next chunk.
        """
        if not self._namespaces:
            return []
        previews: list[bytes] = []
        for scope in (ALL_PODS, *self._namespaces):
            updates, sent_count = self._rounds.table.previews(scope, self._previews_sent.get(scope, 0))
            if updates:
                previews += updates
                self._previews_sent[scope] = sent_count
        self._namespaces.clear()
        return previews

    def _expect_acknowledgement(self, version: int, waiters: list[asyncio.Future[None]]) -> None:
        """Records the drain version and the waiters for the acknowledgement of the last sequence number."""
        self._is_ack_requested = True
        if waiters:
            self._waiters = [each for each in self._waiters if each[1] not in waiters]
        if len(self._unacknowledged) >= UNACKNOWLEDGED_MAX:
            # Merges the last entry into the new one: its waiters now wait for the newest batch.
            _, _, earlier_waiters = self._unacknowledged.pop()
            waiters += (waiter for waiter in earlier_waiters if not waiter.done())
        self._unacknowledged.append((self._sequence, version, waiters))

    def _stall_timer(self) -> "_StallTimer":
        return _StallTimer(self._loop, self._stalled)

    def _stalled(self) -> None:
        log.warning("agent does not read its stream, session ended", node=self.node)
        self.close(None)
        if self._task is not None:
            end_call(self._task)


class _StallTimer:
    """A context manager that calls `stalled` if its block takes longer than STALL_SECONDS."""

    __slots__ = ("_handle",)

    def __init__(self, loop: asyncio.AbstractEventLoop, stalled: Callable[[], None]) -> None:
        self._handle = loop.call_later(STALL_SECONDS, stalled)

    def __enter__(self) -> None: ...

    def __exit__(self, *_: object) -> None:
        self._handle.cancel()


def _complete_futures(waiters: Iterable[asyncio.Future[None]]) -> None:
    for waiter in waiters:
        if not waiter.done():
            waiter.set_result(None)


def _split_by_size(entries: list[bytes], limit: int) -> list[list[bytes]]:
    """Splits updates into one or more groups, each ending with the update that brings it to `limit` bytes."""
    groups: list[list[bytes]] = [[]]
    size = 0
    for update in entries:
        if size >= limit:
            groups.append([])
            size = 0
        groups[-1].append(update)
        size += len(update)
    return groups


def _encode_message(sequence: int, entries: list[bytes], fields: bytes) -> bytes:
    """Returns an encoded MasterMessage with Orders. `fields` are further encoded fields of Orders."""
    head = _SEQUENCE + varint(sequence)
    size = len(head) + sum(map(len, entries)) + len(fields)
    return b"".join((_FIELD_2, varint(size), head, *entries, fields))
