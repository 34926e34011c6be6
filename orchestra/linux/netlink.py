"""Sends requests to the kernel over netlink, and receives its notifications.

The library pyroute2 would add 12 MB to the agent, which sends only a dozen kinds of messages.

Source: netlink(7).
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

ROUTE: Final = 0
SOCK_DIAG: Final = 4
NETFILTER: Final = 12

DUMP: Final = 0x300
CREATE: Final = 0x600
CREATE_OR_REPLACE: Final = 0x500
NESTED: Final = 0x8000

_REQUEST = 1
_ACK = 4
_ERROR = 2
_DONE = 3
_TYPE_MASK: Final = 0x3FFF
_HEADER: Final = struct.Struct("=IHHII")
_ATTRIBUTE: Final = struct.Struct("=HH")
_READ_BYTES: Final = 1 << 16
_NOTIFICATION_BYTES: Final = 8192
# The kernel queues all notifications of an nftables transaction at once, and even a node without Services
# overflows the default buffer when it writes its tables. A full socket also drops the notifications of other
# programs' changes until it is read. The buffer takes memory only while notifications wait in it.
_NOTIFICATION_BUFFER_BYTES: Final = 16 << 20
# How long a read waits. This option takes two longs, also where a 32-bit system has longer times.
_SO_RCVTIMEO_OLD: Final = 20
_ANSWER_TIME: Final = struct.pack("@ll", 5, 0)
_SO_SNDBUFFORCE = 32
_SO_RCVBUFFORCE = 33
_OVERHEAD_BYTES = 32
_SOL_NETLINK = 270
_NO_ENOBUFS = 5

# The type of a message, its flags and its body.
Request = tuple[int, int, bytes]


def encode_attribute(kind: int, value: bytes | str | int) -> bytes:
    """Encodes one attribute. A number takes 32 bits, in the machine's byte order."""
    if isinstance(value, int):
        value = struct.pack("=I", value)
    elif isinstance(value, str):
        value = os.fsencode(value) + b"\0"
    return _ATTRIBUTE.pack(4 + len(value), kind) + value + bytes(-len(value) % 4)


def decode_attributes(data: bytes, at: int = 0) -> dict[int, bytes]:
    """Decodes the attributes that begin at the offset `at`, and returns their values by type."""
    return dict(iter_attributes(data, at))


def iter_attributes(data: bytes, at: int = 0) -> Iterator[tuple[int, bytes]]:
    """Yields the type and the value of each attribute, for lists in which types repeat."""
    while at + 4 <= len(data):
        size, kind = _ATTRIBUTE.unpack_from(data, at)
        yield kind & _TYPE_MASK, data[at + 4 : at + size]
        at += max(4, size + -size % 4)


def _set_receive_buffer(link: socket.socket, size: int) -> None:
    """Sets the size of a socket's receive buffer. Without root, net.core.rmem_max limits it."""
    try:
        link.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, size)
    except PermissionError:
        link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, size)


