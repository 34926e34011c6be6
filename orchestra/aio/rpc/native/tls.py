"""The TLS layer of Orchestra's own gRPC client and server, built on `ssl.MemoryBIO`.

It is used instead of asyncio's TLS support. It lets a server start TLS after it has seen a connection's first
bytes, keeps buffers small, and reports why a handshake has failed.

A failure is reported as a phrase that the caller puts after the peer's name, as in "cannot connect to HOST:
it does not speak TLS".
"""

import asyncio
import ssl
from collections.abc import Callable
from typing import Any, Final

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.native.certificates import ALPN, authority_of, cause_of
from orchestra.aio.rpc.native.http2.base_connection import ExplainedConnectionError

# The TLS record types that a connection's first byte can have. Source: RFC 8446 §5.1.
HANDSHAKE: Final = 0x16
_ALERT: Final = 0x15
_RECORD_BYTES_MAX: Final = 1 << 14
# Data passes through OpenSSL in chunks of this size, because a MemoryBIO keeps its memory once it has grown.
# _SMALL_CHUNK_BYTES applies instead with `use_small_buffers`.
_CHUNK_BYTES: Final = 1 << 16
_SMALL_CHUNK_BYTES: Final = 1 << 12
# The most that a peer may send during the handshake. OpenSSL accepts certificate chains of up to 100 KiB.
_HANDSHAKE_BYTES_MAX: Final = 1 << 17
# After the handshake, OpenSSL answers each of the peer's KeyUpdate requests by itself. This limits the total
# size of such answers, so that a peer cannot flood the connection. A well-behaved peer rarely updates keys.
_CONTROL_OUTPUT_BYTES_MAX: Final = 1 << 16


