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

from orchestra_agent.kernel import netns
from orchestra_agent.kernel.socket_filter import Step, attach_filter

ROUTE: Final = 0
SOCK_DIAG: Final = 4
NETFILTER: Final = 12

DUMP: Final = 0x300
CREATE: Final = 0x600
CREATE_OR_REPLACE: Final = 0x500
NESTED: Final = 0x8000

_REQUEST, _ACK = 1, 4
_ERROR, _DONE = 2, 3
_TYPE_MASK: Final = 0x3FFF
_HEADER: Final = struct.Struct("=IHHII")
_ATTRIBUTE: Final = struct.Struct("=HH")
_READ_BYTES: Final = 1 << 16
_NOTIFICATION_BYTES: Final = 8192
_ANSWER_S: Final = 5.0


def attribute(kind: int, value: bytes | str | int) -> bytes:
    """Encodes one attribute. A number takes 32 bits, in the machine's byte order."""
    if isinstance(value, int):
        value = struct.pack("=I", value)
    elif isinstance(value, str):
        value = os.fsencode(value) + b"\0"
    return _ATTRIBUTE.pack(4 + len(value), kind) + value + bytes(-len(value) % 4)


def attributes(data: bytes, at: int = 0) -> dict[int, bytes]:
    """Decodes the attributes that begin at the offset `at`, and returns their values by type."""
    found = {}
    while at + 4 <= len(data):
        size, kind = _ATTRIBUTE.unpack_from(data, at)
        found[kind & _TYPE_MASK] = data[at + 4 : at + size]
        at += max(4, size + -size % 4)
    return found


class Netlink:
    """A netlink socket, in the network namespace of the thread that made it. Its methods raise OSError."""

    def __init__(self, protocol: int = ROUTE) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol)
        self._socket.settimeout(_ANSWER_S)
        self._sequence = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def ask(self, kind: int, body: bytes, flags: int = 0) -> list[bytes]:
        """Sends a request, and returns the bodies of all its answers."""
        return list(self.answers(kind, body, flags))

    def answers(self, kind: int, body: bytes, flags: int = 0) -> Iterator[bytes]:
        """Sends a request, and yields the bodies of its answers one by one, which suits long dumps."""
        self._sequence += 1
        size = _HEADER.size + len(body)
        self._socket.send(_HEADER.pack(size, kind, flags | _REQUEST | _ACK, self._sequence, 0) + body)
        while True:
            data, at = self._socket.recv(_READ_BYTES), 0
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
    steps: Sequence[Step] = (),
    *,
    of_pods: bool = False,
) -> Iterator[Callable[[], None]]:
    """Calls `notified` on the running loop with each datagram that the kernel sends to one of the groups.

    It gets b"" if some were lost. `steps` is a filter for them. The `with` statement gets a function that
    handles the waiting ones at once. `of_pods` listens in the namespace of the pod network. Raises: OSError.
    """
    loop = asyncio.get_running_loop()
    make = netns.of_node(socket.socket) if of_pods else socket.socket
    with make(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol) as link:
        if steps:
            attach_filter(link, steps)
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


def kind_of(datagram: bytes) -> int:
    """Returns the type of a datagram's first message, or 0 for b""."""
    return int.from_bytes(datagram[4:6], sys.byteorder)
