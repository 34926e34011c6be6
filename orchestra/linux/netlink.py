"""A small netlink client: sends requests to the kernel, and receives its notifications.

This module handles what all netlink protocols share: message headers, attributes and errors. Its callers
build the message bodies. The library pyroute2 is not used, because it would slow a pod's start by a fifth:
see docs/reference/performance.md.

A parameter named `kind` is the numeric type of a message or an attribute. Source: netlink(7).
"""

import asyncio
import contextlib
import errno
import os
import socket
import struct
import sys
from collections.abc import Callable, Iterator, Sequence
from typing import Final, Self

from orchestra.linux.socket_filter import Instruction, attach_filter

# Netlink protocols (NETLINK_*).
ROUTE: Final = 0
SOCK_DIAG: Final = 4
NETFILTER: Final = 12

# Request flags (NLM_F_*). CREATE includes NLM_F_EXCL, so it fails if the object exists.
DUMP: Final = 0x300
CREATE: Final = 0x600
CREATE_OR_REPLACE: Final = 0x500
# NLA_F_NESTED: set in the type of an attribute whose value is a list of attributes.
NESTED: Final = 0x8000

_NLM_F_REQUEST = 1
_NLM_F_ACK = 4
_NLMSG_ERROR = 2
_NLMSG_DONE = 3
_NLA_TYPE_MASK: Final = 0x3FFF
# struct nlmsghdr: length, type, flags, sequence number and port id.
_HEADER: Final = struct.Struct("=IHHII")
# struct nlattr: length and type. Messages and attributes are padded to multiples of 4 bytes.
_ATTRIBUTE: Final = struct.Struct("=HH")
# The sizes of one read, for replies and for notifications.
_READ_BYTES: Final = 1 << 16
_NOTIFICATION_BYTES: Final = 8192
# The kernel queues all notifications of an nftables transaction at once. Those from loading the agent's
# nftables rules always overflow the default buffer, and the kernel then drops further notifications until the
# socket is read. A large buffer takes memory only for the data that is queued in it.
_NOTIFICATION_BUFFER_BYTES: Final = 16 << 20
# Linux has an old and a new SO_RCVTIMEO option. The old one takes two C longs, whatever the size of time_t.
_SO_RCVTIMEO_OLD: Final = 20
# The value for that option: 5 seconds and 0 microseconds.
_REPLY_TIMEOUT: Final = struct.pack("@ll", 5, 0)
_SO_SNDBUFFORCE = 32
_SO_RCVBUFFORCE = 33
# The kernel rejects a datagram that is larger than the send buffer minus this many bytes.
_SEND_OVERHEAD_BYTES = 32
_SOL_NETLINK = 270
_NETLINK_NO_ENOBUFS = 5

# The type of a message, its flags and its body.
Request = tuple[int, int, bytes]


def encode_attribute(kind: int, value: bytes | str | int) -> bytes:
    """Encodes one attribute. A number takes 32 bits, in the machine's byte order."""
    if isinstance(value, int):
        value = struct.pack("=I", value)
    elif isinstance(value, str):
        value = os.fsencode(value) + b"\0"
    return _ATTRIBUTE.pack(4 + len(value), kind) + value + bytes(-len(value) % 4)


def decode_attributes(data: bytes, offset: int = 0) -> dict[int, bytes]:
    """Decodes the attributes that begin at `offset`, and returns their values by type."""
    return dict(iter_attributes(data, offset))


def iter_attributes(data: bytes, offset: int = 0) -> Iterator[tuple[int, bytes]]:
    """Yields the type and the value of each attribute. Use it for lists in which a type repeats."""
    while offset + 4 <= len(data):
        size, kind = _ATTRIBUTE.unpack_from(data, offset)
        yield kind & _NLA_TYPE_MASK, data[offset + 4 : offset + size]
        offset += max(4, size + -size % 4)


def _set_receive_buffer(sock: socket.socket, size: int) -> None:
    """Sets the size of a socket's receive buffer in bytes. Without root, net.core.rmem_max limits it."""
    try:
        sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, size)
    except PermissionError:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, size)


