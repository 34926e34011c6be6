"""Which routes and host names the grants of a VPN client cover."""

import pytest

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import host_key
from orchestra_agent.features.vpn.destinations import parse_resource_name
from orchestra_agent.features.vpn.route_access import USES_MAX, Grant, HostNames, RouteIndex, resolve_routes

GATEWAY = "infra/shared/80"


def backend(service, **fields):
    return routes.Backend(namespace="a", service=service, port=80, **fields)


def rule(name, *services, **fields):
    fields.setdefault("backends", map(backend, services))
    return routes.Rule(source=f"Ingress/a/{name}", **fields)


def host(name, *rules, front="nodes/80", **fields):
    return routes.Host(front=front, name=name, rules=rules, **fields)


def keyed(*hosts):
    return {host_key(each): each for each in hosts}


def grants(text):
    """`text` has NAMESPACE/RESOURCE_NAME for each grant."""
    pairs = (each.split("/") for each in text.split())
    return frozenset(Grant(namespace, *parse_resource_name(name)) for namespace, name in pairs)


def access(granted, *hosts):
    index = RouteIndex(keyed(*hosts), {GATEWAY: ("infra", "shared", 80)})
    return resolve_routes(index, {"id": grants(granted)}, lambda port: "http")["id"]


def services(granted, *hosts):
    return {service[1] for _, service in access(granted, *hosts).permitted.targets if service}


def names(granted, *hosts):
    return {name for _, name, _ in access(granted, *hosts).hosts}


@pytest.mark.parametrize(
    ("granted", "reached"),
    [
        ("a/", {"web", "admin"}),
        ("a/web", {"web"}),
        ("/web", {"web"}),
        ("a/web:80", {"web"}),
        ("a/https:web:http", {"web"}),
        ("a/web:81 a/web:metrics a/web:", set()),
        ("b/ b/web", set()),
        ("", set()),
    ],
)
def test_a_path_needs_the_port_of_its_own_service(granted, reached):
    shop = host("shop.lan", rule("shop", "web"), rule("shop", "admin"))
    assert services(granted, shop) == reached
    assert names(granted, shop) == ({"shop.lan"} if reached else set())


def test_a_backend_needs_the_service_to_which_it_falls_back():
    with_fallback = host("a.lan", rule("r", backends=[backend("web", fallback=backend("spare"))]))
    assert services("a/web", with_fallback) == services("a/spare", with_fallback) == set()
    assert services("a/web a/spare", with_fallback) == {"web"}
    with_canary = host("a.lan", rule("r", "web", canary={"backend": backend("next")}))
    assert services("a/next", with_canary) == set()
    assert services("a/web", with_canary) == {"web"}
    assert services("a/web a/next", with_canary) == {"web", "next"}


def test_a_stream_needs_all_of_its_services():
    stream = routes.Stream(source="TLSRoute/a/db", backends=[backend("one"), backend("two")])
    database = host("db.lan", stream=stream, front="nodes/443")
    assert not access("a/one", database).permitted.streams
    assert access("a/one a/two", database).permitted.streams == {host_key(database)}


def test_the_proxys_own_responses_go_with_their_route_or_their_namespace():
    moved = {"redirect": {"host": "shop.lan"}}
    hosts = [
        host("shop.lan", rule("shop", "web")),
        host("www.lan", rule("shop", **moved)),
        host("old.lan", rule("old", **moved)),
        host("plain.lan", rule("upgrade", redirect={"scheme": "https"})),
    ]

    def responding(granted):
        targets = access(granted, *hosts).permitted.targets
        return {route.removeprefix("Ingress/a/") for route, service in targets if service is None}

    assert responding("b/") == {"upgrade"}
    assert responding("a/web") == {"upgrade", "shop"}
    assert responding("a/") == {"upgrade", "shop", "old"}
    assert names("a/web", *hosts) == {"shop.lan", "www.lan"}


def test_the_service_of_a_gateway_stands_for_the_routes_there():
    hosts = [host("in.lan", rule("in", "web"), front=GATEWAY), host("out.lan", rule("out", "admin"))]
    assert services("infra/shared", *hosts) == {"web"}
    assert services("infra/shared:443", *hosts) == set()


def test_a_route_with_sign_in_brings_the_dashboard():
    dashboard = routes.Rule(
        source="Ingress/kube-system/orchestra-dashboard",
        backends=[{"namespace": "default", "service": "kubernetes", "port": 443}],
    )
    hosts = [
        host("dashboard.lan", dashboard),
        host("open.lan", rule("open", "web")),
        host("closed.lan", rule("closed", "admin", access={"sign_in": {}})),
    ]
    assert names("a/web", *hosts) == {"open.lan"}
    assert names("a/admin", *hosts) == {"closed.lan", "dashboard.lan"}


def test_an_access_with_too_many_routes_gets_none_and_leaves_the_others_working():
    hosts = keyed(*(host(f"{number}.lan", rule("r", f"s{number}")) for number in range(200)))
    accesses = {str(number): grants("a/") for number in range(USES_MAX // 200)} | {"small": grants("a/s1")}
    resolved = resolve_routes(RouteIndex(hosts, {}), accesses, lambda port: None)
    (refused,) = (each for each in resolved.values() if each.is_over_limit)
    assert not refused.permitted.targets
    assert resolved["small"].hosts == {("nodes/80", "1.lan", False)}


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("x.a.lan", "x.a.lan"),
        ("y.a.lan", "*.a.lan"),
        ("z.y.a.lan", "*.lan"),
        ("certificate.a.lan", "*.a.lan"),
        ("lan", None),
        ("example.org", None),
    ],
)
def test_a_name_belongs_to_the_most_specific_host_with_routes(name, expected):
    web = rule("r", "web")
    hosts = keyed(
        host("x.a.lan", web),
        host("*.a.lan", web, one_label=True),
        host("*.lan", web),
        host("", web),
        host("certificate.a.lan"),
    )
    assert [key[1] for key in HostNames(hosts).most_specific(name)] == ([expected] if expected else [])
