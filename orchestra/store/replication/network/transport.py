"""The transport of messages between members: unreliable, and never blocks."""

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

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