class Netlink:
    """A netlink socket in the network namespace of the thread that created it. Its methods raise OSError."""

    def __init__(self, protocol: int = ROUTE) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol)
        # Python's `settimeout` would cost an extra poll(2) for each send and receive.
        self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVTIMEO_OLD, _REPLY_TIMEOUT)
        # The sequence number of the current request. Late replies to earlier requests are skipped.
        self._sequence = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    @property
    def port_id(self) -> int:
        """The socket's netlink address, which is 0 before its first request.

        A notification carries the port id of the socket whose request has caused it.
        """
        return int(self._socket.getsockname()[0])

    def grow_send_buffer(self, size: int) -> int:
        """Tries to make room for a datagram of `size` bytes. Returns the largest size that can be sent."""
        if size > self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) - _SEND_OVERHEAD_BYTES:
            try:
                self._socket.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, size)
            except PermissionError:
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, size)
        return self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) - _SEND_OVERHEAD_BYTES

    def fileno(self) -> int:
        return self._socket.fileno()

    def start_receiving(self, buffer_bytes: int) -> None:
        """Makes the socket non-blocking for `receive_pending`. Afterwards `request` no longer works.

        Messages that do not fit in a receive buffer of `buffer_bytes` are dropped without an error.
        """
        self._socket.setblocking(False)
        self._socket.setsockopt(_SOL_NETLINK, _NETLINK_NO_ENOBUFS, 1)
        _set_receive_buffer(self._socket, buffer_bytes)

    def receive_pending(self, limit: int) -> Iterator[tuple[int, bytes]]:
        """Yields the type and the body of up to `limit` queued messages. Each must have its own datagram."""
        for _ in range(limit):
            try:
                datagram = self._socket.recv(_NOTIFICATION_BYTES)
            except BlockingIOError:
                return
            yield message_type(datagram), datagram[_HEADER.size :]

    def send(self, kind: int, body: bytes) -> None:
        """Sends a request without waiting for a reply."""
        self._socket.send(self._message(kind, 0, body))

    def request_batch(self, begin: Request, requests: Sequence[Request], end: Request) -> None:
        """Sends a batch in one datagram, and waits for its acknowledgement.

        `begin` and `end` are the messages that delimit the batch. The requests must not return data.
        """
        self._sequence += 1
        kind, flags, body = requests[-1]
        # Only the last request asks for an acknowledgement. The kernel reports a failed request even without
        # that flag, and before it acknowledges the last one.
        batch = (begin, *requests[:-1], (kind, flags | _NLM_F_ACK, body), end)
        self._socket.send(b"".join(self._message(*each) for each in batch))
        list(self._read_replies())

    def request(self, kind: int, body: bytes, flags: int = 0) -> list[bytes]:
        """Sends a request, and returns the bodies of all its replies."""
        return list(self.iter_replies(kind, body, flags))

    def iter_replies(self, kind: int, body: bytes, flags: int = 0) -> Iterator[bytes]:
        """Sends a request, and yields the bodies of its replies one by one, which suits long dumps."""
        self._sequence += 1
        self._socket.send(self._message(kind, flags | _NLM_F_ACK, body))
        yield from self._read_replies()

    def _message(self, kind: int, flags: int, body: bytes) -> bytes:
        return _HEADER.pack(_HEADER.size + len(body), kind, flags | _NLM_F_REQUEST, self._sequence, 0) + body

    def _read_replies(self) -> Iterator[bytes]:
        """Yields the replies to the current request, until its acknowledgement or the end of its dump."""
        while True:
            data = self._socket.recv(_READ_BYTES)
            offset = 0
            while offset < len(data):
                size, kind, _, sequence, _ = _HEADER.unpack_from(data, offset)
                body = data[offset + _HEADER.size : offset + size]
                offset += size + -size % 4
                if sequence != self._sequence:
                    continue
                if kind not in (_NLMSG_ERROR, _NLMSG_DONE):
                    yield body
                    continue
                # Both types begin with a negated errno. An acknowledgement is an "error" with the number 0.
                if error_number := -struct.unpack_from("=i", body)[0]:
                    raise OSError(error_number, os.strerror(error_number))
                return


@contextlib.contextmanager
def notifications(
    protocol: int,
    groups: int,
    on_notification: Callable[[bytes], None],
    bpf_filter: Sequence[Instruction] = (),
    *,
    make_socket: Callable[[int, int, int], socket.socket] = socket.socket,
) -> Iterator[Callable[[], None]]:
    """Subscribes to netlink multicast groups for the duration of a `with` block.

    `groups` is a bit mask. The running event loop calls `on_notification` with each datagram that passes
    `bpf_filter`, and with b"" after the socket has overflowed and lost notifications. To listen in another
    network namespace, pass a `make_socket` that opens the socket there.

    The context manager yields a function that delivers all queued notifications immediately.

    Raises: OSError.
    """
    loop = asyncio.get_running_loop()
    with make_socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol) as sock:
        if bpf_filter:
            attach_filter(sock, bpf_filter)
        _set_receive_buffer(sock, _NOTIFICATION_BUFFER_BYTES)
        sock.bind((0, groups))

        def deliver_queued() -> None:
            while True:
                try:
                    datagram = sock.recv(_NOTIFICATION_BYTES)
                except OSError as error:
                    if error.errno != errno.ENOBUFS:
                        return
                    datagram = b""
                on_notification(datagram)

        loop.add_reader(sock.fileno(), deliver_queued)
        try:
            yield deliver_queued
        finally:
            loop.remove_reader(sock.fileno())


def message_type(datagram: bytes) -> int:
    """Returns the type of a datagram's first message, or 0 for b""."""
    return int.from_bytes(datagram[4:6], sys.byteorder)


def sender_port_id(notification: bytes) -> int:
    """Returns the port id of the netlink socket whose request has caused a notification."""
    return int.from_bytes(notification[12:16], sys.byteorder)
