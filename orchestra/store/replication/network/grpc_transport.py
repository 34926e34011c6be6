"""The links of a member to its peers, over gRPC: each member dials all others, and sends on the streams it
opened.
"""

import asyncio
import random
import secrets
from collections.abc import Callable, Mapping, Sequence

from orchestra.aio.rpc.channel import TlsFor, no_tls
from orchestra.aio.rpc.contract import AccessGuard
from orchestra.base.log import get_logger
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.replication.network.messages import PeerMessage
from orchestra.store.replication.network.peer_link import Identity, PeerLink
from orchestra.store.replication.network.server import Listener, PeersServer
from orchestra.store.replication.network.transport import Lost, Receive

# The most callers that are not members of the configuration here.
CALLERS_MAX = 16

log = get_logger("peers")


def _empty_hello() -> pb.HelloResponse:
    return pb.HelloResponse()


class PeerLinks:
    """A Transport over gRPC's Peers service.

    Call `listen` first, then `identify` once the data directory is open, and give it to the member, which
    calls `start`. The last two may come in any order.
    """

    def __init__(
        self,
        hello: Callable[[], pb.HelloResponse] = _empty_hello,
        *,
        rng: random.Random | None = None,
        guard: AccessGuard | None = None,
        tls: TlsFor = no_tls,
    ) -> None:
        """Creates the transport.

        `hello` answers Hello requests. Without a `guard`, every caller is let in. `tls` secures the calls to
        peers.
        """
        self._tls = tls
        self._server = PeersServer(hello, guard)
        self._rng = rng or random.Random()
        self._identity: Identity | None = None
        self._hooks: tuple[Receive, Lost, Lost] | None = None
        self._peers: dict[int, tuple[str, ...]] = {}
        self._callers: dict[int, tuple[str, ...]] = {}
        # Unreachable peers that have called from new addresses: their addresses in the membership at that
        # time, and the new ones, which count until the membership changes.
        self._moved: dict[int, tuple[tuple[str, ...], tuple[str, ...]]] = {}
        self._hints: Mapping[int, Sequence[str]] = {}
        self._links: dict[int, PeerLink] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self._closed = False

    async def listen(self, address: str) -> int:
        """Starts the server, and returns its port. It answers Hello only, until `start`.

        Raises: ListenError, UsageError.
        """
        return await self._server.start(address)

    def identify(
        self,
        cluster: str,
        member: int,
        addresses: Sequence[str] = (),
        hints: Mapping[int, Sequence[str]] | None = None,
    ) -> None:
        """Sets the identity of this member. Links are opened after that.

        hints: more addresses of peers, for those that the membership has wrong.
        """
        self._identity = Identity(cluster, member, tuple(addresses), secrets.token_hex(8))
        self._hints = hints or {}
        self._begin()

    def start(self, receive: Receive, lost: Lost, restored: Lost) -> None:
        """Starts the links. `Transport.start` describes the three callbacks."""
        self._hooks = receive, lost, restored
        self._begin()

    def connect(self, peers: Mapping[int, Sequence[str]]) -> None:
        """Sets the other members and their addresses, and closes the links to any others."""
        self._peers = {peer: tuple(addresses) for peer, addresses in peers.items()}
        self._link()

    def send(self, messages: Sequence[PeerMessage]) -> None:
        """Queues each message on the link to its recipient, or drops it if there is none. Never blocks."""
        links = self._links
        for message in messages:
            link = links.get(message.to)
            if link is not None:
                link.send(message)

    def pulse(self, term: int, leader: int) -> None:
        """Notes that the member is on time. If the next pulse is late, threads say that it is only busy.

        A leader says that to all peers, and a follower to its leader. `leader` is 0 if there is none.
        """
        leads = self._identity is not None and leader == self._identity.member
        for peer, link in self._links.items():
            link.pulse(term if leads or peer == leader else 0)

    def tls_changed(self) -> None:
        """Has links without TLS look whether they can have it."""
        for link in self._links.values():
            link.tls_changed()

    def connected(self) -> frozenset[int]:
        """The peers with an open link."""
        return frozenset(peer for peer, link in self._links.items() if link.is_open)

    async def close(self) -> None:
        """Closes all links and stops the server. It is safe to call twice."""
        self._closed = True
        self._peers = {}
        self._link()
        await self._server.stop()
        if self._closing:
            await asyncio.wait(tuple(self._closing))

    def _begin(self) -> None:
        if self._identity is None or self._hooks is None:
            return
        receive, _, _ = self._hooks
        self._server.serve(self._identity, Listener(receive, self._doubt, self._arrived, self._ended))
        self._link()

    def _link(self) -> None:
        """Opens, moves and closes links to match the peers."""
        identity = self._identity
        hooks = self._hooks
        if identity is None or hooks is None:
            return
        _, lost, restored = hooks
        peers = {peer: self._ways(peer, addresses) for peer, addresses in self._peers.items()}
        wanted = {} if self._closed else {**self._callers, **peers}
        for peer in [peer for peer in self._links if peer not in wanted]:
            closing = asyncio.ensure_future(self._links.pop(peer).close())
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)
        for peer, addresses in wanted.items():
            link = self._links.get(peer)
            if link is None:
                if peer != identity.member:
                    self._links[peer] = PeerLink(
                        identity,
                        peer,
                        addresses,
                        opened=restored,
                        lost=lost,
                        rng=self._rng,
                        tls=self._tls,
                    )
            elif link.addresses != addresses:
                link.move(addresses)

    def _ways(self, peer: int, named: tuple[str, ...]) -> tuple[str, ...]:
        """Where a peer is dialled, one address after the other; named: by the membership."""
        before, moved = self._moved.get(peer, ((), ()))
        if before != named:
            self._moved.pop(peer, None)
            moved = ()
        return tuple(dict.fromkeys((*moved, *named, *self._hints.get(peer, ()))))

    def _doubt(self, peer: int, addresses: Sequence[str], life: str) -> str:
        """A reason to refuse a caller that is not the peer with an open link: two processes with copies of
        one data directory could both vote. "" to accept it.
        """
        link = self._links.get(peer)
        if link is None or not link.is_open or not addresses or link.address in addresses:
            return ""
        if not life or not link.life or life == link.life:
            return ""
        return (
            f"member {peer:x} runs at {link.address}, and another process at {','.join(addresses)} claims to "
            "be the same member: two masters seem to run on copies of one data directory. Stop one of them"
        )

    def _arrived(self, peer: int, addresses: Sequence[str]) -> None:
        """A peer has connected: uses the addresses that it sent if the known ones do not work.

        Also answers a caller that is not a member yet by the log here: it may be a new leader, the only one
        to send this member the entry that added it.
        """
        link = self._links.get(peer)
        if link is not None:
            if peer in self._peers and not link.is_open and not set(addresses) <= set(link.addresses):
                log.info("a peer has a new address", peer=f"{peer:x}", address=",".join(addresses))
                self._moved[peer] = self._peers[peer], tuple(addresses)
                self._link()
            link.wake()
        elif addresses and len(self._callers) < CALLERS_MAX:
            self._callers[peer] = tuple(addresses)
            self._link()

    def _ended(self, peer: int) -> None:
        """The stream from a peer has closed."""
        if self._callers.pop(peer, None) is not None:
            self._link()
        if self._hooks is not None:
            self._hooks[1](peer)
