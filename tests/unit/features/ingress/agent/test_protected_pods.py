"""Where an ExternalName Service or a hand-written EndpointSlice leads, and where it may not."""

import pytest

from orchestra.control.agents.delivery.shared_chunks import _reduce_and_encode
from orchestra.pb import core, discovery
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.endpoints import EndpointCache, NodeRoutingFacts, endpoints
from orchestra_agent.features.ingress.haproxy.desired import (
    DesiredConfig,
    ProtectedPort,
    host_key,
    protected_ports,
    service_ports,
)
from orchestra_agent.features.ingress.protected_destinations import withhold_protected_destinations
from orchestra_agent.features.ingress.protected_pods import withhold_protected_pods
from orchestra_agent.network.services.catalog import ServiceCatalog
from tests.unit.features.ingress.control.ingresses.translating import global_settings, translate_all
from tests.unit.features.ingress.control.leader import ingress

HERE = NodeRoutingFacts("n1", "192.0.2.1")
POD = ("10.244.1.2", 8000)
ALIAS = ("evil", "alias", 80)
MANAGED = {"endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io"}


def add_service(catalog, namespace, name, pods=(), slice_ports=({"name": "http", "port": 8000},), **spec):
    """Each pod is an address, and gets the host name pod-INDEX."""
    metadata = {"namespace": namespace, "name": name}
    spec.setdefault("ports", [{"name": "http", "port": 80, "targetPort": {"intVal": 8000}}])
    catalog.set_service(core.Service(metadata=metadata, spec=spec))
    labels = {"kubernetes.io/service-name": name} | (MANAGED if "selector" in spec else {})
    listed = [{"addresses": [address], "hostname": f"pod-{index}"} for index, address in enumerate(pods)]
    stored = discovery.EndpointSlice(
        metadata=metadata | {"labels": labels}, addressType="IPv4", ports=slice_ports, endpoints=listed
    )
    catalog.set_slice(discovery.EndpointSlice.FromString(_reduce_and_encode(stored)))


def external_name(name, target_port=80):
    return {
        "type": "ExternalName",
        "externalName": name,
        "ports": [{"port": 80, "targetPort": {"intVal": target_port}}],
    }


@pytest.fixture
def catalog():
    made = ServiceCatalog()
    add_service(made, "bank", "web", [POD[0]], selector={"app": "web"}, clusterIP="10.43.0.5")
    add_service(made, "bank", "twin", [POD[0]], selector={"app": "web"}, clusterIP="10.43.0.6")
    add_service(made, "bank", "set", [POD[0], "10.244.1.3"], selector={"app": "web"}, clusterIP="None")
    exposed = [{"name": "http", "port": 80, "nodePort": 30080}]
    add_service(
        made, "bank", "out", [POD[0]], selector={"app": "web"}, ports=exposed, externalIPs=["192.0.2.80"]
    )
    add_service(made, "other", "hop", **external_name("web.bank.svc"))
    add_service(made, "other", "by-hand", [POD[0]], clusterIP="10.43.0.7")
    return made


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (external_name("web.bank"), POD),
        (external_name("example.org", 8443), ("example.org", 8443)),
        (external_name("hop.other.svc.cluster.local"), POD),
        (external_name("web.bank.svc", 8000), POD),
        (external_name("pod-1.set.bank.svc.cluster.local", 8000), ("10.244.1.3", 8000)),
        ({"pods": ["192.0.2.9"], "slice_ports": [{"name": "other", "port": 1}]}, ("192.0.2.9", 8000)),
        ({"pods": ["192.0.2.9"], "slice_ports": []}, ("192.0.2.9", 8000)),
        ({"pods": ["192.0.2.9"], "ports": [{"port": 80}]}, ("192.0.2.9", 8000)),
    ],
)
def test_endpoints_are_found_as_by_ingress_nginx(catalog, spec, expected):
    add_service(catalog, "evil", "alias", **spec)
    assert endpoints(catalog, ALIAS, HERE) == {expected}


def served(catalog, protected=("bank", "web"), trusted=()):
    """Returns the Services that the two rules lead to, the alias's endpoints, and the routes that get a reason."""
    rules = []
    for namespace, name in (("bank", "web"), ALIAS[:2]):
        backend = routes.Backend(namespace=namespace, service=name, port=80)
        rules.append(routes.Rule(source=f"Ingress/{namespace}/i", backends=[backend]))
        if (namespace, name) == protected:
            rules[-1].protection.CopyFrom(
                routes.Protection(service=name, port=80, trusted_namespaces=trusted)
            )
    host = routes.Host(name="a.org", rules=rules)
    found = EndpointCache(catalog).refresh(service_ports(host), HERE)
    desired = DesiredConfig(hosts={host_key(host): host}, endpoints=found)
    desired, reasons = withhold_protected_pods(desired, protected_ports(host), catalog, "cluster.local")
    services = [rule.backends[0].service for rule in desired.hosts[host_key(host)].rules]
    return services, bool(desired.endpoints[ALIAS]), list(reasons)


