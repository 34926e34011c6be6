"""Traefik's middlewares for limits, compression, buffering, retries and error pages."""

import re
from typing import Final

from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.traefik.access import finds_same_client
from orchestra.features.ingress.model.annotations.traefik.chain import Chain
from orchestra.features.ingress.model.annotations.traefik.fields import Fields, Unusable
from orchestra.features.ingress.model.annotations.traefik.references import Referenced, allows_cross_namespace
from orchestra.features.ingress.model.annotations.traefik.services import protocol_of
from orchestra.features.ingress.model.route_templates import literal_template
from orchestra.objects.kinds import SERVICE
from orchestra.pb import routes_v1_pb2 as routes

# The limits of the proxy. See `routes_v1.proto`.
_LIMITS_MAX: Final = 3
_BURST_MAX: Final = 500_000
_RETRIES_MAX: Final = 10
_RETRY_STATUSES: Final = frozenset((401, 403, 404, 408, 425, 500, 501, 502, 503, 504))
# HAProxy takes only a list of the types to compress. Server-sent events are left out, so that they stream.
_COMPRESSED_TYPES: Final = (
    *("text/html", "text/css", "text/plain", "text/javascript", "text/xml", "text/csv", "text/markdown"),
    *("text/calendar", "application/javascript", "application/x-javascript", "application/json"),
    *("application/ld+json", "application/manifest+json", "application/problem+json", "application/xml"),
    *("application/xhtml+xml", "application/rss+xml", "application/atom+xml", "application/wasm"),
    *("application/yaml", "image/svg+xml", "image/x-icon", "font/ttf", "font/otf"),
)
# The template for the placeholder {url} in the query of an error page.
_ESCAPED_URL: Final = "${scheme}%3A%2F%2F${http_host}${escaped_request_uri}"


def rate_limit(chain: Chain, fields: Fields, middleware: Referenced) -> None:
    """Applies the middleware rateLimit. Raises: Unusable."""
    if fields.is_set("redis"):
        middleware.ignore(fields.path_of("redis"), "Each node counts on its own")
    limit = routes.RequestLimit(
        requests=fields.integer("average"),
        period_ms=fields.milliseconds("period") or 1000,
        burst=min(max(fields.integer("burst"), 1), _BURST_MAX),
    )
    if limit.requests:
        _add_limit(chain, limit, fields.nested("sourceCriterion"), middleware, default_key="")
    else:
        fields.accept("sourceCriterion")


def in_flight_requests(chain: Chain, fields: Fields, middleware: Referenced) -> None:
    """Applies the middleware inFlightReq. Raises: Unusable."""
    limit = routes.RequestLimit(concurrent_requests=fields.integer("amount", lowest=1))
    _add_limit(chain, limit, fields.nested("sourceCriterion"), middleware, default_key="${host}")


def _add_limit(
    chain: Chain, limit: routes.RequestLimit, criterion: Fields, middleware: Referenced, default_key: str
) -> None:
    limit.key = _client_key(chain, criterion, middleware, default_key)
    limit.follows_access = chain.rule.HasField("access") and not chain.check_follows
    # Between two checks, the limit runs before both. That is harmless only if the requests that the first
    # check refuses take nothing from other clients.
    counts_refused_for_others = chain.authentication_precedes or bool(limit.key and limit.requests)
    if chain.check_precedes and chain.check_follows and counts_refused_for_others:
        raise Unusable("it stands between two middlewares that restrict access. Put it before or after both")
    if len(chain.rule.limits.requests) >= _LIMITS_MAX:
        raise Unusable(f"an Ingress may have at most {_LIMITS_MAX} limits on requests")
    metadata = chain.reader.ingress.metadata
    limit.name = f"Ingress/{metadata.namespace}/{metadata.name}/{chain.position}"
    chain.rule.limits.requests.append(limit)


def _client_key(chain: Chain, criterion: Fields, middleware: Referenced, default: str) -> str:
    """Returns the template whose value identifies a client, or "" for the client's address."""
    header = criterion.text("requestHeaderName")
    is_by_host = criterion.flag("requestHost")
    is_by_address = "ipStrategy" in criterion.names()
    if sum((bool(header), is_by_host, is_by_address)) > 1:
        raise Unusable(
            "its sourceCriterion may have only one of ipStrategy, requestHeaderName and requestHost"
        )
    if is_by_address:
        if not finds_same_client(chain, criterion.nested("ipStrategy")):
            why = "The proxy takes the client's address from the proxies in the setting proxy-real-ip-cidr"
            middleware.ignore(criterion.path_of("ipStrategy"), why)
        return ""
    if not header:
        return "${host}" if is_by_host else default
    if not re.fullmatch(r"[-0-9A-Za-z]{1,100}", header):
        raise criterion.invalid("requestHeaderName", "a name of letters, digits and dashes")
    if chain.changes_header(header):
        raise Unusable(
            f"it counts by the header {header}, which an earlier middleware sets. Count by address"
        )
    return f"${{http_{header.lower().replace('-', '_')}}}"


