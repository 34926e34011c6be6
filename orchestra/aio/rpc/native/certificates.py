"""Creates `ssl.SSLContext` objects from our `Tls` settings, and explains TLS errors in plain words.

An "authority" is a CA certificate. Users see a message after the peer's address, so the "it" in a message
such as "it has no certificate" means the peer.
"""

import hashlib
import os
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from typing import Any, Final
from weakref import WeakKeyDictionary

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import Tls
from orchestra.base.errors import UsageError
from orchestra.base.system.portability import IS_LINUX

ALPN: Final = "h2"
_MFD_CLOEXEC: Final = 1
# For TLS 1.2, whose other ciphers HTTP/2 prohibits. Source: RFC 9113 §9.2.2, appendix A.
_CIPHERS: Final = "ECDHE+AESGCM:ECDHE+CHACHA20"

# Messages for OpenSSL's verification error codes. Other codes use OpenSSL's own text. Source:
# openssl/x509_vfy.h.
_VERIFICATION_ERRORS: Final[Mapping[int, str]] = {
    **dict.fromkeys((18, 19, 20, 21), f"{causes.UNTRUSTED} (unknown authority)"),
    **dict.fromkeys((62, 64), causes.WRONG_HOSTNAME),
    9: "its certificate is not valid yet",
    10: "its certificate has expired",
}
# The TLS alerts with which the peer rejects our certificate, or the lack of one. Source: RFC 8446 §6.2.
_CERTIFICATE_ALERTS: Final[Mapping[str, str]] = {
    "ALERT_BAD_CERTIFICATE": "bad certificate",
    "ALERT_CERTIFICATE_EXPIRED": "certificate expired",
    "ALERT_CERTIFICATE_REQUIRED": "certificate required",
    "ALERT_CERTIFICATE_REVOKED": "certificate revoked",
    "ALERT_CERTIFICATE_UNKNOWN": "certificate unknown",
    "ALERT_UNKNOWN_CA": "unknown authority",
    "ALERT_UNSUPPORTED_CERTIFICATE": "unsupported certificate",
}

_AUTHORITY_CACHE_MAX: Final = 4096
# When a TLS 1.2 client resumes a session, OpenSSL still has the client's certificate, but not its verified
# chain, which `authority_of` needs. So each context has an LRU cache from a certificate's SHA-256 to its CA.
_authority_caches: WeakKeyDictionary[ssl.SSLContext, dict[bytes, bytes]] = WeakKeyDictionary()


def server_context(tls: Tls) -> ssl.SSLContext:
    """Returns a context for a server. Raises: UsageError for a certificate that cannot be used."""
    context = _context(ssl.PROTOCOL_TLS_SERVER, tls)
    load_certificate(context, tls)
    if tls.authorities:
        _load_authorities(context, tls.authorities)
        context.verify_mode = ssl.CERT_REQUIRED if tls.requires_client else ssl.CERT_OPTIONAL
    # Session tickets cost time in each handshake, and none of our clients uses them.
    context.num_tickets = 0
    return context


def serve_web_clients(context: ssl.SSLContext) -> None:
    """Makes a server's context accept HTTP/1.1 and TLS 1.2 too, as kube-apiserver does."""
    context.set_alpn_protocols([ALPN, "http/1.1"])
    context.minimum_version = ssl.TLSVersion.TLSv1_2


# Cached, because callers need a context for each attempt to connect, and creating one takes milliseconds.
@lru_cache(maxsize=1024)
def client_context(tls: Tls) -> ssl.SSLContext:
    """Returns a shared context for a client. Raises: UsageError for certificates that cannot be used."""
    return new_client_context(tls)


def new_client_context(tls: Tls) -> ssl.SSLContext:
    """Works like `client_context`, but returns a new context, which the caller may change."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT, tls)
    if tls.authorities or tls.server_name:
        _load_authorities(context, tls.authorities)
    else:
        context.load_default_certs()
    # Within a cluster, never match the Common Name: a user's certificate has the user's name there, which
    # could equal `tls.server_name`.
    context.hostname_checks_common_name = not tls.server_name
    if tls.certificate or tls.key:
        load_certificate(context, tls)
    return context


def _context(protocol: int, tls: Tls) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3 if tls.server_name else ssl.TLSVersion.TLSv1_2
    context.set_ciphers(_CIPHERS)
    context.set_alpn_protocols([ALPN])
    # Source: RFC 9113 §9.2.1.
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
    # As in Go, trusting an intermediate CA is enough, without the root CA above it.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def _file_in_memory() -> int:
    """Returns the file descriptor of a new, anonymous file in memory. It works only on Linux."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("certificate")  # noqa: TID251
    # conda's Python lacks `os.memfd_create`. The import is here so that other Pythons do not pay for it.
    import ctypes

    fd: int = ctypes.CDLL(None, use_errno=True).memfd_create(b"certificate", _MFD_CLOEXEC)
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return fd


