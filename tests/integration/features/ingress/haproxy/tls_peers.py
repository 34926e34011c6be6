"""TLS clients and servers for the rig, with certificates of their own."""

import asyncio
import socket
import ssl
import tempfile

from tests.integration.features.ingress.haproxy.rig import SECURE, Connection, Message, Rig, read_message
from tests.unit.features.ingress.control.authorities import Identity


def _load(context: ssl.SSLContext, identity: Identity) -> None:
    with tempfile.NamedTemporaryFile() as file:
        file.write(identity.chain + identity.key_pem)
        file.flush()
        context.load_cert_chain(file.name)


def client(identity: Identity | None = None, version=ssl.TLSVersion.TLSv1_3) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.maximum_version = version
    if identity:
        _load(context, identity)
    return context


def server(identity: Identity, clients: Identity | None = None) -> ssl.SSLContext:
    """With `clients`, it requires a certificate of that authority."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    _load(context, identity)
    if clients:
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata=clients.certificate.decode())
    return context


async def connect(rig: Rig, sni: str, context: ssl.SSLContext, source: str = "127.0.0.1") -> Connection:
    """An empty `sni` sends no server name."""
    streams = await asyncio.open_connection(
        "127.0.0.1", rig.ports[SECURE.name], ssl=context, server_hostname=sni, local_addr=(source, 0)
    )
    return Connection(*streams)


async def ask(rig: Rig, name: str, context=None, *, sni=None, source="127.0.0.1", **request) -> Message:
    """Sends one request over TLS. If the connection fails, the status is 0."""
    connection = None
    try:
        connection = await connect(rig, name if sni is None else sni, context or client(), source)
        return await connection.ask(name, **request)
    except (OSError, asyncio.IncompleteReadError) as error:
        return Message("closed 0", [], repr(error).encode())
    finally:
        if connection:
            connection.close()


async def ask_resuming(rig: Rig, name: str, context: ssl.SSLContext, session=None):
    """Returns the response, the TLS session, and whether `session` was resumed."""

    def exchange():
        with (
            socket.create_connection(("127.0.0.1", rig.ports[SECURE.name])) as plain,
            context.wrap_socket(plain, server_hostname=name, session=session) as secure,
        ):
            secure.sendall(f"GET / HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n".encode())
            received = b"".join(iter(lambda: secure.recv(65536), b""))
            return received, secure.session, secure.session_reused

    received, new_session, is_resumed = await asyncio.to_thread(exchange)
    reader = asyncio.StreamReader()
    reader.feed_data(received)
    return await read_message(reader), new_session, is_resumed
