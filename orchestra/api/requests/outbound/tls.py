"""TLS for a master's calls to webhooks and aggregated API servers.

A server with a caBundle is verified after the handshake by the rules of Go's crypto/x509, so that Orchestra
accepts the same certificates as kube-apiserver. Without a caBundle, OpenSSL verifies it against the system's
CAs. Neither happens if the server's `skips_verification` is set, which is the `insecureSkipTLSVerify` of an
APIService.
"""

import asyncio
import ssl
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import lru_cache

from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.native.certificates import load_certificate
from orchestra.api.requests.tunnel import ByteStream, TlsTunnel
from orchestra.apiserver.extension_client import ExtensionServer, FailureCause, RemoteError
from orchestra.base.go_x509.certificate import Certificate
from orchestra.base.go_x509.constraints import Untrusted
from orchestra.base.go_x509.pem import bundle_problem, read_bundle
from orchestra.security.pki.server_verification import verify_server


class TlsClient:
    """The TLS client for one webhook or aggregated API server.

    `client_certificate` has the PEM certificate and key that Orchestra presents to that server (mutual TLS).
    """

    def __init__(self, server: ExtensionServer, client_certificate: Tls | None) -> None:
        self._client_certificate = client_certificate
        self._server = server
        # The well-formed certificates of the caBundle, which the first connection parses.
        self._trusted: Sequence[Certificate] = ()

    async def secure(self, stream: ByteStream) -> TlsTunnel:
        """Performs the handshake on a plain connection, verifies the server, and returns the TLS connection.

        Raises: RemoteError (a failed call, with its cause), ApiError, OSError.
        """
        server = self._server
        verifies_ca_bundle = bool(server.ca_bundle) and not server.skips_verification
        if verifies_ca_bundle and not self._trusted:
            self._trusted = await asyncio.to_thread(read_bundle, server.ca_bundle)
            if not self._trusted:
                why = bundle_problem(server.ca_bundle) or "no valid certificate authority data seen"
                raise RemoteError(FailureCause.CERTIFICATE, f"unable to load root certificates: {why}")
        trusts_system = not server.ca_bundle and not server.skips_verification
        context = await asyncio.to_thread(_context, trusts_system, self._client_certificate)
        try:
            secured = TlsTunnel(stream, context, server.host.removesuffix("."))
            await secured.handshake()
            if verifies_ca_bundle:
                chain = secured.certificates()
                now = datetime.now(UTC)
                await asyncio.to_thread(verify_server, chain, self._trusted, server.host, now)
        except Untrusted as error:
            raise RemoteError(
                FailureCause.CERTIFICATE, f"tls: failed to verify certificate: {error}"
            ) from None
        except ssl.SSLCertVerificationError as error:
            why = f"x509: {_go_error_text(error)} (there is no caBundle, so the system's authorities count)"
            raise RemoteError(FailureCause.CERTIFICATE, f"tls: failed to verify certificate: {why}") from None
        except ssl.SSLError as error:
            raise tls_failure(error) from None
        except ValueError as error:
            raise RemoteError(FailureCause.CERTIFICATE, f"tls: invalid server name: {error}") from None
        return secured


def tls_failure(error: ssl.SSLError) -> RemoteError:
    """Returns the error for a failure of TLS itself."""
    if error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG"):
        return RemoteError(FailureCause.CERTIFICATE, "http: server gave HTTP response to HTTPS client")
    return RemoteError(
        FailureCause.CERTIFICATE, f"tls: {(error.reason or str(error)).lower().replace('_', ' ')}"
    )


def _go_error_text(error: ssl.SSLCertVerificationError) -> str:
    # OpenSSL's codes for a chain that ends at no trusted certificate.
    is_unknown = error.verify_code in (2, 18, 19, 20, 21)
    return "certificate signed by unknown authority" if is_unknown else error.verify_message.rstrip(".")


@lru_cache(8)
def _context(trusts_system: bool, client_certificate: Tls | None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # Go accepts RSA keys of 1024 bits, and Python's default security level does not.
    context.set_ciphers("@SECLEVEL=1:ECDHE+AESGCM:ECDHE+CHACHA20:ECDHE+AES")
    context.set_alpn_protocols(["http/1.1"])
    if client_certificate is not None:
        load_certificate(context, client_certificate)
    if trusts_system:
        context.hostname_checks_common_name = False
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.load_default_certs()
    else:
        # `TlsClient.secure` verifies the server against its caBundle, unless verification is turned off.
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
