"""Nodes and policies for the tests of exposure."""

from orchestra.objects.exposure.nodes import NodePlace, PublicAddress
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.network.published_ports import HOST_PORTS_CLASS
from orchestra.pb import core
from tests.unit.store.samples import service_with

PI = NodePlace(frozenset(["default"]))
# At home too, but the router forwards ports to it.
FORWARDED = PI._replace(public_address=PublicAddress.FORWARDED)
VM = NodePlace(frozenset(["vm"]), PublicAddress.OWN)
LONE_VM = VM._replace(is_alone=True)
CLOUD = NodePlace(frozenset(["cloud"]), PublicAddress.FORWARDED, joined_seconds=1)

HOME = "sites:default"
NEW = Policy(HOME)
UPGRADED = Policy("public", frozenset(["default", "vm"]))


def published() -> core.Service:
    return service_with(type="LoadBalancer", loadBalancerClass=HOST_PORTS_CLASS)


def load_balancer(*addresses: str) -> core.Service:
    made = service_with(type="LoadBalancer")
    made.spec.ports[0].nodePort = 30080
    for address in addresses:
        made.status.loadBalancer.ingress.add(ip=address)
    return made
