"""The peers of NetworkPolicies that select the VPN's clients."""

from dataclasses import replace
from ipaddress import IPv4Network

import pytest

from orchestra.objects.network.vpn import source_cidrs
from orchestra.objects.traffic.peers import VPN_ENDPOINT, pod_endpoint
from orchestra.objects.traffic.verdicts import PolicyConnection, PolicyEvaluator
from orchestra.objects.traffic.vpn_access import with_vpn_rules
from tests.unit.objects.traffic.making import namespace, pod, policy

SYSTEM = namespace("kube-system")
VPN = "podSelector: {matchLabels: {app.kubernetes.io/name: orchestra-vpn}}"
# As the pods of the gateway's node see a client, and as those of other nodes do.
SOURCES = ("10.94.0.2", "10.244.1.0")


@pytest.mark.parametrize(
    ("peer", "admits"),
    [
        (f"{VPN}, namespaceSelector: {{}}", True),
        (f"{VPN}, namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: kube-system}}}}", True),
        (f"{VPN}, namespaceSelector: {{matchLabels: {{team: ops}}}}", False),
        (VPN, False),
        (
            "podSelector: {matchLabels: {app.kubernetes.io/name: orchestra-vpn, a: b}}, namespaceSelector: {}",
            False,
        ),
        ("namespaceSelector: {}", False),
    ],
)
def test_the_added_rules_and_the_verdicts_admit_clients_only_by_their_label(peer, admits):
    written = policy(
        "default/p", f"{{podSelector: {{}}, ingress: [{{from: [{{{peer}}}], ports: [{{port: 80}}]}}]}}"
    )
    web = pod("default/web", addresses="10.244.2.5")
    ranges = source_cidrs(IPv4Network("10.94.0.0/22"), ["10.244.1.0/24"])
    as_compiled = PolicyEvaluator([with_vpn_rules(written, ranges, SYSTEM.metadata.labels)], [web], [SYSTEM])
    as_explained = PolicyEvaluator([written], [web], [SYSTEM])
    for source in SOURCES:
        client = replace(VPN_ENDPOINT, addresses=(source,))
        assert as_compiled.between(source, "10.244.2.5", "TCP", 80).passes == admits
        connection = PolicyConnection(client, pod_endpoint(web), "TCP", 80, 4)
        assert as_explained.verdict(connection).passes == admits
        assert not as_compiled.between(source, "10.244.2.5", "TCP", 81).passes
    assert not as_compiled.between("10.244.1.2", "10.244.2.5", "TCP", 80).passes
