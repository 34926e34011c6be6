"""The ingress-nginx annotations proxy-ssl-*, for TLS to backends."""

from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, supported
from orchestra.features.ingress.model.annotations.nginx.authorities import (
    fits_copies,
    parse_depth,
    read_authorities,
    why_unusable,
)
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import parse_boolean, pattern_parser
from orchestra.features.ingress.model.pem_bundles import certificates_in, private_key_in
from orchestra.objects.kinds import SECRET
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes

ANNOTATIONS: Final[dict[str, Declaration]] = {
    "proxy-ssl-secret": supported(
        "`ca.crt` and `ca.crl` verify the backend, and the proxy presents `tls.crt` and `tls.key`. The other "
        "`proxy-ssl-*` annotations work without it too."
    ),
    "proxy-ssl-verify": supported("Without `proxy-ssl-secret`, the node's CA bundle is trusted."),
    "proxy-ssl-verify-depth": supported(
        "It applies to the root CAs in `ca.crt` that have no subjectAltName. Without it, a chain may have "
        "any number of intermediate certificates."
    ),
    "proxy-ssl-name": supported(
        "A DNS name or `$host`. The default is `SERVICE.NAMESPACE.svc` for a backend that is verified, and "
        "otherwise the request's host."
    ),
    "proxy-ssl-server-name": supported("The default is `on`."),
    "proxy-ssl-protocols": supported("The default is `TLSv1.2 TLSv1.3`. Older versions are never used."),
    "proxy-ssl-ciphers": supported(),
}

parse_ciphers = pattern_parser(r"[-+!:.A-Za-z0-9_]+", "a list of OpenSSL's ciphers, separated by colons")
_HOST_VARIABLES: Final = ("$host", "$http_host", "$best_http_host", "$ssl_server_name")
_parse_name = pattern_parser(
    r"[-.A-Za-z0-9_]{1,253}|" + "|".join(f"\\{each}" for each in _HOST_VARIABLES), "a DNS name or $host"
)


def parse_versions(value: str) -> "routes.TlsVersions.ValueType":
    """Parses a list of TLS versions, and ignores those before 1.2."""
    words = set(value.replace(",", " ").split())
    modern = words & {"TLSv1.2", "TLSv1.3"}
    if not modern or words - modern - {"SSLv2", "SSLv3", "TLSv1", "TLSv1.1"}:
        raise ValueError('"TLSv1.2", "TLSv1.3" or both')
    if len(modern) == 2:
        return routes.TLS_1_2_AND_1_3
    return routes.ONLY_TLS_1_2 if "TLSv1.2" in modern else routes.ONLY_TLS_1_3


def _parse_switch(value: str) -> bool:
    try:
        return parse_boolean({"on": "true", "off": "false", "none": "false"}.get(value.lower(), value))
    except ValueError:
        raise ValueError('"on" or "off"') from None


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    is_verified = reader.parse("proxy-ssl-verify", _parse_switch, False, is_essential=True)
    name = reader.parse("proxy-ssl-name", _parse_name, "", is_essential=is_verified)
    tls = routes.BackendTls(
        system_authorities=is_verified and not reader.text("proxy-ssl-secret"),
        server_name="" if name in _HOST_VARIABLES else name,
        uses_request_host=name in _HOST_VARIABLES,
        omits_server_name=not reader.parse("proxy-ssl-server-name", _parse_switch, True),
        ciphers=reader.parse("proxy-ssl-ciphers", parse_ciphers, ""),
        versions=reader.parse("proxy-ssl-protocols", parse_versions, routes.TLS_1_2_AND_1_3),
    )
    depth = reader.parse("proxy-ssl-verify-depth", parse_depth, None, is_essential=is_verified)
    secret = reader.referenced("proxy-ssl-secret", SECRET, is_essential=is_verified)
    if secret is not None:
        tls.client_certificate = _client_certificate(reader, secret)
        if is_verified:
            tls.authorities, tls.revocation_lists = read_authorities(
                reader, "proxy-ssl-secret", secret, depth, of_servers=True
            )
    paths = sum(1 + len(rule.ingressRuleValue.http.paths) for rule in reader.ingress.spec.rules)
    if secret is not None and not fits_copies(reader, "proxy-ssl-secret", tls.ByteSize(), paths):
        return
    if tls.ByteSize():
        settings.backend.tls.CopyFrom(tls)


def _client_certificate(reader: AnnotationReader, secret: core.Secret) -> bytes:
    """Returns the chain and the key that the proxy presents, or nothing if the Secret has no usable pair."""
    if not (secret.data.get("tls.crt") or secret.data.get("tls.key")):
        return b""
    file = "tls.crt"
    try:
        chain = certificates_in(secret.data.get(file, b""))
        file = "tls.key"
        return chain + private_key_in(secret.data.get(file, b""))
    except ValueError as error:
        why = f"{file} {error}. The proxy presents no certificate to the backend"
        reader.warnings.append(why_unusable(reader, "proxy-ssl-secret", why))
        return b""
