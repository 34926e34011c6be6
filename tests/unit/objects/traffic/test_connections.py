"""What policies say of a connection. The cases are those of Kubernetes' manual, and Orchestra's own ends."""

import pytest

from orchestra.objects.traffic.verdicts import PeerFit, PolicyEvaluator, Reason
from tests.unit.objects.traffic.making import namespace, node, pod, policy

WEB, DB, MONITOR, DB6 = "10.1.1.5", "10.1.2.5", "10.1.1.6", "fd00:2::5"
SYSTEM = "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}"


def world(spec, *more):
    pods = [
        pod("shop/web", "app=web", f"{WEB} fd00:1::5", http=8080),
        pod("shop/db", "app=db", f"{DB} {DB6}", "n2", sql=5432),
        pod("ops/monitor", "app=web", MONITOR),
    ]
    namespaces = [namespace("shop"), namespace("ops", "team=ops"), namespace("kube-system")]
    return PolicyEvaluator([policy("shop/p", spec)], [*pods, *more], namespaces, [node(1), node(2)])


@pytest.mark.parametrize(
    ("rule", "source", "port", "fit", "has_port"),
    [
        ("{}", "203.0.113.1", "TCP 1", PeerFit.MATCH, True),
        ("{from: [{podSelector: {matchLabels: {app: web}}}]}", WEB, "UDP 1", PeerFit.MATCH, True),
        (
            "{from: [{podSelector: {matchLabels: {app: web}}}]}",
            MONITOR,
            "TCP 1",
            PeerFit.OTHER_NAMESPACE,
            True,
        ),
        ("{from: [{podSelector: {matchLabels: {app: api}}}]}", WEB, "TCP 1", PeerFit.OTHER_LABELS, True),
        ("{from: [{namespaceSelector: {matchLabels: {team: ops}}}]}", MONITOR, "TCP 1", PeerFit.MATCH, True),
        ("{from: [{namespaceSelector: {}}]}", "192.0.2.1", "TCP 1", PeerFit.NONE, True),
        ("{from: [{namespaceSelector: {}}]}", "10.1.1.1", "TCP 1", PeerFit.NONE, True),
        (f"{{from: [{SYSTEM}}}]}}", "10.1.2.255", "TCP 1", PeerFit.MATCH, True),
        ("{from: [{podSelector: {}}]}", "10.1.2.255", "TCP 1", PeerFit.OTHER_NAMESPACE, True),
        ("{from: [{ipBlock: {cidr: 10.0.0.0/8}}]}", WEB, "TCP 1", PeerFit.MATCH, True),
        (
            "{from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.1.0/24]}}]}",
            WEB,
            "TCP 1",
            PeerFit.EXCEPTED,
            True,
        ),
        ("{from: [{ipBlock: {cidr: 0.0.0.0/0}}]}", "fd00:1::5", "TCP 1", PeerFit.OTHER_ADDRESS, True),
        ("{ports: [{port: sql}]}", WEB, "TCP 5432", PeerFit.MATCH, True),
        ("{ports: [{port: http}]}", WEB, "TCP 8080", PeerFit.MATCH, False),
        ("{ports: [{port: sql, protocol: UDP}]}", WEB, "UDP 5432", PeerFit.MATCH, False),
        ("{ports: [{port: 80, endPort: 90}]}", WEB, "TCP 90", PeerFit.MATCH, True),
        ("{ports: [{port: 80, endPort: 90}]}", WEB, "TCP 91", PeerFit.MATCH, False),
        ("{ports: [{protocol: SCTP}]}", WEB, "SCTP 9", PeerFit.MATCH, True),
        ("{ports: [{protocol: SCTP}]}", WEB, "TCP 9", PeerFit.MATCH, False),
    ],
)
def test_an_ingress_rule(rule, source, port, fit, has_port):
    protocol, number = port.split()
    made = world(f"{{podSelector: {{}}, ingress: [{rule}]}}")
    verdict = made.between(source, DB6 if ":" in source else DB, protocol, int(number))
    assert (verdict.ingress.best_rule.fit, verdict.ingress.best_rule.has_port) == (fit, has_port)
    assert verdict.passes == (fit is PeerFit.MATCH and has_port)


@pytest.mark.parametrize(
    ("rule", "destination", "port", "passes"),
    [
        ("{ports: [{port: sql}]}", DB, "TCP 5432", True),
        ("{ports: [{port: sql}]}", "203.0.113.1", "TCP 5432", False),
        ("{ports: [{port: sql}], to: [{ipBlock: {cidr: 10.1.2.0/24}}]}", DB, "TCP 5432", True),
        (
            f"{{to: [{SYSTEM}, podSelector: {{matchLabels: {{k8s-app: kube-dns}}}}}}]}}",
            "10.1.1.1",
            "UDP 53",
            True,
        ),
        (f"{{to: [{SYSTEM}}}]}}", "10.1.1.1", "TCP 22", False),
        (f"{{to: [{SYSTEM}}}]}}", "10.1.1.255", "TCP 22", False),
        ("{ports: [{port: dns, protocol: UDP}]}", "10.1.1.1", "UDP 53", True),
        ("{to: [{namespaceSelector: {}}]}", "192.0.2.1", "TCP 443", False),
    ],
)
def test_an_egress_rule(rule, destination, port, passes):
    protocol, number = port.split()
    made = world(f"{{podSelector: {{}}, policyTypes: [Egress], egress: [{rule}]}}")
    assert made.between(WEB, destination, protocol, int(number)).passes == passes


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        (DB, Reason.SAME_POD),
        ("192.0.2.2", Reason.OWN_NODE),
        ("10.1.2.1", Reason.OWN_NODE),
        ("10.1.2.255", Reason.DENIED),
        ("192.0.2.1", Reason.DENIED),
    ],
)
def test_a_closed_pod_still_hears_itself_and_its_node_but_not_the_nodes_proxy(source, reason):
    made = world("{podSelector: {}, policyTypes: [Ingress, Egress]}")
    assert made.between(source, DB, "TCP", 1).ingress.reason is reason


def test_rules_of_a_direction_that_the_policy_does_not_name_count_for_nothing():
    made = world("{podSelector: {}, policyTypes: [Egress], ingress: [{ports: [{port: 1}]}]}")
    assert made.between(MONITOR, DB, "TCP", 2).ingress.reason is Reason.NOT_ISOLATED


def test_the_nearest_miss_is_the_rule_that_fails_in_one_respect():
    far, near = "{from: [{ipBlock: {cidr: 1.0.0.0/8}}], ports: [{port: 2}]}", "{ports: [{port: 3}]}"
    assert (
        world(f"{{podSelector: {{}}, ingress: [{far}, {near}]}}")
        .between(WEB, DB, "TCP", 1)
        .ingress.best_rule.index
        == 1
    )


def test_only_the_newest_live_pod_with_a_network_of_its_own_has_an_address():
    ended, on_host, stopping, newer = (
        pod(f"shop/{n}", "", a)
        for n, a in (("ended", "10.1.1.7"), ("host", "192.0.2.1"), ("stopping", "10.1.1.8"), ("newer", WEB))
    )
    ended.status.phase, on_host.spec.hostNetwork = "Succeeded", True
    stopping.metadata.deletionTimestamp.seconds = newer.status.startTime.seconds = 1
    made = world("{podSelector: {}}", ended, on_host, stopping, newer)
    assert [made.endpoint_at(each).name for each in ("10.1.1.7", "192.0.2.1", "10.1.1.8", WEB)] == [
        "",
        "n1",
        "stopping",
        "newer",
    ]
