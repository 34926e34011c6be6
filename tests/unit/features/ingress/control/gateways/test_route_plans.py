"""HTTPRoutes and GRPCRoutes: where they attach, which rules they become, and their statuses."""

import pytest
from google.protobuf import text_format

from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.gateways.planning import HTTP, TO_WEB, Plans, said

GROUP = "gateway.networking.k8s.io"
WEB = 'backends {namespace: "a" service: "web" port: 80 weight: 1}'


@pytest.fixture
def plans():
    made = Plans()
    made.gateway(HTTP)
    return made


def listener(name, more):
    return f"{{name: {name}, port: 80, protocol: HTTP, {more}}}"


def rule(text, kind="HTTPRoute"):
    return text_format.Parse(f'source: "{kind}/a/r" {text}', routes.Rule())


@pytest.mark.parametrize(
    ("more", "route", "verdict", "hosts"),
    [
        ("", {"parent": "{name: g, sectionName: x, port: 80}"}, "True/Accepted", [""]),
        ("", {"parent": "{name: g, sectionName: z}"}, "False/NoMatchingParent", []),
        ("", {"parent": "{name: g, port: 81}"}, "False/NoMatchingParent", []),
        ("", {"name": "b/r"}, "False/NotAllowedByListeners", []),
        ("allowedRoutes: {namespaces: {from: All}}", {"name": "b/r"}, "True/Accepted", [""]),
        ("allowedRoutes: {kinds: [{kind: GRPCRoute}]}", {}, "False/NotAllowedByListeners", []),
        ("hostname: a.test", {}, "True/Accepted", ["a.test"]),
        ("hostname: a.test", {"hostnames": "'*.test'"}, "True/Accepted", ["a.test"]),
        ("hostname: '*.test'", {"hostnames": "x.a.test, a.org"}, "True/Accepted", ["x.a.test"]),
        ("hostname: '*.a.test'", {"hostnames": "a.test, xa.test"}, "False/NoMatchingListenerHostname", []),
    ],
)
def test_attachment(plans, more, route, verdict, hosts):
    plans.gateway(listener("x", more))
    plans.route(**route)
    assert (plans.verdicts(route.get("name", "r"))["Accepted"], list(plans.hosts())) == (verdict, hosts)
    assert plans.gateway_status()["listeners"][0]["attachedRoutes"] == len(hosts)


def test_route_follows_the_labels_of_its_namespace(plans):
    plans.gateway(
        listener("x", "allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {k: v}}}}")
    )
    plans.route(name="b/r")
    assert not plans.hosts()
    plans.labels["b"] = {"k": "v"}
    plans.changed("Namespace", "", "b")
    assert plans.rules()


def test_more_specific_listener_keeps_its_names(plans):
    plans.gateway(HTTP, listener("x", "hostname: '*.a.test'"))
    plans.route(parent="{name: g, sectionName: http}", hostnames="'*.test', x.a.test")
    found = {name: (len(host.rules), host.ends_search) for name, host in plans.hosts().items()}
    assert found == {"*.test": (1, False), "*.a.test": (0, True)}


@pytest.mark.parametrize(
    ("given", "wanted"),
    [
        ("", "path {}"),
        (f"matches: [{{path: {{value: /a/}}}}], {TO_WEB}", f'path {{value: "/a"}} {WEB}'),
        (
            "matches: [{path: {type: Exact, value: /a/}, method: PUT, queryParams: [{name: Q, value: x}],"
            " headers: [{name: V, value: a+, type: RegularExpression}, {name: v, value: b}]}]",
            'path {type: EXACT value: "/a/"} method: "PUT" query_parameters {type: EXACT name: "Q" value: "x"}'
            ' headers {type: PATTERN name: "v" value: "a+"}',
        ),
        (
            "filters: [{type: RequestRedirect, requestRedirect: {scheme: https, port: 8443,"
            " path: {type: ReplacePrefixMatch, replacePrefixMatch: /b}}}]",
            'path {} redirect {status: 302 scheme: "https" port: 8443 path {prefix: "/b"}}',
        ),
        (
            "filters: [{type: URLRewrite, urlRewrite: {hostname: b, path: {type: ReplaceFullPath, replaceFullPath: /b}}},"
            " {type: ResponseHeaderModifier, responseHeaderModifier: {add: [{name: A, value: b}], remove: [C]}}]",
            'path {} filters {host: "b" path {whole: "/b"} response_headers {add {name: "A" value: "b"} remove: "C"}}',
        ),
        (
            "backendRefs: [{name: web, port: 80}, {name: web, port: 80, weight: 0}, {name: x, port: 80, weight: 3}]",
            f"path {{}} {WEB} backends {{weight: 3}}",
        ),
        ("timeouts: {request: 1m, backendRequest: 1s500ms}", "path {} timeout_ms: 1500"),
        ("timeouts: {request: 0s, backendRequest: 2s}", "path {} timeout_ms: 2000"),
        ("timeouts: {request: 0s}", "path {} timeout_ms: -1"),
    ],
)
def test_http_rule(plans, given, wanted):
    plans.route(given)
    assert plans.rules() == [rule(wanted)]


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("{service: p.S, method: M}", 'type: EXACT value: "/p.S/M"'),
        ("{service: p.S}", 'value: "/p.S"'),
        ("{method: M}", 'type: PATTERN value: "/[^/]+/M"'),
        ("{type: RegularExpression, service: '^a|b$'}", 'type: PATTERN value: "/(?:a|b)/[^/]+"'),
    ],
)
def test_grpc_rule(plans, method, path):
    plans.route(f"matches: [{{method: {method}}}], {TO_WEB}", kind="GRPCRoute")
    backend = WEB.replace("}", " protocol: H2C}")
    assert plans.rules() == [rule(f"path {{{path}}} grpc: true {backend}", "GRPCRoute")]


