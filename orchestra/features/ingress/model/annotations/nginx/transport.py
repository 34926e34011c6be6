"""The ingress-nginx annotations for protocols, timeouts and buffers, and for changes to a backend's response.

Most of them have a global setting of the same name, which is their default. They fill `Transport` of
`routes_v1.proto`. Only an Ingress of the class "nginx" gets ingress-nginx's own defaults, and only where
applications rely on them: request buffering, request IDs and hidden headers, but no limits on sizes or times.
"""

import re
from collections.abc import Callable
from typing import Final, TypeVar

from orchestra.features.ingress.model.annotations.declarations import Declaration, no_effect, supported
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import (
    choice_parser,
    parse_milliseconds,
    parse_size,
    pattern_parser,
)
from orchestra.features.ingress.model.route_templates import (
    ORIGIN_VARIABLES,
    template_from_nginx,
    template_parts,
)
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.pb import routes_v1_pb2 as routes

T = TypeVar("T")

_STREAMED: Final = no_effect("The proxy streams each response, at the pace of the client.")
# The annotations that have a global setting of the same name.
SETTINGS: Final[dict[str, Declaration]] = {
    "proxy-connect-timeout": supported(
        "The default is 2 s. Times may also have a unit, as in `90s` or `5m`."
    ),
    "proxy-read-timeout": supported("The default is 10 min, and 24 h for a WebSocket."),
    "proxy-send-timeout": supported(
        "For a request with a body, the longer of this and the read timeout applies in both directions."
    ),
    "proxy-body-size": supported(
        "There is no limit by default. It does not apply to gRPC, and needs a HAProxy with Lua for a body "
        "without `Content-Length`."
    ),
    "proxy-request-buffering": supported(
        "Only [bodies without `Content-Length`](proxy.md#request-bodies) are buffered. The "
        "default is `on` for the class `nginx`, and otherwise `off`."
    ),
    "proxy-buffer-size": supported(
        "It raises the limit on headers for all routes, from 24 KB up to 128 KB, and never lowers it."
    ),
    "proxy-http-version": supported(
        "With `1.0`, each request has a connection of its own and a `Content-Length`, but says `HTTP/1.1`."
    ),
    "proxy-cookie-domain": supported("The domain cannot be a regular expression."),
    "proxy-cookie-path": supported("The path cannot be a regular expression."),
    "proxy-redirect-from": supported("It cannot be a regular expression or contain variables."),
    "proxy-redirect-to": supported("It may contain `$scheme`, `$host`, `$http_host` and `$server_port`."),
    "proxy-buffering": _STREAMED,
    "proxy-buffers-number": _STREAMED,
    "proxy-busy-buffers-size": _STREAMED,
    "proxy-max-temp-file-size": _STREAMED,
    "client-body-buffer-size": no_effect("A buffered body stays in memory up to 64 KB."),
}
ANNOTATIONS: Final[dict[str, Declaration]] = {
    "backend-protocol": supported(
        "With `HTTPS`, the backend may also choose HTTP/2, except for a request with `Upgrade`. With `FCGI`, "
        "the request that wakes a workload that is scaled to zero gets status 503."
    ),
    "secure-backends": supported("This is the former name of `backend-protocol: HTTPS`."),
    "fastcgi-index": supported(),
    "fastcgi-params-configmap": supported("A value may contain spaces and punctuation too."),
    **SETTINGS,
    "connection-proxy-header": supported("WebSockets work with either value."),
    "http2-push-preload": no_effect(
        "Browsers and nginx have dropped HTTP/2 push. Browsers act on the `Link` headers themselves."
    ),
}

# The proxy's default for how long a backend may be silent.
_DEFAULT_READ_TIMEOUT_MS: Final = 600_000
# No size that the proxy allows for headers is larger. This keeps the value within its field's 32 bits.
HEADER_BYTES_MAX: Final = 1 << 20
# The response headers that nginx does not pass on. The X-Accel headers are instructions for nginx itself.
_HIDDEN_BY_NGINX: Final = (
    *("X-Accel-Buffering", "X-Accel-Charset", "X-Accel-Expires", "X-Accel-Limit-Rate", "X-Accel-Redirect"),
    "Keep-Alive",
    "X-Pad",
)
_FAST_CGI_PARAMETERS_MAX: Final = 64
_FAST_CGI_NAME: Final = re.compile(r"[-.\w]{1,100}", re.ASCII)
# Two arguments of an nginx directive. The second may be in quotes.
_PAIR: Final = re.compile(r"""([^\s"'~$][^\s"'$]*) +(?:"([^"]*)"|'([^']*)'|([^\s"']+))""")

_parse_protocol: Final = choice_parser("HTTP", "AUTO_HTTP", "HTTPS", "GRPC", "GRPCS", "FCGI")
_parse_switch: Final = choice_parser("on", "off")
_parse_file_name: Final = pattern_parser(_FAST_CGI_NAME, "a file name, such as index.php")
_parse_redirect_prefix: Final = pattern_parser(
    r"(?!~)[!#%-~]+", "the beginning of a URL, without variables or a regular expression"
)


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    default_protocol = "HTTPS" if reader.boolean("secure-backends") else ""
    settings.backend_protocol = reader.parse("backend-protocol", _parse_protocol, default_protocol)
    transport = routes.Transport()
    settings.rule.timeout_ms = _read_timeouts(reader, transport)
    _read_buffering(reader, transport)
    _read_response_changes(reader, transport)
    # These cost CPU time for each request, so only an Ingress that is written for ingress-nginx gets them.
    if reader.ingress_class == "nginx" or reader.keys:
        transport.spells_headers = True
        transport.scheme_headers = True
    if reader.ingress_class == "nginx":
        transport.request_id = reader.global_settings.boolean("generate-request-id", default=True)
        transport.refuses_trace = True
    if settings.backend_protocol == "FCGI":
        _read_fast_cgi(reader, transport)
        settings.backend.protocol = routes.Backend.FCGI
    if transport.ByteSize():
        settings.rule.transport.MergeFrom(transport)


