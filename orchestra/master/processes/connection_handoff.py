"""Hands accepted connections from a master's first process to another one, with their first bytes."""

import asyncio
import socket
from typing import Final

from orchestra.aio.rpc.http2.server import Http2Server
from orchestra.aio.rpc.limits import MACHINE_PROTOCOL
from orchestra.aio.rpc.server import RpcServer
from orchestra.base.log import get_logger

log = get_logger("processes")

# The most that one read of a socket returns.
FIRST_BYTES_MAX: Final = 256 << 10
_TLS: Final = b"\x16"
_HTTP2: Final = b"PRI "
_MACHINE: Final = bytes([len(MACHINE_PROTOCOL)]) + MACHINE_PROTOCOL.encode()


def is_of_machine(first: bytes, is_secure: bool) -> bool:
    """Whether a connection begins as that of an agent or a master. In an open cluster all of gRPC's do.

    That only chooses a process, and each of them checks every caller. So it need not parse the TLS hello.
    """
    if first.startswith(_TLS):
        return _MACHINE in first
    return not is_secure and first.startswith(_HTTP2)


def send(to: socket.socket, transport: asyncio.BaseTransport, first: bytes) -> bool:
    """Sends a connection, and returns whether that has worked. The other process may be busy or gone."""
    try:
        socket.send_fds(to, [first], [transport.get_extra_info("socket").fileno()])
    except OSError as error:
        log.debug("cannot hand a connection to another process", why=error)
        return False
    return True


async def receive(source: socket.socket, server: RpcServer) -> None:
    """Has the server take each connection that arrives, until the first process closes the socket."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    engine = server.engine
    assert isinstance(engine, Http2Server)
    source.setblocking(False)
    while True:
        try:
            first, descriptors, _, _ = socket.recv_fds(source, FIRST_BYTES_MAX, 1)
        except BlockingIOError:
            readable.clear()
            loop.add_reader(source.fileno(), readable.set)
            try:
                await readable.wait()
            finally:
                loop.remove_reader(source.fileno())
            continue
        if not first:
            return
        # There is no descriptor if this process has too many open files. The client is disconnected then.
        for descriptor in descriptors:
            connected = socket.socket(fileno=descriptor)
            connected.set_inheritable(False)
            try:
                await engine.adopt(connected, first)
            except OSError as error:
                log.debug("a connection has ended on its way", why=error)
                connected.close()
