"""Egress rules for the usual ports of Kubernetes' API, on masters that have another port."""

import pytest

from orchestra.objects.traffic.api_access import api_servers, with_api_rules
from orchestra.objects.traffic.verdicts import PolicyEvaluator
from orchestra.pb import core
from tests.unit.objects.traffic.making import pod, policy

MASTERS = {("192.168.1.1", 7070), ("192.168.1.2", 7070)}


@pytest.mark.parametrize(
    ("rule", "reached"),
    [
        ("{ports: [{port: 443}]}", {1, 2}),
        ("{ports: [{port: 6443}]}", {1, 2}),
        ("{ports: [{port: 6000, endPort: 6500}]}", {1, 2}),
        ("{ports: [{port: 7070}]}", {1, 2}),
        ("{ports: [{port: 443, protocol: UDP}, {port: 80}, {port: https}]}", set()),
        ("{to: [{ipBlock: {cidr: 192.168.1.2/32}}], ports: [{port: 6443}]}", {2}),
        ("{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [192.168.1.2/32]}}], ports: [{port: 443}]}", {1}),
        ("{to: [{ipBlock: {cidr: '::/0'}}, {namespaceSelector: {}}], ports: [{port: 443}]}", set()),
    ],
)
def test_the_added_rules_and_the_verdicts_open_the_same_masters_and_nothing_else(rule, reached):
    written, client = (
        policy("default/p", f"{{policyTypes: [Egress], egress: [{rule}]}}"),
        pod("default/c", "a=b"),
    )
    client.status.podIP = "10.244.1.2"
    as_compiled = PolicyEvaluator([with_api_rules(written, MASTERS)], [client], ())
    as_explained = PolicyEvaluator([written], [client], (), api_servers=MASTERS)
    for world in (as_compiled, as_explained):

        def passes(number, port, world=world):
            return world.between("10.244.1.2", f"192.168.1.{number}", "TCP", port).passes

        assert {number for number in (1, 2) if passes(number, 7070)} == reached
        assert not passes(1, 7071)
        assert passes(3, 7070) is ("7070" in rule)


def test_masters_are_the_few_tcp_endpoints_that_are_no_pods():
    listed = core.Endpoints()
    subset = listed.subsets.add(ports=[{"port": 7070}, {"port": 53, "protocol": "UDP"}])
    subset.addresses.add(ip="192.168.1.1")
    subset.addresses.add(ip="10.244.1.2").targetRef.kind = "Pod"
    assert api_servers(listed) == {("192.168.1.1", 7070)}
    subset.ports.extend(core.EndpointPort(port=port) for port in range(1, 100))
    assert not api_servers(listed)
