"""Informs the master that only the agent has died or is frozen, and that its containers keep running.

To the master, a dead agent and a dead machine look the same: the agent's connection ends. The spawner
outlives the agent, so it makes a gRPC call that reports the difference. The master then waits for a new agent
instead of replacing the node's pods.

The call is "held open": the master answers only when an agent has connected again, or after a time limit
(`DeathNotice.hold_s`). If the machine goes down meanwhile, the master sees the call break. The agent encodes
the call in advance, as bytes of HTTP/2, because the spawner has no gRPC library.

After the end of the agent's connection, the master waits only a moment for the call, which a busy machine
would miss. So the spawner keeps that connection open until the call has arrived.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import time

from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all, open_descriptors
from orchestra_agent.runtime.spawner.linux.syscalls import set_parent_death_signal
from orchestra_agent.runtime.spawner.state import Serializable

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import ClassVar, Self

# The wait between the agent's death and the call. When the whole machine goes down, the agent may die a few
# milliseconds before the spawner. Without the wait, the spawner would falsely report that the containers run.
_DELAY_S = 0.02
# The timeouts for connecting, and for the answer to a call that is not held open.
_CONNECT_S = 1.0
_ANSWER_S = 5.0
# A broken call is retried after this pause, which doubles up to the maximum.
_RETRY_S = 0.03
_RETRY_MAX_S = 1.0
# The size of an HTTP/2 frame's header, two flags, and frame types. Source: RFC 9113 §4.1 and §6.
_FRAME_HEAD = 9
_ACK = 1
_END_STREAM = 1
_DATA = 0
_HEADERS = 1
_RESET = 3
_SETTINGS = 4
_PING = 6
_GO_AWAY = 7


class DeathNotice(Serializable):
    """The call that the spawner makes to a master when the agent has died, and the process that makes it."""

    # The class and three attributes are still serialized under their former names.
    STATE_NAME = "Will"
    STATE_FIELDS: ClassVar = {"call": "words", "hold_s": "stays_s", "sender": "speaker"}

    def __init__(self, host: str = "", port: int = 0, call: bytes = b"", hold_s: float = 0.0) -> None:
        self.host = host
        self.port = port
        # The bytes to send to host:port.
        self.call = call
        # The longest time for which the call is held open. It is 0 for a call that is answered at once.
        self.hold_s = hold_s
        # For TLS: the host name to verify, and the paths of the CA bundle, the client certificate and its
        # key. Empty without TLS.
        self.tls: list[str] = []
        # When the spawner's main loop calls `send`, by the monotonic clock; 0 if nothing is scheduled.
        self.due = 0.0
        # A pidfd of the child process that makes the call, or -1. It stays open until `hang_up`.
        self.sender = -1
        # The bytes that this child sends.
        self._call_of_sender = b""
        # A Unix socket, or -1. The descriptor of the agent's connection stays unread in its queue, and is
        # closed with it.
        self._connection_holder = -1

    @classmethod
    def empty(cls) -> Self:
        return cls()

    def set(self, host: str, port: int, call: bytes, hold_s: float, tls: Sequence[str] = ()) -> None:
        """Sets the call to make when the agent next dies. A call in progress is not cancelled."""
        self.host = host
        self.port = port
        self.call = call
        self.hold_s = hold_s
        self.tls = list(tls)
        self.due = 0.0

    def hold_connection(self) -> int:
        """Returns a Unix socket, to which the agent sends the descriptor of its connection to the master."""
        self.release_connection()
        holder, agents_end = socket.socketpair()
        self._connection_holder = holder.detach()
        return agents_end.detach()

    def release_connection(self) -> None:
        """Lets the master see the end of a dead agent's connection, once the sender has released it too."""
        if self._connection_holder >= 0:
            os.close(self._connection_holder)
            self._connection_holder = -1

    def schedule(self) -> None:
        """Schedules `send`. Call it when the agent disconnects while containers run."""
        if self.call:
            self.due = time.monotonic() + _DELAY_S

    def send(self, *, agent_is_back: bool) -> None:
        """Makes the call, unless an agent is back. A forked child makes it, so the spawner does not block."""
        self.due = 0.0
        # A frozen agent may be killed next. Replacing its call would look like the loss of the machine.
        if agent_is_back or not self.call or self._is_calling():
            return
        if self.sender >= 0:
            # That child goes on until it is answered. If the last agent never completed its session, the
            # master still relies on the call for the one before.
            os.close(self.sender)
            self.sender = -1
        self._call_of_sender = self.call
        spawner = os.getpid()
        try:
            pid = os.fork()
        except OSError:
            # The master then treats the node as down.
            return
        if pid == 0:
            with contextlib.suppress(BaseException):
                signal.set_wakeup_fd(-1)
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
                # The child must not keep the spawner's socket or containers' pipes open.
                close_all(fd for fd in open_descriptors() if fd != self._connection_holder)
                set_parent_death_signal(signal.SIGKILL)
                if os.getppid() == spawner:
                    self._call_until_answered()
            os._exit(0)
        with contextlib.suppress(OSError):
            # Without a pidfd the call cannot be cancelled, and ends after hold_s.
            self.sender = syscalls.pidfd_open(pid)

    def _is_calling(self) -> bool:
        """Whether a child is still making the current call."""
        if self.sender < 0 or self._call_of_sender != self.call:
            return False
        has_exited = select.poll()
        has_exited.register(self.sender, select.POLLIN)
        return not has_exited.poll(0)

    def hang_up(self) -> None:
        """Cancels a call in progress."""
        if self.sender >= 0:
            with contextlib.suppress(ProcessLookupError):
                syscalls.pidfd_send_signal(self.sender, signal.SIGKILL)
            os.close(self.sender)
            self.sender = -1

    def _call_until_answered(self) -> None:
        """Retries whenever the call breaks, until the master has answered or `hold_s` is over."""
        end = time.monotonic() + self.hold_s
        pause_s = _RETRY_S
        while not self._call(end) and time.monotonic() < end:
            self.release_connection()
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, _RETRY_MAX_S)

    def _connect(self) -> socket.socket:
        """Connects to the master, with TLS if the notice has files for it. Raises: OSError."""
        master = socket.create_connection((self.host, self.port), _CONNECT_S)
        if not self.tls:
            return master
        # Only the forked child loads this module and reads the key, so the spawner stays small.
        import ssl

        with master:
            master.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            name, authorities, certificate, key = self.tls
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.set_alpn_protocols(["h2"])
            context.load_verify_locations(authorities)
            context.load_cert_chain(certificate, key)
            return context.wrap_socket(master, server_hostname=name)

    def _call(self, end: float = 0.0) -> bool:
        """Makes one call, held open until `end` (monotonic). Returns whether the master has answered."""
        with (
            contextlib.suppress(OSError),
            self._connect() as master,
        ):
            master.sendall(self.call)
            received = b""
            answered = False
            while True:
                # Keep reading: if the connection closes before the answer, the master cancels the call.
                master.settimeout(max(0.01, end - time.monotonic()) if self.hold_s else _ANSWER_S)
                piece = master.recv(4096)
                self.release_connection()
                received += piece
                frames = read_frames(received)
                received = received[frames.length :]
                answered = answered or frames.has_message
                if frames.reply:
                    master.sendall(frames.reply)
                if frames.call_ended or not piece:
                    return answered
        return False


