"""Generates an HTTPRoute with any filters, and translates it with the real planner."""

import json

from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.gateways.planning import HTTP, Plans
from tests.unit.fuzz.ingress_proxy.annotation_values import varied
from tests.unit.fuzz.ingress_proxy.choices import Choices

_HEADER_CHANGES = {
    "set": [{"name": "X-Zqz", "value": "a zqz"}],
    "add": [{"name": "X-One", "value": "1"}],
    "remove": ["X-Two"],
}
_AUTH = {"name": "auth", "port": 80}
_FILTERS = (
    ("RequestHeaderModifier", "requestHeaderModifier", _HEADER_CHANGES),
    ("ResponseHeaderModifier", "responseHeaderModifier", _HEADER_CHANGES),
    ("URLRewrite", "urlRewrite", {"hostname": "zqz.test"}),
    ("RequestRedirect", "requestRedirect", {"hostname": "zqz.test", "port": 8080}),
    ("RequestMirror", "requestMirror", {"backendRef": _AUTH, "percent": 50}),
    (
        "CORS",
        "cors",
        {"allowOrigins": ["https://*.zqz.test"], "allowHeaders": ["*", "X-Zqz"], "exposeHeaders": ["X-One"]},
    ),
    (
        "ExternalAuth",
        "externalAuth",
        {
            "protocol": "HTTP",
            "backendRef": _AUTH,
            "http": {"path": "/zqz", "allowedHeaders": ["X-Zqz"], "allowedResponseHeaders": ["X-One"]},
        },
    ),
)
_PATH_CHANGES = {"ReplaceFullPath": "replaceFullPath", "ReplacePrefixMatch": "replacePrefixMatch"}


def route_hosts(choices: Choices, name: str, front: str) -> list[routes.Host]:
    """Returns the hosts for a route with this host name, moved from its Gateway's front to `front`."""
    plans = Plans()
    plans.service("auth", core.ServicePort(name="main", port=80, protocol="TCP"))
    plans.gateway(HTTP)
    rules = [_rule(choices) for _ in range(1 + choices.below(3))]
    spec = {"parentRefs": [{"name": "g"}], "hostnames": [name], "rules": rules}
    # The planner's helper parses YAML, which reads these escapes of JSON too.
    text = json.dumps(spec, ensure_ascii=False)
    plans.put("HTTPRoute", "r", "".join(f"\\U{ord(it):08x}" if it > "~" else it for it in text))
    hosts = [host for host in plans.hosts().values() if host.name == name]
    for host in hosts:
        host.front = front
    return hosts


def _rule(choices: Choices) -> dict:
    def value_match() -> dict:
        kind = choices.one_of(("Exact", "RegularExpression"))
        return {"type": kind, "name": choices.text("X-Zqz", "b"), "value": choices.text("zqz", "a.*")}

    path_type = choices.one_of(("PathPrefix", "PathPrefix", "Exact", "RegularExpression"))
    match = {"path": {"type": path_type, "value": "/" + choices.text("", "a", "zqz")}}
    for name in choices.some_of(("headers", "queryParams"), 1):
        match[name] = [value_match() for _ in range(choices.one_of((1, 2)))]
    rule = {
        "matches": [match],
        "filters": _filters(choices, 5),
        "backendRefs": [
            {"name": name, "port": 80, "filters": _filters(choices, 2)}
            for name in ("web", "auth")[: 1 + choices.below(2)]
        ],
    }
    optional = {
        "retry": {"attempts": 2, "codes": [503]},
        "timeouts": {"request": "10s", "backendRequest": "2s"},
        "sessionPersistence": {
            "sessionName": choices.text("zqz"),
            "type": choices.one_of(("Cookie", "Header")),
        },
    }
    return rule | {name: optional[name] for name in choices.some_of(list(optional), 3)}


def _filters(choices: Choices, most: int) -> list[dict]:
    filters = []
    for kind, field, valid in choices.some_of(_FILTERS, most):
        spec = varied(choices, valid, "a", keeps_types=True)
        if "hostname" in valid:
            change = choices.one_of(list(_PATH_CHANGES))
            spec["path"] = {"type": change, _PATH_CHANGES[change]: choices.text("/zqz", "/")}
        filters.append({"type": kind, field: spec})
    return filters
