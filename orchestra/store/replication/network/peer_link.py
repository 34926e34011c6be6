"""The outgoing connection from one Raft member to another.

A link has a bounded queue of messages, and sends them on a stream of the gRPC method `Peers.Talk`. It reopens
a broken stream. A master may start without a certificate and get one later. The transport then calls
`tls_changed`, to switch to TLS.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Final

from orchestra import __version__
from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.channel import TlsFor, no_tls, open_channel
from orchestra.aio.rpc.contract import Call, CallError, Code, Tls
from orchestra.aio.rpc.limits import PEER_BYTES_MAX, PEER_KEEPALIVE
from orchestra.aio.rpc.status import from_call_error, is_from_orchestra
from orchestra.aio.waiting import spawn_restarting
from orchestra.base.log import get_logger
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import AppendRequest, SnapshotChunk
from orchestra.store.replication.network.busy_notifier import BusyNotifier
from orchestra.store.replication.network.encoding import encode
from orchestra.store.replication.network.messages import PeerMessage, Propose
from orchestra.store.replication.network.releases import release_refusal

log = get_logger("peers")

TALK: Final = f"/{pb.DESCRIPTOR.services_by_name['Peers'].full_name}/Talk"
# The keys of the gRPC metadata. These three carry the ids of the cluster, of the caller and of the receiver.
CLUSTER_KEY: Final = "orchestra-cluster"
FROM_KEY: Final = "orchestra-from"
TO_KEY: Final = "orchestra-to"
# The addresses at which peers can reach the caller, separated by commas.
ADDRESSES_KEY: Final = "orchestra-addresses"
# The caller and the server each send their own incarnation under this key.
INCARNATION_KEY: Final = "orchestra-life"
# The caller and the server each send their version of Orchestra under this key, except those of 0.7.0.
VERSION_KEY: Final = "orchestra-version"
# Present in the server's initial metadata if it has accepted the stream.
ACCEPTED_KEY: Final = "orchestra-taken"

# These limit the queue for one peer.
QUEUED_MAX: Final = 8192
QUEUED_BYTES_MAX: Final = 32 * 1024 * 1024
# Limits the size of one batch on the stream. A larger message is sent alone.
BATCH_BYTES: Final = 1024 * 1024
# The range of the back-off between attempts to connect.
REDIAL_MS_MIN: Final = 20
REDIAL_MS_MAX: Final = 1000
# How long to wait for the peer to accept the stream.
OPEN_SECONDS: Final = 2.0
# Estimates of the encoded size, without the data, of a message, a log entry and a forwarded command.
_OVERHEAD_BYTES: Final = 64
_ENTRY_OVERHEAD_BYTES: Final = 32
_COMMAND_OVERHEAD_BYTES: Final = 16


def size_of(message: PeerMessage) -> int:
    """Returns the approximate encoded size of a message."""
    if isinstance(message, AppendRequest):
        return _OVERHEAD_BYTES + sum(len(entry.data) + _ENTRY_OVERHEAD_BYTES for entry in message.entries)
    if isinstance(message, SnapshotChunk):
        # Each chunk also carries the snapshot's metadata, which lists the members.
        return _OVERHEAD_BYTES * 4 + len(message.data)
    if isinstance(message, Propose):
        return _OVERHEAD_BYTES + sum(len(command) + _COMMAND_OVERHEAD_BYTES for command in message.commands)
    return _OVERHEAD_BYTES


@dataclass(frozen=True, slots=True)
class LinkIdentity:
    """How this member identifies itself to its peers."""

    # The cluster's id and this member's id.
    cluster: str
    member: int
    # The addresses at which peers can reach this member.
    addresses: Sequence[str] = ()
    incarnation: str = ""


class PeerLink:
    """Sends messages to one peer. It drops them while the queue is full or the peer is unreachable."""

    def __init__(
        self,
        own: LinkIdentity,
        peer: int,
        addresses: Sequence[str],
        *,
        opened: Callable[[int], None],
        lost: Callable[[int], None],
        rng: random.Random,
        tls: TlsFor = no_tls,
    ) -> None:
        """Starts connecting.

        opened: called with the peer's id when a stream has opened.
        lost: called with the peer's id when an open stream has broken.
        """
        self._tls = tls
        self.peer = peer
        self.addresses = tuple(addresses)
        # How many messages `send` has rejected.
        self.dropped = 0
        # The estimated size of the messages that were sent, and of the ones that the transport has received.
        self.sent_bytes = 0
        self.received_bytes = 0
        # The peer's incarnation at the last connection, or "" if it is unknown.
        self.incarnation = ""
        # Why the peer was too old when it last answered, or "".
        self.refusal = ""
        self._metadata = (
            (CLUSTER_KEY, own.cluster),
            (FROM_KEY, f"{own.member:x}"),
            (TO_KEY, f"{peer:x}"),
            (ADDRESSES_KEY, ",".join(own.addresses)),
            (INCARNATION_KEY, own.incarnation),
            (VERSION_KEY, __version__),
        )
        self._opened = opened
        self._lost = lost
        self._backoff = Backoff(REDIAL_MS_MIN, REDIAL_MS_MAX, rng=rng)
        # The unsent messages, as pairs of estimated size and message. `_queued_bytes` sums these sizes.
        self._queue: deque[tuple[int, PeerMessage]] = deque()
        self._queued_bytes = 0
        # Wakes the sending task: there is a new message, the stream has ended, or TLS may be available.
        self._wake_sender = asyncio.Event()
        # Ends the back-off before the next attempt to connect.
        self._redial = asyncio.Event()
        # Whether `send` queues messages: while connecting or connected, but not during the back-off.
        self._accepting = True
        self._open = False
        # The position in `addresses` of the address to try, modulo their number.
        self._address_index = 0
        self._address = ""
        # The stream that is open or being opened.
        self._call: Call | None = None
        # The last reason for a failure that was logged, so that it is not logged at every attempt.
        self._last_logged_reason = ""
        # The address and TLS settings of the last accepted stream. `_busy_notifier` connects with these too.
        self._endpoint: tuple[str, Tls | None] | None = None
        # None until it is first needed.
        self._busy_notifier: BusyNotifier | None = None
        self._task = spawn_restarting(self._run, f"peer/{peer:x}")

    @property
    def is_open(self) -> bool:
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
        self._wake_sender.set()

    def report_on_time(self, term: int) -> None:
        """Tells the BusyNotifier that the event loop is running. It is called at each heartbeat interval.

        `term` is the current Raft term if either this member or the peer is the leader. Otherwise it is 0,
        which turns the notifier off, because two followers exchange no heartbeats.
        """
        if self._busy_notifier is None and term:
            self._busy_notifier = BusyNotifier(lambda: self._endpoint if self._open else None, self._metadata)
        if self._busy_notifier is not None:
            self._busy_notifier.report_on_time(term)

    def set_addresses(self, addresses: Sequence[str]) -> None:
        """Sets the peer's addresses. It reconnects if the current address is not among them."""
        self.addresses = tuple(addresses)
        self._address_index = 0
        if self._address not in self.addresses and self._call is not None:
            self._call.cancel()
        self.reconnect_now()

    def reconnect_now(self) -> None:
        """Ends the back-off, because the peer is known to be running."""
        self._redial.set()

    def tls_changed(self) -> None:
        """Replaces an open stream without TLS by one with TLS, if the TLS settings now allow that."""
        self._wake_sender.set()

    async def close(self) -> None:
        """Closes the stream without calling `lost`."""
        self._accepting = self._open = False
        if self._busy_notifier is not None:
            self._busy_notifier.close()
        self._task.cancel()
        await asyncio.wait((self._task,))

    async def _run(self) -> None:
        while True:
            self._redial.clear()
            self._accepting = True
            try:
                if self.addresses:
                    self._address = self.addresses[self._address_index % len(self.addresses)]
                    await self._run_stream(self._address)
            except (CallError, OSError, EOFError) as error:
                self._log_failure(error)
            except Exception as error:  # noqa: BLE001 - the link survives any error of one stream
                log.error("unexpected error on the stream to a peer", error, peer=f"{self.peer:x}")
            self._handle_disconnect()
            self._address_index += 1
            try:
                async with asyncio.timeout(self._backoff.next_ms() / 1000):
                    await self._redial.wait()
            except TimeoutError:
                continue

    async def _run_stream(self, address: str) -> None:
        """Opens a stream and sends queued messages on it. It always ends by raising the stream's error."""
        channels = AsyncExitStack()
        try:
            tls = self._tls(address)
            call = await self._dial(address, tls, channels)
            self._open = True
            self._last_logged_reason = ""
            self._backoff.reset()
            log.info("connected to a peer", peer=f"{self.peer:x}", address=address)
            self._opened(self.peer)
            while not call.done():
                if tls is None:
                    tls = self._tls(address)
                    if tls is not None:
                        # Open the TLS stream first, or the peer would think that this member is down.
                        # `pop_all` takes over the old channel, and closes it at the end of this block.
                        async with channels.pop_all():
                            call = await self._dial(address, tls, channels)
                batch = self._take_batch()
                if batch:
                    await call.write(encode(batch))
                    continue
                self._wake_sender.clear()
                if not call.done():
                    await self._wake_sender.wait()
            await call
            raise EOFError("the peer closed the stream")
        except CallError as error:
            if error.code is Code.CANCELLED:
                # `set_addresses` has cancelled the call.
                raise EOFError("the peer has another address") from None
            raise
        finally:
            self._call = None
            await channels.aclose()

    async def _dial(self, address: str, tls: Tls | None, channels: AsyncExitStack) -> Call:
        """Opens a stream and waits until the peer accepts it. Closing `channels` closes the stream."""
        # A new channel each time: gRPC's own back-off would delay the next attempt.
        channel = open_channel(address, keepalive=PEER_KEEPALIVE, request_bytes_max=PEER_BYTES_MAX, tls=tls)
        channels.push_async_callback(channel.close)
        self._call = call = channel.stream_unary(TALK)(metadata=self._metadata)
        async with asyncio.timeout(OPEN_SECONDS):
            metadata = {str(key): str(value) for key, value in await call.initial_metadata()}
            if ACCEPTED_KEY not in metadata:
                # If a master has refused the stream, this raises a CallError with its reason.
                await call
                raise EOFError("the server at this address is not a master")
        refusal = await release_refusal((address,), self._tls, metadata.get(VERSION_KEY, ""))
        self.refusal = refusal or ""
        if refusal != "":
            raise EOFError(refusal or "it does not tell its release")
        self.incarnation = metadata.get(INCARNATION_KEY, "")
        self._endpoint = address, tls
        # Wakes the sender when the stream ends.
        call.add_done_callback(lambda _: self._wake_sender.set())
        return call

    def _take_batch(self) -> list[PeerMessage]:
        """Removes and returns the next batch of queued messages."""
        batch: list[PeerMessage] = []
        bytes_left = BATCH_BYTES
        while self._queue and (not batch or self._queue[0][0] <= bytes_left):
            size, message = self._queue.popleft()
            bytes_left -= size
            self._queued_bytes -= size
            self.sent_bytes += size
            batch.append(message)
        return batch

    def _handle_disconnect(self) -> None:
        """Reports a lost stream, and drops queued messages, which would be outdated after reconnecting."""
        self._accepting = False
        self._queue.clear()
        self._queued_bytes = 0
        if self._open:
            self._open = False
            self._lost(self.peer)

    def _log_failure(self, error: BaseException) -> None:
        """Logs the reason for a failure, unless it repeats the last one with no connection in between."""
        reason = cause_of(error)
        if reason != self._last_logged_reason:
            self._last_logged_reason = reason
            peer = f"{self.peer:x}"
            if self._open:
                # A lost stream is usually reopened at once, so this is no warning yet.
                log.info("lost the stream to a peer", peer=peer, address=self._address, why=reason)
            else:
                log.warning("cannot connect to a peer", peer=peer, address=self._address, why=reason)


def cause_of(error: BaseException) -> str:
    """Returns the reason why a peer cannot be reached, worded for the operator."""
    if isinstance(error, CallError):
        return from_call_error(error).message if is_from_orchestra(error) else error.cause
    if isinstance(error, TimeoutError):
        return "it does not answer"
    return str(error) or type(error).__name__
