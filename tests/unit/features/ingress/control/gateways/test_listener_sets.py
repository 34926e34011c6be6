"""ListenerSets: which of their listeners join a Gateway, and the routes that attach to them."""

import pytest

from orchestra.features.ingress.control.gateways.plans import listener_sets
from orchestra.features.ingress.control.route_table import HostKey, HostPart, SourceRoutes
from tests.unit.features.ingress.control.gateways.planning import HTTP, Plans, https, said

ALL = "allowedListeners: {namespaces: {from: All}}"
SERVED = {"Accepted": "True/Accepted", "Programmed": "True/Programmed"}
REDIRECT = "filters: [{type: RequestRedirect, requestRedirect: {}}]"


def http(hostname, port=80, name="http"):
    return f"{{name: {name}, port: {port}, protocol: HTTP, hostname: '{hostname}'}}"


def add_set(plans, name, *listeners, **annotations):
    spec = f"{{parentRef: {{name: g, namespace: a}}, listeners: [{', '.join(listeners)}]}}"
    plans.put("ListenerSet", name, spec, **annotations)


def add_route(plans, name, listener_set):
    plans.route(REDIRECT, name=name, parent=f"{{kind: ListenerSet, name: {listener_set}}}")


def sources(plans, front="a/g/80"):
    return {name: [rule.source for rule in host.rules] for name, host in plans.hosts(front).items()}


def listener_conditions(plans, name):
    return said(plans.listener_set_status(name)["listeners"][0]["conditions"])


@pytest.fixture
def plans():
    made = Plans()
    made.gateway(HTTP, more=ALL)
    return made


@pytest.mark.parametrize(
    ("namespaces", "attached"),
    [
        ("", []),
        ("{from: None}", []),
        ("{from: Same}", ["a/s"]),
        ("{from: All}", ["a/s", "b/s"]),
        ("{from: Selector, selector: {matchLabels: {team: x}}}", ["b/s"]),
        ("{from: Selector}", []),
    ],
)
def test_a_gateway_chooses_the_namespaces(plans, namespaces, attached):
    plans.labels["b"] = {"team": "x"}
    for namespace in "ab":
        add_set(plans, f"{namespace}/s", http(f"{namespace}.test"))
        add_route(plans, f"{namespace}/r", "s")
    plans.gateway(HTTP, more=f"allowedListeners: {{namespaces: {namespaces}}}" if namespaces else "")
    assert plans.gateway_status().get("attachedListenerSets", 0) == len(attached)
    assert sorted(plans.hosts()) == [f"{name[0]}.test" for name in attached]
    for name in ("a/s", "b/s"):
        refused = dict.fromkeys(SERVED, "False/NotAllowed")
        assert said(plans.listener_set_status(name)["conditions"]) == (
            SERVED if name in attached else refused
        )
        verdict = plans.verdicts(f"{name[0]}/r")["Accepted"]
        assert verdict == ("True/Accepted" if name in attached else "False/NoMatchingParent")


def test_routes_attach_only_to_the_listeners_of_their_parent(plans):
    plans.route(hostnames="b.test, other.test")
    add_set(plans, "b/s", http("b.test"))
    add_route(plans, "b/r", "s")
    assert sources(plans) == {"other.test": ["HTTPRoute/a/r"], "b.test": ["HTTPRoute/b/r"]}
    assert [each["attachedRoutes"] for each in plans.gateway_status()["listeners"]] == [1]
    assert [each["attachedRoutes"] for each in plans.listener_set_status("b/s")["listeners"]] == [1]
    plans.route(name="foreign", parent="{kind: ListenerSet, name: s, namespace: b}")
    assert plans.verdicts("foreign")["Accepted"] == "False/NotAllowedByListeners"
    plans.put("ListenerSet", "b/s", None)
    assert sources(plans) == {"other.test": ["HTTPRoute/a/r"], "b.test": ["HTTPRoute/a/r"]}
    assert plans.route_status("b/r") == {}