def test_precedence_across_routes(plans):
    matches = {
        "oldest": "{}",
        "same": "{}",
        "header": "{headers: [{name: a, value: b}]}",
        "method": "{method: GET}",
        "longer": "{path: {value: /a/b}}",
        "exact": "{path: {type: Exact, value: /a}}",
    }
    for name, match in matches.items():
        plans.route(f"matches: [{match}]", name=name)
    sources = [each.source.rpartition("/")[2] for each in plans.rules()]
    assert sources == ["exact", "longer", "method", "header", "oldest"]


@pytest.mark.parametrize(
    ("backend", "reason"),
    [
        ("name: none, port: 80", "BackendNotFound"),
        ("name: web, port: 81", "BackendNotFound"),
        ("name: udp, port: 80", "UnsupportedProtocol"),
        ("name: far, port: 80", "InvalidKind"),
        ("name: g-orchestra, port: 80", "InvalidKind"),
        ("name: web, port: 80, kind: Bucket", "InvalidKind"),
        ("name: web, port: 80, namespace: b", "RefNotPermitted"),
        ("name: web, port: 80, filters: [{type: ExtensionRef, extensionRef: {kind: Auth}}]", "InvalidKind"),
    ],
)
def test_unresolved_backend_gets_no_request(plans, backend, reason):
    plans.service("g-orchestra", core.ServicePort(port=80, protocol="TCP"), type="LoadBalancer")
    plans.service("udp", core.ServicePort(port=80, protocol="UDP"))
    plans.service("far", core.ServicePort(port=80, protocol="TCP"), type="ExternalName")
    plans.route(f"backendRefs: [{{{backend}}}]")
    assert plans.verdicts() == {"Accepted": "True/Accepted", "ResolvedRefs": f"False/{reason}"}
    assert plans.rules() == [rule("path {} backends {weight: 1}")]


@pytest.mark.parametrize(
    ("source", "target", "is_granted"),
    [
        ("kind: HTTPRoute, namespace: a", "kind: Service", True),
        ("kind: HTTPRoute, namespace: a", "kind: Service, name: web", True),
        ("kind: HTTPRoute, namespace: a", "kind: Service, name: other", False),
        ("kind: HTTPRoute, namespace: a", "kind: Secret", False),
        ("kind: GRPCRoute, namespace: a", "kind: Service", False),
        ("kind: HTTPRoute, namespace: c", "kind: Service", False),
    ],
)
def test_grant_counts_while_it_exists(plans, source, target, is_granted):
    plans.service("b/web", core.ServicePort(port=80, protocol="TCP"))
    plans.route("backendRefs: [{name: web, namespace: b, port: 80}]")
    plans.put(
        "ReferenceGrant", "b/x", f"{{from: [{{group: {GROUP}, {source}}}], to: [{{group: '', {target}}}]}}"
    )
    assert bool(plans.rules()[0].backends[0].service) == is_granted
    plans.put("ReferenceGrant", "b/x", None)
    assert not plans.rules()[0].backends[0].service


