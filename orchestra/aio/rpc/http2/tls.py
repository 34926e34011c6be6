"""TLS between a socket's transport and a protocol, by the standard library and in memory."""

import asyncio
import ssl
from collections.abc import Callable
from typing import Any, Final

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.http2.certificates import ALPN, authority_of, cause_of
from orchestra.aio.rpc.http2.link import Refusal

# The first byte of a TLS record. Source: RFC 8446 §5.1.
HANDSHAKE: Final = 0x16
_ALERT: Final = 0x15
_RECORD_BYTES_MAX: Final = 1 << 14
# For each connection OpenSSL keeps buffers as large as the most that was ever in them.
_PART_BYTES: Final = 1 << 16
_THRIFTY_BYTES: Final = 1 << 12
# A hello, or a chain of certificates, of which OpenSSL accepts 100 KiB.
_HANDSHAKE_BYTES_MAX: Final = 1 << 17
# Answers to a peer that asks for new keys, in a connection's life. A key lasts for 2^24 records.
_UNASKED_BYTES_MAX: Final = 1 << 16


class TlsTransport(asyncio.Transport, asyncio.Protocol):
    """The socket's protocol, and the transport of a protocol, which is connected after the handshake.

    server_name: the name or address that the server's certificate has to be for; None: this is the server.
    settled: called once, when the handshake has ended: with "", or with why it has failed.
    check: see Tls. http1: makes the protocol for a client that does not ask for HTTP/2.
    is_thrifty: it works in small parts, which takes more time and leaves smaller buffers.
    """

    def __init__(
        self,
        protocol: asyncio.Protocol,
        context: ssl.SSLContext,
        *,
        server_name: str | None = None,
        settled: Callable[[str], None],
        check: Callable[[bytes, bytes], str] | None = None,
        http1: Callable[[], asyncio.Protocol] | None = None,
        is_thrifty: bool = False,
    ) -> None:
        super().__init__()
        self._protocol = protocol
        self._check = check
        self._http1 = http1
        self._settled: Callable[[str], None] | None = settled
        self._server_side = server_name is None
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, self._server_side, server_name)
        self._raw: Any = None
        self._handshake_bytes = self._unasked_bytes = 0
        # The protocol is connected; it and the other end can send.
        self._is_connected = self._is_open = False
        self._failure: Exception | None = None
        self._record_bytes = _THRIFTY_BYTES if is_thrifty else _RECORD_BYTES_MAX
        self._part_bytes = _THRIFTY_BYTES if is_thrifty else _PART_BYTES

    # The socket's transport calls these.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._raw = transport
        if not self._server_side:
            self._shake_hands()

    def data_received(self, data: bytes) -> None:
        size = self._part_bytes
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
        elif self._server_side:
            self._settle("it has ended the TLS handshake: perhaps it does not trust this server")
        elif self._handshake_bytes:
            self._settle("it has ended the TLS handshake")
        else:
            self._settle(f"{causes.NO_TLS} (it has closed the connection)")

    def pause_writing(self) -> None:
        if self._is_open:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        if self._is_open:
            self._protocol.resume_writing()

    def _receive(self, data: bytes | memoryview) -> None:
        if not self._is_open:
            if self._settled is None:
                return
            if not self._handshake_bytes and data[0] not in (HANDSHAKE, _ALERT):
                self._refuse(causes.NO_TLS)
                return
            self._handshake_bytes += len(data)
            self._incoming.write(data)
            self._shake_hands()
            if not self._is_open:
                return
        else:
            self._incoming.write(data)
        self._decrypt()

    def _shake_hands(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self._flush()
            if self._handshake_bytes > _HANDSHAKE_BYTES_MAX:
                self._refuse("its TLS handshake is too long")
            return
        except ssl.SSLError as error:
            # The alert tells the other end why.
            self._flush()
            self._refuse(cause_of(error, server_side=self._server_side))
            return
        # Source: RFC 9113 §3.2.
        if self._tls.selected_alpn_protocol() != ALPN:
            if self._http1 is None:
                self._end_tls()
                self._refuse("it does not offer HTTP/2 (ALPN h2)")
                return
            self._protocol = self._http1()
        if self._check is not None:
            why = self._check(self.get_extra_info("peer_certificate"), self.get_extra_info("peer_authority"))
            if why:
                self._refuse(f"{causes.UNTRUSTED} ({why})")
                return
        self._is_connected = self._is_open = True
        self._settle("")
        # What it sends leaves with the end of the handshake.
        self._protocol.connection_made(self)

    def _refuse(self, why: str) -> None:
        self._raw.close()
        self._settle(why)

    def _settle(self, why: str) -> None:
        settled, self._settled = self._settled, None
        if settled is not None:
            settled(why)

    def _decrypt(self) -> None:
        """Passes on what has arrived."""
        incoming = self._incoming
        tls = self._tls
        parts: list[bytes] = []
        ended = False
        try:
            # Asks first whether there is more: an exception takes longer than a small record.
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
            self._failure = Refusal(cause_of(error, server_side=self._server_side))
            ended = True
        if parts:
            self._protocol.data_received(parts[0] if len(parts) == 1 else b"".join(parts))
        if ended:
            self.close()
        elif self._outgoing.pending:
            # Nobody but TLS itself has something to say: it confirms new keys, or refuses another handshake.
            self._unasked_bytes += self._outgoing.pending
            self._flush()
            if self._unasked_bytes > _UNASKED_BYTES_MAX:
                self._failure = Refusal("it renews its TLS keys without end")
                self.abort()

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._raw.write(self._outgoing.read())

    # The protocol calls these.

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypts and sends."""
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
        # Each record leaves OpenSSL's buffer at once, which so stays small.
        for at in range(0, len(data), size):
            write(view[at : at + size])
            records.append(self._outgoing.read())
            if len(records) * size >= _PART_BYTES or at + size >= len(data):
                self._raw.write(b"".join(records))
                records.clear()

    def close(self) -> None:
        """Disconnects once everything is sent. It does not wait for the other end's close_notify."""
        if self._is_open:
            self._is_open = False
            self._end_tls()
        self._raw.close()

    def _end_tls(self) -> None:
        """Sends close_notify. Source: RFC 8446 §6.1."""
        try:
            self._tls.unwrap()
        except ssl.SSLError:
            # The other end's own has not arrived, and need not.
            pass
        self._flush()

    def abort(self) -> None:
        """Disconnects at once."""
        self._is_open = False
        self._raw.abort()

    def is_closing(self) -> bool:
        """Whether nothing can be sent any more."""
        return not self._is_open

    def pause_reading(self) -> None:
        """Receives nothing until resume_reading()."""
        self._raw.pause_reading()

    def resume_reading(self) -> None:
        """Receives again."""
        self._raw.resume_reading()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """What the socket knows, "has_tls", and as DER "peer_certificate" and "peer_authority"."""
        if name == "has_tls":
            return True
        if name == "peer_authority":
            return authority_of(self._tls) or default
        if name == "peer_certificate":
            return self._tls.getpeercert(binary_form=True) or default
        return self._raw.get_extra_info(name, default)
