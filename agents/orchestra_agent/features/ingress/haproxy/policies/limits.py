"""Compiles a routing rule's limits on request rates, open requests and bandwidth into HAProxy directives.

Each limit on requests has a stick table of its own, so that one route's clients cannot evict another's.

A rate limit is a token bucket, in the form of the generic cell rate algorithm: the table has, for each
client, the time at which its bucket will be full again. Each admitted request moves that time on by one
interval. A request is refused while that time is too far ahead. The table's field has 32 bits, so times are
counted in "ticks" of about a thousandth of the interval, modulo 2**32.
"""

from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule, digest
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.policies.source_ranges import STORE_CLIENT, range_conditions
from orchestra_agent.features.ingress.haproxy.policies.transport import FOLLOWS_PROBE, is_probed
from orchestra_agent.features.ingress.haproxy.spec import Resource, error_response_rule, section

# HAProxy 2.4 tracks at most this many table entries for a request.
_LIMITS_MAX: Final = 3
# A full table drops the client that it has not seen for the longest time. An entry takes about 150 bytes.
_CLIENTS_MAX: Final = 20_000
_TICK_MASK: Final = 2**32 - 1
# A time is ahead by at most this many ticks, so that it cannot be confused with one in the past.
_AHEAD_TICKS_MAX: Final = 2**30
_DURATION_MS_MAX: Final = 2**31 - 1
# Holds a client's key for a moment, because HAProxy 2.4 can evaluate a template only into a header.
_KEY_HEADER: Final = "x-orchestra-limit-key"


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the rule needs any. Raises: UnservableRule."""
    if not builder.rule.HasField("limits"):
        return
    limits = builder.rule.limits
    if len(limits.requests) > _LIMITS_MAX:
        raise UnservableRule(f"a rule has more than {_LIMITS_MAX} limits on requests")
    if limits.requests:
        builder.add(Phase.VARIABLES, STORE_CLIENT)
    # As in nginx, a request that one limit refuses does not count against the others.
    charges = []
    for counter, limit in enumerate(limits.requests):
        if limit.status and not 400 <= limit.status <= 599:
            raise UnservableRule(f"a limit cannot have the status {limit.status}")
        if limit.concurrent_requests > 0:
            _add_concurrency_limit(builder, counter, limit)
        else:
            charges.append((_phase_of(limit), _add_rate_limit(builder, counter, limit)))
    for phase, charge in charges:
        builder.add(phase, charge)
    if limits.bytes_per_second > 0:
        _add_bandwidth_limit(builder, limits)


def _phase_of(limit: routes.RequestLimit) -> Phase:
    return Phase.LATE_LIMITS if limit.follows_access else Phase.LIMITS


def _track(builder: BackendBuilder, counter: int, limit: routes.RequestLimit, table_options: str) -> None:
    """Adds a limit's table, and makes the stick counter with this number track the client's entry."""
    table = "t" + digest(limit.SerializeToString(deterministic=True))
    key_type = "binary len 20" if limit.key else "ipv6"
    definition = section([f"stick-table type {key_type} size {_CLIENTS_MAX} {table_options}"])
    builder.resources.add(Resource("section", table, f"backend {table}\n{definition}"))
    exemptions = " || ".join(range_conditions(builder, limit.exempt_ranges))
    condition = f" unless {exemptions}" if exemptions else ""
    if not limit.key:
        builder.add(
            _phase_of(limit), f"http-request track-sc{counter} var(txn.client_ip) table {table}{condition}"
        )
        return
    builder.add(
        _phase_of(limit),
        # The prefix gives the requests with an empty key an entry too.
        f"http-request set-header {_KEY_HEADER} {builder.template('=' + limit.key)}",
        f"http-request track-sc{counter} req.fhdr({_KEY_HEADER}),sha1 table {table}{condition}",
        f"http-request del-header {_KEY_HEADER}",
    )


def _add_concurrency_limit(builder: BackendBuilder, counter: int, limit: routes.RequestLimit) -> None:
    _track(builder, counter, limit, "expire 10s store conn_cur")
    refusal = error_response_rule(limit.status or 429, "this client has too many open requests")
    builder.add(_phase_of(limit), f"{refusal} if {{ sc_conn_cur({counter}) gt {limit.concurrent_requests} }}")


def _add_rate_limit(builder: BackendBuilder, counter: int, limit: routes.RequestLimit) -> str:
    """Adds the check of a rate limit. Returns the directive that counts an admitted request."""
    if limit.requests <= 0 or not 0 < limit.period_ms <= _DURATION_MS_MAX:
        raise UnservableRule("a rate limit needs a number of requests and a period")
    interval_us = max(limit.period_ms * 1000 // limit.requests, 1)
    burst = max(limit.burst, 1)
    tick_us = max(interval_us // 1000, 1)
    interval = interval_us // tick_us
    # HAProxy's threads read the clock at different moments, so a time may seem to be a little further ahead.
    ahead_max = burst * interval + 1_000_000 // tick_us + 1
    if ahead_max > _AHEAD_TICKS_MAX:
        raise UnservableRule(f"the burst of a rate limit is too large: {burst} requests")
    expiry_ms = min(ahead_max * tick_us // 1000 + 1, _DURATION_MS_MAX)
    _track(builder, counter, limit, f"expire {expiry_ms}ms store gpt0")
    now = f"txn.now_{counter}"
    ahead = f"txn.ahead_{counter}"
    full_at = f"sc_get_gpt0({counter})"
    refusal = error_response_rule(limit.status or 429, "this client has sent too many requests")
    # The probe for a buffered request has been counted in that request's place, so that charge is refunded.
    refund = f"http-request set-var({ahead}) var({ahead}),sub({interval}) if {FOLLOWS_PROBE}"
    builder.add(
        _phase_of(limit),
        f"http-request set-var({now}) date(0,us),div({tick_us})",
        f"http-request set-var({ahead}) {full_at},sub({now}),and({_TICK_MASK})",
        # The bucket is full if the client is new, or if the time is in the past.
        f"http-request set-var({ahead}) int(0) if {{ {full_at} eq 0 }}"
        f" || {{ var({ahead}) -m int gt {ahead_max} }}",
        *([refund] if is_probed(builder.rule) else []),
        f"{refusal} if {{ var({ahead}) -m int gt {(burst - 1) * interval} }}",
    )
    return f"http-request sc-set-gpt0({counter}) var({ahead}),add({now}),add({interval}),and({_TICK_MASK})"


def _add_bandwidth_limit(builder: BackendBuilder, limits: routes.Limits) -> None:
    if builder.backend is not None and builder.backend.protocol == routes.Backend.FCGI:
        # HAProxy allows no such filter beside FastCGI. The master warns of this.
        return
    rate = min(limits.bytes_per_second, 2**31 - 1)
    # Beside another filter, compression has to be declared. It comes first, so that compressed bytes count.
    is_compressed = builder.backend is not None and builder.rule.transport.HasField("compression")
    # HAProxy cannot begin to limit in the middle of a response, so it can only exempt short responses.
    is_short = f"{{ res.hdr_val(content-length) le {limits.unlimited_bytes} }}"
    builder.add(
        Phase.FORWARDING,
        ".if version_atleast(2.7)",
        *(["filter compression"] if is_compressed else []),
        f"filter bwlim-out bandwidth default-limit {rate} default-period 1s",
        f"http-response set-bandwidth-limit bandwidth unless {is_short}",
        ".endif",
    )