def test_backend_follows_its_service(plans):
    plans.route()
    plans.service(
        "web", core.ServicePort(name="main", port=80, protocol="TCP", appProtocol="kubernetes.io/h2c")
    )
    assert plans.rules()[0].backends[0].protocol == routes.Backend.H2C


@pytest.mark.parametrize(
    ("bad", "kept"),
    [
        (
            f"matches: [{{path: {{value: /a}}}}], sessionPersistence: {{sessionName: 'a b'}}, {TO_WEB}",
            ['path {value: "/a"}'],
        ),
        (
            f"matches: [{{path: {{type: RegularExpression, value: '/a('}}}}], {TO_WEB}",
            ['path {type: PATTERN value: "(?i)/a(?s:.*)"}'],
        ),
        (
            f"matches: [{{headers: [{{type: RegularExpression, name: a, value: '('}}]}}], {TO_WEB}",
            ['path {} headers {type: PATTERN name: "a" value: "(?i)(?s:.*)"}'],
        ),
    ],
)
def test_unsupported_rule(plans, bad, kept):
    plans.route(bad, TO_WEB)
    assert plans.rules() == [*map(rule, kept), rule(f"path {{}} {WEB}")]
    condition = plans.route_status()["parents"][0]["conditions"][2]
    assert condition["type"] == "PartiallyInvalid"
    assert condition["message"].startswith("Dropped Rule spec.rules[0]: ")
    plans.route(bad)
    assert plans.verdicts() == {"Accepted": "False/UnsupportedValue", "ResolvedRefs": "True/ResolvedRefs"}
    assert not plans.hosts()


def test_route_beyond_a_limit_is_refused_alone(plans):
    plans.route(name="good", hostnames="good.test")
    patterns = ", ".join(f"{{path: {{type: RegularExpression, value: '/{n}a{{1000}}'}}}}" for n in range(64))
    plans.route(f"matches: [{patterns}]")
    assert "too large" in plans.route_status()["parents"][0]["conditions"][0]["message"]
    assert list(plans.hosts()) == ["good.test"]


def test_a_change_plans_only_what_has_read_it(plans):
    for number in range(50):
        plans.route(
            f"backendRefs: [{{name: s{number}, port: 80}}]", name=f"r{number}", hostnames=f"h{number}"
        )
    assert plans.planned == ["r49"]
    plans.service("s7", core.ServicePort(port=80, protocol="TCP"))
    assert plans.planned == ["r7"]
    plans.gateway(HTTP, more="addresses: [{value: 192.0.2.9}]")
    assert plans.planned == ["g"]


def test_status_keeps_other_controllers_entries_and_its_own_times(plans):
    plans.route(parent="{name: g}, {name: theirs}")
    theirs = {"controllerName": "x.io/other", "parentRef": {"name": "theirs"}, "conditions": []}
    first = plans.route_status(before={"parents": [theirs]})
    assert [each["parentRef"]["name"] for each in first["parents"]] == ["theirs", "g"]
    reordered = {"parents": first["parents"][::-1]}
    assert plans.route_status(before=reordered, now="later") == reordered
    plans.route("backendRefs: [{name: none, port: 80}]", parent="{name: g}")
    conditions = plans.route_status(before=first, now="later")["parents"][1]["conditions"]
    assert said(conditions)["ResolvedRefs"] == "False/BackendNotFound"
    assert [each["lastTransitionTime"] for each in conditions] == ["then", "later"]
    plans.put("Gateway", "g", None)
    assert plans.route_status(before=first) == {"parents": [theirs]}
    assert plans.route_status() == {}


def test_invalid_pattern_comes_after_a_longer_valid_one(plans):
    paths = ("/a(", "/a[0-9]")
    plans.route(
        *(f"matches: [{{path: {{type: RegularExpression, value: '{it}'}}}}], {TO_WEB}" for it in paths)
    )
    assert [each.path.value for each in plans.rules()] == ["/a[0-9]", "(?i)/a(?s:.*)"]


def test_invalid_pattern_hides_no_route_of_another_namespace(plans):
    plans.gateway(listener("http", "allowedRoutes: {namespaces: {from: All}}"))
    bad = "matches: [{headers: [{type: RegularExpression, name: user-agent, value: '('}]}]"
    plans.route(bad, f"matches: [{{path: {{value: /a}}}}], {TO_WEB}")
    plans.route(name="b/r")
    assert [(each.source, each.path.value) for each in plans.rules()] == [
        ("HTTPRoute/a/r", "/a"),
        ("HTTPRoute/b/r", ""),
        ("HTTPRoute/a/r", ""),
    ]
