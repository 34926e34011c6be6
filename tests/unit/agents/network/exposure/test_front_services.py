"""The proxy recognizes a stranger by its address, so a Gateway's Service must not hide that."""

import pytest

from orchestra.objects.exposure.nodes import NodePlace, PublicAddress
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.exposure.scopes import PUBLIC
from orchestra.objects.network.gateways import MANAGED_BY, MANAGER
from orchestra.pb import core, discovery
from orchestra_agent.network.exposure.state import ExposureView
from orchestra_agent.network.services.frontends import frontends_of
from orchestra_agent.network.services.privacy import ServicePrivacy
from tests.unit.agents.network.samples import LAYOUT

ON_VM = ExposureView(Policy(PUBLIC), NodePlace(frozenset(["vm"]), PublicAddress.OWN))


@pytest.mark.parametrize(
    ("protocol", "endpoint_node", "is_private", "keeps_address"),
    [("TCP", LAYOUT.node, False, True), ("TCP", "other", True, False), ("UDP", "other", False, False)],
)
def test_an_external_ip_leads_strangers_only_to_the_nodes_own_proxy(
    protocol: str, endpoint_node: str, is_private: bool, keeps_address: bool
) -> None:
    port = {"name": "main", "port": 80, "protocol": protocol}
    spec = {"type": "ClusterIP", "clusterIP": "10.96.0.9", "externalIPs": ["203.0.113.80"], "ports": [port]}
    service = core.Service(metadata={"labels": {MANAGED_BY: MANAGER}}, spec=spec)
    endpoints = [{"addresses": ["192.168.7.2"], "nodeName": endpoint_node}]
    slices = [discovery.EndpointSlice(addressType="IPv4", ports=[port], endpoints=endpoints)]
    privacy = ServicePrivacy(service, slices, ON_VM, LAYOUT.node)
    targets = privacy.marked(frontends_of(service, slices, LAYOUT), ())
    assert any(each.is_private for each in targets.values()) == is_private
    assert any(each.from_outside for each in targets) == keeps_address