class TlsTransport(asyncio.Transport, asyncio.Protocol):
    """Adds TLS between a socket and the application's `protocol`.

    To the socket's transport, this object is the asyncio protocol. To `protocol`, it is the transport.

    `protocol.connection_made` is called after a successful handshake.

    server_name: on a client, the name or address that the server's certificate must be valid for. None on a
        server.
    on_handshake_done: called once, with "" on success, or with the reason why the handshake has failed.
    check: on a client, an extra check of the server. It receives the server's certificate and the trusted CA
        certificate at the end of its chain, both as DER, and returns a reason to reject the server, or "".
    make_http1: creates the protocol object to use instead of `protocol` if ALPN has not selected HTTP/2.
    use_small_buffers: processes data in small chunks, which takes more time but less memory.
    """

    def __init__(
        self,
        protocol: asyncio.Protocol,
        context: ssl.SSLContext,
        *,
        server_name: str | None = None,
        on_handshake_done: Callable[[str], None],
        check: Callable[[bytes, bytes], str] | None = None,
        make_http1: Callable[[], asyncio.Protocol] | None = None,
        use_small_buffers: bool = False,
    ) -> None:
        super().__init__()
        self._protocol = protocol
        self._check = check
        self._make_http1 = make_http1
        # None once the handshake has ended.
        self._on_handshake_done: Callable[[str], None] | None = on_handshake_done
        self._server_side = server_name is None
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, self._server_side, server_name)
        # The socket's transport.
        self._raw: Any = None
        # The running totals that _HANDSHAKE_BYTES_MAX and _CONTROL_OUTPUT_BYTES_MAX limit.
        self._handshake_bytes = self._control_output_bytes = 0
        # Whether `protocol.connection_made` has been called.
        self._is_connected = False
        # Whether data can flow: the handshake has succeeded, and the connection has not been closed.
        self._is_open = False
        # The reason for closing, which `connection_lost` passes to the protocol.
        self._failure: Exception | None = None
        # The most plain text in one outgoing TLS record.
        self._record_bytes = _SMALL_CHUNK_BYTES if use_small_buffers else _RECORD_BYTES_MAX
        self._chunk_bytes = _SMALL_CHUNK_BYTES if use_small_buffers else _CHUNK_BYTES

    # The socket's transport calls these.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._raw = transport
        if not self._server_side:
            self._continue_handshake()

    def data_received(self, data: bytes) -> None:
        size = self._chunk_bytes
        if len(data) <= size:
            self._receive(data)
            return
        view = memoryview(data)
        for at in range(0, len(data), size):
            self._receive(view[at : at + size])

    def connection_lost(self, error: Exception | None) -> None:
        self._is_open = False
        if self._is_connected:
            self._protocol.connection_lost(self._failure or error)
            # The protocol may refer to this transport. That reference cycle would keep OpenSSL's buffers.
            self._protocol = asyncio.Protocol()
        elif self._server_side:
            self._finish_handshake("it has ended the TLS handshake: perhaps it does not trust this server")
        elif self._handshake_bytes:
            self._finish_handshake("it has ended the TLS handshake")
        else:
            self._finish_handshake(f"{causes.NO_TLS} (it has closed the connection)")

    def pause_writing(self) -> None:
        if self._is_open:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        if self._is_open:
            self._protocol.resume_writing()

    def _receive(self, data: bytes | memoryview) -> None:
        if not self._is_open:
            if self._on_handshake_done is None:
                return
            if not self._handshake_bytes and data[0] not in (HANDSHAKE, _ALERT):
                self._refuse(causes.NO_TLS)
                return
            self._handshake_bytes += len(data)
            self._incoming.write(data)
            self._continue_handshake()
            if not self._is_open:
                return
        else:
            self._incoming.write(data)
        self._decrypt()

    def _continue_handshake(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self._flush()
            if self._handshake_bytes > _HANDSHAKE_BYTES_MAX:
                self._refuse("its TLS handshake is too long")
            return
        except ssl.SSLError as error:
            # Send the alert that tells the peer why.
            self._flush()
            self._refuse(cause_of(error, server_side=self._server_side))
            return
        # Source: RFC 9113 §3.2.
        if self._tls.selected_alpn_protocol() != ALPN:
            if self._make_http1 is None:
                self._end_tls()
                self._refuse("it does not offer HTTP/2 (ALPN h2)")
                return
            self._protocol = self._make_http1()
        if self._check is not None:
            why = self._check(self.get_extra_info("peer_certificate"), self.get_extra_info("peer_authority"))
            if why:
                self._refuse(f"{causes.UNTRUSTED} ({why})")
                return
        self._is_connected = self._is_open = True
        self._finish_handshake(why="")
        # The last handshake message may still be in `_outgoing`. It is sent together with the protocol's
        # first write, which saves a system call.
        self._protocol.connection_made(self)

    def _refuse(self, why: str) -> None:
        self._raw.close()
        self._finish_handshake(why)

    def _finish_handshake(self, why: str) -> None:
        on_handshake_done, self._on_handshake_done = self._on_handshake_done, None
        if on_handshake_done is not None:
            on_handshake_done(why)

    def _decrypt(self) -> None:
        incoming = self._incoming
        tls = self._tls
        parts: list[bytes] = []
        ended = False
        try:
            # Check for more data first, because raising SSLWantReadError takes longer than decrypting a small
            # record.
            while incoming.pending or tls.pending():
                part = tls.read(_RECORD_BYTES_MAX)
                if not part:
                    ended = True
                    break
                parts.append(part)
        except ssl.SSLWantReadError:
            # The rest of a record is still to come.
            pass
        except ssl.SSLError as error:
            self._failure = ExplainedConnectionError(cause_of(error, server_side=self._server_side))
            ended = True
        if parts:
            self._protocol.data_received(parts[0] if len(parts) == 1 else b"".join(parts))
        if ended:
            self.close()
        elif self._outgoing.pending:
            # TLS itself has produced output: it confirms a key update, or refuses a renegotiation.
            self._control_output_bytes += self._outgoing.pending
            self._flush()
            if self._control_output_bytes > _CONTROL_OUTPUT_BYTES_MAX:
                self._failure = ExplainedConnectionError("it requests too many TLS key updates")
                self.abort()

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._raw.write(self._outgoing.read())

    # The protocol calls these.

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self._is_open or not data:
            return
        write = self._tls.write
        size = self._record_bytes
        if len(data) <= size:
            write(data)
            self._flush()
            return
        view = memoryview(data)
        records = []
        # Each record is taken out of OpenSSL's buffer at once, so that the buffer stays small.
        for at in range(0, len(data), size):
            write(view[at : at + size])
            records.append(self._outgoing.read())
            if len(records) * size >= _CHUNK_BYTES or at + size >= len(data):
                self._raw.write(b"".join(records))
                records.clear()

    def close(self) -> None:
        """Closes the connection once everything is sent. It does not wait for the peer's close_notify."""
        if self._is_open:
            self._is_open = False
            self._end_tls()
        self._raw.close()

    def _end_tls(self) -> None:
        """Sends close_notify. Source: RFC 8446 §6.1."""
        try:
            self._tls.unwrap()
        except ssl.SSLError:
            # The peer's close_notify has not arrived, and is not needed.
            pass
        self._flush()

    def abort(self) -> None:
        """Disconnects at once."""
        self._is_open = False
        self._raw.abort()

    def is_closing(self) -> bool:
        """Whether nothing can be sent any more."""
        return not self._is_open or self._raw.is_closing()

    def pause_reading(self) -> None:
        self._raw.pause_reading()

    def resume_reading(self) -> None:
        self._raw.resume_reading()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Adds three keys to those of the socket's transport.

        "has_tls" is True. "peer_certificate" is the peer's certificate, and "peer_authority" is the trusted
        CA certificate at the end of its chain, both as DER.
        """
        if name == "has_tls":
            return True
        if name == "peer_authority":
            return authority_of(self._tls) or default
        if name == "peer_certificate":
            return self._tls.getpeercert(binary_form=True) or default
        return self._raw.get_extra_info(name, default)
