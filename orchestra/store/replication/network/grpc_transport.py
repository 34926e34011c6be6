"""The transport between the members of the store's Raft group, over the gRPC service Peers.

Each member opens a stream to every other member (a "link"), and sends only on the streams that it opened. It
receives on the streams that its peers open to its server. An "incarnation" is a random id for one run of a
member's process.
"""

import asyncio
import random
import secrets
from collections.abc import Callable, Collection, Mapping, Sequence

from orchestra.aio.rpc.channel import TlsFor, no_tls
from orchestra.aio.rpc.contract import AccessGuard
from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.replication.network.messages import PeerMessage
from orchestra.store.replication.network.peer_link import LinkIdentity, PeerLink, size_of
from orchestra.store.replication.network.releases import release_refusal
from orchestra.store.replication.network.server import PeerCallbacks, PeersServer
from orchestra.store.replication.network.transport import LinkCallback, ReceiveCallback

# Limits the links to peers that have connected to this member but are not in its membership.
UNLISTED_PEERS_MAX = 16

log = get_logger("peers")


def _empty_hello() -> pb.HelloResponse:
    return pb.HelloResponse()


class GrpcTransport:
    """Sends and receives a member's Raft messages. Peers are identified by their member ids.

    Call `listen` first. Messages flow once the master has called `identify`, after opening the data
    directory, and the member has called `start`. These two may come in either order.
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

        `hello` answers the RPC Hello, with which peers ask this member for the cluster's id, leader and
        membership. `guard` authorizes incoming calls; without it, every caller is accepted. `tls` returns the
        TLS settings for calling an address.
        """
        self._tls = tls
        self._server = PeersServer(hello, guard)
        self._rng = rng or random.Random()
        self._identity: LinkIdentity | None = None
        # The arguments of `start`.
        self._callbacks: tuple[ReceiveCallback, LinkCallback, LinkCallback] | None = None
        # The addresses of the other members, according to the membership in this member's log.
        self._peers: dict[int, tuple[str, ...]] = {}
        # The addresses of peers that are not in that membership but have an open stream to this member.
        self._unlisted_peers: dict[int, tuple[str, ...]] = {}
        # A member that this one could not reach may connect from its side and announce new addresses. This
        # maps its id to (its addresses in the membership at that time, the announced addresses). The
        # announced ones are tried first, until that member's addresses in the membership change.
        self._moved: dict[int, tuple[tuple[str, ...], tuple[str, ...]]] = {}
        # Fallback addresses; see `identify`.
        self._hints: Mapping[int, Sequence[str]] = {}
        self._links: dict[int, PeerLink] = {}
        # The tasks that are closing removed links.
        self._closing: set[asyncio.Task[None]] = set()
        self._closed = False

    async def listen(self, address: str) -> int:
        """Starts the server, and returns its port. Until `identify` and `start`, it answers only Hello.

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
        """Sets this member's cluster id, member id and own addresses. No link is opened before that.

        `hints` has the peers' addresses from --initial-cluster, by member id. They are tried last, in case
        those in the membership are out of date.
        """
        # The random value is the incarnation.
        self._identity = LinkIdentity(cluster, member, tuple(addresses), secrets.token_hex(8))
        self._hints = hints or {}
        self._start_if_ready()

    def start(self, receive: ReceiveCallback, lost: LinkCallback, restored: LinkCallback) -> None:
        """Starts the links. `receive` gets the incoming messages.

        `lost` is called with a peer's id when a stream to or from it ends, and `restored` whenever the link
        to it opens, including the first time.
        """
        self._callbacks = receive, lost, restored
        self._start_if_ready()

    def connect(self, peers: Mapping[int, Sequence[str]]) -> None:
        """Sets the other members and their addresses, and opens and closes links accordingly."""
        self._peers = {peer: tuple(addresses) for peer, addresses in peers.items()}
        self._sync_links()

    def send(self, messages: Sequence[PeerMessage]) -> None:
        """Queues each message on the link to its recipient, or drops it if there is none. Never blocks."""
        links = self._links
        for message in messages:
            link = links.get(message.to)
            if link is not None:
                link.send(message)

    def report_on_time(self, term: int, leader: int) -> None:
        """Resets a watchdog for the event loop. The member calls it at each Raft heartbeat interval.

        If the next call is late, the event loop is blocked. A thread then tells the peers that this member is
        busy but alive, which prevents needless elections. A leader tells all peers, and a follower its
        leader. `term` is the current Raft term, and `leader` is 0 if there is none.
        """
        leads = self._identity is not None and leader == self._identity.member
        for peer, link in self._links.items():
            should_notify = leads or peer == leader
            link.report_on_time(term if should_notify else 0)

    def tls_changed(self) -> None:
        """Reopens each unencrypted link with TLS, if `tls` now returns TLS settings for its address.

        It is called when the master's certificates change, for example when it receives its first one.
        """
        for link in self._links.values():
            link.tls_changed()

    def connected(self) -> frozenset[int]:
        """Returns the ids of the peers with an open link."""
        return frozenset(peer for peer, link in self._links.items() if link.is_open)

    def refusals(self) -> dict[int, str]:
        """Returns why some peers are too old for this master, by their ids."""
        return {peer: link.refusal for peer, link in self._links.items() if link.refusal}

    def links(self) -> Collection[PeerLink]:
        """Returns the links to the peers, for their counters."""
        return self._links.values()

    async def close(self) -> None:
        """Closes all links and stops the server. It is safe to call twice."""
        self._closed = True
        self._peers = {}
        self._sync_links()
        await self._server.stop()
        if self._closing:
            await asyncio.wait(tuple(self._closing))

    def _start_if_ready(self) -> None:
        if self._identity is None or self._callbacks is None:
            return
        deliver, _, _ = self._callbacks

        def receive(messages: Sequence[PeerMessage]) -> None:
            # All messages of a batch are from one peer.
            link = self._links.get(messages[0].frm) if messages else None
            if link is not None:
                link.received_bytes += sum(map(size_of, messages))
            deliver(messages)

        self._server.serve(
            self._identity,
            PeerCallbacks(
                receive,
                self._duplicate_reason,
                self._release_refusal,
                self._on_stream_opened,
                self._on_stream_closed,
            ),
        )
        self._sync_links()

    def _sync_links(self) -> None:
        """Opens, redirects and closes links, so that each peer has one link with its current addresses."""
        identity = self._identity
        callbacks = self._callbacks
        if identity is None or callbacks is None:
            return
        _, lost, restored = callbacks
        peers = {peer: self._addresses_to_try(peer, addresses) for peer, addresses in self._peers.items()}
        wanted = {} if self._closed else {**self._unlisted_peers, **peers}
        for peer in [peer for peer in self._links if peer not in wanted]:
            spawn(self._links.pop(peer).close(), "close link", group=self._closing)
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
                link.set_addresses(addresses)

    def _addresses_to_try(self, peer: int, listed: tuple[str, ...]) -> tuple[str, ...]:
        """Returns the addresses to try for a peer, in order. `listed` are its addresses in the membership."""
        listed_before, announced = self._moved.get(peer, ((), ()))
        if listed_before != listed:
            self._moved.pop(peer, None)
            announced = ()
        return tuple(dict.fromkeys((*announced, *listed, *self._hints.get(peer, ()))))

    def _duplicate_reason(self, peer: int, addresses: Sequence[str], incarnation: str) -> str:
        """Returns the reason to refuse a caller that duplicates a connected peer, or "" to accept it.

        Two processes that run on copies of one data directory have the same member id, and could both vote.
        """
        link = self._links.get(peer)
        if link is None or not link.is_open or not addresses or link.address in addresses:
            return ""
        if not incarnation or not link.incarnation or incarnation == link.incarnation:
            return ""
        return (
            f"member {peer:x} runs at {link.address}, and another process at {','.join(addresses)} claims to "
            "be the same member: two masters seem to run on copies of one data directory. Stop one of them"
        )

    async def _release_refusal(self, peer: int, addresses: Sequence[str], version: str) -> str | None:
        link = self._links.get(peer)
        return await release_refusal((*addresses, *(link.addresses if link else ())), self._tls, version)

    def _on_stream_opened(self, peer: int, addresses: Sequence[str]) -> None:
        """Handles a new stream from a peer. If the link to it is down, its announced `addresses` are tried.

        It also opens a link to a caller that is not in this member's membership. The caller may have joined
        and become the leader while this member's log was behind, and this member must answer it to catch up.
        """
        link = self._links.get(peer)
        if link is not None:
            if peer in self._peers and not link.is_open and not set(addresses) <= set(link.addresses):
                log.info("a peer has a new address", peer=f"{peer:x}", address=",".join(addresses))
                self._moved[peer] = self._peers[peer], tuple(addresses)
                self._sync_links()
            link.reconnect_now()
        elif addresses and len(self._unlisted_peers) < UNLISTED_PEERS_MAX:
            self._unlisted_peers[peer] = tuple(addresses)
            self._sync_links()

    def _on_stream_closed(self, peer: int) -> None:
        """Handles the end of the stream from a peer."""
        if self._unlisted_peers.pop(peer, None) is not None:
            self._sync_links()
        if self._callbacks is not None:
            _, lost, _ = self._callbacks
            lost(peer)