@pytest.mark.parametrize(
    "spec",
    [
        *map(
            external_name,
            ("web.bank.svc.cluster.local", "twin.bank", "hop.other.svc", "10.43.0.5", "10.43.0.6"),
        ),
        external_name(*POD),
        {"pods": [POD[0]]},
        external_name("10.43.0.7"),
        external_name("192.0.2.1", 30080),
        external_name("node.example.org", 30080),
        external_name("192.0.2.80"),
        {"pods": ["10.43.0.7"], "slice_ports": [{"name": "http", "port": 80}]},
    ],
)
def test_another_namespace_does_not_reach_protected_pods(catalog, spec):
    add_service(catalog, "evil", "alias", **spec)
    assert served(catalog) == (["web", ""], False, ["Ingress/evil/i"])
    untouched = (["web", "alias"], True, [])
    assert served(catalog, trusted=["evil"]) == untouched
    # Protecting the alias takes nothing from the owner of the pods.
    assert served(catalog, protected=ALIAS[:2]) == untouched


def test_a_hand_written_slice_beside_a_selector_does_not_reach_them_either(catalog):
    add_service(catalog, "evil", "alias", [POD[0]])
    catalog.service(ALIAS[:2]).spec.selector["app"] = "own"
    assert served(catalog) == (["web", ""], False, ["Ingress/evil/i"])


def test_another_spelling_of_a_protected_ipv6_address_does_not_reach_them_either(catalog):
    add_service(catalog, "bank", "web", ["fd00::a"], selector={"app": "web"})
    add_service(catalog, "evil", "hop", ["FD00:0::A"], clusterIP="10.43.0.8")
    add_service(catalog, "evil", "alias", **external_name("10.43.0.8"))
    assert served(catalog) == (["web", ""], False, ["Ingress/evil/i"])


def test_another_port_of_a_protected_pod_is_not_protected(catalog):
    add_service(catalog, "evil", "alias", **external_name(POD[0], 9000))
    assert served(catalog) == (["web", "alias"], True, [])


def subrequests(catalog, *objects, **annotations):
    """Returns the rule that an Ingress in "evil" gets beside a protected one in "bank", and the reasons."""
    add_service(catalog, "sso", "auth", ["10.244.1.9"], selector={"app": "auth"})
    add_service(catalog, "evil", "own", ["10.244.1.8"], selector={"app": "own"})
    entries, problems = translate_all(
        *(service for namespace in ("bank", "sso", "evil") for service in catalog.services(namespace)),
        ingress("i", "bank.org/ web", namespace="bank", whitelist_source_range="192.0.2.0/24"),
        ingress("i", "sso.org/ auth", namespace="sso"),
        ingress("i", "evil.org/ own", namespace="evil", **annotations),
        *objects,
    )
    assert problems == []
    hosts = {host_key(each.host): each.host for each in entries if each.HasField("host")}
    found = EndpointCache(catalog).refresh(set().union(*map(service_ports, hosts.values())), HERE)
    protected = set().union(*map(protected_ports, hosts.values()))
    desired, reasons = withhold_protected_destinations(
        DesiredConfig(hosts=hosts, endpoints=found), protected, catalog, "cluster.local"
    )
    return desired.hosts["nodes/80", "evil.org", False].rules[0], reasons


@pytest.mark.parametrize("server", ["web.bank.svc", "twin.bank", "10.43.0.6", "10.43.0.7", "10.244.1.2:8000"])
def test_an_auth_url_does_not_reach_protected_pods(catalog, server):
    rule, reasons = subrequests(catalog, auth_url=f"http://{server}/delete", auth_method="POST")
    assert (rule.answer.status, rule.HasField("access"), len(rule.backends)) == (500, False, 0)
    assert "leads to bank/web" in reasons["Ingress/evil/i"]
    assert "-n bank ingress/i orchestra.dev/trusted-namespaces=evil`" in reasons["Ingress/evil/i"]


def test_an_auth_url_does_not_wake_a_protected_service(catalog):
    add_service(catalog, "bank", "web", selector={"app": "web"})
    assert subrequests(catalog, auth_url="http://web.bank.svc/")[0].answer.status == 500


def test_a_mirror_does_not_reach_protected_pods(catalog):
    rule, reasons = subrequests(catalog, mirror_target="http://10.43.0.5/")
    assert (len(rule.backends), len(rule.filters.mirrors), list(reasons)) == (1, 0, ["Ingress/evil/i"])


@pytest.mark.parametrize(
    ("settings", "annotations"),
    [
        ({}, {"auth_url": "http://auth.sso.svc/oauth2/auth"}),
        ({"global_auth_url": "http://web.bank.svc/"}, {}),
        ({"trusted_namespaces": "evil"}, {"auth_url": "http://web.bank.svc/"}),
        ({"allow_cross_namespace_resources": "true"}, {"auth_url": "http://web.bank.svc/"}),
    ],
)
def test_an_open_or_approved_authentication_service_may_be_in_another_namespace(
    catalog, settings, annotations
):
    rule, reasons = subrequests(catalog, global_settings(**settings), **annotations)
    assert (rule.access.HasField("external"), reasons) == (True, {})


def test_a_tcp_route_to_protected_pods_gets_a_reason(catalog):
    add_service(catalog, "evil", "alias", pods=[POD[0]])
    backend = routes.Backend(namespace="evil", service="alias", port=80)
    host = routes.Host(stream=routes.Stream(source="TCPRoute/evil/r", backends=[backend]))
    desired = DesiredConfig(hosts={host_key(host): host}, endpoints={ALIAS: frozenset([POD])})
    protected = [ProtectedPort(("bank", "web", 80), frozenset(), "web")]
    result, reasons = withhold_protected_pods(desired, protected, catalog, "cluster.local")
    assert (result.endpoints[ALIAS], list(reasons)) == (frozenset(), ["TCPRoute/evil/r"])
