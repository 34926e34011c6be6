"""The local socket: an abstract Unix socket through which a master knows the callers on its own machine.

A TCP connection says nothing about its caller, because any forwarder may have opened it. So each of a
master's ports has a local socket too, and *offers* it in its first HTTP/2 SETTINGS frame. A client without
credentials that can reach the offered socket drops the TCP connection, and calls there.

- Only processes in the master's network namespace reach an abstract socket.
- Its name has a random part that is new at each start, so nobody can take it first. A client asks again for
  each connection, because anybody can take the name of a master that has stopped.
- Its name also has the port that the client has dialed. So a program at another port, be it a forwarder or
  another cluster, cannot lead a client to this master.
"""

import os
import socket
import zlib
from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.aio.http2 import frames
from orchestra.base.system.local_sockets import is_local, peer_credentials
from orchestra.base.system.portability import IS_LINUX

_PREFIX: Final = "orchestra-master/"


class Offer(NamedTuple):
    """What a port tells its clients about its local socket. None of it is secret."""

    id: int
    # The master's Unix user.
    uid: int
    # False in an open cluster, which serves a caller without credentials at its TCP port too.
    is_required: bool

    def settings(self) -> dict[int, int]:
        return dict(zip(frames.LOCAL_SOCKET, map(int, self), strict=True))

    def name_for_port(self, port: int) -> str:
        """Returns the socket's name for a client that has dialed this port at an address of this machine."""
        return f"\0{_PREFIX}{self.id:08x}/{port}"

    def name_for_address(self, address: str) -> str:
        """Returns the name for the master's advertised HOST:PORT, which may be that of a NAT router."""
        # A host name may be longer than a socket's name can be.
        return f"\0{_PREFIX}{self.id:08x}/at-{zlib.crc32(address.encode()):08x}"


def offer_in(settings: Mapping[int, int]) -> Offer | None:
    """Returns the offer in a server's settings, if they have one and this system can use it."""
    if not IS_LINUX or any(each not in settings for each in frames.LOCAL_SOCKET):
        return None
    id_, uid, is_required = (settings[each] for each in frames.LOCAL_SOCKET)
    return Offer(id_, uid, bool(is_required))


def connect_offered(offer: Offer, dialed: socket.socket, address: str) -> socket.socket | None:
    """Returns a non-blocking connection to the offered socket, or None if that is not on this machine.

    `dialed` is the connection to `address` on which the offer has arrived. Raises: OSError.
    """
    names = [offer.name_for_address(address)]
    if is_local(dialed):
        names.insert(
            0, offer.name_for_port(0 if dialed.family == socket.AF_UNIX else dialed.getpeername()[1])
        )
    for name in names:
        local = socket.socket(socket.AF_UNIX)
        try:
            local.setblocking(False)
            local.connect(name)
            # A forwarder may have brought the offer from another machine, and anybody may take its name here.
            # In a user namespace, the master knows its user by another number than the client does.
            if peer_credentials(local).uid in (offer.uid, os.geteuid()):
                return local
        except (ConnectionRefusedError, PermissionError):
            pass
        except BaseException:
            local.close()
            raise
        local.close()
    return None


def has_local_master() -> bool:
    """Whether a master has a local socket in this network namespace, or may have one."""
    try:
        with open("/proc/thread-self/net/unix", "rb") as sockets:
            return f" @{_PREFIX}".encode() in sockets.read()
    except OSError:
        return IS_LINUX
