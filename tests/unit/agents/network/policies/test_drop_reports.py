"""How dropped packets become events."""

import pytest

from orchestra.objects.traffic.drops import drop_message, with_peer_name
from orchestra.objects.traffic.verdicts import PolicyEvaluator
from orchestra_agent.network.policies.drops import Drop, DropAggregator
from tests.unit.objects.traffic.making import node, pod

WEB = Drop("ingress", "10.1.2.2", 6, 80)


def test_a_new_drop_is_reported_at_once_and_a_known_one_later_with_all_its_packets():
    tally, reports = DropAggregator(), []
    for now in range(0, 40, 2):
        tally.add("a", WEB, 1)
        reports += [(now, packets) for _, _, packets in tally.due(["a"], now)]
    assert reports == [(0, 1), (30, 15)]
    assert [packets for _, _, packets in tally.due(["a"], 100)] == [4]
    assert not list(tally.due(["a"], 200))


def test_an_hours_scan_makes_few_reports_and_hides_no_other_pods_drop():
    tally, reports = DropAggregator(), []
    for now in range(0, 3600, 2):
        for port in range(10):
            tally.add("a", Drop("ingress", f"192.0.{now % 250}.{port % 2}", 6, now + port), 1)
        if now == 3000:
            tally.add("b", WEB, 1)
        reports += [(now, *each) for each in tally.due(["a", "b"], now)]
    assert (3000, "b", WEB, 1) in reports
    assert len(reports) < 260
    assert reports[0][2:] == (Drop("ingress", "192.0.0.0", 0, 0), 5)


@pytest.mark.parametrize(
    ("drop", "said"),
    [
        (WEB, "from pod a/web (10.1.2.2), port 80/TCP"),
        (Drop("ingress", "fd00:2::2", 58, 0), "from pod a/web (fd00:2::2), ICMPv6"),
        (Drop("ingress", "10.1.1.255", 6, 80), "from the proxy of node n1 (10.1.1.255), port 80/TCP"),
        (Drop("ingress", "10.1.1.1", 17, 53), "from node n1 (10.1.1.1), port 53/UDP"),
        (Drop("egress", "10.1.1.1", 17, 53), "to the DNS server of node n1 (10.1.1.1), port 53/UDP"),
        (Drop("egress", "10.1.1.1", 6, 22), "to node n1 (10.1.1.1), port 22/TCP"),
        (Drop("egress", "203.0.113.7", 47, 0), "to 203.0.113.7, protocol 47"),
        (Drop("egress", "", 0, 0), "to other addresses, many ports"),
    ],
)
def test_a_message_names_the_other_end_and_the_policies(drop, said):
    world = PolicyEvaluator([], [pod("a/web", "", "10.1.2.2 fd00:2::2", "n2")], [], [node(1)])
    message = with_peer_name(
        drop_message(*drop, "abcde"), lambda ip: end if (end := world.endpoint_at(ip)).name else None
    )
    why = f"no {drop.direction} rule of NetworkPolicies a, b, c and 2 more allows them"
    assert message == f"Dropped packets {said}: {why}"
