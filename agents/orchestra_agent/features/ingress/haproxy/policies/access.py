"""Compiles a routing rule's access control into directives of its HAProxy backend.

As in nginx, the checks run in this order: the client's address, basic authentication, and external
authentication. Normally the first check that refuses the request responds. With `satisfy_any`, the first
check that admits it sets the variable txn.admitted, and the remaining checks are skipped. The
cluster's own sign-in comes last, and is never skipped.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.conditions import other_tests
from orchestra_agent.features.ingress.haproxy.policies import basic_auth, external_auth
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.policies.source_ranges import STORE_CLIENT, range_conditions
from orchestra_agent.features.ingress.haproxy.spec import error_response_rule

_FORBID: Final = error_response_rule(403, "access is denied")
_ADMIT: Final = "http-request set-var(txn.admitted) int(1)"
_IS_ADMITTED: Final = "{ var(txn.admitted) -m found }"


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the rule needs any. Raises: UnservableRule."""
    if not builder.rule.HasField("access"):
        return
    access = builder.rule.access
    builder.add(Phase.VARIABLES, STORE_CLIENT)
    for header in access.denied_headers:
        (test,) = other_tests(routes.Rule(headers=[header]))
        builder.add(Phase.SOURCES, f"{_FORBID} if {{ {test} }}")
    _add_source_check(builder, access.sources)
    if access.satisfy_any and (access.HasField("basic") or access.HasField("external")):
        _require_any(builder, access)
    else:
        _require_all(builder, access)
    if _removes_authorization(access) and not access.HasField("external"):
        builder.add(Phase.ACCESS, "http-request del-header authorization")
    if access.HasField("sign_in"):
        from orchestra_agent.features.ingress.haproxy.policies import sign_in

        sign_in.add_check(builder, access.sign_in)


def _removes_authorization(access: routes.Access) -> bool:
    return access.HasField("basic") and not access.basic.keep_authorization


def _add_source_check(builder: BackendBuilder, sources: Sequence[routes.SourceRule]) -> None:
    """Adds the directives that set txn.source to "allow" or "deny", if a rule has the client's address."""
    for source in sources:
        decision = f"http-request set-var(txn.source) str({'allow' if source.allow else 'deny'})"
        for condition in range_conditions(builder, source.ranges):
            builder.add(Phase.SOURCES, f"{decision} if !{{ var(txn.source) -m found }} {condition}")
    if sources:
        # No range can match a client whose address is unknown.
        builder.add(
            Phase.SOURCES, "http-request set-var(txn.source) str(deny) unless { var(txn.client_ip) -m found }"
        )


def _require_all(builder: BackendBuilder, access: routes.Access) -> None:
    if access.sources:
        builder.add(Phase.SOURCES, f"{_FORBID} if {{ var(txn.source) -m str deny }}")
    if access.HasField("basic"):
        basic_auth.add_check(builder, access.basic)
        builder.add(Phase.ACCESS, f"{basic_auth.refusal(access.basic)} unless {basic_auth.HAS_PASSWORD}")
    if access.HasField("external"):
        external_auth.add_check(
            builder, access.external, removes_authorization=_removes_authorization(access)
        )
        builder.add(
            Phase.ACCESS,
            external_auth.refusal(builder, access.external),
            f"{_FORBID} unless {external_auth.IS_ADMITTED}",
        )


def _require_any(builder: BackendBuilder, access: routes.Access) -> None:
    builder.add(Phase.ACCESS, f"{_ADMIT} if {{ var(txn.source) -m str allow }}")
    # A request for credentials takes precedence over 403, since the client can still be admitted.
    refusals = []
    if access.HasField("basic"):
        basic_auth.add_check(builder, access.basic)
        builder.add(Phase.ACCESS, f"{_ADMIT} if {basic_auth.HAS_PASSWORD}")
        refusals.append(f"{basic_auth.refusal(access.basic)} unless {_IS_ADMITTED}")
    if access.HasField("external"):
        external_auth.add_check(
            builder, access.external, removes_authorization=_removes_authorization(access)
        )
        builder.add(Phase.ACCESS, f"{_ADMIT} if {external_auth.IS_ADMITTED}")
        # A page for signing in takes precedence over the browser's password prompt.
        position = 0 if access.external.sign_in_url else len(refusals)
        refusals.insert(position, external_auth.refusal(builder, access.external))
    builder.add(Phase.ACCESS, *refusals, f"{_FORBID} unless {_IS_ADMITTED}")
