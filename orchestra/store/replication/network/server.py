"""The Peers service, which receives the messages of other members."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Any, cast

from orchestra.aio.rpc.contract import AccessGuard, Context
from orchestra.aio.rpc.limits import PEER_BYTES_MAX, PEER_KEEPALIVE
from orchestra.aio.rpc.server import RpcServer, end_call
from orchestra.base.errors import BadRequest, PreconditionFailed, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.replication.network.encoding import decode
from orchestra.store.replication.network.messages import Busy
from orchestra.store.replication.network.peer_link import (
    ACCEPTED_KEY,
    ADDRESSES_KEY,
    CLUSTER_KEY,
    FROM_KEY,
    LIFE_KEY,
    TO_KEY,
    Identity,
)
from orchestra.store.replication.network.transport import Lost, Receive

log = get_logger("peers")


@dataclass(frozen=True, slots=True)
class Listener:
    """Callbacks. receive: with messages. arrived: a peer has connected; with its addresses. lost: its stream
    closed.

    doubted: returns a reason to refuse a caller, given its id, addresses and life; "" to accept it.
    """

    receive: Receive
    doubted: Callable[[int, Sequence[str], str], str]
    arrived: Callable[[int, Sequence[str]], None]
    lost: Lost


class PeersServer:
    """Accepts one stream from each peer; a new one replaces the old. Refuses streams until `serve`.

    hello: answers Hello requests.
    """

    def __init__(self, hello: Callable[[], pb.HelloResponse], guard: AccessGuard | None = None) -> None:
        self._hello = hello
        self._identity: Identity | None = None
        self._listener: Listener | None = None
        # The last logged refusal: a refused peer calls again and again.
        self._logged = ""
        self._streams: dict[int, asyncio.Task[Any]] = {}
        self._server = RpcServer(keepalive=PEER_KEEPALIVE, request_bytes_max=PEER_BYTES_MAX, guard=guard)
        self._server.add(pb.DESCRIPTOR.services_by_name["Peers"], self)

    async def start(self, listen: str) -> int:
        """Listens on HOST:PORT (port 0: a free one), and returns the port.

        Raises: ListenError, UsageError.
        """
        return await self._server.start(listen)

    def serve(self, identity: Identity, listener: Listener) -> None:
        """Accepts streams from now on."""
        self._identity = identity
        self._listener = listener

    async def stop(self) -> None:
        """Closes all streams. Safe to call twice."""
        self._listener = None
        await self._server.stop(0)

    async def Talk(self, requests: AsyncIterator[pb.PeerMessages], context: Context) -> pb.TalkEnd:
        own, listener, frm, addresses = self._admitted(context)
        task = cast("asyncio.Task[Any]", asyncio.current_task())
        before = self._streams.get(frm)
        self._streams[frm] = task
        if before is not None:
            end_call(before)
        await context.send_initial_metadata(((ACCEPTED_KEY, "yes"), (LIFE_KEY, own.life)))
        listener.arrived(frm, addresses)
        try:
            async for messages in requests:
                listener.receive(decode(messages, frm, own.member))
        finally:
            if self._streams.get(frm) is task:
                del self._streams[frm]
                if self._listener is not None:
                    listener.lost(frm)
        return pb.TalkEnd()

    async def Busy(self, request: pb.BusyRequest, context: Context) -> pb.BusyResponse:
        own, listener, frm, _ = self._admitted(context)
        listener.receive((Busy(frm, own.member, request.term),))
        return pb.BusyResponse()

    def _admitted(self, context: Context) -> tuple[Identity, Listener, int, list[str]]:
        """Returns this member's identity and listener, and the calling peer's id and addresses."""
        own = self._identity
        listener = self._listener
        if own is None or listener is None:
            raise Unavailable("this master is starting or stopping: call again", retry_after_ms=100)
        metadata = {str(key): str(value) for key, value in context.invocation_metadata()}
        frm = self._identified(own, metadata)
        addresses = [each for each in metadata.get(ADDRESSES_KEY, "").split(",") if each]
        self._refuse(frm, listener.doubted(frm, addresses, metadata.get(LIFE_KEY, "")))
        return own, listener, frm, addresses

    async def Hello(self, request: pb.HelloRequest, context: Context) -> pb.HelloResponse:
        answer = self._hello()
        if request.cluster and answer.cluster and request.cluster != answer.cluster:
            raise PreconditionFailed(_other_cluster(request.cluster, answer.cluster))
        return answer

    def _identified(self, own: Identity, metadata: Mapping[str, str]) -> int:
        """The id of the caller. Raises: PreconditionFailed if it calls another cluster or member."""
        try:
            cluster, frm, to = metadata[CLUSTER_KEY], int(metadata[FROM_KEY], 16), int(metadata[TO_KEY], 16)
        except (KeyError, ValueError):
            raise BadRequest("the metadata of the call lacks cluster, sender or receiver") from None
        wrong = ""
        if cluster != own.cluster:
            wrong = _other_cluster(cluster, own.cluster)
        elif to != own.member:
            wrong = (
                f"this is member {own.member:x}, not {to:x}: the membership has a wrong address (see "
                "orchestra member list)"
            )
        elif frm == own.member:
            wrong = f"member {frm:x} calls itself: two masters run on the same data, or share an address"
        self._refuse(frm, wrong)
        return frm

    def _refuse(self, frm: int, why: str) -> None:
        """Refuses a peer with PreconditionFailed and logs a new reason. Does nothing if `why` is empty."""
        if not why:
            return
        if why != self._logged:
            self._logged = why
            log.warning("refused a peer", peer=f"{frm:x}", why=why)
        raise PreconditionFailed(why)


def _other_cluster(theirs: str, ours: str) -> str:
    return f'this master belongs to cluster "{ours}", and the caller to "{theirs}": check the address'
