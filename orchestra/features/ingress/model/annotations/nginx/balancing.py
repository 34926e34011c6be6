"""The ingress-nginx annotations and global settings for choosing an endpoint: sessions, hashing and retries.

`control/ingresses/balancing.py` adds what differs among the paths of an Ingress, such as a cookie's path.
"""

from collections.abc import Callable
from typing import Final, TypeVar

from orchestra.features.ingress.model.annotations.declarations import Declaration, supported
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import (
    TOKEN_PATTERN,
    choice_parser,
    integer_parser,
    pattern_parser,
)
from orchestra.pb import routes_v1_pb2 as routes

T = TypeVar("T")

_SHARED: Final = {
    "load-balance": supported(
        "`ewma` chooses the pod with the fewest open requests, and measures no latency."
    ),
    "proxy-next-upstream": supported(
        "`http_429` is not possible. A request above about 24 KB is retried only if it has not been sent. "
        "Without any setting for retries, only failed connection attempts are retried."
    ),
    "proxy-next-upstream-tries": supported("At most 11, which is also what 0 stands for."),
    "proxy-next-upstream-timeout": supported(
        "HAProxy cannot measure this time. With any limit, a request is not retried after a response timeout."
    ),
}
ANNOTATIONS: Final[dict[str, Declaration]] = {
    "affinity": supported("The cookies that ingress-nginx has issued begin new sessions."),
    "affinity-mode": supported(),
    "session-cookie-name": supported(),
    "session-cookie-path": supported("For a regular expression, the default is its literal beginning."),
    "session-cookie-domain": supported(),
    "session-cookie-expires": supported(),
    "session-cookie-max-age": supported(),
    "session-cookie-secure": supported(),
    "session-cookie-samesite": supported(),
    "session-cookie-conditional-samesite-none": supported(),
    "session-cookie-change-on-failure": supported(
        "If the session's pod fails, another pod serves the request in either case. This annotation decides "
        "whether the session moves there."
    ),
    "upstream-hash-by": supported(),
    "upstream-hash-by-subset": supported(),
    "upstream-hash-by-subset-size": supported("At most 100."),
    **_SHARED,
}
SETTINGS: Final[dict[str, Declaration]] = {**_SHARED, "retry-non-idempotent": supported()}

_RETRIES_MAX: Final = 10
_RETRY_STATUSES: Final = (403, 404, 500, 502, 503, 504)
_RETRY_CONDITIONS: Final = (
    "error",
    "timeout",
    "invalid_header",
    *(f"http_{status}" for status in _RETRY_STATUSES),
    "http_429",
    "non_idempotent",
    "off",
)
_parse_seconds: Final = integer_parser(-(2**31), 2**31 - 1)


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    balancing = routes.Balancing()
    if _with_global_default(reader, "load-balance", choice_parser("round_robin", "ewma")) == "ewma":
        balancing.algorithm = routes.Balancing.LEAST_REQUESTS
    balancing.hash_key = reader.parse("upstream-hash-by", lambda text: _parse_hash_key(reader, text), "")
    if balancing.hash_key and reader.boolean("upstream-hash-by-subset"):
        balancing.subset_size = reader.parse("upstream-hash-by-subset-size", integer_parser(0, 100), 0) or 3
    if reader.parse("affinity", choice_parser("cookie", "none"), "") == "cookie":
        _read_affinity(reader, balancing.affinity)
    if balancing.ByteSize():
        settings.rule.balancing.CopyFrom(balancing)
    _read_retry(reader, settings.rule)


def _with_global_default(reader: AnnotationReader, name: str, parser: Callable[[str], T]) -> T | None:
    """Returns an annotation, or else the global setting of the same name, or else None."""
    return reader.parse(name, parser, reader.global_settings.parse(name, parser, None))


def _parse_hash_key(reader: AnnotationReader, text: str) -> str:
    if not text.isprintable():
        raise ValueError("one line of text")
    return reader.template(text)


def _read_affinity(reader: AnnotationReader, affinity: routes.Affinity) -> None:
    parse_name = pattern_parser(TOKEN_PATTERN, "the name of a cookie")
    affinity.name = reader.parse("session-cookie-name", parse_name, "INGRESSCOOKIE")
    mode = reader.parse("affinity-mode", choice_parser("balanced", "persistent"), "balanced")
    affinity.rebalances = mode == "balanced"
    affinity.moves_on_failure = reader.boolean("session-cookie-change-on-failure")
    parse_path = pattern_parser(r"/[!-:<-~]*", "a path without spaces and semicolons")
    affinity.path = reader.parse("session-cookie-path", parse_path, "")
    parse_domain = pattern_parser(r"[-._A-Za-z0-9]{1,254}", "a domain name")
    affinity.domain = reader.parse("session-cookie-domain", parse_domain, "")
    max_age = reader.parse("session-cookie-max-age", _parse_seconds, None)
    if max_age is not None:
        affinity.max_age_seconds = max_age
    expires = reader.parse("session-cookie-expires", _parse_seconds, None)
    if expires is not None:
        affinity.expires_seconds = expires
    affinity.http_only = True
    affinity.secure = reader.boolean("session-cookie-secure")
    affinity.secure_with_https = True
    affinity.same_site = reader.parse("session-cookie-samesite", choice_parser("None", "Lax", "Strict"), "")
    affinity.spares_old_browsers = reader.boolean("session-cookie-conditional-samesite-none")


def _parse_retry_conditions(text: str) -> frozenset[str]:
    conditions = frozenset(text.split())
    if not conditions.issubset(_RETRY_CONDITIONS):
        raise ValueError(f"a list of {', '.join(_RETRY_CONDITIONS)}, separated by spaces")
    return conditions


def _read_retry(reader: AnnotationReader, rule: routes.Rule) -> None:
    parse_count = integer_parser(0, 2**31 - 1)
    conditions = _with_global_default(reader, "proxy-next-upstream", _parse_retry_conditions)
    tries = _with_global_default(reader, "proxy-next-upstream-tries", parse_count)
    time_limit = _with_global_default(reader, "proxy-next-upstream-timeout", parse_count)
    non_idempotent = reader.global_settings.boolean("retry-non-idempotent")
    if conditions is None and tries is None and not non_idempotent:
        return
    # The defaults are ingress-nginx's.
    conditions = conditions or frozenset(("error", "timeout"))
    tries = 3 if tries is None else tries
    retry = rule.retry
    retry.SetInParent()
    if "off" in conditions:
        return
    retry.retries = min(tries - 1, _RETRIES_MAX) if tries else _RETRIES_MAX
    retry.on_connect_failure = not conditions.isdisjoint(("error", "timeout"))
    retry.on_reset = "error" in conditions
    retry.on_response_timeout = "timeout" in conditions and not time_limit
    retry.on_invalid_response = "invalid_header" in conditions
    retry.statuses.extend(status for status in _RETRY_STATUSES if f"http_{status}" in conditions)
    retry.non_idempotent = non_idempotent or "non_idempotent" in conditions
    if "http_429" in reader.text("proxy-next-upstream"):
        key = reader.keys["proxy-next-upstream"]
        reader.warnings.append(f"Orchestra ignores http_429 in {key}: HAProxy cannot retry after that status")
