"""Passes accepted client connections from a master's parent process to a child process.

A master (control plane server) can run as several processes. The parent reads the first bytes of a connection
to choose a child (`parent.py`). It then sends the file descriptor and those bytes over a Unix socket, and the
child's server continues from there (`child.py`).
"""

import asyncio
import socket
from typing import Final

from orchestra.aio.rpc.http2.server import Http2Server
from orchestra.aio.rpc.limits import MACHINE_PROTOCOL
from orchestra.aio.rpc.server import RpcServer
from orchestra.base.log import get_logger

log = get_logger("processes")

# The parent gets a connection's first bytes from a single read, and asyncio reads at most this many at once.
FIRST_BYTES_MAX: Final = 256 << 10
# How a TLS handshake and a plain HTTP/2 connection begin.
_TLS: Final = b"\x16"
_HTTP2: Final = b"PRI "
# Node agents and masters identify themselves by offering an additional ALPN protocol name, MACHINE_PROTOCOL.
# This is that name as it appears in a TLS ClientHello, with a length prefix.
_MACHINE_ALPN: Final = bytes([len(MACHINE_PROTOCOL)]) + MACHINE_PROTOCOL.encode()


def is_from_agent_or_master(first_bytes: bytes, is_secure: bool) -> bool:
    """Returns whether a connection looks like that of a node agent or a master.

    The parent sends such a connection to the child that runs the controllers. A wrong result is no security
    risk, because every process authenticates its callers. So a substring search of the ClientHello is enough.

    `is_secure` says whether the cluster uses TLS. Without TLS there is no ALPN to tell clients apart, so any
    HTTP/2 connection counts.
    """
    if first_bytes.startswith(_TLS):
        return _MACHINE_ALPN in first_bytes
    return not is_secure and first_bytes.startswith(_HTTP2)


def send(child_socket: socket.socket, transport: asyncio.BaseTransport, first_bytes: bytes) -> bool:
    """Sends a connection to a child. Returns False if that fails, as when the child is busy or has died."""
    try:
        socket.send_fds(child_socket, [first_bytes], [transport.get_extra_info("socket").fileno()])
    except OSError as error:
        log.debug("cannot hand a connection to another process", why=error)
        return False
    return True


async def receive(source: socket.socket, server: RpcServer) -> None:
    """Passes each connection that arrives on `source` to the server, until the parent closes the socket."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    # `RpcServer` wraps an HTTP/2 server, whose `adopt` serves a connection that was accepted elsewhere.
    engine = server.engine
    assert isinstance(engine, Http2Server)
    source.setblocking(False)
    while True:
        try:
            first_bytes, descriptors, _, _ = socket.recv_fds(source, FIRST_BYTES_MAX, 1)
        except BlockingIOError:
            readable.clear()
            loop.add_reader(source.fileno(), readable.set)
            try:
                await readable.wait()
            finally:
                loop.remove_reader(source.fileno())
            continue
        if not first_bytes:
            return
        # There is no descriptor if this process has too many open files. The client is disconnected then.
        for descriptor in descriptors:
            connected = socket.socket(fileno=descriptor)
            connected.set_inheritable(False)
            try:
                await engine.adopt(connected, first_bytes)
            except OSError as error:
                log.debug("a connection has closed during its handoff", why=error)
                connected.close()
