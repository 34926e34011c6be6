"""The agent's connection to its spawner, and each end of that to its netd.

It carries frames (a length of 4 bytes, then the content) and the file descriptors that are passed with them.
asyncio's own streams would drop the descriptors.
"""

import asyncio
import os
import select
import socket
from collections import deque
from collections.abc import Sequence

from orchestra_agent.runtime.spawner.linux.descriptors import close_all

# The size of the largest frame, in bytes.
FRAME_MAX = 8 << 20
# The most bytes, and the most file descriptors, that one read takes from the socket.
_READ_BYTES = 1 << 18
_DESCRIPTORS_MAX = 16


class FrameConnection:
    """A connected Unix socket on the running event loop.

    To bound its memory, the connection fails if more than 3 * FRAME_MAX received bytes wait for `read`.
    """

    def __init__(self, connected: socket.socket) -> None:
        connected.setblocking(False)
        self._socket = connected
        self._loop = asyncio.get_running_loop()
        self._received = bytearray()
        self._unsent = bytearray()
        # The number of bytes that have been sent, and the descriptors to send at later such numbers.
        self._sent_bytes = 0
        self._unsent_descriptors: deque[tuple[int, list[int]]] = deque()
        # Received file descriptors that no caller has taken yet: one list for each frame that was sent with
        # any. The kernel never merges the descriptors of two sends into one read.
        self._descriptors: deque[list[int]] = deque()
        # Wakes `read` when data has arrived or the connection has failed.
        self._changed = asyncio.Event()
        # Why the connection has failed; None while it works.
        self._error: OSError | None = None
        self._loop.add_reader(connected.fileno(), self._on_readable)

    @property
    def unsent_bytes(self) -> int:
        return len(self._unsent)

    def has_input(self) -> bool:
        """Whether anything has arrived that `read` has not returned yet."""
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return bool(self._received or poll.poll(0))

    async def read(self) -> bytes:
        """Returns the next frame. Raises: OSError when the peer has closed the connection."""
        while True:
            # Until the 4 bytes of the length have arrived, FRAME_MAX is a placeholder that keeps us waiting.
            size = int.from_bytes(self._received[:4], "big") if len(self._received) >= 4 else FRAME_MAX
            if len(self._received) >= 4 + size:
                frame = bytes(self._received[4 : 4 + size])
                del self._received[: 4 + size]
                return frame
            if self._error is not None:
                raise self._error
            self._changed.clear()
            await self._changed.wait()

    def take_descriptors(self) -> list[int]:
        """Returns the descriptors that came with the frame that was read last. The caller closes them.

        Only the frame's content tells whether the peer has attached descriptors. Call this exactly once
        for each such frame. Some or all are missing if this process had too many open files on their arrival.
        """
        return self._descriptors.popleft()

    def write(self, frame: bytes, descriptors: Sequence[int] = ()) -> None:
        """Sends a frame and copies of the descriptors. What the socket does not take at once is buffered."""
        was_waiting = bool(self._unsent)
        if descriptors:
            position = self._sent_bytes + len(self._unsent)
            self._unsent_descriptors.append((position, list(map(os.dup, descriptors))))
        self._unsent += len(frame).to_bytes(4, "big") + frame
        if not was_waiting:
            self._flush()
            if self._unsent:
                self._loop.add_writer(self._socket.fileno(), self._on_writable)

    def close(self) -> None:
        """Closes the connection. May be called again."""
        if self._socket.fileno() >= 0:
            self._loop.remove_reader(self._socket.fileno())
            self._loop.remove_writer(self._socket.fileno())
            self._socket.close()
        while self._descriptors:
            close_all(self._descriptors.popleft())
        self._drop_unsent()

    def _drop_unsent(self) -> None:
        self._unsent.clear()
        while self._unsent_descriptors:
            close_all(self._unsent_descriptors.popleft()[1])

    def _on_readable(self) -> None:
        try:
            data, fds, flags, _ = socket.recv_fds(
                self._socket, _READ_BYTES, _DESCRIPTORS_MAX, socket.MSG_CMSG_CLOEXEC | socket.MSG_DONTWAIT
            )
        except (BlockingIOError, InterruptedError):
            return
        except OSError as error:
            self._fail(error)
            return
        for fd in fds:
            # recv_fds may ignore MSG_CMSG_CLOEXEC. A subprocess of the agent must not inherit these
            # descriptors, or it would keep the sockets and Linux namespaces that they refer to open.
            os.set_inheritable(fd, False)
        # MSG_CTRUNC means that the kernel has dropped descriptors. Even an empty list is then queued, so that
        # later frames still get their own lists.
        if fds or flags & socket.MSG_CTRUNC:
            self._descriptors.append(fds)
        self._received += data
        # `client.py` reports these errors as "the spawner is gone (it has closed the connection)".
        if not data:
            self._fail(ConnectionResetError("it has closed the connection"))
        elif len(self._received) > 3 * FRAME_MAX:
            self._fail(ConnectionAbortedError("it sends more than was asked for"))
        self._changed.set()

    def _on_writable(self) -> None:
        self._flush()
        if not self._unsent:
            self._loop.remove_writer(self._socket.fileno())

    def _flush(self) -> None:
        try:
            while self._unsent:
                sent = self._send_some()
                self._sent_bytes += sent
                del self._unsent[:sent]
        except (BlockingIOError, InterruptedError):
            pass
        except ConnectionError:
            # The reader notices too, after the frames that the peer has sent before it closed.
            self._drop_unsent()
        except OSError as error:
            self._fail(error)

    def _send_some(self) -> int:
        if not self._unsent_descriptors:
            return self._socket.send(self._unsent)
        position, descriptors = self._unsent_descriptors[0]
        if position > self._sent_bytes:
            return self._socket.send(self._unsent[: position - self._sent_bytes])
        # They go with the frame's first byte, so the peer has them when the frame is complete.
        sent = socket.send_fds(self._socket, [self._unsent[:1]], descriptors)
        close_all(self._unsent_descriptors.popleft()[1])
        return sent

    def _fail(self, error: OSError) -> None:
        """Marks the connection as failed. `read` raises the error after the last complete frame."""
        self._error = self._error or error
        self._drop_unsent()
        if self._socket.fileno() >= 0:
            self._loop.remove_reader(self._socket.fileno())
            self._loop.remove_writer(self._socket.fileno())
        self._changed.set()
