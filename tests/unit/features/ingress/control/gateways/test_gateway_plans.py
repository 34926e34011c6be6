"""Classes, listeners, addresses, and the ports of the nodes."""

import pytest

from orchestra.features.ingress.control.gateways.plans.inputs import POOL_FACT, ResourceRef
from orchestra.features.ingress.control.gateways.plans.target_ports import TargetPorts
from orchestra.features.ingress.control.gateways.status_writer import service_name
from orchestra.objects.names import dns_1035_label
from orchestra.pb import core
from tests.unit.features.ingress.control.gateways.planning import HTTP, Plans, https, said

CLIENTS = "{validation: {caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]}}"


def named(hostname, name="http", port=80):
    return f"{{name: {name}, port: {port}, protocol: HTTP, hostname: '{hostname}'}}"


def addresses(status):
    return [each["value"] for each in status.get("addresses", ())]


@pytest.mark.parametrize(
    ("listener", "more", "condition", "verdict"),
    [
        ("{name: x, port: 1, protocol: SCTP}", "", "Accepted", "False/UnsupportedProtocol"),
        (https(secrets="{name: none}"), "", "ResolvedRefs", "False/InvalidCertificateRef"),
        (https(secrets="{name: tls}, {name: none}"), "", "ResolvedRefs", "False/InvalidCertificateRef"),
        (https(secrets="{name: tls, group: x.io}"), "", "ResolvedRefs", "False/InvalidCertificateRef"),
        (https(secrets="{name: tls, namespace: b}"), "", "ResolvedRefs", "False/RefNotPermitted"),
        (https(secrets=""), "", "ResolvedRefs", "False/InvalidCertificateRef"),
        (https(), f"tls: {{frontend: {{default: {CLIENTS}}}}}", "Accepted", "False/NoValidCACertificate"),
        (
            https(),
            f"tls: {{frontend: {{default: {{}}, perPort: [{{port: 443, tls: {CLIENTS}}}]}}}}",
            "Accepted",
            "False/NoValidCACertificate",
        ),
        (
            https(more="allowedRoutes: {namespaces: {from: Selector}}"),
            "",
            "Accepted",
            "False/UnsupportedValue",
        ),
    ],
)
def test_listener_that_is_not_served_leaves_the_others_alone(listener, more, condition, verdict):
    plans = Plans()
    plans.gateway(HTTP, listener, more=more)
    plans.route()
    status = plans.gateway_status()
    good, bad = (said(each["conditions"]) for each in status["listeners"])
    assert (bad[condition], bad["Programmed"]) == (verdict, "False/Invalid")
    assert good["Programmed"] == said(status["conditions"])["Programmed"] == "True/Programmed"
    assert plans.rules()
    assert not plans.hosts("a/g/443")


def test_neither_of_two_conflicting_listeners_wins():
    plans = Plans()
    plans.gateway("{name: plain, port: 443, protocol: HTTP}", https())
    status = plans.gateway_status()
    assert {said(each["conditions"])["Conflicted"] for each in status["listeners"]} == {
        "True/ProtocolConflict"
    }
    assert said(status["conditions"]) == {
        "Accepted": "False/ListenersNotValid",
        "Programmed": "False/Invalid",
    }
    assert not plans.entries


@pytest.mark.parametrize(
    ("more", "verdict"),
    [
        ("addresses: [{type: Hostname, value: a.test}]", "False/UnsupportedAddress"),
        ("infrastructure: {parametersRef: {group: x.io, kind: X, name: x}}", "False/InvalidParameters"),
    ],
)
def test_refused_gateway(more, verdict):
    plans = Plans()
    plans.gateway(HTTP, more=more)
    plans.route()
    assert said(plans.gateway_status()["conditions"])["Accepted"] == verdict
    assert not plans.entries


def test_only_the_classes_of_our_controller_are_served():
    plans = Plans()
    plans.put("Gateway", "g", f"{{gatewayClassName: own, listeners: [{HTTP}]}}")
    plans.route()
    assert not plans.entries
    plans.put("GatewayClass", "/own", "{controllerName: orchestra.dev/gateway}")
    assert plans.rules()
    plans.put("GatewayClass", "/own", "{controllerName: x.io/other}")
    assert not plans.entries
    assert not plans.planner.routes


def test_listener_waits_for_a_certificate_that_is_ordered():
    plans, listener = Plans(), https(more="hostname: b.test", secrets="{name: b}")
    plans.gateway(listener, **{"orchestra.dev/certificate": "none"})
    assert said(plans.gateway_status()["conditions"])["Programmed"] == "False/Invalid"
    plans.gateway(listener, **{"orchestra.dev/certificate": "auto"})
    plans.route()
    assert said(plans.gateway_status()["conditions"])["Programmed"] == "False/Pending"
    plans.secret("b", "b.test")
    assert said(plans.gateway_status()["conditions"])["Programmed"] == "True/Programmed"
    host = plans.hosts("a/g/443")["b.test"]
    assert (host.certificate, len(host.rules)) == ("a/b", 1)
    plans.secret("b", "b.test", "renewed.test")
    assert plans.planned == ["g"]
    assert b"renewed" in plans.entries["certificate", "a/b"].certificate.pem


def test_further_certificates_serve_their_own_names():
    plans = Plans()
    plans.secret("b", "a.test", "b.test", "other.test", "not a name")
    plans.gateway(https(secrets="{name: tls}, {name: b}"), https("other", "hostname: other.test"))
    certificates = {name: host.certificate for name, host in plans.hosts("a/g/443").items()}
    assert certificates == {"": "a/tls", "b.test": "a/b", "other.test": "a/tls"}
    assert plans.fronts()["a/g/443"].default_certificate == "a/tls"


