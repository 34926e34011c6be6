"""The default FlowSchemas and PriorityLevelConfigurations of API Priority and Fairness.

A controller creates these objects in every cluster. Until it has, the API servers use these definitions.

Source: k8s.io/apiserver/pkg/apis/flowcontrol/bootstrap.
"""

from collections.abc import Sequence
from typing import Any, Final

from orchestra.pb import flowcontrol

EXEMPT: Final = "exempt"
CATCH_ALL: Final = "catch-all"
# The schemas and levels with these names always exist, and have fixed specs. Users may change the others.
MANDATORY: Final = (EXEMPT, CATCH_ALL)
# While this annotation is "true", the controller resets the object's spec to the default.
AUTO_UPDATE: Final = "apf.kubernetes.io/autoupdate-spec"

Json = dict[str, Any]


def _metadata(name: str) -> Json:
    return {"name": name, "annotations": {AUTO_UPDATE: "true"}}


def _level(name: str, **spec: Any) -> flowcontrol.PriorityLevelConfiguration:
    fields: Json = {"metadata": _metadata(name), "spec": spec}
    return flowcontrol.PriorityLevelConfiguration(**fields)


def _limited(
    name: str, shares: int, lendable_percent: int, queues: int = 0, hand_size: int = 6
) -> flowcontrol.PriorityLevelConfiguration:
    """Builds a priority level of type Limited. Without queues, it rejects the requests above its limit."""
    queuing = {"queues": queues, "handSize": hand_size, "queueLengthLimit": 50}
    response = {"type": "Queue", "queuing": queuing} if queues else {"type": "Reject"}
    limited = {
        "nominalConcurrencyShares": shares,
        "lendablePercent": lendable_percent,
        "limitResponse": response,
    }
    return _level(name, type="Limited", limited=limited)


def _resources(
    group: str, *resources: str, verbs: Sequence[str] = ("*",), cluster_scope: bool | None = True
) -> Json:
    """Builds a ResourcePolicyRule for all namespaces. A `cluster_scope` of None leaves that field unset."""
    return {
        "verbs": verbs,
        "apiGroups": [group],
        "resources": resources,
        "namespaces": ["*"],
        "clusterScope": cluster_scope,
    }


def _schema(
    name: str,
    level: str,
    precedence: int,
    distinguisher: str,
    subjects: Sequence[Json],
    **rules: Sequence[Json],
) -> flowcontrol.FlowSchema:
    """Builds a FlowSchema. Without `rules`, it matches all requests of its subjects."""
    rules = rules or {
        "resourceRules": [_resources("*", "*")],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    }
    spec = {
        "priorityLevelConfiguration": {"name": level},
        "matchingPrecedence": precedence,
        "distinguisherMethod": {"type": distinguisher} if distinguisher else None,
        "rules": [{"subjects": subjects, **rules}],
    }
    fields: Json = {"metadata": _metadata(name), "spec": spec}
    return flowcontrol.FlowSchema(**fields)


def _system_groups(*names: str) -> list[Json]:
    return [{"kind": "Group", "group": {"name": f"system:{name}"}} for name in names]


def _system_users(*names: str) -> list[Json]:
    return [{"kind": "User", "user": {"name": f"system:{name}"}} for name in names]


_EVERYONE: Final = _system_groups("unauthenticated", "authenticated")
_SYSTEM_ACCOUNTS: Final[Json] = {
    "kind": "ServiceAccount",
    "serviceAccount": {"namespace": "kube-system", "name": "*"},
}
_COMPONENTS: Final = ("kube-controller-manager", "kube-scheduler")
_LEASES: Final = ("coordination.k8s.io", "leases")

DEFAULT_PRIORITY_LEVELS: Final = {
    each.metadata.name: each
    for each in (
        _level(EXEMPT, type="Exempt", exempt={"nominalConcurrencyShares": 0, "lendablePercent": 0}),
        _limited(CATCH_ALL, shares=5, lendable_percent=0),
        _limited("system", shares=30, lendable_percent=33, queues=64),
        _limited("node-high", shares=40, lendable_percent=25, queues=64),
        _limited("leader-election", shares=10, lendable_percent=0, queues=16, hand_size=4),
        _limited("workload-high", shares=40, lendable_percent=50, queues=128),
        _limited("workload-low", shares=100, lendable_percent=90, queues=128),
        _limited("global-default", shares=20, lendable_percent=50, queues=128),
    )
}
DEFAULT_FLOW_SCHEMAS: Final = {
    each.metadata.name: each
    for each in (
        _schema(
            name=EXEMPT, level=EXEMPT, precedence=1, distinguisher="", subjects=_system_groups("masters")
        ),
        _schema(
            name="probes",
            level=EXEMPT,
            precedence=2,
            distinguisher="",
            subjects=_EVERYONE,
            nonResourceRules=[{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}],
        ),
        _schema(
            name="system-leader-election",
            level="leader-election",
            precedence=100,
            distinguisher="ByUser",
            subjects=[*_system_users(*_COMPONENTS), _SYSTEM_ACCOUNTS],
            resourceRules=[_resources(*_LEASES, verbs=("get", "create", "update"), cluster_scope=None)],
        ),
        _schema(
            name="system-node-high",
            level="node-high",
            precedence=400,
            distinguisher="ByUser",
            subjects=_system_groups("nodes"),
            resourceRules=[_resources("", "nodes", "nodes/status"), _resources(*_LEASES, cluster_scope=None)],
        ),
        _schema("system-nodes", "system", 500, "ByUser", _system_groups("nodes")),
        *(_schema(name, "workload-high", 800, "ByNamespace", _system_users(name)) for name in _COMPONENTS),
        _schema("kube-system-service-accounts", "workload-high", 900, "ByNamespace", [_SYSTEM_ACCOUNTS]),
        _schema("service-accounts", "workload-low", 9000, "ByUser", _system_groups("serviceaccounts")),
        _schema("global-default", "global-default", 9900, "ByUser", _EVERYONE),
        _schema(CATCH_ALL, CATCH_ALL, 10_000, "ByUser", _EVERYONE),
    )
}
