"""The transport of messages between members: unreliable, and never blocks.

`grpc_transport.py` implements `Transport`. The member uses it through `Links`, which keeps it connected to
the members of Raft's current configuration.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from orchestra.store.raft.model import Configuration
from orchestra.store.replication.membership import addresses
from orchestra.store.replication.network.messages import PeerMessage

Receive = Callable[[Sequence[PeerMessage]], None]
Lost = Callable[[int], None]


class Transport(Protocol):
    """The links of one member. Messages may be lost, repeated and reordered, but not changed.

    Bound: the queue for each peer, in number and bytes. Messages beyond it are dropped, and Raft sends them
    again.
    """

    def start(self, receive: Receive, lost: Lost, restored: Lost) -> None:
        """Starts. receive: called with messages; must not block. lost: called when the link to or from a peer
        closes, perhaps because its process ended. restored: called when it is open again.
        """
        ...

    def connect(self, peers: Mapping[int, Sequence[str]]) -> None:
        """Sets the other members and their addresses. Closes links to all others."""
        ...

    def send(self, messages: Sequence[PeerMessage]) -> None:
        """Sends each message to its `to`, in order. Never blocks."""
        ...

    async def close(self) -> None:
        """Closes all links."""
        ...


class NoTransport:
    """For the only member of a cluster."""

    def start(self, receive: Receive, lost: Lost, restored: Lost) -> None:
        """Does nothing."""

    def connect(self, peers: Mapping[int, Sequence[str]]) -> None:
        """Does nothing."""

    def send(self, messages: Sequence[PeerMessage]) -> None:
        """Does nothing."""

    async def close(self) -> None:
        """Does nothing."""


class Links:
    """Connects to all members of the configuration. A removed one stays connected for a while, so that it
    receives the entry that removes it.
    """

    def __init__(self, own: int, transport: Transport, linger_seconds: float) -> None:
        self._own = own
        self._transport = transport
        self._linger_seconds = linger_seconds
        self._loop = asyncio.get_running_loop()
        self._configuration: Configuration | None = None
        self._peers: dict[int, Sequence[str]] = {}
        self._leaving: dict[int, tuple[float, Sequence[str]]] = {}

    def send(self, messages: Sequence[PeerMessage]) -> None:
        """Sends each message to its `to`."""
        if messages:
            self._transport.send(messages)

    def follow(self, configuration: Configuration) -> None:
        """Takes the newest configuration."""
        if configuration is self._configuration:
            return
        self._configuration = configuration
        peers = addresses(configuration, self._own)
        until = self._loop.time() + self._linger_seconds
        for peer, at in self._peers.items():
            if peer not in peers and peer not in self._leaving:
                self._leaving[peer] = until, at
        for peer in peers:
            self._leaving.pop(peer, None)
        self._peers = peers
        self._connect()

    def tick(self) -> None:
        """Disconnects members that were removed some time ago."""
        if self._leaving:
            now = self._loop.time()
            gone = [peer for peer, (until, _) in self._leaving.items() if until <= now]
            for peer in gone:
                del self._leaving[peer]
            if gone:
                self._connect()

    def _connect(self) -> None:
        leaving = {peer: at for peer, (_, at) in self._leaving.items()}
        self._transport.connect({**leaving, **self._peers})