@contextmanager
def _as_file(data: bytes) -> Iterator[str]:
    """Yields the path of a file with this content. On Linux it is in memory, so that no key reaches a disk.

    Otherwise it is in a private temporary folder during the block. Orchestra's servers run only on Linux, so
    on other systems the key is a client's, which was read from a file anyway.
    """
    if IS_LINUX and os.path.isdir("/proc/self/fd"):
        with open(_file_in_memory(), "wb", buffering=0) as file:
            file.write(data)
            yield f"/proc/self/fd/{file.fileno()}"
        return
    import tempfile

    with tempfile.TemporaryDirectory(prefix="orchestra-") as folder:
        path = os.path.join(folder, "client.pem")
        with open(path, "wb", buffering=0) as file:
            file.write(data)
        yield path


def load_certificate(context: ssl.SSLContext, tls: Tls) -> None:
    """Loads the certificate and key of `tls` into a context. Raises: UsageError."""
    # The standard library can load them only from a file.
    with _as_file(tls.certificate + b"\n" + tls.key) as path:
        try:
            # With the default `password=None`, OpenSSL would prompt on the terminal for an encrypted key.
            context.load_cert_chain(path, password="")
        except ssl.SSLError as error:
            raise UsageError(
                "the TLS certificate cannot be used: it and its own key have to be PEM, the key without a "
                f"password ({error.reason or error})"
            ) from None


def _load_authorities(context: ssl.SSLContext, authorities: bytes) -> None:
    try:
        context.load_verify_locations(cadata=authorities.decode("ascii", "ignore"))
    except (ssl.SSLError, ValueError, TypeError) as error:
        raise UsageError(
            f"the certificates of the TLS authorities have to be PEM "
            f"({getattr(error, 'reason', '') or error})"
        ) from None


def authority_of(connection: ssl.SSLObject) -> bytes | None:
    """Returns the trusted CA certificate at the end of the peer's chain as DER, or else None."""
    if connection.version() != "TLSv1.2":
        return _end_of_chain(connection)
    certificate = connection.getpeercert(binary_form=True)
    if not certificate:
        return _end_of_chain(connection)
    cache = _authority_caches.setdefault(connection.context, {})
    key = hashlib.sha256(certificate).digest()
    cached_authority = cache.pop(key, None)
    if authority := _end_of_chain(connection) or cached_authority:
        cache[key] = authority
        if len(cache) > _AUTHORITY_CACHE_MAX:
            del cache[next(iter(cache))]
    return authority


def _end_of_chain(connection: Any) -> bytes | None:
    if hasattr(connection, "get_verified_chain"):
        return next(reversed(connection.get_verified_chain()), None)
    # Before Python 3.13 the method is not public.
    chain = connection._sslobj.get_verified_chain()
    return ssl.PEM_cert_to_DER_cert(chain[-1].public_bytes()) if chain else None


def cause_of(error: ssl.SSLError, *, server_side: bool) -> str:
    """Returns a message that explains why TLS with the peer has failed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return _VERIFICATION_ERRORS.get(error.verify_code) or f"{causes.UNTRUSTED} ({error.verify_message})"
    name = (error.reason or "").upper()
    for alert, reason in _CERTIFICATE_ALERTS.items():
        if alert in name:
            what = causes.SERVER_NOT_TRUSTED if server_side else causes.CLIENT_CERTIFICATE_REFUSED
            return f"{what} ({reason})"
    if "DID_NOT_RETURN_A_CERTIFICATE" in name:
        return "it has no certificate"
    if not server_side and ("WRONG_VERSION_NUMBER" in name or "RECORD_LAYER_FAILURE" in name):
        return causes.NO_TLS
    if "PROTOCOL_VERSION" in name or "UNSUPPORTED_PROTOCOL" in name:
        return "it speaks no version of TLS that this end accepts"
    return f"TLS has failed: {name.replace('_', ' ').lower() or error}"
