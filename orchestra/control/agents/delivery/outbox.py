"""What waits to be sent to one agent: orders, merged and numbered, and other messages."""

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
from orchestra.control.agents.delivery.shared_chunks import Chunk, Mark
from orchestra.control.agents.delivery.shared_table import ALL_PODS
from orchestra.objects.envelopes import envelope
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.pb import agent_v1_pb2 as agent

log = get_logger("agents")

# An Orders message ends with the order that reaches this size.
ORDERS_BYTES: Final = 1024 * 1024
# The same for a message with Packs, which grow severalfold at the agent.
PACKED_ORDERS_BYTES: Final = 64 * 1024
# Messages other than orders that wait for a slow agent.
MESSAGES_MAX: Final = 4096
# Batches of orders that an agent has not acknowledged, remembered one by one.
UNACKNOWLEDGED_MAX: Final = 1024
# How long an agent may not read before it is disconnected.
STALL_SECONDS: Final = 10.0

_REMOVED: Final = b"\x08\x01"  # Order.removed: true
_TOKEN: Final = b"\xe2\x03"  # Order.token
_SYNCED: Final = b"\x18\x01"  # Orders.synced: true
_BOOKMARK: Final = b"\xc2\x02"  # Orders.bookmark
_RESUMED: Final = b"\xc8\x02\x01"  # Orders.resumed: true
_DRAIN_DELAY: Final = b"\xd0\x02"  # Orders.drain_delay_ms
_SECOND: Final = b"\x12"  # Order.object, Orders.orders, MasterMessage.orders


def object_key(obj: ApiObject) -> Hashable:
    """Returns an order's key by uid, so that a recreated object does not replace the old one's removal."""
    return kind_of(obj).number, obj.metadata.uid


def order(obj: ApiObject, *, removed: bool = False, token: bytes = b"", deterministic: bool = False) -> bytes:
    """One encoded entry of agent.Orders.orders; a removed object is reduced to name, namespace and uid.

    With `deterministic`, all masters make the same bytes.
    """
    if removed:
        reference = kind_of(obj).new()
        for field in ("name", "namespace", "uid"):
            setattr(reference.metadata, field, getattr(obj.metadata, field))
        obj = reference
    wrapped = envelope(kind_of(obj), obj.SerializeToString(deterministic=deterministic))
    body = b"".join((_REMOVED if removed else b"", _SECOND, varint(len(wrapped)), wrapped))
    if token:
        body += _TOKEN + varint(len(token)) + token
    return b"".join((_SECOND, varint(len(body)), body))


