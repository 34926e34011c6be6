"""Which of a node's frontends and sockets are private."""

from ipaddress import ip_address, ip_network

import pytest

from orchestra.objects.exposure.entrances import ProxyEntrances, relaying_sockets
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.exposure.scopes import SCOPE_ANNOTATION
from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.pods.static_pods import PROXY
from orchestra.pb import discovery
from orchestra_agent.network.exposure.state import ExposureState, ExposureView, HostPort
from orchestra_agent.network.services.frontends import NatFrontend, Rank, frontends_of
from orchestra_agent.network.services.privacy import ServicePrivacy, socket_frontends
from tests.unit.agents.network.samples import LAYOUT
from tests.unit.objects.exposure.places import HOME, NEW, UPGRADED, VM, load_balancer, published
from tests.unit.store.samples import pod, service

ON_VM = ExposureView(NEW, VM)


def slices(node, address="10.244.1.5"):
    endpoints = [{"addresses": [address], "nodeName": node}]
    ports = [{"name": "http", "port": 8080, "protocol": "TCP"}]
    return [discovery.EndpointSlice(addressType="IPv4", ports=ports, endpoints=endpoints)]


def private(made, *, scope="public", choice="", node="n1", view=ON_VM, published_at=()):
    """Returns the private frontends of a Service whose only pod is on `node`."""
    made.spec.clusterIP = "10.96.0.9"
    made.metadata.annotations.update({SCOPE_ANNOTATION: scope, EXPOSURE: choice})
    targets = frontends_of(made, slices(node), LAYOUT, published=published_at)
    marked = ServicePrivacy(made, slices(node), view, LAYOUT.node).marked(targets, published_at)
    assert {each: target._replace(is_private=False) for each, target in marked.items()} == targets
    return {f"{each.ip}:{each.port}" for each, target in marked.items() if target.is_private}


def test_each_address_of_a_service_has_its_own_verdict():
    node_port = "192.168.7.1:30080"
    assert private(load_balancer("192.168.7.240")) == {node_port, "192.168.7.240:80"}
    assert private(load_balancer("203.0.113.80")) == set()
    assert private(load_balancer("203.0.113.80"), scope=HOME) == {node_port}
    assert private(load_balancer("203.0.113.80"), choice="private") == {node_port, "203.0.113.80:80"}
    assert private(load_balancer("192.168.7.240"), choice="public") == set()
    assert private(load_balancer("192.168.7.240"), view=ExposureView()) == set()


def test_a_published_port_is_public_only_on_the_machine_of_its_pod():
    at = [NatFrontend(LAYOUT.address, 6, 80)]
    assert private(published(), published_at=at) == set()
    assert private(published(), published_at=at, node="n2") == {"192.168.7.1:80"}
    assert private(published(), published_at=at, scope=HOME) == {"192.168.7.1:80"}
    assert (
        private(published(), published_at=at, node="n2", view=ON_VM._replace(is_local_cluster=True)) == set()
    )


def test_a_stranger_never_reaches_the_proxy_with_the_address_of_a_node():
    made = service("front", "NodePort", 30080)
    made.spec.selector["app.kubernetes.io/name"] = PROXY
    assert private(made, choice="public") == set()
    assert private(made, choice="public", node="n2") == {"192.168.7.1:30080"}
    assert ServicePrivacy(made, slices("n1"), ON_VM, "n1").has_private_sockets(is_published=False)
    assert private(made, scope="-", node="n2", view=ExposureView(UPGRADED, VM)) == set()


def beside_proxies():
    """The view of this node, with a second node that has several addresses and a proxy at 8080."""
    front = published()
    front.spec.selector["app.kubernetes.io/name"] = PROXY
    front.spec.ports[0].port = 8000
    front.spec.externalIPs.append("192.168.7.240")
    nodes = [("192.168.7.1", "8080"), ("192.168.7.2", "10.0.0.2", "10.244.2.1", "8080"), ("192.168.7.3",)]
    entrances = ProxyEntrances.of_nodes(nodes, [ip_network("10.96.0.0/16")])
    entrances = entrances._replace(relaying=relaying_sockets(front))
    return ON_VM._replace(entrances=entrances, own_hosts=frozenset(["192.168.7.1"]))


