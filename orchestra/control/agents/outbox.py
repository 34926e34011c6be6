"""What waits to be sent to one agent: orders, merged and numbered, and other messages."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Hashable, Mapping
from typing import Final

from orchestra.aio.rpc.server import end_call
from orchestra.base.errors import ApiError, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.varint import varint
from orchestra.objects.envelopes import envelope_of
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.pb import agent_v1_pb2 as agent

log = get_logger("agents")

# An Orders message ends with the order that reaches this size.
ORDERS_BYTES: Final = 1024 * 1024
# Messages other than orders that wait for a slow agent.
MESSAGES_MAX: Final = 4096
# Batches of orders that an agent has not acknowledged, remembered one by one.
UNACKNOWLEDGED_MAX: Final = 1024
# How long an agent may not read before it is disconnected.
STALL_SECONDS: Final = 10.0

_REMOVED: Final = b"\x08\x01"  # Order.removed: true
_TOKEN: Final = b"\xe2\x03"  # Order.token
_SYNCED: Final = b"\x18\x01"  # Orders.synced: true
_SECOND: Final = b"\x12"  # Order.object, Orders.orders, MasterMessage.orders


def order(obj: ApiObject, *, removed: bool = False, token: bytes = b"") -> bytes:
    """One encoded entry of agent.Orders.orders; a removed object is reduced to name, namespace and uid."""
    if removed:
        reference = kind_of(obj).new()
        for field in ("name", "namespace", "uid"):
            setattr(reference.metadata, field, getattr(obj.metadata, field))
        obj = reference
    envelope = envelope_of(obj)
    body = b"".join((_REMOVED if removed else b"", _SECOND, varint(len(envelope)), envelope))
    if token:
        body += _TOKEN + varint(len(token)) + token
    return b"".join((_SECOND, varint(len(body)), body))


class Outbox:
    """Queues what an agent is sent. A newer order for an object replaces one that is not sent yet.

    Made in the task of the agent's call, which it ends when the agent stops reading.
    version: the version of the EndpointSlices that orders are made from (Drains.version).
    Bound: one order for each object that the agent has to know; MESSAGES_MAX messages; STALL_SECONDS for each
    write.
    """

    def __init__(self, node: str, version: Callable[[], int]) -> None:
        self._node = node
        self._version = version
        self._orders: dict[Hashable, bytes] = {}
        self._ahead: dict[Hashable, bytes] = {}
        self._messages: deque[agent.MasterMessage] = deque()
        self._wake = asyncio.Event()
        self._sequence = 0
        # (sequence, version) of each batch that the agent has not acknowledged.
        self._unacknowledged: deque[tuple[int, int]] = deque()
        # The calls of applied(), each with the sequence number that it waits for.
        self._waiters: list[tuple[int, asyncio.Event]] = []
        # Whether the initial snapshot is queued, and whether it is sent.
        self.has_begun = self._snapshot_sent = False
        self._closed = False
        self._reason: ApiError | None = None
        self._task = asyncio.current_task()
        self._loop = asyncio.get_running_loop()

    @property
    def closed(self) -> bool:
        """Whether close() was called; the call may still be ending."""
        return self._closed

    def begin(self, snapshot: Mapping[Hashable, bytes]) -> None:
        """Queues the initial snapshot. Orders pushed before are newer and win."""
        self._orders = {**snapshot, **self._orders}
        self.has_begun = True
        self._wake.set()

    def push(self, key: Hashable, entry: bytes) -> None:
        """Queues an order made by order()."""
        self._orders[key] = entry
        self._wake.set()

    def push_all(self, entries: Mapping[Hashable, bytes]) -> None:
        """Queues orders behind all that are queued, also where they replace one."""
        for key in self._orders.keys() & entries.keys():
            del self._orders[key]
        self._orders.update(entries)
        self._wake.set()

    async def applied(self) -> None:
        """Returns once the agent has applied all orders that are queued so far, or its session is over."""
        if (self._orders or self._unacknowledged) and not self._closed:
            done = asyncio.Event()
            self._waiters.append((self._sequence + bool(self._orders), done))
            await done.wait()

    def push_ahead(self, key: Hashable, entry: bytes) -> None:
        """Queues an order before all that push() has queued, and behind all others of this method."""
        self._ahead.pop(key, None)
        self._ahead[key] = entry
        self._wake.set()

    def send(self, message: agent.MasterMessage) -> None:
        """Queues a message, behind all orders queued so far."""
        if len(self._messages) >= MESSAGES_MAX:
            self.close(Unavailable("the agent reads too slowly: session ended, dial again"))
            return
        self._messages.append(message)
        self._wake.set()

    def close(self, reason: ApiError | None) -> None:
        """Ends the call, with an error if a reason is given. Only the first call counts."""
        if not self._closed:
            self._closed, self._reason = True, reason
            self._release(self._sequence + 1)
            self._wake.set()

    def acknowledge(self, sequence: int) -> int | None:
        """The version that an agent has applied when it acknowledges a sequence number; None: nothing new."""
        version = None
        while self._unacknowledged and self._unacknowledged[0][0] <= sequence:
            batch, version = self._unacknowledged.popleft()
            self._release(batch)
        return version

    def _release(self, sequence: int) -> None:
        while self._waiters and self._waiters[0][0] <= sequence:
            self._waiters.pop(0)[1].set()

    async def outgoing(self) -> AsyncGenerator[bytes | agent.MasterMessage, None]:
        """What to write to the stream, until close(). Raises: the reason given to close()."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            if self._closed:
                if self._reason is not None:
                    raise self._reason
                return
            if self._orders or self._ahead or not self._snapshot_sent:
                for message in self._take_orders():
                    with self._stall_timer():
                        yield message
            while self._messages:
                with self._stall_timer():
                    yield self._messages.popleft()

    def _take_orders(self) -> list[bytes]:
        """The queued orders as encoded MasterMessages."""
        orders = [*self._ahead.values(), *self._orders.values()]
        self._ahead, self._orders = {}, {}
        version, is_snapshot, messages = self._version(), not self._snapshot_sent, []
        self._snapshot_sent = True
        entries: list[bytes] = []
        size, left = 0, len(orders)
        for entry in orders:
            entries.append(entry)
            size += len(entry)
            left -= 1
            if size >= ORDERS_BYTES and left:
                messages.append(self._orders_message(entries, synced=False))
                entries, size = [], 0
        messages.append(self._orders_message(entries, synced=is_snapshot))
        if len(self._unacknowledged) >= UNACKNOWLEDGED_MAX:
            # An agent this far behind matters only once it has caught up with the newest batch.
            self._unacknowledged.pop()
        self._unacknowledged.append((self._sequence, version))
        return messages

    def _orders_message(self, entries: list[bytes], synced: bool) -> bytes:
        self._sequence += 1
        sequence = b"\x08" + varint(self._sequence)
        body = b"".join((sequence, *entries, _SYNCED if synced else b""))
        return b"".join((_SECOND, varint(len(body)), body))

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
