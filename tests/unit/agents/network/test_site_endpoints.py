"""Which endpoints a node uses in a cluster of several sites. The node n1 and its neighbor n2 are at home."""

import random
from collections import Counter

import pytest

from orchestra.pb import core, discovery
from orchestra_agent.features.ingress import endpoints as ingress
from orchestra_agent.features.mesh.endpoints import SiteView
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL, Address, ProxyRoute, routes_of
from orchestra_agent.network.userspace_proxy.balancer import PortBalancer

KEY = ("default", "web")


class Node:
    """The catalog of n1, with one Service. The endpoint on the node nN has the address 10.0.0.N."""

    def __init__(self, **spec: str) -> None:
        self.catalog = ServiceCatalog()
        self.service = core.Service(
            metadata={"namespace": KEY[0], "name": KEY[1]},
            spec={"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}], **spec},
        )
        self.catalog.set_service(self.service)
        self.view = SiteView(self.catalog)
        self.view.set_site_nodes(frozenset(("n1", "n2")))

    def receive(self, *ready: int, unready: tuple[int, ...] = (), terminating: tuple[int, ...] = ()) -> None:
        endpoints = [
            {
                "addresses": [f"10.0.0.{number}"],
                "nodeName": f"n{number}",
                "conditions": {
                    "ready": number in ready,
                    "serving": False,
                    "terminating": number in terminating,
                },
            }
            for number in (*ready, *unready, *terminating)
        ]
        metadata = {"namespace": KEY[0], "name": "web-1", "labels": {SERVICE_NAME_LABEL: KEY[1]}}
        self.catalog.set_slice(
            discovery.EndpointSlice(
                metadata=metadata, addressType="IPv4", ports=[{"port": 80}], endpoints=endpoints
            )
        )

    def route(self) -> ProxyRoute:
        (route,) = routes_of(self.service, self.catalog.slices(KEY), "n1", site_nodes=self.catalog.site_nodes)
        return route

    def weights(self) -> dict[int, int]:
        return Counter(int(each.host.rpartition(".")[2]) for each in self.route().addresses)


@pytest.mark.parametrize(
    ("spec", "ready", "weights"),
    [
        ({}, (1, 2, 3), {1: 4, 2: 4, 3: 1}),
        ({}, (1, 2), {1: 1, 2: 1}),
        ({}, (3, 4), {3: 1, 4: 1}),
        ({"trafficDistribution": "PreferClose"}, (1, 2, 3), {1: 1, 2: 1}),
        ({"trafficDistribution": "PreferSameZone"}, (3, 4), {3: 1, 4: 1}),
        ({"sessionAffinity": "ClientIP"}, (2, 3), {2: 1}),
    ],
)
def test_endpoints_at_the_own_site_are_preferred(spec, ready, weights):
    node = Node(**spec)
    node.receive(*ready)
    assert node.weights() == weights


def test_the_ingress_proxy_leaves_the_site_only_without_a_ready_endpoint():
    node = Node()
    facts = ingress.NodeRoutingFacts("n1", "192.168.1.1")
    node.receive(2, 3)
    assert ingress.endpoints(node.catalog, (*KEY, 80), facts) == {("10.0.0.2", 80)}
    node.receive(3, unready=(2,))
    assert ingress.endpoints(node.catalog, (*KEY, 80), facts) == {("10.0.0.3", 80)}


def test_the_userspace_proxy_tries_a_weighted_endpoint_once():
    node = Node()
    node.receive(2, 3)
    balancer = PortBalancer(node.route(), random.Random(1))
    assert Counter(balancer.choose("", set(), 0).host for _ in range(1000))["10.0.0.2"] > 750
    assert {balancer.choose("", {Address("10.0.0.2", 80)}, 0).host for _ in range(20)} == {"10.0.0.3"}


def test_unreachable_nodes_are_avoided_unless_no_endpoint_would_be_left():
    node = Node(trafficDistribution="PreferClose")
    node.receive(2, 3)
    saved = node.catalog.dump()
    changes = []
    node.catalog.subscribe(changes.append)
    node.view.set_unreachable_nodes(frozenset(("n2",)))
    assert node.weights() == {3: 1}
    assert changes == [KEY, KEY]
    assert node.catalog.dump() == saved
    node.view.set_unreachable_nodes(frozenset(("n2", "n3")))
    assert node.weights() == {2: 1}


def test_after_a_cut_local_endpoints_stay_ready_until_the_masters_know_their_state():
    node = Node()
    node.receive(1, 2, 3)
    node.view.keep_ready_endpoints()
    node.receive(unready=(1, 2, 3))
    node.view.release_confirmed_endpoints()
    assert node.weights() == {1: 1, 2: 1}
    # Once the masters have called an endpoint ready, they are believed again.
    node.receive(1, unready=(2,))
    node.view.release_confirmed_endpoints()
    node.receive(unready=(1, 2))
    assert node.weights() == {2: 1}
    node.receive(terminating=(2,))
    assert node.weights() == {}
    node.receive(unready=(2,))
    assert node.view.release_all_endpoints()
    assert node.weights() == {}
