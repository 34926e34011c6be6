"""The global settings of ingress-nginx that configure the proxy's ports, for Ingresses and Gateways alike.

They say which load balancers and proxies in front of the proxy are trusted, how long clients may take, and
which headers are added and removed.
"""

import ipaddress
import re
from typing import Final

from orchestra.features.ingress.model.annotations.declarations import (
    Declaration,
    ignored,
    no_effect,
    supported,
)
from orchestra.features.ingress.model.annotations.global_settings import GlobalSettings
from orchestra.features.ingress.model.annotations.nginx.transport import HEADER_BYTES_MAX
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import (
    integer_parser,
    parse_milliseconds,
    parse_size,
    pattern_parser,
    split_list,
)
from orchestra.pb import routes_v1_pb2 as routes

_RAISES_HEADER_LIMIT: Final = supported("It raises the limit on headers, from 24 KB up to 128 KB.")
ANNOTATIONS: Final[dict[str, Declaration]] = {}
SETTINGS: Final[dict[str, Declaration]] = {
    "use-forwarded-headers": supported(
        "The headers are believed only from `proxy-real-ip-cidr`, and `X-Forwarded-Host` replaces `Host` "
        "only for the class `nginx`. See [Behind another proxy](../how-to/behind-a-proxy.md)."
    ),
    "enable-real-ip": supported(),
    "proxy-real-ip-cidr": supported("The default is the private and loopback networks, not `0.0.0.0/0`."),
    "forwarded-for-header": supported(),
    "compute-full-forwarded-for": supported("The list that an untrusted peer has sent is dropped."),
    "use-proxy-protocol": supported("Peers outside `proxy-real-ip-cidr` connect without the PROXY protocol."),
    "forwarded-for-proxy-protocol-header": no_effect("The proxy needs no internal header for the address."),
    "forwarded-host-header": ignored("`X-Original-Forwarded-Host` is always a copy of `X-Forwarded-Host`."),
    "proxy-protocol-header-timeout": no_effect("The timeouts for any other client apply."),
    "generate-request-id": supported(
        'The default is `"true"` only for the class `nginx`, and for an Ingress that uses `$req_id`.'
    ),
    "proxy-add-original-uri-header": supported(),
    "enable-underscores-in-headers": supported('The default is `"true"`.'),
    "hide-headers": supported(),
    "allow-backend-server-header": supported('The default is `"false"` only for the class `nginx`.'),
    "header-spellings": supported(
        "Only Orchestra has this setting. It lists further header names, separated by commas, that keep "
        "[this spelling](proxy.md#headers) in HTTP/1. While it is set, all routes restore "
        "spellings."
    ),
    "client-header-timeout": supported("The default is 30 s."),
    "client-body-timeout": supported(
        "The default is 10 min. It also limits how long a client may pause while it reads a response. "
        "Before HAProxy 2.8, a stalled upload ends only after `proxy-read-timeout`, or an hour later if it "
        "is buffered."
    ),
    "keep-alive": supported(),
    "upstream-keepalive-connections": supported(
        "With `0`, each request has its own connection to the backend. Other numbers have no effect."
    ),
    "large-client-header-buffers": _RAISES_HEADER_LIMIT,
    "client-header-buffer-size": _RAISES_HEADER_LIMIT,
    "http2-max-field-size": _RAISES_HEADER_LIMIT,
    "http2-max-header-size": _RAISES_HEADER_LIMIT,
    "grpc-buffer-size-kb": _RAISES_HEADER_LIMIT,
    "proxy-buffer-size-limit": supported(
        "Only Orchestra has this setting. A larger `proxy-buffer-size` of an Ingress counts as this size, "
        "which bounds [the proxy's memory](proxy.md#memory). The default is `128k`."
    ),
    "request-buffering-disk-size": supported(
        "Only Orchestra has this setting. It is the disk space that [buffered request "
        "bodies](proxy.md#request-bodies) may take on a node. The default is `2g`."
    ),
    "use-http2": supported(),
    "http2-max-concurrent-streams": supported("The default is 100, and the maximum 1024."),
    "use-gzip": supported(),
    "gzip-types": supported(),
    "gzip-min-length": supported("HAProxy before version 3.2 compresses responses of any size."),
}

# ingress-nginx trusts all addresses by default, which lets any client choose its own.
_PRIVATE_NETWORKS: Final = (
    *("10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"),
    *("::1/128", "fc00::/7"),
)
_LIST_ITEMS_MAX: Final = 500
_COMPRESSED_TYPES: Final = (
    "application/atom+xml application/javascript application/json application/rss+xml "
    "application/vnd.ms-fontobject application/x-font-ttf application/x-javascript "
    "application/x-web-app-manifest+json application/xhtml+xml application/xml font/opentype image/svg+xml "
    "image/x-icon text/css text/javascript text/plain text/x-component"
)
_HEADER_NAME: Final = re.compile(r"[-\w]{1,100}", re.ASCII)
_CONTENT_TYPE: Final = re.compile(r"\*|[-+.\w]{1,100}/[-+.\w]{1,100}", re.ASCII)


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    """Does nothing, because no setting of this group is a default for an annotation."""