@pytest.mark.parametrize(
    ("address", "port", "has_selector", "is_closed"),
    [
        ("192.168.7.2", 8080, False, True),
        ("192.168.7.2", 8080, True, True),
        ("10.0.0.2", 8080, False, True),
        ("10.244.2.1", 8080, False, True),
        ("::ffff:10.0.0.2", 8080, False, True),
        ("127.0.0.1", 8080, False, True),
        ("pi.lan", 8080, False, True),
        # A node that has not reported, a node port, a published port, an external IP and a cluster IP.
        ("192.168.7.3", 443, False, True),
        ("192.168.7.3", 30001, False, True),
        ("192.168.7.3", 8000, False, True),
        ("192.168.7.240", 8000, False, True),
        ("10.96.0.20", 80, False, True),
        # Another controller with hostNetwork, a node's database, a NAS and a pod.
        ("192.168.7.3", 80, True, False),
        ("192.168.7.2", 5432, False, False),
        ("192.168.7.50", 80, False, False),
        ("10.244.2.5", 8080, False, False),
    ],
)
def test_no_endpoint_leads_a_stranger_to_a_proxy(address, port, has_selector, is_closed):
    made = load_balancer("203.0.113.80")
    made.spec.externalIPs.append("203.0.113.81")
    made.metadata.annotations[EXPOSURE] = "public"
    made.spec.selector.clear()
    made.spec.selector.update({"app": "web"} if has_selector else {})
    found = slices("n2", address)
    found[0].ports[0].port = port
    privacy = ServicePrivacy(made, found, beside_proxies(), LAYOUT.node)
    at = [NatFrontend(LAYOUT.address, 6, 80)]
    targets = privacy.marked(frontends_of(made, found, LAYOUT, published=at), at)
    assert {each.is_private for each in targets.values() if each.rank is not Rank.CLUSTER_IP} == {is_closed}
    assert privacy.has_private_sockets(is_published=False) == is_closed


@pytest.mark.parametrize(("address", "is_closed"), [("192.168.7.1", False), ("192.168.7.2", True)])
def test_the_policy_local_keeps_a_strangers_address_only_for_the_nodes_own_proxy(address, is_closed):
    made = service("front", "NodePort", 30080)
    made.spec.externalTrafficPolicy = "Local"
    made.metadata.annotations[EXPOSURE] = "public"
    found = slices(LAYOUT.node, address)
    privacy = ServicePrivacy(made, found, beside_proxies(), LAYOUT.node)
    assert (
        any(it.is_private for it in privacy.marked(frontends_of(made, found, LAYOUT), ()).values())
        == is_closed
    )


@pytest.mark.parametrize(
    ("choice", "address", "expected"),
    [
        ("public", "127.0.0.1", []),
        ("private", "10.244.1.5", [80, 30999]),
        # The kernel cannot send an outside client to loopback, so the agent listens at the node port.
        ("private", "127.0.0.1", [80, 30999, 30080]),
    ],
)
def test_the_agents_own_sockets_follow_their_service(choice, address, expected):
    made = load_balancer()
    made.spec.selector.clear()
    made.spec.healthCheckNodePort = 30999
    made.metadata.annotations[EXPOSURE] = choice
    privacy = ServicePrivacy(made, slices("n1", address), ON_VM, "n1")
    assert [each.port for each in privacy.private_sockets(LAYOUT, [HostPort("", "TCP", 80)])] == expected


def test_a_wildcard_socket_is_private_in_both_families():
    found = socket_frontends([HostPort("::", "UDP", 53), HostPort("10.0.0.1", "", 80)])
    expected = [("0.0.0.0", 17, 53), ("::", 17, 53), ("10.0.0.1", 6, 80)]
    assert list(found) == [NatFrontend(ip_address(ip), protocol, port) for ip, protocol, port in expected]


def test_host_ports_follow_their_pods_annotations():
    state, changes, made = ExposureState(), [], pod("web")
    state.view, state.on_host_ports, made.metadata.uid = ON_VM, [changes.append], "uid"
    made.spec.containers[0].ports.add(containerPort=80, hostPort=81, protocol="TCP")
    state.set_pod(made)
    state.set_pod(made)
    assert list(state.private_host_ports("uid")) == [HostPort("", "TCP", 81)]
    made.metadata.annotations[EXPOSURE] = "public"
    state.set_pod(made)
    assert not state.private_host_ports("uid")
    assert changes == ["uid", "uid"]


def test_pods_are_closed_to_other_machines_unless_the_cluster_was_upgraded():
    lan = (ip_network("192.168.1.0/24"),)
    assert ON_VM.routed_networks == ()
    assert ExposureView(Policy(HOME, routed_networks=lan), VM).routed_networks == lan
    assert ExposureView(UPGRADED, VM).routed_networks is None
    assert ExposureView().routed_networks is None
