"""Compiles a routing rule's choice of an endpoint (`Balancing` and `Retry`) into directives of its backend.

`../endpoint_tables.py` explains the look-ups in routes.map.
"""

from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule
from orchestra_agent.features.ingress.haproxy.policies.affinity import add_affinity, balancing_of
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.spec import EndpointTable

_SUBSET_SIZE_MAX: Final = 100
_RETRIES_MAX: Final = 10
# The statuses that `retry-on` accepts in every supported version of HAProxy.
_RETRY_STATUSES: Final = frozenset((401, 403, 404, 408, 425, 500, 501, 502, 503, 504))


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the rule needs any. Raises: UnservableRule."""
    if builder.backend is None:
        return
    balancing = balancing_of(builder.rule, builder.backend)
    if balancing.algorithm == routes.Balancing.LEAST_REQUESTS:
        builder.add(Phase.FORWARDING, "balance leastconn")
    if balancing.HasField("affinity"):
        add_affinity(builder, builder.backend, balancing.affinity)
    elif balancing.hash_key:
        _add_hashing(builder, balancing)
    if builder.table is not None:
        # If that server is gone or fails, HAProxy chooses another one by the backend's algorithm.
        builder.add(Phase.FORWARDING, "use-server %[var(txn.server)] if { var(txn.server) -m found }")
    if builder.rule.HasField("retry"):
        builder.add(Phase.FORWARDING, *_retry_lines(builder.rule.retry))


def _add_hashing(builder: BackendBuilder, balancing: routes.Balancing) -> None:
    """Adds the directives that set txn.server by the hash of a template's value."""
    size = max(balancing.subset_size, 1)
    if size > _SUBSET_SIZE_MAX:
        raise UnservableRule(f"a subset has more than {_SUBSET_SIZE_MAX} endpoints")
    builder.table = EndpointTable(is_hashed=True, subset_size=size)
    lines = [
        builder.store("txn.hash", balancing.hash_key),
        "http-request set-var(txn.hash) var(txn.hash),sha1,hex",
    ]
    lookup = "var(txn.table),concat(:,txn.hash),map_beg(routes.map)"
    if size > 1:
        lines.append(f"http-request set-var(txn.group) {lookup}")
        lines.append(f"http-request set-var(txn.member) rand({size})")
        lookup = r"var(txn.table),concat(\#,txn.group),concat(.,txn.member,.),map_beg(routes.map)"
    builder.add(Phase.FORWARDING, *lines, f"http-request set-var(txn.server) {lookup}")


def _retry_lines(retry: routes.Retry) -> list[str]:
    if not 0 <= retry.retries <= _RETRIES_MAX:
        raise UnservableRule(f"a request can be retried at most {_RETRIES_MAX} times")
    if unsupported := set(retry.statuses) - _RETRY_STATUSES:
        raise UnservableRule(f"HAProxy cannot retry a request after the status {min(unsupported)}")
    failures = {
        "conn-failure": retry.on_connect_failure,
        "empty-response": retry.on_reset,
        "response-timeout": retry.on_response_timeout,
        "junk-response": retry.on_invalid_response,
    }
    conditions = [name for name, is_retried in failures.items() if is_retried]
    conditions += map(str, sorted(set(retry.statuses)))
    if not conditions or not retry.retries:
        return ["retries 0"]
    lines = [f"retries {retry.retries}", f"retry-on {' '.join(conditions)}"]
    if not retry.non_idempotent:
        # A request that could not be sent at all is still retried.
        lines.append("http-request disable-l7-retry if { method POST PATCH LOCK }")
    return lines
