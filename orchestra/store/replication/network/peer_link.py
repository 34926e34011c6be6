"""The outgoing link to one peer: a gRPC stream that reconnects, and a bounded queue."""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.channel import TlsFor, no_tls, open_channel
from orchestra.aio.rpc.contract import Call, CallError, Code, Tls
from orchestra.aio.rpc.limits import PEER_BYTES_MAX, PEER_KEEPALIVE
from orchestra.aio.rpc.status import from_call_error, is_from_orchestra
from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import AppendRequest, SnapshotChunk
from orchestra.store.replication.network.busy_notifier import StandIn
from orchestra.store.replication.network.encoding import encode
from orchestra.store.replication.network.messages import PeerMessage, Propose

log = get_logger("peers")

TALK: Final = f"/{pb.DESCRIPTOR.services_by_name['Peers'].full_name}/Talk"
CLUSTER_KEY: Final = "orchestra-cluster"
FROM_KEY: Final = "orchestra-from"
TO_KEY: Final = "orchestra-to"
# The caller's peer addresses, separated by commas.
ADDRESSES_KEY: Final = "orchestra-addresses"
# Identifies the process of a member; sent by both ends.
LIFE_KEY: Final = "orchestra-life"
# In the initial metadata of the answer: the peer has accepted the stream.
ACCEPTED_KEY: Final = "orchestra-taken"

QUEUED_MAX: Final = 8192
QUEUED_BYTES_MAX: Final = 32 * 1024 * 1024
# The size of one batch on the stream. A larger message is sent alone.
BATCH_BYTES: Final = 1024 * 1024
REDIAL_MS_MIN: Final = 20
REDIAL_MS_MAX: Final = 1000
# The timeout until the peer accepts the stream.
OPEN_SECONDS: Final = 2.0
_OVERHEAD_BYTES: Final = 64


def size_of(message: PeerMessage) -> int:
    """The approximate encoded size of a message."""
    if isinstance(message, AppendRequest):
        return _OVERHEAD_BYTES + sum(len(entry.data) + 32 for entry in message.entries)
    if isinstance(message, SnapshotChunk):
        return _OVERHEAD_BYTES * 4 + len(message.data)
    if isinstance(message, Propose):
        return _OVERHEAD_BYTES + sum(len(command) + 16 for command in message.commands)
    return _OVERHEAD_BYTES


@dataclass(frozen=True, slots=True)
class Identity:
    """Of this member. addresses: its peer addresses. life: identifies this process."""

    cluster: str
    member: int
    addresses: Sequence[str] = ()
    life: str = ""


