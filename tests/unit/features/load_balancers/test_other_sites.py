"""Which site announces a LoadBalancer address."""

from ipaddress import ip_address, ip_network

from orchestra.pb.agent_v1_pb2 import NodeNetwork
from orchestra_agent.features.load_balancers.sites import other_sites

LAN = ip_network("192.168.1.0/24")


def node(name, site, created, **fields):
    return NodeNetwork(name=name, site=site, own_address="192.168.1.11", created_seconds=created, **fields)


def announcers(*nodes):
    return [each.name for each in nodes if other_sites(nodes, each).may_announce(LAN)]


def test_the_site_with_the_oldest_node_announces_unless_that_is_excluded():
    others = node("b", "garage", 2), node("c", "home", 3)
    assert announcers(node("a", "home", 1), *others) == ["a", "c"]
    assert announcers(node("a", "home", 1, is_excluded_from_load_balancers=True), *others) == ["b"]


def test_an_address_far_from_all_sites_is_a_fault():
    vm = NodeNetwork(name="vm", site="vm", address="203.0.113.5")
    sites = other_sites([vm, NodeNetwork(name="pi", site="home", address="192.168.1.11")], vm)
    assert sites.may_have(ip_address("192.168.1.240"))
    assert not sites.may_have(ip_address("10.0.0.240"))
