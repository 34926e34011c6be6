"""The ingress-nginx annotations and global settings for TLS: passthrough, HSTS, ciphers and versions.

`client_certificates.py` and `backend_tls.py` have the remaining annotations of this group.
"""

from typing import Final

from orchestra.features.ingress.model.annotations.declarations import (
    Declaration,
    ignored,
    no_effect,
    supported,
)
from orchestra.features.ingress.model.annotations.global_settings import GlobalSettings
from orchestra.features.ingress.model.annotations.nginx import backend_tls, client_certificates
from orchestra.features.ingress.model.annotations.nginx.backend_tls import parse_ciphers, parse_versions
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import integer_parser
from orchestra.pb import routes_v1_pb2 as routes

ANNOTATIONS: Final[dict[str, Declaration]] = {
    "ssl-passthrough": supported(
        "It needs no flag. Source ranges apply, and [any other access control]"
        "(../how-to/ingress-tls.md#pass-tls-through) refuses the Ingress."
    ),
    "ssl-ciphers": supported("It applies to TLS 1.2, and to all Ingresses of the host."),
    "ssl-prefer-server-ciphers": supported(),
    **client_certificates.ANNOTATIONS,
    **backend_tls.ANNOTATIONS,
}
_SESSION_CACHE: Final = no_effect(
    "HAProxy caches 20,000 sessions, or none while a host asks for client certificates."
)
_STREAMS: Final = no_effect(
    "It is for `tcp-services` and `udp-services`. Use a "
    "[TCPRoute or a UDPRoute](../how-to/gateways.md#tls-tcp-and-udp-routes)."
)
SETTINGS: Final[dict[str, Declaration]] = {
    "hsts": supported(
        "The default is `true` only for the class `nginx`. The header is sent for hosts that have a "
        "certificate of their own, and never for `.localhost`."
    ),
    "hsts-include-subdomains": supported(),
    "hsts-max-age": supported(),
    "hsts-preload": supported(),
    "ssl-ciphers": supported("The default is `ECDHE+AESGCM:ECDHE+CHACHA20`."),
    "ssl-ecdh-curve": supported("The curves are X25519, X448, prime256v1, secp384r1 and secp521r1."),
    "ssl-protocols": supported("Versions before TLS 1.2 are never offered."),
    "ssl-session-tickets": supported("The default is `true`. Each reload replaces the tickets' keys."),
    "ssl-reject-handshake": supported(
        "It applies to the nodes' own ports, and turns off their default certificate."
    ),
    "ssl-session-cache": _SESSION_CACHE,
    "ssl-session-cache-size": _SESSION_CACHE,
    "ssl-session-timeout": no_effect("HAProxy decides how long a session can be resumed."),
    "ssl-session-ticket-key": no_effect(
        "Each node makes its own keys. On another node, a client starts a new session."
    ),
    "ssl-buffer-size": no_effect("HAProxy chooses the size of TLS records."),
    "ssl-dh-param": no_effect("The default ciphers use elliptic curves, which need no such parameters."),
    "ssl-early-data": ignored("Early data can be replayed. Clients send their requests after the handshake."),
    "enable-ocsp": ignored("The proxy staples no OCSP responses. Clients that need one ask the CA."),
    "proxy-ssl-location-only": no_effect(
        "The `proxy-ssl-*` annotations always apply only to their own Ingress."
    ),
    "proxy-stream-timeout": _STREAMS,
    "proxy-stream-responses": _STREAMS,
    "proxy-stream-next-upstream": _STREAMS,
    "proxy-stream-next-upstream-timeout": _STREAMS,
    "proxy-stream-next-upstream-tries": _STREAMS,
}

_ONE_YEAR_S: Final = 365 * 24 * 3600
# OpenSSL's name of each curve, by its spellings in lower case.
_CURVES: Final = {
    **{name.lower(): name for name in ("X25519", "X448", "prime256v1", "secp384r1", "secp521r1")},
    "p-256": "prime256v1",
    "secp256r1": "prime256v1",
    "p-384": "secp384r1",
    "p-521": "secp521r1",
}


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    if reader.boolean("ssl-passthrough"):
        settings.is_passthrough = True
        # These two are for plain HTTP, for other server names, and for agents that cannot pass TLS through.
        settings.backend_protocol = settings.backend_protocol or "HTTPS"
        settings.force_ssl_redirect = True
    settings.host_tls.ciphers = reader.parse("ssl-ciphers", parse_ciphers, "")
    settings.host_tls.prefers_client_ciphers = not reader.boolean("ssl-prefer-server-ciphers", default=True)
    settings.hsts = _hsts(reader.global_settings, is_default=reader.ingress_class == "nginx")
    client_certificates.read(reader, settings)
    backend_tls.read(reader, settings)


def check_passthrough(reader: AnnotationReader, settings: IngressSettings) -> None:
    """Refuses TLS passthrough if it would bypass a restriction. It runs after all groups have been read."""
    if not settings.is_passthrough:
        return
    rule = settings.rule
    checks = {field.name for field, _ in rule.access.ListFields()} - {"sources", "satisfy_any"}
    is_backend_verified = settings.backend.tls.authorities or settings.backend.tls.system_authorities
    # A snippet that only changes headers restricts nothing.
    may_refuse = (
        rule.script.steps
        or rule.script.late_steps
        or any(it.script.steps or it.sources or it.locations for it in settings.host_scripts)
    )
    if checks or may_refuse or is_backend_verified:
        reader.refusals.append(
            "With ssl-passthrough the proxy sees neither requests nor certificates, so it can enforce only "
            'source ranges. Remove the other restrictions, or use backend-protocol: "HTTPS" instead'
        )
    elif rule.HasField("limits"):
        reader.warnings.append("With ssl-passthrough the proxy sees no requests, so it cannot limit them")


def _hsts(global_settings: GlobalSettings, *, is_default: bool) -> str:
    """Returns the value of the header Strict-Transport-Security, or "" to send none."""
    parts = [f"max-age={global_settings.parse('hsts-max-age', integer_parser(0, 10**12), _ONE_YEAR_S)}"]
    if global_settings.boolean("hsts-include-subdomains", default=True):
        parts.append("includeSubDomains")
    if global_settings.boolean("hsts-preload"):
        parts.append("preload")
    return "; ".join(parts) if global_settings.boolean("hsts", is_default) else ""


def read_proxy_options(global_settings: GlobalSettings, options: routes.ProxyOptions) -> None:
    """Applies the global settings for the handshakes with clients."""
    tls = routes.PortTls(
        ciphers=global_settings.parse("ssl-ciphers", parse_ciphers, ""),
        curves=global_settings.parse("ssl-ecdh-curve", _parse_curves, ""),
        versions=global_settings.parse("ssl-protocols", parse_versions, routes.TLS_1_2_AND_1_3),
        no_tickets=not global_settings.boolean("ssl-session-tickets", default=True),
        rejects_unknown_names=global_settings.boolean("ssl-reject-handshake"),
    )
    if tls.ByteSize():
        options.tls.CopyFrom(tls)


def _parse_curves(value: str) -> str:
    if value == "auto":
        return ""
    names = [name.strip().lower() for name in value.split(":")]
    if not _CURVES.keys() >= set(names):
        raise ValueError(f'"auto", or a list of {", ".join(dict.fromkeys(_CURVES.values()))}, with colons')
    return ":".join(_CURVES[name] for name in names)
