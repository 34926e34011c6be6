"""Traefik's annotations of the Services behind an Ingress, and the ServersTransports that they name.

The result for each port is a partial rule, which the translation merges into the rules that lead there.
"""

import hashlib
from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, no_effect, supported
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings, PortSettings
from orchestra.features.ingress.model.annotations.traefik import tls_files
from orchestra.features.ingress.model.annotations.traefik.fields import Annotations, Fields, Unusable
from orchestra.features.ingress.model.annotations.traefik.names import CLASS, SERVERS_TRANSPORT
from orchestra.features.ingress.model.annotations.traefik.references import Referenced, Unresolved, resolve
from orchestra.features.ingress.model.annotations.traefik.tls_options import versions_of
from orchestra.features.ingress.model.annotations.values import (
    TOKEN_PATTERN,
    choice_parser,
    integer_parser,
    parse_boolean,
    pattern_parser,
)
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes

_COOKIE: Final = "service.sticky.cookie"
_SAME_ENDPOINTS: Final = no_effect("The proxy sends each request straight to one of the Service's endpoints.")
ANNOTATIONS: Final[dict[str, Declaration]] = {
    "service.serversscheme": supported(
        "`http`, `https` or `h2c`. For the class `traefik`, the default is `https` if the port is 443 or "
        "its name begins with `https`. Only a ServersTransport makes the proxy verify the certificate."
    ),
    "service.serverstransport": supported(
        "The certificate is verified if it has `rootCAs` or `serverName`, whose default is "
        "`SERVICE.NAMESPACE.svc`. `peerCertURI` and `spiffe` refuse the Ingress. `dialTimeout` and "
        "`responseHeaderTimeout` apply, and the other options for connections have no effect."
    ),
    "service.passhostheader": supported(
        'With `"false"`, the Host header is the Service\'s external name or cluster IP, and its port.'
    ),
    "service.middlewares": supported("All Services of an Ingress need the same value."),
    **dict.fromkeys(
        (
            _COOKIE,
            *(
                f"{_COOKIE}.{each}"
                for each in ("name", "secure", "httponly", "samesite", "maxage", "path", "domain")
            ),
        ),
        supported(),
    ),
    "service.nativelb": _SAME_ENDPOINTS,
    "service.nodeportlb": _SAME_ENDPOINTS,
}

_PROTOCOLS: Final = {"http": routes.Backend.HTTP, "https": routes.Backend.HTTPS, "h2c": routes.Backend.H2C}
_parse_scheme: Final = choice_parser(*_PROTOCOLS)
_parse_attribute: Final = pattern_parser(r"[!-:<-~]{1,1024}", "a text without spaces and semicolons")
_parse_server_name: Final = pattern_parser(r"[-.A-Za-z0-9_]{0,253}", "a DNS name")


def protocol_of(scheme: str, port: core.ServicePort) -> "routes.Backend.Protocol.ValueType":
    """Returns the protocol for a scheme, or for "" the one that Traefik guesses. Raises: ValueError."""
    if scheme:
        return _PROTOCOLS[_parse_scheme(scheme)]
    return routes.Backend.HTTPS if port.port == 443 or port.name.startswith("https") else routes.Backend.HTTP


def read(
    reader: AnnotationReader, service: core.Service, annotations: Annotations, settings: IngressSettings
) -> None:
    """Applies the annotations of one Service, except for service.middlewares."""
    for name in annotations.keys:
        if name not in ANNOTATIONS and name.startswith("service.middleware"):
            annotations.refuse(name, "is unknown, and may restrict access. Correct it, or remove it")
        elif name not in ANNOTATIONS:
            annotations.ignore(name, "It belongs on the Ingress" if name.startswith("router.") else "")
    scheme = annotations.parse("service.serversscheme", _parse_scheme, "", is_essential=True)
    rule = routes.Rule()
    tls = _read_transport(reader, annotations, rule)
    if annotations.enables(_COOKIE) and not settings.rule.balancing.HasField("affinity"):
        rule.balancing.affinity.CopyFrom(_affinity(service, annotations))
    passes_host = annotations.parse("service.passhostheader", parse_boolean, True)
    # An ExternalName Service need not list its ports. The number 0 stands for any other port.
    for port in (*service.spec.ports, core.ServicePort()):
        if port.protocol not in ("", "TCP"):
            continue
        backend = routes.Backend(tls=tls)
        if not passes_host:
            backend.filters.host = _own_host(service) + (f":{port.port}" if port.port else "")
        is_guessed = reader.ingress_class == CLASS and not port.appProtocol and not settings.backend_protocol
        protocol = protocol_of(scheme, port) if scheme or is_guessed else None
        settings.ports[service.metadata.name, port.port] = PortSettings(rule, backend, protocol)


