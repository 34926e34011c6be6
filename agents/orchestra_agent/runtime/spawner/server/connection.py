"""The spawner's side of its Unix socket, to which the agent connects again after each restart.

Each frame is a JSON object, preceded by its length as a big-endian integer of 4 bytes, and may carry file
descriptors.
"""

from __future__ import annotations

import json
import os
import socket
import time
from collections.abc import Callable, Iterator, Mapping

from orchestra_agent.runtime.spawner.linux.descriptors import close_all
from orchestra_agent.runtime.spawner.server.poller import Poller

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol import replies, requests

_FRAME_MAX = 8 << 20
# If more than this many bytes wait to be sent, the agent is disconnected and those bytes are dropped. That is
# safe, because the agent asks for the state of all containers when it connects again.
_UNSENT_MAX = 16 << 20
# The size of one read. For a larger buffer, malloc would map and unmap memory each time.
_READ_BYTES = 1 << 16
_RECEIVED_FDS_MAX = 2
# The pause after accept() has failed, which avoids a busy loop.
_ACCEPT_PAUSE_S = 0.005


def _parse_request(frame: bytes) -> requests.Envelope | None:
    """Returns the request in a frame, or None if the frame is malformed."""
    try:
        request: requests.Envelope = json.loads(frame)
    except ValueError:
        return None
    return request if isinstance(request, dict) and "op" in request and "id" in request else None


class AgentConnection:
    """Sends and receives frames without blocking."""

    def __init__(self, agent: socket.socket) -> None:
        agent.setblocking(False)
        self._agent = agent
        self._received = bytearray()
        self._unsent = bytearray()
        # Descriptors to send: (offset of their frame in _unsent, the descriptors).
        self._unsent_fds: list[tuple[int, list[int]]] = []
        # The descriptors that the agent has sent. Only `dns` has any, and the agent awaits its reply.
        self.received_fds: list[int] = []
        # Whether the agent is gone, has sent a malformed or too large frame, or has stopped reading.
        self.broken = False
        # Whether AgentLink has asked epoll to report when the socket is writable (EPOLLOUT).
        self.awaits_room = False

    def fileno(self) -> int:
        return self._agent.fileno()

    @property
    def has_unsent(self) -> bool:
        """Whether some output is buffered, because the socket has not accepted it yet."""
        return bool(self._unsent)

    def receive(self) -> Iterator[requests.Envelope]:
        """Yields every complete request that has arrived. Also sends what could not be sent before."""
        self._flush()
        try:
            data, fds, _, _ = socket.recv_fds(self._agent, _READ_BYTES, _RECEIVED_FDS_MAX)
            for fd in fds:
                os.set_inheritable(fd, False)
            self.received_fds += fds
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
            request = _parse_request(frame)
            if request is None:
                self.broken = True
                return
            yield request

    def send(self, message: Mapping[str, object], fds: list[int]) -> None:
        """Sends a message, or buffers it. The descriptors go with it, and are closed here afterwards."""
        if fds:
            self._unsent_fds.append((len(self._unsent), fds))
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
                    # The descriptors go with the frame's first byte, so the agent has them when the frame is
                    # complete.
                    sent = socket.send_fds(self._agent, [bytes(self._unsent[:1])], fds)
                    close_all(self._unsent_fds.pop(0)[1])
                del self._unsent[:sent]
                self._unsent_fds = [(at - sent, fds) for at, fds in self._unsent_fds]
        except BlockingIOError:
            pass
        except OSError:
            self.broken = True

    def close(self) -> None:
        """Closes the socket, and descriptors that were not sent or taken."""
        self._agent.close()
        close_all(self.received_fds)
        self.received_fds = []
        for _, fds in self._unsent_fds:
            close_all(fds)
        self._unsent_fds.clear()


class AgentLink:
    """Accepts and serves the agent's connection. A new connection replaces the current one."""

    def __init__(
        self,
        poller: Poller,
        on_request: Callable[[requests.Envelope], None],
        on_disconnect: Callable[[], None],
    ) -> None:
        self._listener: socket.socket | None = None
        self._poller = poller
        self._on_request = on_request
        self._on_disconnect = on_disconnect
        self._connection: AgentConnection | None = None
        # Since when no agent is connected, by the monotonic clock.
        self.disconnected_at = time.monotonic()

    def listen(self, listener: int) -> None:
        """Accepts agents from now on, on the listening socket with this file descriptor."""
        listening = self._listener = socket.socket(fileno=listener)
        self._poller.watch(listener, lambda: self._accept(listening))

    def stop_accepting(self) -> None:
        """Stops accepting connections, because the spawner is about to exit. The socket stays open."""
        if self._listener is not None:
            self._poller.forget(self._listener.fileno())

    @property
    def is_connected(self) -> bool:
        """Whether an agent is connected."""
        return self._connection is not None

    def descriptors(self) -> set[int]:
        """Returns a set with the connection's file descriptor, or an empty set if no agent is connected."""
        return set() if self._connection is None else {self._connection.fileno()}

    def take_descriptors(self) -> list[int]:
        """Returns the descriptors that came with the current request. The caller closes them."""
        if self._connection is None:
            return []
        fds, self._connection.received_fds = self._connection.received_fds, []
        return fds

    def send_reply(self, request_id: int | None, reply: replies.Reply) -> None:
        """Sends a reply if an agent is connected. Its file descriptors are closed in any case."""
        header: replies.Header = {"id": request_id}
        # The reply's key "given" lists the file descriptors to pass to the agent. They travel as ancillary
        # data (SCM_RIGHTS), so in the JSON that key holds only their number.
        fds = reply.get("given", [])
        if fds:
            header["given"] = len(fds)
        self._send({**reply, **header}, fds)

    def send_event(self, event: replies.ExitEvent | replies.CommandEvent) -> None:
        """Reports that a container or an interactive `exec` process has exited, if an agent is connected."""
        self._send(event, [])

    def _send(self, message: Mapping[str, object], fds: list[int]) -> None:
        if self._connection is None:
            close_all(fds)
            return
        self._connection.send(message, fds)
        self._update(self._connection)

    def _accept(self, listener: socket.socket) -> None:
        # Disconnect first, because accept() may need the file descriptor that this frees.
        self._disconnect()
        try:
            agent, _ = listener.accept()
        except OSError:
            # Out of descriptors or memory. epoll reports the waiting agent again.
            time.sleep(_ACCEPT_PAUSE_S)
            return
        self._connection = connection = AgentConnection(agent)
        self._poller.watch(connection.fileno(), lambda: self._receive(connection))

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._poller.forget(self._connection.fileno())
            self._connection.close()
            self._connection = None
            self.disconnected_at = time.monotonic()
            self._on_disconnect()

    def _receive(self, connection: AgentConnection) -> None:
        for request in connection.receive():
            self._on_request(request)
        self._update(connection)

    def _update(self, connection: AgentConnection) -> None:
        """Drops a broken connection. Otherwise watches it for writability while it has unsent output."""
        if self._connection is not connection:
            return
        if connection.broken:
            self._disconnect()
        elif connection.awaits_room != connection.has_unsent:
            connection.awaits_room = connection.has_unsent
            self._poller.watch_writable(connection.fileno(), wanted=connection.has_unsent)
