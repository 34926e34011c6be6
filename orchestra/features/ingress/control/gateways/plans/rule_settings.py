"""Translates the `timeouts`, `retry` and `sessionPersistence` of a Gateway API route's rule for the proxies.

The proxy cannot honor every detail of these fields. The rule is then served all the same, and the function
returns a *remark*: a phrase for the route's status that says what differs.
"""

import hashlib
import re
from typing import Final

from orchestra.features.ingress.control.gateways.plans.inputs import Json, ParsedResource
from orchestra.objects.times import parse_duration_ns
from orchestra.pb import routes_v1_pb2 as routes

# The limits of the message Retry.
_RETRIES_MAX: Final = 10
_RETRY_STATUSES: Final = (401, 403, 404, 408, 425, 500, 501, 502, 503, 504)
_DEFAULT_RETRIES: Final = 2
# The characters that the name of a cookie or of a header may have.
_TOKEN: Final = re.compile(r"[-\w!#$%&'*+.^`|~]+", re.ASCII)


class UnsupportedRule(Exception):
    """A rule cannot be served as it is written. The message says why."""


def _milliseconds(duration: str) -> int:
    return parse_duration_ns(duration) // 1_000_000


def timeout_ms(timeouts: Json) -> int:
    """Returns Rule.timeout_ms, which limits each attempt. In it, 0 is the proxy's default and -1 is no limit.

    The shorter of `request` and `backendRequest` decides. "0s" disables either.
    """
    durations_ms = [_milliseconds(text) for text in timeouts.values()]
    return min(filter(None, durations_ms), default=-1) if durations_ms else 0


def set_retry(spec: Json, retry: routes.Retry) -> list[str]:
    """Fills in `retry` from the spec of a rule that has this field. Returns the remarks."""
    remarks = []
    wanted = spec["retry"]
    attempts = wanted.get("attempts", _DEFAULT_RETRIES)
    retry.retries = max(0, min(attempts, _RETRIES_MAX))
    retry.on_connect_failure = True
    retry.on_reset = True
    # The Gateway API has no condition on the method. A rule that must not repeat a POST can match on it.
    retry.non_idempotent = True
    timeouts = spec.get("timeouts", {})
    request_ms = _milliseconds(timeouts.get("request", "0s"))
    attempt_ms = _milliseconds(timeouts.get("backendRequest", "0s"))
    # The proxy has a timeout only for each attempt. To stay within `request`, it makes only as many attempts
    # as fit into that time.
    if attempt_ms and (not request_ms or request_ms >= 2 * attempt_ms):
        retry.on_response_timeout = True
        if request_ms:
            retry.retries = min(retry.retries, request_ms // attempt_ms - 1)
    if "attempts" in wanted and retry.retries < attempts:
        why = "" if retry.retries == _RETRIES_MAX else ", so that all of them fit into timeouts.request"
        remarks.append(f"retry.attempts is lowered to {retry.retries}{why}")
    codes = sorted(set(wanted.get("codes", ())))
    retry.statuses.extend(code for code in codes if code in _RETRY_STATUSES)
    if others := [str(code) for code in codes if code not in _RETRY_STATUSES]:
        remarks.append(f"the proxy cannot retry after the status {', '.join(others)}")
    if _milliseconds(wanted.get("backoff", "0s")):
        remarks.append("retry.backoff has no effect, and the proxy retries at once")
    return remarks


def set_affinity(route: ParsedResource, index: int, affinity: routes.Affinity) -> list[str]:
    """Fills in `affinity` from the sessionPersistence of a route's rule with this index. Returns the remarks.

    Raises: UnsupportedRule.
    """
    rule = route.spec["rules"][index]
    spec = rule["sessionPersistence"]
    # Each rule has sessions of its own, so the default name differs from rule to rule.
    rule_digest = hashlib.sha256(f"{route.ref}/{rule.get('name', index)}".encode()).hexdigest()
    affinity.name = spec.get("sessionName") or f"orchestra-session-{rule_digest[:12]}"
    if not _TOKEN.fullmatch(affinity.name):
        raise UnsupportedRule(
            "sessionPersistence.sessionName is not valid as the name of a cookie or a header"
        )
    affinity.in_header = spec.get("type") == "Header"
    affinity.salt = route.metadata.uid
    affinity.moves_on_failure = True
    affinity.http_only = True
    affinity.secure_with_https = True
    # Releases before 1.6 also have `idleTimeout`.
    unused = [name for name in ("absoluteTimeout", "idleTimeout") if name in spec]
    is_permanent = not affinity.in_header and spec.get("cookieConfig", {}).get("lifetimeType") == "Permanent"
    if is_permanent and "absoluteTimeout" in spec:
        affinity.max_age_seconds = _milliseconds(spec["absoluteTimeout"]) // 1000
        unused.remove("absoluteTimeout")
    return [
        f"sessionPersistence.{name} has no effect, since only a Permanent cookie can expire"
        for name in unused
    ]