def read_proxy_options(settings: GlobalSettings, options: routes.ProxyOptions) -> None:
    _read_trust(settings, options)
    _read_headers(settings, options)
    options.header_timeout_ms = settings.parse("client-header-timeout", parse_milliseconds, 0)
    options.body_timeout_ms = settings.parse("client-body-timeout", parse_milliseconds, 0)
    keep_alive_ms = settings.parse("keep-alive", parse_milliseconds, None)
    if keep_alive_ms is not None:
        options.keep_alive_ms = keep_alive_ms or -1
    idle_connections = settings.parse("upstream-keepalive-connections", integer_parser(0, 1 << 31), None)
    options.closes_connections = idle_connections == 0
    options.spool_bytes_max = settings.parse("request-buffering-disk-size", _parse_positive_size, 0)
    options.no_http2 = not settings.boolean("use-http2", default=True)
    options.http2_streams_max = settings.parse("http2-max-concurrent-streams", integer_parser(1, 1 << 20), 0)
    if settings.boolean("use-gzip"):
        types = settings.parse("gzip-types", _parse_content_types, _COMPRESSED_TYPES.split())
        options.compression.SetInParent()
        options.compression.bytes_min = settings.parse("gzip-min-length", integer_parser(0, 1 << 30), 256)
        if "*" not in types:
            # nginx always compresses HTML.
            options.compression.types.extend(dict.fromkeys(["text/html", *types]))


def _read_trust(settings: GlobalSettings, options: routes.ProxyOptions) -> None:
    options.proxy_protocol = settings.boolean("use-proxy-protocol")
    options.forwarded_headers = settings.boolean("use-forwarded-headers")
    options.full_forwarded_for = settings.boolean("compute-full-forwarded-for")
    parse_name = pattern_parser(_HEADER_NAME, "the name of a header")
    header = settings.parse("forwarded-for-header", parse_name, "X-Forwarded-For")
    # A load balancer that speaks the PROXY protocol usually passes on the headers that the client has sent.
    takes_real_ip = settings.boolean("enable-real-ip") and not options.proxy_protocol
    if options.forwarded_headers or takes_real_ip:
        options.client_address_header = header.lower()
    networks = _trusted_networks(settings)
    if options.proxy_protocol or options.client_address_header:
        options.trusted_proxies.extend(networks)


def _trusted_networks(settings: GlobalSettings) -> list[str]:
    """Returns the valid items of proxy-real-ip-cidr.

    One mistake must not revoke the trust in all proxies. Their clients would then appear with the proxy's own
    address, which an allow list for the local network may contain.
    """
    name = "proxy-real-ip-cidr"
    items = settings.text(name).replace(",", " ").split()
    if len(items) > _LIST_ITEMS_MAX:
        settings.invalid[name] = f"a list of at most {_LIST_ITEMS_MAX} networks. Further ones are not trusted"
    networks = []
    for item in items[:_LIST_ITEMS_MAX] or _PRIVATE_NETWORKS:
        try:
            networks.append(str(ipaddress.ip_network(item, strict=False)))
        except ValueError:
            settings.invalid[name] = f"a list of networks such as 10.0.0.0/8, so {item[:64]!r} is not trusted"
    return networks


def _read_headers(settings: GlobalSettings, options: routes.ProxyOptions) -> None:
    options.request_id = settings.boolean("generate-request-id")
    options.original_uri_header = settings.boolean("proxy-add-original-uri-header")
    options.no_underscores = not settings.boolean("enable-underscores-in-headers", default=True)
    options.header_spellings.extend(settings.parse("header-spellings", _parse_header_names, list[str]()))
    options.hidden_headers.extend(settings.parse("hide-headers", _parse_header_names, list[str]()))
    if not settings.boolean("allow-backend-server-header", default=True):
        options.hidden_headers.append("Server")
    names = (
        "proxy-buffer-size",
        "client-header-buffer-size",
        "http2-max-field-size",
        "http2-max-header-size",
    )
    sizes = [settings.parse(name, parse_size, 0) for name in names]
    sizes.append(settings.parse("large-client-header-buffers", _parse_buffers, 0))
    sizes.append(settings.parse("grpc-buffer-size-kb", integer_parser(0, 1 << 20), 0) * 1024)
    options.header_bytes = min(max(sizes), HEADER_BYTES_MAX)


def _parse_buffers(value: str) -> int:
    """Returns the total size of the buffers that a text such as "4 16k" describes."""
    found = re.fullmatch(r"([0-9]{1,4})\s+([0-9]{1,9}[kKmM]?)", value)
    if found is None:
        raise ValueError('a number and a size, such as "4 16k"')
    return int(found[1]) * parse_size(found[2])


def _parse_positive_size(value: str) -> int:
    size = parse_size(value)
    if not size:
        raise ValueError("a size above zero, such as 10g")
    return size


def _parse_header_names(value: str) -> list[str]:
    names = split_list(value)
    if len(names) > _LIST_ITEMS_MAX or not all(map(_HEADER_NAME.fullmatch, names)):
        raise ValueError(f"a list of at most {_LIST_ITEMS_MAX} header names, separated by commas")
    return names


def _parse_content_types(value: str) -> list[str]:
    types = value.replace(",", " ").split()
    if len(types) > _LIST_ITEMS_MAX or not all(map(_CONTENT_TYPE.fullmatch, types)):
        raise ValueError("a list of content types such as text/css, or *")
    return types
