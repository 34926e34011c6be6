"""A real HAProxy that `HAProxyController` configures, with backends that say what they have received."""

import asyncio
import contextlib
import datetime
import json
import os
import re
import signal
import socket
import ssl
import subprocess
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, replace
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import Address, DesiredConfig, FrontListener, host_key
from orchestra_agent.features.ingress.haproxy.proxy import HAProxyController
from tests.waiting import until

PLAIN = routes.Front(name="nodes/80", port=80)
SECURE = routes.Front(name="nodes/443", port=443, tls=True)
EXACT, PATTERN = routes.Match.EXACT, routes.Match.PATTERN
# The key and its answer are the example of RFC 6455.
UPGRADE = [
    ("connection", "upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
]
_UPGRADED = b"HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n"


def rule(path: str = "", service: str = "", kind: int = routes.Match.PREFIX, **fields) -> routes.Rule:
    fields.setdefault("source", f"Ingress/default/{service}")
    fields.setdefault("backends", [backend(service)] if service else [])
    return routes.Rule(path=routes.Match(type=kind, value=path), **fields)


def backend(service: str, weight: int = 1, **fields) -> routes.Backend:
    return routes.Backend(namespace="default", service=service, port=80, weight=weight, **fields)


def host(name: str, *rules: routes.Rule, front: routes.Front = PLAIN, **fields) -> routes.Host:
    return routes.Host(front=front.name, name=name, rules=rules, **fields)


def pem(common_name: str, rsa_bits: int = 0, names: Iterable[str] = ()) -> bytes:
    key = rsa.generate_private_key(65537, rsa_bits) if rsa_bits else ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])
    start = datetime.datetime(2020, 1, 1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, start, start.replace(year=2120))
    builder = builder.add_extension(
        x509.SubjectAlternativeName(map(x509.DNSName, (common_name, *names))), False
    )
    form = serialization.Encoding.PEM
    return builder.sign(key, hashes.SHA256()).public_bytes(form) + key.private_bytes(
        form, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


@dataclass
class Message:
    """A request or a response."""

    line: str
    headers: list[tuple[str, str]]
    body: bytes

    def all(self, name: str) -> list[str]:
        return [value for each, value in self.headers if each == name]

    @property
    def status(self) -> int:
        return int(self.line.split()[1])

    @property
    def served_by(self) -> str | int:
        """The name of the backend, or the status of the proxy's own response."""
        return next(iter(self.all("served-by")), self.status)

    @property
    def received(self) -> "Message":
        """The request as the backend has got it."""
        assert self.all("served-by"), self
        return Message(*json.loads(self.body))

    @property
    def target(self) -> str:
        return self.line.split()[1]


async def read_message(reader: asyncio.StreamReader) -> Message:
    line, *lines = (await reader.readuntil(b"\r\n\r\n")).decode(errors="replace").split("\r\n")[:-2]
    message = Message(
        line, [(a.lower(), b.strip()) for a, _, b in (each.partition(":") for each in lines)], b""
    )
    message.body = await reader.readexactly(int(next(iter(message.all("content-length")), 0)))
    return message


class Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    async def ask(
        self, name: str, target: str = "/", headers: Iterable = (), method: str = "GET", body: bytes = b""
    ) -> Message:
        lines = [f"{method} {target} HTTP/1.1", f"Host: {name}", *(f"{a}: {b}" for a, b in headers)]
        lines += [f"Content-Length: {len(body)}"] if body else []
        self.writer.write("\r\n".join([*lines, "", ""]).encode() + body)
        return await read_message(self.reader)

    def close(self) -> None:
        self.writer.transport.abort()


class Rig:
    def __init__(self, folder: Path, stack: contextlib.AsyncExitStack) -> None:
        self.folder, self._stack = folder / ("a long name " * 10), stack
        self.log = folder / "log"
        printed = subprocess.run(["haproxy", "-v"], capture_output=True, text=True, check=True).stdout
        self.version = tuple(map(int, re.search(r"version (\d+)\.(\d+)", printed).groups()))
        self.new_agent()
        self.ports = {front.name: self.closed_port() for front in (PLAIN, SECURE)}
        listeners = {f.name: FrontListener(f, (("127.0.0.1", self.ports[f.name]),)) for f in (PLAIN, SECURE)}
        self.wanted = DesiredConfig(listeners)
        self.process: subprocess.Popen | None = None
        self.accepted = 0
        self._writers: list[asyncio.StreamWriter] = []

    def new_agent(self) -> None:
        self.proxy = HAProxyController(self.folder, ["haproxy"], self.version)

    def closed_port(self) -> int:
        """A port that HAProxy can bind, and that the kernel gives to no other socket."""
        holder = self._stack.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return holder.getsockname()[1]

    def datagram_sink(self) -> str:
        """Returns ADDRESS:PORT of a UDP socket that nobody reads."""
        sink = self._stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        sink.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{sink.getsockname()[1]}"

    async def endpoint(
        self, name: str, address: str = "127.0.0.1", tls: ssl.SSLContext | None = None, port: int = 0
    ) -> Address:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self.accepted += 1
            self._writers.append(writer)
            with contextlib.suppress(OSError, asyncio.IncompleteReadError), contextlib.closing(writer):
                while request := await read_message(reader):
                    if request.all("upgrade"):
                        writer.write(_UPGRADED)
                    if request.all("upgrade") or request.all("hang"):
                        while data := await reader.read(100):
                            writer.write(data)
                    peer = ("peer", writer.get_extra_info("peername")[0])
                    body = json.dumps([request.line, [*request.headers, peer], len(request.body)])
                    head = f"HTTP/1.1 200 OK\r\nserved-by: {name}\r\ncontent-length: {len(body)}\r\nold: 1"
                    writer.write(f"{head}\r\n\r\n{body}".encode())

        server = await asyncio.start_server(serve, address, port, ssl=tls)
        self._stack.callback(server.close)
        return address, server.sockets[0].getsockname()[1]

    async def custom_endpoint(self, service: str, handle) -> None:
        """Gives a Service one endpoint, whose connections `handle(reader, writer)` serves."""
        server = await asyncio.start_server(handle, "127.0.0.1", 0, limit=1 << 20)
        self._stack.callback(server.close)
        self.set_endpoints(service, server.sockets[0].getsockname())

    def close_later(self, connection: Connection) -> None:
        self._writers.append(connection.writer)

    async def services(self, *names: str) -> None:
        """Gives each Service one endpoint with its name, from the next `apply` on."""
        for name in names:
            self.set_endpoints(name, await self.endpoint(name))

    def set_endpoints(self, service: str, *addresses: Address) -> None:
        endpoints = {**self.wanted.endpoints, ("default", service, 80): frozenset(addresses)}
        self.wanted = replace(self.wanted, endpoints=endpoints)

    async def apply(self, *hosts: routes.Host, **fields) -> dict[str, str]:
        """Replaces all hosts if there are any, and starts HAProxy if none runs."""
        if hosts:
            fields["hosts"] = {host_key(each): each for each in hosts}
        self.wanted = replace(self.wanted, **fields)
        refused = await self.proxy.apply(self.wanted)
        if self.process is None:
            await self.start()
        return refused

    async def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.proxy.command(), stdout=log, stderr=log, process_group=0)  # noqa: ASYNC220

        async def serves() -> bool:
            assert self.process.poll() is None, self.log.read_text()
            return await self.proxy.serves()

        await until(serves)

    async def stop(self) -> None:
        if self.process is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
            self.process = None
            await until(self.proxy.serves, lambda serves: not serves)

    async def close(self) -> None:
        await self.stop()
        for writer in self._writers:
            # Python 3.11 fails to abort a TLS transport that is closed already.
            with contextlib.suppress(AttributeError):
                writer.transport.abort()
        await asyncio.sleep(0)

    def workers(self) -> set[str]:
        return set(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split())

    async def connect(self, sni: str | None = None, address: str = "127.0.0.1") -> Connection:
        context = None
        if sni is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        port = self.ports[(SECURE if context else PLAIN).name]
        connection = Connection(
            *await asyncio.open_connection(address, port, ssl=context, server_hostname=sni)
        )
        self._writers.append(connection.writer)
        return connection

    async def ask(self, *arguments, sni: str | None = None, **options) -> Message:
        with contextlib.closing(await self.connect(sni)) as connection:
            return await connection.ask(*arguments, **options)

    async def certificate(self, sni: str) -> str | None:
        """The common name of the certificate for a name, or None if the handshake fails."""
        try:
            connection = await self.connect(sni)
        except (ssl.SSLError, ConnectionError):
            return None
        found = connection.writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        connection.close()
        return x509.load_der_x509_certificate(found).subject.rfc4514_string().removeprefix("CN=")


@contextlib.asynccontextmanager
async def new_rig(folder: Path) -> AsyncIterator[Rig]:
    async with contextlib.AsyncExitStack() as stack:
        rig = Rig(folder, stack)
        stack.push_async_callback(rig.close)
        yield rig