def _own_host(service: core.Service) -> str:
    spec = service.spec
    if spec.type == "ExternalName":
        return spec.externalName.removesuffix(".")
    if spec.clusterIP in ("", "None"):
        return f"{service.metadata.name}.{service.metadata.namespace}.svc"
    return f"[{spec.clusterIP}]" if ":" in spec.clusterIP else spec.clusterIP


def _affinity(service: core.Service, annotations: Annotations) -> routes.Affinity:
    # As in Traefik, each Service has a cookie of its own by default.
    default_name = (
        "_" + hashlib.sha256(f"{service.metadata.namespace}/{service.metadata.name}".encode()).hexdigest()[:5]
    )
    same_site = annotations.parse(f"{_COOKIE}.samesite", choice_parser("None", "Lax", "Strict"), "")
    affinity = routes.Affinity(
        name=annotations.parse(
            f"{_COOKIE}.name", pattern_parser(TOKEN_PATTERN, "a cookie's name"), default_name
        ),
        path=annotations.parse(f"{_COOKIE}.path", _parse_attribute, "/"),
        domain=annotations.parse(f"{_COOKIE}.domain", _parse_attribute, ""),
        secure=annotations.parse(f"{_COOKIE}.secure", parse_boolean, False),
        http_only=annotations.parse(f"{_COOKIE}.httponly", parse_boolean, False),
        same_site=same_site,
        moves_on_failure=True,
    )
    if seconds := annotations.parse(f"{_COOKIE}.maxage", integer_parser(-(2**31), 2**31), 0):
        affinity.max_age_seconds = max(seconds, 0)
    return affinity


def _read_transport(
    reader: AnnotationReader, annotations: Annotations, rule: routes.Rule
) -> routes.BackendTls | None:
    """Puts the timeouts of the Service's ServersTransport into `rule`, and returns its TLS settings."""
    name = "service.serverstransport"
    if annotations.text(name) in ("", "default", "default@internal"):
        return None
    try:
        transport = resolve(reader, SERVERS_TRANSPORT, annotations.text(name))
    except Unresolved as why:
        annotations.refuse(name, str(why))
        return None
    assert transport is not None
    try:
        fields = transport.spec()
        fields.accept("maxIdleConnsPerHost", "cipherSuites")
        timeouts = fields.nested("forwardingTimeouts")
        timeouts.accept("idleConnTimeout", "readIdleTimeout", "pingTimeout")
        if milliseconds := timeouts.milliseconds("dialTimeout"):
            rule.transport.connect_timeout_ms = milliseconds
        if "responseHeaderTimeout" in timeouts.names():
            rule.timeout_ms = timeouts.milliseconds("responseHeaderTimeout") or -1
        tls = _backend_tls(transport, fields)
        fields.check_all_known()
    except Unusable as why:
        transport.refuse(why)
        return None
    return tls if tls.ByteSize() else None


def _backend_tls(transport: Referenced, fields: Fields) -> routes.BackendTls:
    try:
        tls = routes.BackendTls(server_name=_parse_server_name(fields.text("serverName")))
    except ValueError as expectation:
        raise fields.invalid("serverName", str(expectation)) from None
    # Even without any fields, this asks Traefik to verify the backend.
    if "spiffe" in fields.names():
        raise Unusable("Orchestra does not support the field spiffe")
    tls.versions = versions_of(fields)
    tls.no_http2 = fields.flag("disableHTTP2")
    # The proxy can present only one certificate.
    for name in fields.texts("certificatesSecrets", items_max=1):
        tls.client_certificate = tls_files.client_certificate(transport, name)
    if fields.flag("insecureSkipVerify"):
        fields.accept("rootCAs", "rootCAsSecrets")
        return tls
    for name in fields.texts("rootCAsSecrets"):
        tls.authorities += tls_files.authorities_in_secret(transport, name)
    for item in fields.nested_list("rootCAs"):
        if item.text("secret"):
            tls.authorities += tls_files.authorities_in_secret(transport, item.text("secret"))
        else:
            tls.authorities += tls_files.authorities_in_config_map(
                transport, item.text("configMap", is_required=True)
            )
    tls.system_authorities = bool(tls.server_name) and not tls.authorities
    return tls