def _value(reader: AnnotationReader, name: str, parser: Callable[[str], T], default: T) -> T:
    """Returns an annotation, or else the global setting of the same name, or else `default`."""
    return reader.parse(name, parser, reader.global_settings.parse(name, parser, default))


def _read_timeouts(reader: AnnotationReader, transport: routes.Transport) -> int:
    """Sets the timeouts of `transport`, and returns the read timeout, which is a field of the rule."""
    read_ms = _value(reader, "proxy-read-timeout", parse_milliseconds, 0)
    send_ms = _value(reader, "proxy-send-timeout", parse_milliseconds, 0)
    transport.connect_timeout_ms = _value(reader, "proxy-connect-timeout", parse_milliseconds, 0)
    # nginx restarts the read timeout of a WebSocket after data in either direction.
    transport.tunnel_timeout_ms = read_ms
    if send_ms > (read_ms or _DEFAULT_READ_TIMEOUT_MS):
        transport.send_timeout_ms = send_ms
    return read_ms


def _read_buffering(reader: AnnotationReader, transport: routes.Transport) -> None:
    transport.body_bytes_max = _value(reader, "proxy-body-size", parse_size, 0)
    # The global setting is one of the `ProxyOptions`.
    allowed_bytes = reader.global_settings.parse("proxy-buffer-size-limit", parse_size, 0) or HEADER_BYTES_MAX
    header_bytes = reader.parse("proxy-buffer-size", parse_size, 0)
    transport.header_bytes = min(header_bytes, allowed_bytes, HEADER_BYTES_MAX)
    is_http_1_0 = _value(reader, "proxy-http-version", choice_parser("1.0", "1.1"), "") == "1.0"
    connection = reader.parse("connection-proxy-header", choice_parser("close", "keep-alive"), "")
    transport.closes_connections = connection == "close" or (is_http_1_0 and not connection)
    buffering = _value(reader, "proxy-request-buffering", _parse_switch, "")
    # HTTP/1.0 has no chunked bodies.
    if buffering == "on" or is_http_1_0:
        transport.request_buffering = routes.Transport.REQUIRED
    elif not buffering and reader.ingress_class == "nginx":
        transport.request_buffering = routes.Transport.PREFERRED


def _read_response_changes(reader: AnnotationReader, transport: routes.Transport) -> None:
    if reader.ingress_class == "nginx":
        transport.hidden_headers.extend(_HIDDEN_BY_NGINX)
        if not reader.global_settings.boolean("allow-backend-server-header"):
            transport.hidden_headers.append("Server")
    for name, field in (
        ("proxy-cookie-domain", transport.cookie_domain),
        ("proxy-cookie-path", transport.cookie_path),
    ):
        replacement = _value(reader, name, parse_replacement, None)
        if replacement is not None:
            field.CopyFrom(replacement)
    old = _value(reader, "proxy-redirect-from", _parse_redirect_prefix, "off")
    new = _value(reader, "proxy-redirect-to", _parse_origin_template, "off")
    # With "default", ingress-nginx replaces only the internal name of its upstream, which no backend sends.
    if old not in ("off", "default") and new != "off":
        transport.location.CopyFrom(routes.Replacement(old=old, replacement=new))


def parse_replacement(value: str) -> routes.Replacement | None:
    """Parses the arguments of nginx's proxy_cookie_domain or proxy_cookie_path. Returns None for "off"."""
    if value == "off":
        return None
    found = _PAIR.fullmatch(value)
    if found is None or not value.isprintable():
        raise ValueError('"off", or a text and its replacement, without a regular expression')
    return routes.Replacement(
        old=found[1], replacement=_parse_origin_template(found[2] or found[3] or found[4] or "")
    )


def _parse_origin_template(value: str) -> str:
    template = template_from_nginx(value, {})
    variables = {variable for _, variable in template_parts(template) if variable}
    if not value.isprintable() or not variables.issubset(ORIGIN_VARIABLES):
        raise ValueError("one line, with no other variables than $scheme, $host, $http_host and $server_port")
    return template


def _read_fast_cgi(reader: AnnotationReader, transport: routes.Transport) -> None:
    # A FastCGI application reads only as many bytes as CONTENT_LENGTH announces.
    transport.request_buffering = routes.Transport.REQUIRED
    fast_cgi = transport.fast_cgi
    fast_cgi.SetInParent()
    fast_cgi.index = reader.parse("fastcgi-index", _parse_file_name, "", is_essential=True)
    config_map = reader.referenced("fastcgi-params-configmap", CONFIG_MAP)
    if config_map is None:
        return
    subject = f'the ConfigMap "{config_map.metadata.name}"'
    if len(config_map.data) > _FAST_CGI_PARAMETERS_MAX:
        reader.refusals.append(
            f"There are more than {_FAST_CGI_PARAMETERS_MAX} FastCGI parameters in {subject}"
        )
        return
    for name, value in sorted(config_map.data.items()):
        try:
            if not (_FAST_CGI_NAME.fullmatch(name) and value.isprintable() and len(value) <= 256):
                raise ValueError("one line of at most 256 characters, with a name of at most 100")
            fast_cgi.parameters.add(name=name, value=reader.template(value), is_template=True)
        except ValueError as expectation:
            reader.refusals.append(f"The FastCGI parameter {name} in {subject} has to be {expectation}")
