"""On the nodes' ports, a namespace's wildcard or hostless TLS entry does not reach other namespaces' hosts."""

import pytest

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.certificates import choose_certificates
from orchestra_agent.features.ingress.haproxy.desired import host_key
from orchestra_agent.features.ingress.haproxy.tenancy import isolate_hosts
from tests.unit.features.ingress.control.tls import pair

DEFAULT = "kube-system/default"
FRONT = routes.Front(name="nodes/443", port=443, tls=True, default_certificate=DEFAULT)
PEM = pair("blog.test", "bank.apps.test", "*.more.test")[0]
USABLE = dict.fromkeys((DEFAULT, "kube-system/tls", "blog/tls", "bank/tls", "infra/tls"), PEM)


def host(name, namespace, *, has_tls=False, kind="Ingress", path=""):
    rule = routes.Rule(source=f"{kind}/{namespace}/web", path={"value": path})
    return routes.Host(
        front=FRONT.name,
        name=name,
        one_label=kind == "Ingress" and "*" in name,
        rules=[rule],
        certificate=f"{namespace}/tls" if has_tls else "",
    )


def test_a_certificate_without_hosts_serves_its_own_names_and_is_not_the_default():
    hosts = [host("", "blog", has_tls=True), host("own.test", "blog"), host("bank.apps.test", "bank")]
    chosen = choose_certificates(FRONT, hosts, USABLE)
    assert {chosen[name] for name in ("blog.test", "*.more.test", "own.test")} == {"blog/tls"}
    assert chosen[""] == chosen["bank.apps.test"] == DEFAULT


@pytest.mark.parametrize("kind", ["Ingress", "HTTPRoute"])
@pytest.mark.parametrize(
    ("namespace", "shown"), [("blog", DEFAULT), ("bank", "bank/tls"), ("kube-system", "kube-system/tls")]
)
def test_whose_wildcard_certificate_an_ingress_inherits(kind, namespace, shown):
    hosts = [host("*.apps.test", namespace, has_tls=True, kind=kind), host("bank.apps.test", "bank")]
    assert choose_certificates(FRONT, hosts, USABLE)["bank.apps.test"] == shown


@pytest.mark.parametrize("listener", ["*.apps.test", ""])
def test_a_route_keeps_the_certificate_of_its_listener(listener):
    hosts = [
        host(listener, "infra", has_tls=True, kind="HTTPRoute"),
        host("shop.apps.test", "bank", kind="HTTPRoute"),
        host("*.apps.test", "blog", has_tls=True),
    ]
    assert choose_certificates(FRONT, hosts, USABLE)["shop.apps.test"] == "infra/tls"


@pytest.mark.parametrize("kind", ["Ingress", "HTTPRoute"])
@pytest.mark.parametrize(
    ("namespace", "is_closed"), [("blog", True), ("bank", False), ("kube-system", False)]
)
def test_unmatched_paths_pass_over_another_namespaces_wildcard(kind, namespace, is_closed):
    bank = host("bank.apps.test", "bank", path="/api")
    hosts = [bank, host("*.apps.test", namespace, kind=kind), host("", "fallback")]
    served = isolate_hosts({host_key(each): each for each in hosts})[host_key(bank)]
    assert served.ends_search == is_closed
    fallback = ["Ingress/fallback/web"] if is_closed else []
    assert [rule.source for rule in served.rules] == ["Ingress/bank/web", *fallback]


def test_the_default_backend_comes_with_its_protected_paths():
    bank = host("bank.apps.test", "bank", path="/api")
    nameless = host("", "fallback")
    nameless.rules.insert(
        0, routes.Rule(source="Ingress/fallback/admin", path={"value": "/admin"}, protection={})
    )
    hosts = [bank, host("*.apps.test", "blog"), nameless]
    served = isolate_hosts({host_key(each): each for each in hosts})[host_key(bank)]
    assert [rule.path.value for rule in served.rules] == ["/api", "/admin", ""]


@pytest.mark.parametrize(
    ("namespace", "is_closed"), [("evil", True), ("auth", False), ("kube-system", False)]
)
def test_a_wildcard_that_asks_the_requests_host_serves_no_name_of_a_stranger(namespace, is_closed):
    wildcard = host("*.apps.test", "kube-system")
    wildcard.front = "nodes/80"
    wildcard.rules[0].protection.CopyFrom(
        routes.Protection(asks_request_host=True, trusted_namespaces=["auth"])
    )
    hosts = [wildcard, host("x.apps.test", namespace, kind="HTTPRoute", path="/oauth2")]
    served = isolate_hosts({host_key(each): each for each in hosts})
    assert served.get(("nodes/80", "x.apps.test", False), routes.Host()).ends_search == is_closed