def test_gateway_is_programmed_only_if_a_node_serves_it():
    plans = Plans(has_pool=False)
    plans.gateway(HTTP)
    status = plans.gateway_status(why_none="on node n1: HAProxy is missing")
    assert said(status["conditions"])["Programmed"] == "False/Pending"
    assert "HAProxy is missing" in status["conditions"][1]["message"]
    assert not addresses(status)


@pytest.mark.parametrize(
    ("wished", "assigned", "verdict"),
    [
        ("", [], "False/AddressNotAssigned"),
        ("{type: IPAddress}", ["192.0.2.9"], "True/Programmed"),
        ("{value: 192.0.2.9}", ["192.0.2.9"], "True/Programmed"),
        ("{value: 192.0.2.8}", [], "False/AddressNotUsable"),
        ("{value: 192.0.2.9}, {value: 192.0.2.8}", ["192.0.2.9"], "False/AddressNotUsable"),
    ],
)
def test_addresses_of_the_pool(wished, assigned, verdict):
    plans, service = Plans(), core.Service(spec=core.ServiceSpec(type="LoadBalancer"))
    service.status.loadBalancer.ingress.extend(core.LoadBalancerIngress(ip=each) for each in assigned)
    plans.gateway(HTTP, more=f"addresses: [{wished}]")
    status = plans.gateway_status(service=service)
    assert (said(status["conditions"])["Programmed"], addresses(status)) == (verdict, assigned)


@pytest.mark.parametrize(
    ("older", "younger", "is_shared"),
    [
        ("a.test", "b.test", True),
        ("*.a.test", "a.test", True),
        ("a.test", "a.test", False),
        ("*.test", "x.a.test", False),
        ("x.a.test", "*.test", False),
        ("a.test", "", False),
        ("", "a.test", False),
    ],
)
def test_older_gateway_has_its_hosts_on_the_nodes(older, younger, is_shared):
    plans = Plans(has_pool=False)
    plans.gateway(named(older), name="b/old")
    plans.gateway(named(younger))
    plans.route()
    assert bool(plans.hosts("nodes/80")) == is_shared
    assert addresses(plans.gateway_status()) == ["192.0.2.1"] * is_shared + ["10.0.0.9"]
    plans.put("Gateway", "b/old", None)
    assert list(plans.hosts("nodes/80")) == [younger]
    plans.has_pool = True
    plans.changed(*POOL_FACT)
    assert (list(plans.fronts()), plans.hosts("nodes/80")) == (["a/g/80"], {})


def test_only_a_class_opens_further_ports_of_the_nodes():
    plans = Plans(has_pool=False)
    plans.gateway(HTTP, named("", "ssh", 22), named("", "plain", 443), named("", "high", 8080))
    assert [name for name in plans.fronts() if name.startswith("nodes/")] == ["nodes/80"]
    assert addresses(plans.gateway_status()) == ["10.0.0.9"]
    opened = {"orchestra.dev/node-ports": "443, 8080"}
    plans.put("GatewayClass", "/orchestra", "{controllerName: orchestra.dev/gateway}", **opened)
    assert [name for name in plans.fronts() if name.startswith("nodes/")] == ["nodes/8080"]


def test_node_that_has_moved_a_port_is_no_address():
    plans = Plans(has_pool=False)
    plans.gateway(HTTP)
    status = plans.gateway_status(moved={80: 8080})
    assert addresses(status) == ["10.0.0.9"]
    assert "Node n1 serves port 80 at its port 8080" in status["conditions"][1]["message"]


def test_gateway_gets_a_target_port_once_one_is_free():
    plans = Plans(ports=range(61_000, 61_001))
    plans.gateway(HTTP, name="first")
    plans.gateway(HTTP)
    assert said(plans.gateway_status()["listeners"][0]["conditions"])["Accepted"] == "False/PortUnavailable"
    plans.put("Gateway", "first", None)
    assert {name: front.target_port for name, front in plans.fronts().items()} == {"a/g/80": 61_000}


def test_edited_service_gives_no_port_of_the_machine_or_of_another_gateway():
    ports, ours, theirs = TargetPorts(), ResourceRef("Gateway", "a", "g"), ResourceRef("Gateway", "b", "g")
    ports.adopt(ours, 80, 61_001)
    ports.adopt(theirs, 80, 61_001)
    ports.adopt(theirs, 81, 22)
    assert ports.target(ours, 80) == 61_001
    assert min(ports.target(theirs, 80), ports.target(theirs, 81)) > 61_001


def test_every_gateway_has_a_valid_service_name_of_its_own():
    names = {service_name(name) for name in ("a", "a.b", "a-b", "1", "1a", "x" * 253, "x" * 252)}
    assert [dns_1035_label(name) for name in names] == [None] * 7


@pytest.mark.parametrize(
    ("now", "why"), [(99, "is not valid yet"), (100, ""), (199, ""), (200, "has expired")]
)
def test_a_gateway_is_programmed_only_while_its_certificate_is_valid(now, why):
    plans = Plans()
    plans.secret("tls", "a.test", valid=(100, 200))
    plans.gateway(HTTP, https())
    status = plans.gateway_status(now=now)
    plain, secure = (said(each["conditions"]) for each in status["listeners"])
    programmed = "False/Invalid" if why else "True/Programmed"
    assert (said(status["conditions"])["Programmed"], secure["Programmed"]) == (programmed, programmed)
    assert secure["ResolvedRefs"] == ("False/InvalidCertificateRef" if why else "True/ResolvedRefs")
    assert status["conditions"][1]["message"].endswith(why)
    assert plain["Programmed"] == "True/Programmed"
    assert status["addresses"]
    assert plans.hosts("a/g/443")[""].certificate == "a/tls"