def test_the_older_listener_keeps_its_hostname_and_its_certificate(plans):
    plans.gateway(https(), more=ALL)
    for namespace in "bc":
        plans.secret(f"{namespace}/tls", "shop.test")
        add_set(plans, f"{namespace}/s", https(more="hostname: shop.test"))
        add_route(plans, f"{namespace}/r", "s")
    assert plans.hosts("a/g/443")["shop.test"].certificate == "b/tls"
    assert sources(plans, "a/g/443")["shop.test"] == ["HTTPRoute/b/r"]
    assert said(plans.listener_set_status("c/s")["conditions"]) == dict.fromkeys(
        SERVED, "False/ListenersNotValid"
    )
    assert listener_conditions(plans, "c/s")["Programmed"] == "False/HostnameConflict"
    plans.put("ListenerSet", "b/s", None)
    assert plans.hosts("a/g/443")["shop.test"].certificate == "c/tls"
    assert sources(plans, "a/g/443")["shop.test"] == ["HTTPRoute/c/r"]


def test_a_listener_with_another_protocol_takes_no_requests_from_the_gateway(plans):
    plans.route(hostnames="b.test")
    add_set(plans, "s", https(more="hostname: b.test").replace("443", "80"), http("c.test"))
    verdicts = [said(each["conditions"])["Accepted"] for each in plans.listener_set_status("s")["listeners"]]
    assert verdicts == ["False/ProtocolConflict", "True/Accepted"]
    assert sources(plans) == {"b.test": ["HTTPRoute/a/r"], "c.test": []}
    assert said(plans.gateway_status()["conditions"]) == SERVED


def test_the_gateways_grant_does_not_cover_its_listener_sets(plans):
    plans.secret("keys/tls", "b.test")
    add_set(plans, "s", https(more="hostname: b.test", secrets="{name: tls, namespace: keys}"))
    for kind, resolved in (("Gateway", "False/RefNotPermitted"), ("ListenerSet", "True/ResolvedRefs")):
        source = f"{{group: gateway.networking.k8s.io, kind: {kind}, namespace: a}}"
        plans.put("ReferenceGrant", "keys/x", f"{{from: [{source}], to: [{{group: '', kind: Secret}}]}}")
        assert listener_conditions(plans, "s")["ResolvedRefs"] == resolved


def test_an_expired_certificate_concerns_only_its_listener_set(plans):
    plans.secret("b/tls", "b.test", valid=(0, 1))
    add_set(plans, "b/s", https(more="hostname: b.test"))
    assert said(plans.listener_set_status("b/s")["conditions"])["Programmed"] == "False/Invalid"
    assert said(plans.gateway_status()["conditions"]) == SERVED


def test_the_issuer_finds_the_gateway_of_a_pending_certificate(plans):
    plans.gateway(HTTP, more=ALL)
    add_set(plans, "b/s", https(more="hostname: b.test"), **{"orchestra.dev/certificate": "auto"})
    assert said(plans.listener_set_status("b/s")["conditions"]) == {**SERVED, "Programmed": "False/Pending"}
    assert [front for front, _, _ in plans.table.sources_of("b.test")] == ["a/g/443"]


@pytest.mark.parametrize("listener", [http("old.test"), http("new.test", port=9000)])
def test_a_listener_set_does_not_take_its_gateway_off_the_nodes(listener):
    plans = Plans(has_pool=False)
    plans.gateway(http("old.test"), name="older")
    plans.gateway(http("a.test"), more=ALL)
    add_set(plans, "b/s", listener)
    assert listener_conditions(plans, "b/s")["Accepted"] == "False/PortUnavailable"
    assert plans.gateway_status()["addresses"][0]["value"] == "192.0.2.1"


def test_a_listener_set_does_not_take_the_open_ports_of_its_gateway_off_the_nodes():
    plans = Plans(has_pool=False)
    plans.gateway(http("old.test"), name="older")
    plans.gateway(http("a.test"), http("a.test", port=9000, name="closed"), more=ALL)
    plans.route()
    add_set(plans, "b/s", http("old.test"))
    assert sources(plans, "nodes/80") == {"a.test": ["HTTPRoute/a/r"]}