def compress(chain: Chain, fields: Fields, middleware: Referenced) -> None:
    """Applies the middleware compress. Raises: Unusable."""
    fields.accept("defaultEncoding")

    def media_types(name: str) -> list[str]:
        return [each.partition(";")[0].strip().lower() for each in fields.texts(name)]

    excluded = media_types("excludedContentTypes")
    types = [
        each for each in media_types("includedContentTypes") or _COMPRESSED_TYPES if each not in excluded
    ]
    if not all(re.fullmatch(r"[-+.\w]{1,100}/[-+.\w]{1,100}", each, re.ASCII) for each in types):
        raise fields.invalid("includedContentTypes", "a list of media types, such as text/html")
    bytes_min = fields.integer("minResponseBodyBytes") or 1024
    if "gzip" not in (fields.texts("encodings") or ["gzip"]):
        middleware.ignore("compress", "The proxy has only the encoding gzip")
    elif types:
        chain.rule.transport.compression.CopyFrom(routes.Compression(types=types, bytes_min=bytes_min))


def buffering(chain: Chain, fields: Fields, middleware: Referenced) -> None:
    """Applies the middleware buffering. Raises: Unusable."""
    fields.accept("memRequestBodyBytes", "memResponseBodyBytes")
    if fields.is_set("maxResponseBodyBytes"):
        middleware.ignore(fields.path_of("maxResponseBodyBytes"), "The proxy streams responses of any size")
    if fields.is_set("retryExpression"):
        middleware.ignore(fields.path_of("retryExpression"), "Use the middleware retry")
    transport = chain.rule.transport
    limits = (transport.body_bytes_max, fields.integer("maxRequestBodyBytes", lowest=-1, highest=2**63 - 1))
    transport.body_bytes_max = min((each for each in limits if each > 0), default=0)
    transport.request_buffering = routes.Transport.REQUIRED


def retry(chain: Chain, fields: Fields, middleware: Referenced) -> None:
    """Applies the middleware retry. Raises: Unusable."""
    fields.accept("initialInterval", "timeout", "maxRequestBodyBytes")
    statuses = _statuses(fields, lowest=100)
    if statuses and statuses.isdisjoint(_RETRY_STATUSES):
        middleware.ignore(
            fields.path_of("status"), "The proxy retries only 401, 403, 404, 408, 425 and 500 to 504"
        )
    chain.rule.retry.CopyFrom(
        routes.Retry(
            retries=min(fields.integer("attempts", lowest=1) - 1, _RETRIES_MAX),
            on_connect_failure=not fields.flag("disableRetryOnNetworkError"),
            statuses=sorted(statuses & _RETRY_STATUSES),
            non_idempotent=fields.flag("retryNonIdempotentMethod"),
        )
    )


def errors(chain: Chain, fields: Fields, middleware: Referenced) -> None:
    """Applies the middleware errors. Raises: Unusable."""
    if chain.rule.HasField("error_pages"):
        raise Unusable("the Ingress already has error pages, and the proxy takes them from only one Service")
    path = literal_template("/" + fields.text("query").removeprefix("/"))
    access = chain.rule.access
    chain.rule.error_pages.CopyFrom(
        routes.ErrorPages(
            statuses=sorted(_statuses(fields, lowest=300)),
            backend=_page_backend(fields.nested("service"), middleware),
            path=path.replace("{url}", _ESCAPED_URL),
            status_rewrites=_status_rewrites(fields),
            keeps_status=True,
            # The page may be protected content, so a client that fails an earlier check must not get it.
            spares_refusals=access.HasField("basic") or access.HasField("external"),
            follows_source_check=bool(access.sources),
        )
    )


def _page_backend(reference: Fields, middleware: Referenced) -> routes.Backend:
    if reference.text("kind") not in ("", SERVICE.kind):
        raise reference.invalid("kind", SERVICE.kind)
    namespace = reference.text("namespace") or middleware.namespace
    if namespace != middleware.namespace and not allows_cross_namespace(middleware.reader):
        raise reference.invalid(
            "namespace",
            "the Middleware's own. Put the Middleware beside its Service, or set "
            f"allow-cross-namespace-resources in the ConfigMap {'/'.join(CONFIG_MAP_KEY)}",
        )
    service = middleware.neighbor(SERVICE, reference.text("name", is_required=True), namespace)
    wanted = reference.text("port", is_required=True)
    port = next((each for each in service.spec.ports if wanted in (each.name, str(each.port))), None)
    if port is None:
        raise reference.invalid("port", f'a port of the Service "{service.metadata.name}"')
    try:
        protocol = protocol_of(reference.text("scheme"), port)
    except ValueError as expectation:
        raise reference.invalid("scheme", str(expectation)) from None
    return routes.Backend(
        namespace=namespace,
        service=service.metadata.name,
        port=port.port,
        protocol=protocol,
        weight=1,
    )


def _status_rewrites(fields: Fields) -> dict[int, int]:
    """Returns the new status for each original one."""
    rewrites = fields.nested("statusRewrites")
    result: dict[int, int] = {}
    for item in rewrites.names():
        new_status = rewrites.integer(item, lowest=200, highest=599)
        result |= dict.fromkeys(_status_range(fields, "statusRewrites", item, lowest=100), new_status)
    return result


def _statuses(fields: Fields, lowest: int) -> set[int]:
    """Returns the statuses in the field `status`, which lists numbers and ranges."""
    items = fields.texts("status")
    return {status for item in items for status in _status_range(fields, "status", item, lowest)}


def _status_range(fields: Fields, name: str, item: str, lowest: int) -> range:
    """Parses a status or a range of statuses, which is from the field `name`."""
    found = re.fullmatch(r"([1-5][0-9][0-9])(?:-([1-5][0-9][0-9]))?", item)
    if found is None or int(found[1]) < lowest:
        raise fields.invalid(name, f'made of statuses from {lowest} to 599, or of ranges such as "500-599"')
    return range(int(found[1]), int(found[2] or found[1]) + 1)
