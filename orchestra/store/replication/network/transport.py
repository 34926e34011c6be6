"""The interface for sending messages between the Raft members.

Delivery is unreliable, and sending never blocks. Peers are identified by their member ids.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from orchestra.store.raft.model import Configuration
from orchestra.store.replication.membership import addresses_of_peers
from orchestra.store.replication.network.messages import PeerMessage

ReceiveCallback = Callable[[Sequence[PeerMessage]], None]
# Called with the id of the peer whose link has closed or opened.
LinkCallback = Callable[[int], None]


class PeerTransport(Protocol):
    """One member's links to its peers. Messages may be lost, duplicated and reordered, but not corrupted.

    The queue for each peer holds a limited number of messages and of bytes. Further messages are dropped
    silently, so code that needs a message to arrive has to resend it.
    """

    def start(self, receive: ReceiveCallback, lost: LinkCallback, restored: LinkCallback) -> None:
        """Starts delivering events to the callbacks, which must not block.

        `receive` is called with incoming messages. `lost` is called when an outgoing or incoming link closes,
        perhaps because the peer's process has ended. `restored` is called when an outgoing link opens.
        """
        ...

    def connect(self, peers: Mapping[int, Sequence[str]]) -> None:
        """Sets the other members and their addresses. Closes links to all others."""
        ...

    def send(self, messages: Sequence[PeerMessage]) -> None:
        """Sends each message to the member in its field `to`, in order. Never blocks."""
        ...

    async def close(self) -> None:
        """Closes all links."""
        ...


class NoTransport:
    """The transport for a Raft group with a single member."""

    def start(self, receive: ReceiveCallback, lost: LinkCallback, restored: LinkCallback) -> None:
        """Does nothing."""

    def connect(self, peers: Mapping[int, Sequence[str]]) -> None:
        """Does nothing."""

    def send(self, messages: Sequence[PeerMessage]) -> None:
        """Does nothing."""

    async def close(self) -> None:
        """Does nothing."""


class MemberLinks:
    """Keeps a transport connected to all members of the configuration.

    A removed member stays connected for `linger_seconds`, so that it receives the Raft log entry that removes
    it from the configuration.
    """

    def __init__(self, own_id: int, transport: PeerTransport, linger_seconds: float) -> None:
        self._own_id = own_id
        self._transport = transport
        self._linger_seconds = linger_seconds
        self._loop = asyncio.get_running_loop()
        self._configuration: Configuration | None = None
        # The addresses of the other members of that configuration.
        self._peers: dict[int, Sequence[str]] = {}
        # For each removed member that is still connected: when to disconnect it, and its addresses.
        self._removed_peers: dict[int, tuple[float, Sequence[str]]] = {}

    @property
    def has_removed_peers(self) -> bool:
        """Whether a removed member is still connected. While one is, `tick` must be called regularly."""
        return bool(self._removed_peers)

    def send(self, messages: Sequence[PeerMessage]) -> None:
        """Sends each message to the member in its field `to`."""
        if messages:
            self._transport.send(messages)

    def set_configuration(self, configuration: Configuration) -> None:
        """Connects to the members of the newest configuration. It is cheap if that has not changed."""
        if configuration is self._configuration:
            return
        self._configuration = configuration
        peers = addresses_of_peers(configuration, self._own_id)
        until = self._loop.time() + self._linger_seconds
        for peer, peer_addresses in self._peers.items():
            if peer not in peers and peer not in self._removed_peers:
                self._removed_peers[peer] = until, peer_addresses
        for peer in peers:
            self._removed_peers.pop(peer, None)
        self._peers = peers
        self._connect()

    def tick(self) -> None:
        """Disconnects the members that were removed at least `linger_seconds` ago."""
        if self._removed_peers:
            now = self._loop.time()
            expired = [peer for peer, (until, _) in self._removed_peers.items() if until <= now]
            for peer in expired:
                del self._removed_peers[peer]
            if expired:
                self._connect()

    def _connect(self) -> None:
        removed = {peer: peer_addresses for peer, (_, peer_addresses) in self._removed_peers.items()}
        self._transport.connect({**removed, **self._peers})