@pytest.mark.parametrize("hostname", ["other.test", "*.test"])
def test_a_listener_set_competes_with_other_gateways_at_its_own_age(hostname):
    plans = Plans(has_pool=False)
    plans.gateway(http("a.example"), more=ALL)
    plans.gateway(http("other.test"), name="other")
    plans.route(parent="{name: other}")
    add_set(plans, "b/s", http(hostname))
    add_route(plans, "b/r", "s")
    assert sources(plans, "nodes/80") == {"other.test": ["HTTPRoute/a/r"]}
    assert listener_conditions(plans, "b/s")["Accepted"] == "False/PortUnavailable"
    plans.put("Gateway", "other", None)
    plans.gateway(http("other.test"), name="later")
    plans.route(parent="{name: later}")
    assert sources(plans, "nodes/80") == {hostname: ["HTTPRoute/b/r"]}


def test_a_listener_set_does_not_replace_the_certificate_of_an_older_ingress():
    plans = Plans(has_pool=False)
    plans.gateway(https(more="hostname: a.test"), more=ALL)
    host = {HostKey("nodes/443", "shop.test"): HostPart(certificate="shop/tls")}
    plans.table.put(SourceRoutes("Ingress/shop/web", len(plans.objects), host))
    plans.route()
    plans.secret("b/tls", "shop.test")
    add_set(plans, "b/s", https(more="hostname: shop.test"))
    assert plans.hosts("nodes/443")["shop.test"].certificate == "shop/tls"


def test_a_listener_set_causes_no_work_for_the_routes_of_other_hosts(plans):
    plans.route(hostnames="a.test")
    add_set(plans, "b/s", http("b.test"))
    add_route(plans, "b/r", "s")
    add_set(plans, "c/new", http("c.test"))
    assert plans.planned == ["new", "g"]
    add_set(plans, "c/new", http("*.test"))
    assert plans.planned == ["new", "g", "r"]
    assert "a.test" not in plans.hosts()


@pytest.mark.parametrize("change", ["moved", "deleted", "orphaned", "deleted unnoticed"])
def test_a_detached_listener_set_leaves_nothing_in_the_table(plans, change):
    add_set(plans, "s", https(more="hostname: a.test"))
    assert plans.hosts("a/g/443")
    if change == "moved":
        plans.put("ListenerSet", "s", f"{{parentRef: {{name: none}}, listeners: [{HTTP}]}}")
    elif change == "deleted unnoticed":
        plans.restart_planner()
        plans.planner.remove_stale_listener_sets()
        plans.settle()
    else:
        plans.put(*(("ListenerSet", "s") if change == "deleted" else ("Gateway", "g")), None)
    assert not plans.hosts("a/g/443")


def test_limits(plans, monkeypatch):
    monkeypatch.setattr(listener_sets, "LISTENERS_MAX", 4)
    monkeypatch.setattr(listener_sets, "PORTS_MAX", 2)
    add_set(plans, "first", http("a.test", 81))
    add_set(plans, "port", http("a.test", 82))
    add_set(plans, "large", *(http(f"{name}.test", name=name) for name in "xyz"))
    assert listener_conditions(plans, "port")["Accepted"] == "False/PortUnavailable"
    assert said(plans.listener_set_status("large")["conditions"])["Accepted"] == "False/TooManyListeners"
    assert sorted(plans.fronts()) == ["a/g/80", "a/g/81"]


def test_a_gateway_that_is_not_accepted_takes_none(plans):
    add_set(plans, "s", http("a.test"))
    plans.gateway(HTTP, more=f"{ALL}, infrastructure: {{parametersRef: {{}}}}")
    assert said(plans.listener_set_status("s")["conditions"])["Accepted"] == "False/ParentNotAccepted"