class Netlink:
    """A netlink socket, in the network namespace of the thread that made it. Its methods raise OSError."""

    def __init__(self, protocol: int = ROUTE) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol)
        # With `settimeout`, Python would poll before each request and each read.
        self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVTIMEO_OLD, _ANSWER_TIME)
        self._sequence = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the socket."""
        self._socket.close()

    @property
    def port_id(self) -> int:
        """The number by which notifications name this socket as their cause. It is 0 before any request."""
        return int(self._socket.getsockname()[0])

    def grow_send_buffer(self, size: int) -> int:
        """Tries to let the socket send so many bytes at once, and returns how many it can."""
        if size > self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) - _OVERHEAD_BYTES:
            try:
                self._socket.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, size)
            except PermissionError:
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, size)
        return self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) - _OVERHEAD_BYTES

    def fileno(self) -> int:
        """Returns the socket's descriptor."""
        return self._socket.fileno()

    def start_receiving(self, size: int) -> None:
        """Prepares for `receive_pending`."""
        self._socket.setblocking(False)
        self._socket.setsockopt(_SOL_NETLINK, _NO_ENOBUFS, 1)
        _set_receive_buffer(self._socket, size)

    def receive_pending(self, limit: int) -> Iterator[tuple[int, bytes]]:
        """Yields the type and the body of up to `limit` waiting datagrams of one message each."""
        for _ in range(limit):
            try:
                datagram = self._socket.recv(_NOTIFICATION_BYTES)
            except BlockingIOError:
                return
            yield message_type(datagram), datagram[_HEADER.size :]

    def send(self, kind: int, body: bytes) -> None:
        """Sends a request, and waits for no answer."""
        self._socket.send(self._message(kind, 0, body))

    def request_batch(self, begin: Request, requests: Sequence[Request], end: Request) -> None:
        """Sends requests that have no answers in one datagram, between two messages that frame them."""
        self._sequence += 1
        kind, flags, body = requests[-1]
        # The kernel reports each failure before it acknowledges the last request.
        whole = (begin, *requests[:-1], (kind, flags | _ACK, body), end)
        self._socket.send(b"".join(self._message(*each) for each in whole))
        list(self._read())

    def request(self, kind: int, body: bytes, flags: int = 0) -> list[bytes]:
        """Sends a request, and returns the bodies of all its answers."""
        return list(self.iter_replies(kind, body, flags))

    def iter_replies(self, kind: int, body: bytes, flags: int = 0) -> Iterator[bytes]:
        """Sends a request, and yields the bodies of its answers one by one, which suits long dumps."""
        self._sequence += 1
        self._socket.send(self._message(kind, flags | _ACK, body))
        yield from self._read()

    def _message(self, kind: int, flags: int, body: bytes) -> bytes:
        return _HEADER.pack(_HEADER.size + len(body), kind, flags | _REQUEST, self._sequence, 0) + body

    def _read(self) -> Iterator[bytes]:
        while True:
            data = self._socket.recv(_READ_BYTES)
            at = 0
            while at < len(data):
                size, kind, _, sequence, _ = _HEADER.unpack_from(data, at)
                body, at = data[at + _HEADER.size : at + size], at + size + -size % 4
                if sequence != self._sequence:
                    continue
                if kind not in (_ERROR, _DONE):
                    yield body
                elif number := -struct.unpack_from("=i", body)[0]:
                    raise OSError(number, os.strerror(number))
                else:
                    return


@contextlib.contextmanager
def notifications(
    protocol: int,
    groups: int,
    notified: Callable[[bytes], None],
    steps: Sequence[Instruction] = (),
    *,
    make_socket: Callable[[int, int, int], socket.socket] = socket.socket,
) -> Iterator[Callable[[], None]]:
    """Calls `notified` on the running loop with each datagram that the kernel sends to one of the groups.

    It gets b"" if some were lost. `steps` is a filter for them. The `with` statement gets a function that
    handles the waiting ones at once. It listens in the network namespace in which `make_socket` opens the
    socket. Raises: OSError.
    """
    loop = asyncio.get_running_loop()
    with make_socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol) as link:
        if steps:
            attach_filter(link, steps)
        _set_receive_buffer(link, _NOTIFICATION_BUFFER_BYTES)
        link.bind((0, groups))

        def read() -> None:
            while True:
                try:
                    datagram = link.recv(_NOTIFICATION_BYTES)
                except OSError as error:
                    if error.errno != errno.ENOBUFS:
                        return
                    datagram = b""
                notified(datagram)

        loop.add_reader(link.fileno(), read)
        try:
            yield read
        finally:
            loop.remove_reader(link.fileno())


def message_type(datagram: bytes) -> int:
    """Returns the type of a datagram's first message, or 0 for b""."""
    return int.from_bytes(datagram[4:6], sys.byteorder)


def sender_port_id(notification: bytes) -> int:
    """Returns the port of the netlink socket whose request has caused a notification."""
    return int.from_bytes(notification[12:16], sys.byteorder)