class Http2FrameSummary:
    """What a sequence of HTTP/2 frames means for a connection with one call."""

    __slots__ = ("call_ended", "has_message", "length", "reply")

    def __init__(self) -> None:
        # The size of all these frames, in bytes.
        self.length = 0
        # The acknowledgements of SETTINGS and PING frames, to be sent back.
        self.reply = b""
        # Whether there is a non-empty DATA frame, which means that the master has answered.
        self.has_message = False
        self.call_ended = False


def read_frames(data: bytes) -> Http2FrameSummary:
    """Reads the complete frames at the start of the data."""
    summary = Http2FrameSummary()
    while len(data) >= summary.length + _FRAME_HEAD:
        start = summary.length
        kind = data[start + 3]
        flags = data[start + 4]
        end = start + _FRAME_HEAD + int.from_bytes(data[start : start + 3], "big")
        if len(data) < end:
            break
        summary.length = end
        if kind in (_SETTINGS, _PING) and not flags & _ACK:
            body = data[start + _FRAME_HEAD : end] if kind == _PING else b""
            summary.reply += len(body).to_bytes(3, "big") + bytes((kind, _ACK, 0, 0, 0, 0)) + body
        summary.has_message = summary.has_message or (kind == _DATA and end > start + _FRAME_HEAD)
        if kind in (_RESET, _GO_AWAY) or (kind in (_DATA, _HEADERS) and flags & _END_STREAM):
            summary.call_ended = True
    return summary
