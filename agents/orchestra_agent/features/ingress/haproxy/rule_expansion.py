"""Replaces a routing rule that chooses among its backends by a request's headers with several plain rules.

A rule does that if it has a canary, sticky sessions and several backends, or an HTTPS backend that may choose
HTTP/2. Each of the plain rules has the original's matches and policies, so a canary is protected exactly like
the main backend. The master cannot do this itself: it resolves conflicts rule by rule, so a part of a rule
that has lost could still be served.

A canary's weight ends up only in map entries, and so changes without a reload.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.conditions import MATCHES_MAX
from orchestra_agent.features.ingress.haproxy.policies.affinity import balancing_of, session_pattern

_ALWAYS: Final = "always"
_NEVER: Final = "never"
_HAS_UPGRADE: Final = routes.Match(type=routes.Match.PATTERN, name="upgrade", value=".+")


def expand_rule(rule: routes.Rule) -> Iterator[routes.Rule]:
    """Yields the rules to compile in place of this one, in the order of their precedence."""
    for each in _rules_by_backend(rule):
        if upgrading := _upgrade_rule(each):
            yield upgrading
        yield each


def _upgrade_rule(rule: routes.Rule) -> routes.Rule | None:
    """Returns a copy of a rule that sends requests with an Upgrade header over HTTP/1.1, if it needs one.

    To a backend that has chosen HTTP/2, HAProxy would send an extended CONNECT (RFC 8441), which few servers
    accept. It avoids that only for WebSockets. Other requests keep HTTP/2, because they may be gRPC calls.
    """
    if rule.grpc or len(rule.headers) >= MATCHES_MAX or not any(_offered_http2(rule)):
        return None
    upgrading = routes.Rule()
    upgrading.CopyFrom(rule)
    upgrading.headers.append(_HAS_UPGRADE)
    for backend in _offered_http2(upgrading):
        backend.tls.no_http2 = True
    return upgrading


def _offered_http2(rule: routes.Rule) -> Iterator[routes.Backend]:
    """Yields the backends and fallbacks to which the proxy offers HTTP/2 in the TLS handshake."""
    for backend in rule.backends:
        for each in (backend, backend.fallback):
            if each.protocol == routes.Backend.HTTPS and not each.tls.no_http2:
                yield each


def _rules_by_backend(rule: routes.Rule) -> Iterator[routes.Rule]:
    if rule.HasField("canary") and len(rule.backends) == 1:
        yield from _canary_rules(rule)
        return
    if len(rule.backends) > 1:
        yield from _session_rules(rule, rule.backends)
    yield rule


def _canary_rules(rule: routes.Rule) -> Iterator[routes.Rule]:
    settings = rule.canary
    main = rule.backends[0]
    canary = routes.Backend()
    canary.CopyFrom(settings.backend)
    canary.fallback.CopyFrom(main)
    yield from _session_rules(rule, (main, canary))
    if settings.header.value:
        yield _variant(rule, [(canary, 1)], settings.header)
    for value, backend in ((_ALWAYS, canary), (_NEVER, main)):
        if settings.header.name and not settings.header.value:
            header = routes.Match(type=routes.Match.EXACT, name=settings.header.name, value=value)
            yield _variant(rule, [(backend, 1)], header)
    for value, backend in ((_ALWAYS, canary), (_NEVER, main)):
        if settings.cookie:
            yield _variant(rule, [(backend, 1)], _cookie_match(settings.cookie, value))
    weight = max(settings.weight, 0)
    yield _variant(rule, [(main, max(settings.total_weight, 1) - weight), (canary, weight)])
    # No request reaches this rule. It makes HAProxy keep the canary's backend even while its weight is 0.
    yield _variant(rule, [(canary, 1)])


def _session_rules(rule: routes.Rule, backends: Sequence[routes.Backend]) -> Iterator[routes.Rule]:
    """Yields a rule for each backend with sticky sessions, which matches the requests of its sessions."""
    for backend in backends:
        balancing = balancing_of(rule, backend)
        if backend.service and balancing.HasField("affinity"):
            affinity = balancing.affinity
            pattern = session_pattern(backend, affinity)
            if affinity.in_header:
                match = routes.Match(type=routes.Match.PATTERN, name=affinity.name, value=pattern)
            else:
                match = _cookie_match(affinity.name, pattern)
            yield _variant(rule, [(backend, 1)], match)


def _cookie_match(name: str, value_pattern: str) -> routes.Match:
    pattern = rf"(?:.*; *)?{re.escape(name)}={value_pattern}(?:;.*)?"
    return routes.Match(type=routes.Match.PATTERN, name="cookie", value=pattern)


def _variant(
    rule: routes.Rule, shares: Sequence[tuple[routes.Backend, int]], header: routes.Match | None = None
) -> routes.Rule:
    """Returns a copy of a rule with other backends and weights, and optionally a further match."""
    variant = routes.Rule()
    variant.CopyFrom(rule)
    # The field's presence tells `policies/affinity.py` that the original rule has several backends.
    variant.canary.Clear()
    variant.canary.SetInParent()
    del variant.backends[:]
    for backend, weight in shares:
        if weight > 0:
            variant.backends.append(backend)
            variant.backends[-1].weight = weight
    if header is not None:
        variant.headers.append(header)
    return variant
