"""When the gateway lets a client through to the proxy, and at which addresses."""

from ipaddress import ip_address

import pytest

from orchestra.objects.network.gateways import MANAGED_BY, MANAGER
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra_agent.features.ingress.route_entries import RouteEntries
from orchestra_agent.features.vpn.route_guard import RouteGuard, RoutePolicy
from orchestra_agent.network.dns.proxy_link import ProxyLink, ServedByProxy
from orchestra_agent.network.services.catalog import ServiceCatalog
from tests.unit.features.vpn.test_route_access import GATEWAY, host, rule

CLIENT = "10.94.0.2"
BOTH_ADDRESSES = {CLIENT, "fd00:10:94::2"}
LISTENING = {"nodes/80": (("0.0.0.0", 8080), ("::", 8080)), GATEWAY: (("192.0.2.1", 31000),)}


def policy(*names):
    """Returns a policy with one client, who may use these Services. "" stands for all."""
    grants = [pb.Grant(namespace="a" if name else "", resource_name=name) for name in names]
    config = pb.GatewayConfig(
        cidr="10.94.0.0/22",
        peers=[{"address": CLIENT}],
        accesses=[{"grants": grants}],
        endpoint_host="vpn.lan",
    )
    return RoutePolicy(config, "home.lan")


def service(namespace, name, port, **metadata):
    spec = {"clusterIP": "10.96.0.9", "clusterIPs": ["10.96.0.9"], "ports": [{"protocol": "TCP", **port}]}
    return core.Service(metadata={"namespace": namespace, "name": name, **metadata}, spec=spec)


class Gateway:
    def __init__(self):
        self.link = ProxyLink()
        self.link.routes = RouteEntries()
        self.catalog = ServiceCatalog()
        self.guard = RouteGuard(self.link, self.catalog, lambda: None)
        self.guard.versions = (4, 6)
        self.add(front=routes.Front(name="nodes/80", port=80))
        self.add(host=host("shop.lan", rule("shop", "web")))

    def add(self, **piece):
        route = routes.Piece(**piece).SerializeToString()
        self.link.routes.handle(wire.Orders(orders=[{"object": {"route": route}}]))

    def serve(self, new_policy):
        """Sets a policy, and confirms it as the proxy does."""
        self.guard.set_policy(new_policy)
        self.link.confirm(ServedByProxy(self.link.restrictions(), LISTENING))

    def addresses(self, name):
        return [str(ip_address(each)) for each in self.link.resolve(name, CLIENT).addresses]


def test_a_client_is_admitted_only_while_the_proxy_has_restrictions():
    gateway = Gateway()
    current = policy("web")
    gateway.guard.set_policy(current)
    assert gateway.guard.admitted(current) == set()
    gateway.link.confirm(ServedByProxy(None, LISTENING))
    assert gateway.guard.admitted(current) == set()
    gateway.serve(current)
    assert gateway.guard.admitted(current) == BOTH_ADDRESSES
    assert gateway.guard.admitted(RoutePolicy(pb.GatewayConfig(cidr="10.94.0.0/22"))) == set()


@pytest.mark.parametrize(
    ("before", "after", "is_loss"),
    [
        (["web"], ["web", "db"], False),
        (["web"], [""], False),
        (["", "web"], [""], False),
        (["web", "db"], ["web"], True),
        (["web"], ["web:80"], True),
        ([""], ["web"], True),
    ],
)
def test_a_client_that_loses_a_grant_waits_for_the_proxy(before, after, is_loss):
    gateway = Gateway()
    gateway.serve(policy(*before))
    new = policy(*after)
    assert set(gateway.guard.demoted(new)) == (BOTH_ADDRESSES if is_loss else set())
    gateway.guard.set_policy(new)
    assert gateway.guard.admitted(new) == (set() if is_loss else BOTH_ADDRESSES)
    gateway.serve(new)
    assert gateway.guard.admitted(new) == BOTH_ADDRESSES


def test_a_grant_for_a_named_port_follows_the_service():
    gateway = Gateway()
    gateway.serve(policy("web:http"))
    for port_name, is_permitted in (("http", True), ("metrics", False)):
        gateway.catalog.set_service(service("a", "web", {"name": port_name, "port": 80}))
        (permitted,) = gateway.link.restrictions().permitted.values()
        assert (("Ingress/a/shop", ("a", "web", 80)) in permitted.targets) == is_permitted


def test_a_name_leads_to_the_gateway_or_to_the_service_of_a_gateway():
    gateway = Gateway()
    gateway.serve(policy("web"))
    gateway.add(front=routes.Front(name=GATEWAY, port=80, target_port=31000))
    gateway.add(host=host("own.lan", rule("own", "web"), front=GATEWAY))
    assert gateway.addresses("own.lan") == []
    port = {"port": 80, "targetPort": {"intVal": 31000}}
    gateway.catalog.set_service(service("infra", "shared", port, labels={MANAGED_BY: MANAGER}))
    assert gateway.addresses("own.lan") == ["10.96.0.9"]
    assert gateway.addresses("shop.lan") == ["10.94.0.1", "fd00:10:94::1"]
    assert {" ".join(map(str, each)) for each in gateway.guard.proxy_ports()} == {
        "10.94.0.1 80 10.94.0.1 8080",
        "fd00:10:94::1 80 fd00:10:94::1 8080",
        "10.96.0.9 80 192.0.2.1 31000",
    }


def test_other_names_and_other_clients_get_the_usual_answer():
    gateway = Gateway()
    gateway.serve(policy("web"))
    gateway.add(host=host("*.lan", rule("any", "web")))
    gateway.add(host=host("vault.lan", rule("vault", "vault")))
    assert gateway.addresses("other.lan")
    assert gateway.addresses("vault.lan") == []
    assert gateway.link.resolve("shop.lan", "10.244.0.5") is None
    for name in ("vpn.lan", "home.lan", "example.org"):
        assert gateway.link.resolve(name, CLIENT) is None
