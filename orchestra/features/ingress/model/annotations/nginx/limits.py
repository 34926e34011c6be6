"""The ingress-nginx annotations and global settings that limit request rates, connections and bandwidth."""

from functools import partial
from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, ignored, supported
from orchestra.features.ingress.model.annotations.nginx.access import is_set, parse_essential_setting
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.source_ranges import LIST_LENGTH_MAX, parse_ranges
from orchestra.features.ingress.model.annotations.values import integer_parser
from orchestra.pb import routes_v1_pb2 as routes

_PER_NODE: Final = "Each node counts on its own, and starts again when its proxy reloads."
_BANDWIDTH: Final = "With FastCGI, or with HAProxy before 2.7, responses are sent at full speed."
_REMOVED: Final = ignored("ingress-nginx 1.12 has removed it. Use `limit-rps` or `limit-rpm`.")

ANNOTATIONS: Final[dict[str, Declaration]] = {
    "limit-rps": supported(_PER_NODE),
    "limit-rpm": supported(_PER_NODE),
    "limit-burst-multiplier": supported(),
    "limit-connections": supported(f"As in nginx, it counts open requests and WebSockets. {_PER_NODE}"),
    "limit-allowlist": supported(),
    "limit-whitelist": supported("The older name of `limit-allowlist`."),
    "limit-rate": supported(f"It applies with or without `proxy-buffering`. {_BANDWIDTH}"),
    "limit-rate-after": supported(
        "A response whose Content-Length is at most this size is not limited. Any other is limited from its "
        "first byte."
    ),
    "global-rate-limit": _REMOVED,
    "global-rate-limit-ignored-cidrs": _REMOVED,
    "global-rate-limit-key": _REMOVED,
    "global-rate-limit-window": _REMOVED,
}
SETTINGS: Final[dict[str, Declaration]] = {
    "limit-conn-status-code": supported(),
    "limit-conn-zone-variable": supported("Requests for which it is empty share one limit."),
    "limit-rate": supported(_BANDWIDTH),
    "limit-rate-after": supported(),
    "limit-req-status-code": supported(),
}

_parse_count: Final = integer_parser(0, 2**31 - 1)
_parse_status: Final = integer_parser(400, 599)
# The proxy cannot count a larger burst.
_BURST_MAX: Final = 500_000
_DEFAULT_BURST_MULTIPLIER: Final = 5
_DEFAULT_STATUS: Final = 503


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    if limits := _request_limits(reader):
        settings.rule.limits.requests.extend(limits)
    # The bandwidth refuses no request, so an invalid value only causes a warning.
    kilobytes_per_second, unlimited_kilobytes = (
        reader.parse(name, _parse_count, reader.global_settings.parse(name, _parse_count, 0))
        for name in ("limit-rate", "limit-rate-after")
    )
    if kilobytes_per_second and settings.backend_protocol == "FCGI":
        reader.warnings.append("Orchestra ignores limit-rate, because HAProxy cannot apply it to FastCGI")
    elif kilobytes_per_second:
        settings.rule.limits.bytes_per_second = kilobytes_per_second * 1024
        settings.rule.limits.unlimited_bytes = unlimited_kilobytes * 1024


def _request_limits(reader: AnnotationReader) -> list[routes.RequestLimit]:
    """Returns the limits on request rates and open requests. An invalid value refuses the Ingress."""
    per_second = _count(reader, "limit-rps")
    per_minute = _count(reader, "limit-rpm")
    connections = _count(reader, "limit-connections")
    # The other values only adjust these limits. An invalid one is always reported, but it refuses only an
    # Ingress that has a limit.
    has_limit = bool(per_second or per_minute or connections)
    multiplier = _count(reader, "limit-burst-multiplier", _DEFAULT_BURST_MULTIPLIER, is_essential=has_limit)
    exemptions = "limit-allowlist" if reader.text("limit-allowlist") else "limit-whitelist"
    exempt_ranges = reader.parse(
        exemptions, parse_ranges, list[str](), is_essential=has_limit, length_max=LIST_LENGTH_MAX
    )
    parse_setting = partial(parse_essential_setting, reader) if has_limit else reader.global_settings.parse
    rate_status = parse_setting("limit-req-status-code", _parse_status, _DEFAULT_STATUS)
    connections_status = parse_setting("limit-conn-status-code", _parse_status, _DEFAULT_STATUS)
    key = parse_setting("limit-conn-zone-variable", reader.template, "")

    limits = []
    for requests, period_ms in ((per_second, 1000), (per_minute, 60_000)):
        if requests:
            # nginx's `burst` counts the requests after the first one.
            burst = min(requests * multiplier + 1, _BURST_MAX)
            limits.append(
                routes.RequestLimit(requests=requests, period_ms=period_ms, burst=burst, status=rate_status)
            )
    if connections:
        limits.append(routes.RequestLimit(concurrent_requests=connections, status=connections_status))
    for limit in limits:
        limit.name = f"Ingress/{reader.namespace}/{reader.ingress.metadata.name}"
        limit.key = "" if key == "${remote_addr}" else key
        limit.exempt_ranges.extend(exempt_ranges)
    return limits


def _count(reader: AnnotationReader, name: str, default: int = 0, *, is_essential: bool = True) -> int:
    if not is_set(reader, name):
        return default
    return reader.parse(name, _parse_count, default, is_essential=is_essential)
