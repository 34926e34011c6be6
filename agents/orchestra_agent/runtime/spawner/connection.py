"""The agent's connection to the spawner.

The protocol: frames of a 4-byte length and JSON on a Unix socket, with descriptors beside them. A request has
an `id`, and gets one reply with it, unless the `id` is null. Events have none.
"""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Callable, Iterator

from orchestra_agent.runtime.spawner.descriptors import close_all
from orchestra_agent.runtime.spawner.poller import Poller

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_FRAME_MAX = 8 << 20
# An agent with more unread bytes is disconnected. The next one asks for what it missed.
_UNSENT_MAX = 16 << 20
# For a larger buffer malloc would map and unmap memory at each read.
_READ = 1 << 16
_ACCEPT_PAUSE_S = 0.005


class Connection:
    """Sends and receives frames without blocking. broken: the agent is gone, or sends nonsense."""

    def __init__(self, agent: socket.socket) -> None:
        agent.setblocking(False)
        self._agent = agent
        self._received = bytearray()
        self._unsent = bytearray()
        # Descriptors to send: (offset of their frame in _unsent, the descriptors).
        self._unsent_fds: list[tuple[int, list[int]]] = []
        self.broken = False
        # Whether the poller also waits for room to write.
        self.awaits_room = False

    def fileno(self) -> int:
        """The socket's descriptor."""
        return self._agent.fileno()

    @property
    def has_unsent(self) -> bool:
        """Whether the agent has to read before more can be sent."""
        return bool(self._unsent)

    def receive(self) -> Iterator[dict[str, Any]]:
        """Every complete request that has come. Also sends what could not be sent before."""
        self._flush()
        try:
            data = self._agent.recv(_READ)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self.broken = True
            return
        self._received += data
        while len(self._received) >= 4:
            size = int.from_bytes(self._received[:4], "big")
            if size > _FRAME_MAX:
                self.broken = True
                return
            if len(self._received) < 4 + size:
                return
            frame = bytes(self._received[4 : 4 + size])
            del self._received[: 4 + size]
            yield json.loads(frame)

    def send(self, message: dict[str, Any]) -> None:
        """Sends a message, at once as far as the agent reads.

        Descriptors under "given" go with it and are closed here; the frame has their number in their place.
        """
        fds = message.get("given")
        if fds:
            self._unsent_fds.append((len(self._unsent), fds))
            message = {**message, "given": len(fds)}
        frame = json.dumps(message).encode()
        self._unsent += len(frame).to_bytes(4, "big") + frame
        self._flush()
        self.broken = self.broken or len(self._unsent) > _UNSENT_MAX

    def _flush(self) -> None:
        try:
            while self._unsent:
                if not self._unsent_fds:
                    del self._unsent[: self._agent.send(self._unsent)]
                    continue
                offset, fds = self._unsent_fds[0]
                if offset:
                    sent = self._agent.send(bytes(self._unsent[:offset]))
                else:
                    # With the frame's first byte, so that the agent has them when it has read the frame.
                    sent = socket.send_fds(self._agent, [bytes(self._unsent[:1])], fds)
                    close_all(self._unsent_fds.pop(0)[1])
                del self._unsent[:sent]
                self._unsent_fds = [(at - sent, fds) for at, fds in self._unsent_fds]
        except BlockingIOError:
            pass
        except OSError:
            self.broken = True

    def close(self) -> None:
        """Closes the socket, and descriptors that were not sent."""
        self._agent.close()
        for _, fds in self._unsent_fds:
            close_all(fds)
        self._unsent_fds.clear()


class AgentLink:
    """Accepts the agent's connection. There is one at a time: a newer one replaces the older.

    on_request: called with each request. on_disconnect: called when an agent has gone.
    """

    def __init__(
        self, poller: Poller, on_request: Callable[[dict[str, Any]], None], on_disconnect: Callable[[], None]
    ) -> None:
        self._listener: socket.socket | None = None
        self._poller = poller
        self._on_request = on_request
        self._on_disconnect = on_disconnect
        self._connection: Connection | None = None
        # Since when no agent is connected, by the monotonic clock.
        self.disconnected_at = time.monotonic()

    def listen(self, listener: int) -> None:
        """Accepts agents from now on. listener: a descriptor."""
        made = self._listener = socket.socket(fileno=listener)
        self._poller.watch(listener, lambda: self._accept(made))

    def stop_accepting(self) -> None:
        """An agent that connects now waits until the spawner ends, which closes its connection."""
        if self._listener is not None:
            self._poller.forget(self._listener.fileno())

    @property
    def is_connected(self) -> bool:
        """Whether an agent is connected."""
        return self._connection is not None

    def descriptors(self) -> set[int]:
        """The descriptor of the connection, if there is one."""
        return set() if self._connection is None else {self._connection.fileno()}

    def send(self, message: dict[str, Any]) -> None:
        """Sends a message if an agent is connected. Descriptors under "given" are closed in any case."""
        if self._connection is None:
            close_all(message.get("given", ()))
            return
        self._connection.send(message)
        self._update(self._connection)

    def _accept(self, listener: socket.socket) -> None:
        # First, because accept() may need the descriptor that this frees.
        self._disconnect()
        try:
            agent, _ = listener.accept()
        except OSError:
            # Out of descriptors or memory. epoll reports the waiting agent again.
            time.sleep(_ACCEPT_PAUSE_S)
            return
        self._connection = connection = Connection(agent)
        self._poller.watch(connection.fileno(), lambda: self._receive(connection))

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._poller.forget(self._connection.fileno())
            self._connection.close()
            self._connection = None
            self.disconnected_at = time.monotonic()
            self._on_disconnect()

    def _receive(self, connection: Connection) -> None:
        for request in connection.receive():
            self._on_request(request)
        self._update(connection)

    def _update(self, connection: Connection) -> None:
        if self._connection is not connection:
            return
        if connection.broken:
            self._disconnect()
        elif connection.awaits_room != connection.has_unsent:
            connection.awaits_room = connection.has_unsent
            self._poller.watch_writable(connection.fileno(), connection.has_unsent)