class Outbox:
    """Queues what an agent is sent. A newer order for an object replaces one that is not sent yet.

    Of the objects that all agents get it holds only the agent's position, and `rounds` has the rest.
    `bookmark` is Register.bookmark, which is None for an agent that knows no Packs.
    Made in the task of the agent's call, which it ends when the agent stops reading.
    Bound: one order for each object that only this agent has to know; MESSAGES_MAX messages; STALL_SECONDS
    for each write.
    """

    def __init__(self, node: str, rounds: Rounds, bookmark: bytes | None = None) -> None:
        self._node = node
        self._rounds = rounds
        self._bookmark = bookmark
        self._orders: dict[Hashable, bytes] = {}
        self._ahead: dict[Hashable, bytes] = {}
        self._messages: deque[agent.MasterMessage] = deque()
        # The shared objects that the agent has been sent. It is None before the initial snapshot.
        self._mark: Mark | None = None
        # The namespaces of the queued pods, and how many previews of each scope were sent since the mark.
        self._namespaces: dict[str, None] = {}
        self._previewed: dict[str, int] = {}
        self._wake = asyncio.Event()
        self._sequence = 0
        # The sequence, version and waiters of each batch that the agent has yet to acknowledge.
        self._unacknowledged: deque[tuple[int, int, list[asyncio.Future[None]]]] = deque()
        # The calls of applied() that have no batch yet, each with the number of the mark that it needs.
        self._waiters: list[tuple[int, asyncio.Future[None]]] = []
        # Whether the agent was asked to acknowledge the last batch.
        self._has_asked = False
        # Whether the initial snapshot is queued.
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
    def has_orders(self) -> bool:
        """Whether an order for this agent alone is still queued."""
        return bool(self._orders or self._ahead)

    def begin(self, snapshot: Mapping[Hashable, bytes], *, may_resume: bool = True) -> None:
        """Queues the node's own part of the initial snapshot. Orders pushed before are newer and win.

        Unless it `may_resume`, the agent gets all shared objects, whichever it has.
        """
        self._orders = {**snapshot, **self._orders}
        if self._bookmark and not may_resume:
            self._bookmark = b""
        self.has_begun = True
        if not self._closed:
            self._rounds.join(self._wake)
        self._rounds.wake(self._wake)

    def push(self, key: Hashable, entry: bytes) -> None:
        """Queues an order made by order()."""
        self._orders[key] = entry
        self._rounds.wake(self._wake)

    def push_pod(self, key: Hashable, entry: bytes, namespace: str) -> None:
        """Queues the order of a pod, behind the Services and image tags that it may depend on."""
        self._namespaces[namespace] = None
        self.push(key, entry)

    def expect_pods(self, namespaces: Iterable[str]) -> None:
        """Does the same for the pods of the initial snapshot."""
        self._namespaces.update(dict.fromkeys(namespaces))

    def push_all(self, entries: Mapping[Hashable, bytes]) -> None:
        """Queues orders behind all that are queued, also where they replace one."""
        for key in self._orders.keys() & entries.keys():
            del self._orders[key]
        self._orders.update(entries)
        self._rounds.wake(self._wake)

    def applied(self) -> asyncio.Future[None]:
        """Returns a future that ends once the agent has applied all orders so far, or its session is over.

        In a large cluster that may take until the end of the next round.
        """
        done: asyncio.Future[None] = self._loop.create_future()
        table = self._rounds.table
        is_current = self._mark is table.mark and not (table.unsealed or self._orders or self._ahead)
        if self._closed or (is_current and self._has_asked and not self._unacknowledged):
            done.set_result(None)
        else:
            self._waiters = [each for each in self._waiters if not each[1].done()]
            self._waiters.append((table.mark.number + bool(table.unsealed), done))
            self._rounds.hurry()
            self._rounds.wake(self._wake)
        return done

    def push_ahead(self, key: Hashable, entry: bytes) -> None:
        """Queues an order before all shared ones and all that push() has queued, and behind all others."""
        self._ahead.pop(key, None)
        self._ahead[key] = entry
        self._rounds.wake(self._wake)

    def send(self, message: agent.MasterMessage) -> None:
        """Queues a message, behind all orders queued so far."""
        if len(self._messages) >= MESSAGES_MAX:
            self.close(Unavailable("the agent reads too slowly: session ended, dial again"))
            return
        self._messages.append(message)
        self._rounds.wake(self._wake)

    def close(self, reason: ApiError | None) -> None:
        """Ends the call, with an error if a reason is given. Only the first call counts."""
        if not self._closed:
            self._closed = True
            self._reason = reason
            self._rounds.leave(self._wake)
            _release(waiter for _, waiter in self._waiters)
            _release(waiter for _, _, waiters in self._unacknowledged for waiter in waiters)
            self._wake.set()

    def acknowledge(self, sequence: int) -> int | None:
        """The version that an agent has applied when it acknowledges a sequence number; None: nothing new."""
        version = None
        while self._unacknowledged and self._unacknowledged[0][0] <= sequence:
            _, version, waiters = self._unacknowledged.popleft()
            _release(waiters)
        return version

    async def outgoing(self) -> AsyncGenerator[bytes | agent.MasterMessage, None]:
        """What to write to the stream, until close(). Raises: the reason given to close()."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            if self._closed:
                if self._reason is not None:
                    raise self._take_reason()
                return
            # Later messages have to stay behind later orders.
            messages = len(self._messages)
            for message in await self._take_orders():
                if len(message) >= PACKED_ORDERS_BYTES and self._rounds.is_large:
                    await yield_if_due()
                with self._stall_timer():
                    yield message
            for _ in range(messages):
                with self._stall_timer():
                    yield self._messages.popleft()

    def _take_reason(self) -> ApiError:
        """Its traceback will refer to this outbox, which therefore must not refer to it."""
        reason, self._reason = self._reason, None
        assert reason is not None
        return reason

    async def _take_orders(self) -> Iterable[bytes]:
        """Returns all that the agent lacks, as encoded MasterMessages."""
        before = self._mark
        chunks, is_resumed = self._take_chunks()
        mark = self._rounds.table.mark
        knows_packs = self._bookmark is not None
        previews = self._take_previews()
        waiters = [waiter for number, waiter in self._waiters if number <= mark.number]
        if self._closed or not (chunks or previews or waiters or self._orders or self._ahead):
            return ()
        entries = [*self._ahead.values()]
        own = [*previews, *self._orders.values()]
        self._ahead = {}
        self._orders = {}
        self._has_asked = False
        each = b""
        last = _SYNCED if before is None else b""
        others = b""
        if knows_packs:
            delay_ms = self._rounds.delay_ms()
            each = (_RESUMED if is_resumed else b"") + (_DRAIN_DELAY + varint(delay_ms) if delay_ms else b"")
            if chunks or previews:
                bookmark = self._rounds.table.bookmark(has_previews=bool(self._previewed))
                last = last + _BOOKMARK + varint(len(bookmark)) + bookmark
                others = _BOOKMARK + varint(0)
        # The batch is settled, so that nothing that changes while this waits can get into it.
        for chunk in chunks:
            entries += await chunk.packed() if knows_packs else chunk.plain
        groups = _grouped(entries + own, PACKED_ORDERS_BYTES if knows_packs and chunks else ORDERS_BYTES)
        sequences: Iterable[int] = repeat(self._sequence)
        # An acknowledgement costs as much as the orders, so an agent is asked only if something waits for it.
        if not knows_packs or before is None or before.version != mark.version or waiters:
            sequences = count(self._sequence + 1)
            self._sequence += len(groups)
            self._ask(mark.version, waiters)
        return (
            _message(sequence, group, each + (last if group is groups[-1] else others))
            for sequence, group in zip(sequences, groups, strict=False)
        )

    def _take_chunks(self) -> tuple[list[Chunk], bool]:
        """Moves the agent's position to the table's mark. Returns the way there, and whether it resumes."""
        self._rounds.refresh()
        table = self._rounds.table
        before = self._mark
        if before is table.mark:
            return [], False
        self._mark = table.mark
        self._previewed.clear()
        if before is None:
            return table.start(self._bookmark or b"")
        if (chunks := table.after(before)) is None:
            self.close(Unavailable("the agent has missed too many changes: session ended, dial again"))
        return chunks or [], False

    def _take_previews(self) -> list[bytes]:
        """Returns the changes that precede the queued pods and are not sealed yet. A chunk repeats them."""
        found: list[bytes] = []
        for scope in (ALL_PODS, *self._namespaces) if self._namespaces else ():
            orders, sent = self._rounds.table.previews(scope, self._previewed.get(scope, 0))
            if orders:
                found += orders
                self._previewed[scope] = sent
        self._namespaces.clear()
        return found

    def _ask(self, version: int, waiters: list[asyncio.Future[None]]) -> None:
        """Remembers what the acknowledgement of the newest sequence number will mean."""
        self._has_asked = True
        if waiters:
            self._waiters = [each for each in self._waiters if each[1] not in waiters]
        if len(self._unacknowledged) >= UNACKNOWLEDGED_MAX:
            # An agent this far behind matters only once it has caught up with the newest batch.
            waiters += (waiter for waiter in self._unacknowledged.pop()[2] if not waiter.done())
        self._unacknowledged.append((self._sequence, version, waiters))

    def _stall_timer(self) -> "_StallTimer":
        return _StallTimer(self._loop, self._stalled)

    def _stalled(self) -> None:
        log.warning("agent does not read its stream, session ended", node=self._node)
        self.close(None)
        if self._task is not None:
            end_call(self._task)


class _StallTimer:
    """Calls back when the with block takes longer than STALL_SECONDS."""

    __slots__ = ("_handle",)

    def __init__(self, loop: asyncio.AbstractEventLoop, stalled: Callable[[], None]) -> None:
        self._handle = loop.call_later(STALL_SECONDS, stalled)

    def __enter__(self) -> None: ...

    def __exit__(self, *_: object) -> None:
        self._handle.cancel()


def _release(waiters: Iterable[asyncio.Future[None]]) -> None:
    for waiter in waiters:
        if not waiter.done():
            waiter.set_result(None)


def _grouped(entries: list[bytes], limit: int) -> list[list[bytes]]:
    """Splits orders into one or more messages, each of which ends with the order that reaches the limit."""
    groups: list[list[bytes]] = [[]]
    size = 0
    for entry in entries:
        if size >= limit:
            groups.append([])
            size = 0
        groups[-1].append(entry)
        size += len(entry)
    return groups


def _message(sequence: int, entries: list[bytes], fields: bytes) -> bytes:
    """Returns an encoded MasterMessage with Orders."""
    head = b"\x08" + varint(sequence)
    size = len(head) + sum(map(len, entries)) + len(fields)
    return b"".join((_SECOND, varint(size), head, *entries, fields))