class PeerLink:
    """Sends messages to one peer.

    opened, lost: called when the stream is open, and when an open one has broken.
    Bound: QUEUED_MAX messages and QUEUED_BYTES_MAX. Messages beyond it, and those to an unreachable peer, are
    dropped.
    """

    def __init__(
        self,
        own: Identity,
        peer: int,
        addresses: Sequence[str],
        *,
        opened: Callable[[int], None],
        lost: Callable[[int], None],
        rng: random.Random,
        tls: TlsFor = no_tls,
    ) -> None:
        self._tls = tls
        self.peer = peer
        self.addresses = tuple(addresses)
        self.dropped = 0
        # The life of the peer's process at the last connection, "" if unknown.
        self.life = ""
        self._metadata = (
            (CLUSTER_KEY, own.cluster),
            (FROM_KEY, f"{own.member:x}"),
            (TO_KEY, f"{peer:x}"),
            (ADDRESSES_KEY, ",".join(own.addresses)),
            (LIFE_KEY, own.life),
        )
        self._opened = opened
        self._lost = lost
        self._backoff = Backoff(REDIAL_MS_MIN, REDIAL_MS_MAX, rng=rng)
        self._queue: deque[tuple[int, PeerMessage]] = deque()
        self._queued_bytes = 0
        self._filled = asyncio.Event()
        self._redial = asyncio.Event()
        self._accepting = True
        self._open = False
        self._at = 0
        self._address = ""
        self._call: Call | None = None
        self._logged = ""
        self._dialled: tuple[str, Tls | None] | None = None
        self._stand_in: StandIn | None = None
        self._task = asyncio.get_running_loop().create_task(self._run(), name=f"peer/{peer:x}")

    @property
    def is_open(self) -> bool:
        """Whether the stream is open."""
        return self._open

    @property
    def address(self) -> str:
        """The address that was dialled last."""
        return self._address

    def send(self, message: PeerMessage) -> None:
        """Queues a message. Never blocks."""
        size = size_of(message)
        full = len(self._queue) >= QUEUED_MAX or self._queued_bytes + size > QUEUED_BYTES_MAX
        if not self._accepting or (full and self._queue):
            self.dropped += 1
            return
        self._queue.append((size, message))
        self._queued_bytes += size
        self._filled.set()

    def pulse(self, term: int) -> None:
        """Notes that the loop is on time; see `StandIn.pulse`. The thread starts when it is first needed."""
        if self._stand_in is None and term:
            self._stand_in = StandIn(lambda: self._dialled if self._open else None, self._metadata)
        if self._stand_in is not None:
            self._stand_in.pulse(term)

    def move(self, addresses: Sequence[str]) -> None:
        """Sets the peer's addresses. Reconnects if the current one is not among them."""
        self.addresses = tuple(addresses)
        self._at = 0
        if self._address not in self.addresses and self._call is not None:
            self._call.cancel()
        self.wake()

    def wake(self) -> None:
        """Ends the back-off: the peer is known to run."""
        self._redial.set()

    def tls_changed(self) -> None:
        """Moves an open stream to TLS, if it has none and can have it."""
        self._filled.set()

    async def close(self) -> None:
        """Closes the stream without calling `lost`."""
        self._accepting = self._open = False
        if self._stand_in is not None:
            self._stand_in.close()
        self._task.cancel()
        await asyncio.wait((self._task,))

    async def _run(self) -> None:
        while True:
            self._redial.clear()
            self._accepting = True
            try:
                if self.addresses:
                    self._address = self.addresses[self._at % len(self.addresses)]
                    await self._talk(self._address)
            except (CallError, OSError, EOFError) as error:
                self._log(error)
            except Exception as error:  # noqa: BLE001 - the link survives any error of one stream
                log.error("unexpected error on the stream to a peer", error, peer=f"{self.peer:x}")
            self._disconnected()
            self._at += 1
            try:
                async with asyncio.timeout(self._backoff.next_ms() / 1000):
                    await self._redial.wait()
            except TimeoutError:
                continue

    async def _talk(self, address: str) -> None:
        """Runs one stream. Raises: the error that ends it."""
        channels = AsyncExitStack()
        try:
            tls = self._tls(address)
            call = await self._dial(address, tls, channels)
            self._open = True
            self._logged = ""
            self._backoff.reset()
            log.info("connected to a peer", peer=f"{self.peer:x}", address=address)
            self._opened(self.peer)
            while not call.done():
                if tls is None and (tls := self._tls(address)) is not None:
                    # The new stream replaces the old one, so the peer never takes this member for lost.
                    async with channels.pop_all():
                        call = await self._dial(address, tls, channels)
                batch = self._take()
                if batch:
                    await call.write(encode(batch))
                    continue
                self._filled.clear()
                if not call.done():
                    await self._filled.wait()
            await call
            raise EOFError("the peer closed the stream")
        except CallError as error:
            if error.code is Code.CANCELLED:
                raise EOFError("the peer has another address") from None
            raise
        finally:
            self._call = None
            await channels.aclose()

    async def _dial(self, address: str, tls: Tls | None, channels: AsyncExitStack) -> Call:
        """A stream that the peer has accepted. `channels` closes it."""
        # A new channel each time: gRPC's own back-off would delay the next attempt.
        channel = open_channel(address, keepalive=PEER_KEEPALIVE, request_bytes_max=PEER_BYTES_MAX, tls=tls)
        channels.push_async_callback(channel.close)
        self._call = call = channel.stream_unary(TALK)(metadata=self._metadata)
        async with asyncio.timeout(OPEN_SECONDS):
            metadata = {str(key): str(value) for key, value in await call.initial_metadata()}
            if ACCEPTED_KEY not in metadata:
                await call
                raise EOFError("the server at this address is not a master")
        self.life = metadata.get(LIFE_KEY, "")
        self._dialled = address, tls
        # Wakes the sender when the stream ends.
        call.add_done_callback(lambda _: self._filled.set())
        return call

    def _take(self) -> list[PeerMessage]:
        """The next batch of queued messages."""
        batch: list[PeerMessage] = []
        left = BATCH_BYTES
        while self._queue and (not batch or self._queue[0][0] <= left):
            size, message = self._queue.popleft()
            left -= size
            self._queued_bytes -= size
            batch.append(message)
        return batch

    def _disconnected(self) -> None:
        """Drops queued messages: they would be outdated when the peer is back."""
        self._accepting = False
        self._queue.clear()
        self._queued_bytes = 0
        if self._open:
            self._open = False
            self._lost(self.peer)

    def _log(self, error: BaseException) -> None:
        """Logs each reason once, until the peer is connected again."""
        reason = cause_of(error)
        if reason != self._logged:
            self._logged = reason
            # A lost stream is usually opened again at once: only if that fails is there a problem.
            write = log.info if self._open else log.warning
            text = "lost the stream to a peer" if self._open else "cannot connect to a peer"
            write(text, peer=f"{self.peer:x}", address=self._address, why=reason)


def cause_of(error: BaseException) -> str:
    """The reason why a peer cannot be reached, for the operator."""
    if isinstance(error, CallError):
        return from_call_error(error).message if is_from_orchestra(error) else error.cause
    if isinstance(error, TimeoutError):
        return "it does not answer"
    return str(error) or type(error).__name__
