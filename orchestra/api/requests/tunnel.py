"""A master's TCP connection to a pod or a node, tunneled through the node's agent, with optional TLS inside.

A master may have no route to the pod network, so the agent connects and relays the bytes. "The server" is the
program that the agent connects to.
"""

import ssl
import sys
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Protocol

from orchestra.aio.pipes import PIPE_CHUNK_BYTES, Pipe
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.base.system.trusted_authorities import unverified_context
from orchestra.pb import streams_v1_pb2 as streams


class ByteStream(Protocol):
    """A bidirectional stream of bytes. One task may read while another writes."""

    async def read(self) -> bytes:
        """Returns the next bytes, and b"" at their end. Raises: ApiError, OSError."""
        ...

    async def write(self, data: bytes) -> None:
        """Sends bytes, and waits while the peer is slow."""
        ...


class Tunnel:
    """A `ByteStream` through an agent.

    `outputs` are the agent's serialized StreamOutput messages. `outbox` buffers the bytes to send to the
    server. `outbox.end()` half-closes the connection: the server gets EOF, and `read` keeps working.
    """

    def __init__(self, outputs: AsyncIterator[bytes], outbox: Pipe) -> None:
        self._outputs = outputs
        self.outbox = outbox
        self._has_ended = False

    async def read(self) -> bytes:
        """Returns the next bytes, and b"" once the server has closed its sending side. Raises: ApiError."""
        while not self._has_ended:
            message = await anext(self._outputs, None)
            output = streams.StreamOutput.FromString(message or b"")
            # `data_end` is the server's EOF.
            self._has_ended = message is None or output.data_end
            if output.data:
                return output.data
        return b""

    async def write(self, data: bytes) -> None:
        """Sends bytes, and waits while the server is slow."""
        self.outbox.put(data)
        await self.outbox.wait_for_room()

    async def finished(self) -> None:
        """Waits until the agent ends the stream, and discards any unread bytes. Raises: ApiError."""
        async for _ in self._outputs:
            continue


@asynccontextmanager
async def tunnel_to(
    pod_streams: PodStreams, request: streams.StreamRequest, outbox: Pipe
) -> AsyncIterator[Tunnel]:
    """Opens a tunnel to the port of the pod or node in `request`, while the block runs. Raises: ApiError."""

    async def inputs() -> AsyncIterator[bytes]:
        while data := await outbox.read():
            yield streams.StreamInput(data=data).SerializeToString()
        yield streams.StreamInput(end=True).SerializeToString()

    try:
        async with aclosing(pod_streams.open(request, inputs())) as outputs:
            # The agent's first message confirms that it has connected.
            await anext(outputs, None)
            yield Tunnel(outputs, outbox)
    finally:
        # Nothing reads the pipe any more, so this drops its buffered bytes and all later writes.
        outbox.discard()


class TlsTunnel:
    """A TLS client on top of another `ByteStream`. Call `handshake` first.

    Without a `context` it accepts any certificate. `host` is the server name for SNI and verification.
    """

    def __init__(self, tunnel: ByteStream, context: ssl.SSLContext | None = None, host: str = "") -> None:
        self._tunnel = tunnel
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = (context or unverified_context()).wrap_bio(
            self._incoming, self._outgoing, server_hostname=host or None
        )

    @property
    def is_drained(self) -> bool:
        """Whether everything that has arrived has been read."""
        return not self._incoming.pending and not self._tls.pending()

    def certificates(self) -> list[bytes]:
        """Returns the server's certificate chain, leaf first, as PEM."""
        if sys.version_info >= (3, 13):
            return [ssl.DER_cert_to_PEM_cert(each).encode() for each in self._tls.get_unverified_chain()]
        # Before Python 3.13 the method is not public.
        chain = self._tls._sslobj.get_unverified_chain()  # type: ignore[attr-defined]
        return [each.public_bytes().encode() for each in chain or ()]

    async def handshake(self) -> None:
        """Performs the TLS handshake. Raises: ApiError, OSError."""
        while True:
            try:
                return self._tls.do_handshake()
            except ssl.SSLWantReadError:
                if not await self._fetch():
                    raise ConnectionResetError("it closed the connection during TLS's handshake") from None

    async def read(self) -> bytes:
        """Returns the next bytes, and b"" at their end. Raises: ApiError, OSError."""
        while True:
            try:
                return self._tls.read(PIPE_CHUNK_BYTES)
            except ssl.SSLZeroReturnError:
                return b""
            except ssl.SSLWantReadError:
                if not await self._fetch():
                    return b""

    async def write(self, data: bytes) -> None:
        """Sends bytes, and waits while the server is slow. Raises: OSError."""
        self._tls.write(data)
        await self._tunnel.write(self._outgoing.read())

    async def _fetch(self) -> bool:
        """Sends any pending TLS records, and feeds the next received bytes to TLS. Returns False at EOF."""
        if self._outgoing.pending:
            await self._tunnel.write(self._outgoing.read())
        return bool(self._incoming.write(await self._tunnel.read()))
