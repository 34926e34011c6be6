"""The gRPC service Peers, with which a member of the store's Raft group receives messages from the others.

It has three RPCs:

- Talk is the stream of Raft messages from one peer.
- Busy says that the caller is alive, but too overloaded to send heartbeats. This member then does not treat
  the caller's silence as a failure, and starts no election because of it.
- Hello asks for the cluster's id, its members and its leader, as this member knows them.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass

from orchestra import __version__
from orchestra.aio.rpc.contract import AccessGuard, Context
from orchestra.aio.rpc.limits import PEER_BYTES_MAX, PEER_KEEPALIVE
from orchestra.aio.rpc.server import RpcServer, end_call
from orchestra.base.errors import BadRequest, PreconditionFailed, Unavailable
from orchestra.base.log import get_logger
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.replication.network.encoding import decode
from orchestra.store.replication.network.messages import Busy
from orchestra.store.replication.network.peer_link import (
    ACCEPTED_KEY,
    ADDRESSES_KEY,
    CLUSTER_KEY,
    FROM_KEY,
    INCARNATION_KEY,
    TO_KEY,
    VERSION_KEY,
    LinkIdentity,
)
from orchestra.store.replication.network.transport import LinkCallback, ReceiveCallback

log = get_logger("peers")


@dataclass(frozen=True, slots=True)
class PeerCallbacks:
    """The callbacks through which the server reports to the transport."""

    # Called with each batch of received messages.
    receive: ReceiveCallback
    # Called with a caller's member id, addresses and incarnation. Returns a reason to refuse it, or "".
    refusal_reason: Callable[[int, Sequence[str], str], str]
    # Called with a caller's member id, addresses and version. Returns what `release_refusal` does.
    release_refusal: Callable[[int, Sequence[str], str], Awaitable[str | None]]
    # Called when a peer has opened a stream, with its id and the addresses at which it can be reached.
    opened: Callable[[int, Sequence[str]], None]
    # Called with a peer's id when its stream has closed, unless the peer has already opened a newer one.
    lost: LinkCallback


class PeersServer:
    """Accepts one stream from each peer; a new stream replaces the old one.

    Until `serve` is called it answers only Hello, with the result of the `hello` function. `guard`
    authenticates and authorizes the callers, and supplies the TLS settings.
    """

    def __init__(self, hello: Callable[[], pb.HelloResponse], guard: AccessGuard | None = None) -> None:
        self._hello = hello
        self._identity: LinkIdentity | None = None
        self._callbacks: PeerCallbacks | None = None
        # The last refusal that was logged. A refused peer keeps calling, so an immediate repeat is not
        # logged.
        self._last_logged_reason = ""
        # For each peer, the task that handles its current stream.
        self._streams: dict[int, asyncio.Task[object]] = {}
        self._server = RpcServer(keepalive=PEER_KEEPALIVE, request_bytes_max=PEER_BYTES_MAX, guard=guard)
        self._server.add(pb.DESCRIPTOR.services_by_name["Peers"], self)

    async def start(self, listen: str) -> int:
        """Listens on HOST:PORT (port 0: a free one), and returns the port.

        Raises: ListenError, UsageError.
        """
        return await self._server.start(listen)

    def serve(self, identity: LinkIdentity, callbacks: PeerCallbacks) -> None:
        """Accepts streams from now on."""
        self._identity = identity
        self._callbacks = callbacks

    async def stop(self) -> None:
        """Closes all streams. Safe to call twice."""
        self._callbacks = None
        await self._server.stop(grace_seconds=0)

    async def Talk(self, requests: AsyncIterator[pb.PeerMessages], context: Context) -> pb.TalkEnd:
        own, callbacks, frm, addresses = self._admit(context)
        version = str(dict(context.invocation_metadata()).get(VERSION_KEY, ""))
        refusal = await callbacks.release_refusal(frm, addresses, version)
        if refusal is None:
            raise Unavailable("this master cannot reach the caller to learn its release", retry_after_ms=100)
        self._refuse_if_any(frm, refusal)
        task = asyncio.current_task()
        assert task is not None
        replaced = self._streams.get(frm)
        self._streams[frm] = task
        if replaced is not None:
            # The caller of the earlier stream gets UNAVAILABLE.
            end_call(replaced)
        await context.send_initial_metadata(
            ((ACCEPTED_KEY, "yes"), (INCARNATION_KEY, own.incarnation), (VERSION_KEY, __version__))
        )
        callbacks.opened(frm, addresses)
        try:
            async for messages in requests:
                callbacks.receive(decode(messages, frm=frm, to=own.member))
        finally:
            if self._streams.get(frm) is task:
                del self._streams[frm]
                if self._callbacks is not None:
                    callbacks.lost(frm)
        return pb.TalkEnd()

    async def Busy(self, request: pb.BusyRequest, context: Context) -> pb.BusyResponse:
        own, callbacks, frm, _ = self._admit(context)
        callbacks.receive((Busy(frm=frm, to=own.member, term=request.term),))
        return pb.BusyResponse()

    def _admit(self, context: Context) -> tuple[LinkIdentity, PeerCallbacks, int, list[str]]:
        """Checks the caller. Returns this member's identity and callbacks, and the caller's id and addresses.

        Raises: Unavailable, BadRequest, PreconditionFailed.
        """
        own = self._identity
        callbacks = self._callbacks
        if own is None or callbacks is None:
            raise Unavailable("this master is starting or stopping: call again", retry_after_ms=100)
        metadata = {str(key): str(value) for key, value in context.invocation_metadata()}
        frm = self._caller_id(own, metadata)
        addresses = [each for each in metadata.get(ADDRESSES_KEY, "").split(",") if each]
        reason = callbacks.refusal_reason(frm, addresses, metadata.get(INCARNATION_KEY, ""))
        self._refuse_if_any(frm, reason)
        return own, callbacks, frm, addresses

    async def Hello(self, request: pb.HelloRequest, context: Context) -> pb.HelloResponse:
        answer = self._hello()
        if request.cluster and answer.cluster and request.cluster != answer.cluster:
            raise PreconditionFailed(_other_cluster(request.cluster, answer.cluster))
        return answer

    def _caller_id(self, own: LinkIdentity, metadata: Mapping[str, str]) -> int:
        """Returns the caller's id. Raises: PreconditionFailed if it wants another cluster or member."""
        try:
            cluster = metadata[CLUSTER_KEY]
            frm = int(metadata[FROM_KEY], 16)
            to = int(metadata[TO_KEY], 16)
        except (KeyError, ValueError):
            raise BadRequest("the metadata of the call lacks cluster, sender or receiver") from None
        problem = ""
        if cluster != own.cluster:
            problem = _other_cluster(cluster, own.cluster)
        elif to != own.member:
            problem = (
                f"this is member {own.member:x}, not {to:x}: the membership has a wrong address (see "
                "orchestra member list)"
            )
        elif frm == own.member:
            problem = f"member {frm:x} calls itself: two masters run on the same data, or share an address"
        self._refuse_if_any(frm, problem)
        return frm

    def _refuse_if_any(self, frm: int, why: str) -> None:
        """Unless `why` is empty, raises PreconditionFailed with it. A repeated reason is not logged again."""
        if not why:
            return
        if why != self._last_logged_reason:
            self._last_logged_reason = why
            log.warning("refused a peer", peer=f"{frm:x}", why=why)
        raise PreconditionFailed(why)


def _other_cluster(theirs: str, ours: str) -> str:
    return f'this master belongs to cluster "{ours}", and the caller to "{theirs}": check the address'
