"""What a change costs in the kernel's sets, and what happens beyond the limits."""

from collections import Counter

import pytest

from orchestra.objects.traffic.compiling import compile_policy
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import policies_v1_pb2 as wire
from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.policies import classes, profiles
from orchestra_agent.network.policies.catalog import INGRESS, PolicyCatalog
from orchestra_agent.network.policies.model import PolicyTableModel
from orchestra_agent.network.policies.selected_pods import SelectedPods
from tests.unit.objects.traffic.making import pod, policy

FRIENDS = {"podSelector": {"matchLabels": {"app": "friend"}}}


def order(removed=False, **entry):
    return agent.Order(object={"policy": wire.Piece(**entry).SerializeToString()}, removed=removed)


def compiled(name, peer, *ports):
    return compile_policy(
        policy(name, {"ingress": [{"from": [peer], "ports": [{"port": each} for each in ports]}]})
    )


class Node:
    def __init__(self):
        self.catalog, self.model = PolicyCatalog(), PolicyTableModel(KernelNames(1))
        self.pods = SelectedPods(self.catalog)

    def add_pod(self, namespace, number):
        made = pod(f"{namespace}/p{number}")
        made.metadata.uid = str(number)
        self.pods.set_pod(made, number)

    def add_policy(self, *arguments):
        self.catalog.apply([order(policy=compiled(*arguments).policy)])

    def cost(self):
        """The number of elements that each set gains or loses."""
        found = Counter()
        for change in self.model.update(self.pods.take_desired_state(everything=False)):
            found[change.name] += len(change.elements)
        return found


def friends(*addresses):
    (group,) = compiled("a/any", FRIENDS).groups
    return wire.Group(id=group, members=[{"address": each} for each in addresses])


@pytest.fixture
def node():
    """Two pods, which 200 policies select."""
    made = Node()
    made.catalog.apply([order(group=friends("10.1.2.2"))])
    for number in range(200):
        made.add_policy(f"a/p{number}", FRIENDS, 1000 + 2 * number)
    made.add_pod("a", 2)
    made.add_pod("a", 3)
    assert made.cost()["ports"] == 200
    return made


def test_a_change_costs_its_own_elements_however_many_policies_there_are(node):
    node.catalog.apply([order(members=friends("10.1.2.3"))])
    assert node.cost() == {"members4": 1}
    node.add_pod("a", 4)
    assert node.cost() == {"ingress": 1, "ingress_isolated": 1, "hairpins": 1}
    node.add_policy("a/p7", FRIENDS, 80)
    assert node.cost() == {"ports": 2}
    node.add_policy("a/block", {"ipBlock": {"cidr": "192.0.2.0/24"}}, 443)
    assert node.cost() == {"ranges4": 2, "ports": 1, "ingress": 3}


def test_a_new_session_with_the_same_orders_costs_nothing_and_removes_what_it_lacks(node):
    stored = agent.Orders.FromString(node.catalog.dump()).orders
    node.catalog.apply(stored, is_snapshot=True)
    assert node.cost() == {}
    node.catalog.apply(stored[:-1], is_snapshot=True)
    assert node.cost() == {"ports": 1}


def test_a_pod_that_the_masters_have_forgotten_stays_isolated(node):
    node.pods.pin(["2"])
    node.catalog.apply([], is_snapshot=True)
    node.cost()
    assert [node.model.verdicts.allows(number, INGRESS, "10.1.2.9", 6, 22) for number in (2, 3)] == [
        False,
        True,
    ]


def test_a_pod_beyond_the_limits_is_allowed_nothing_and_disturbs_no_other(node, monkeypatch):
    monkeypatch.setattr(profiles, "ELEMENTS_MAX", 300)
    node.add_pod("b", 4)
    node.add_policy("b/large", {"ipBlock": {"cidr": "10.0.0.0/8"}}, *range(1000, 1700, 2))
    node.cost()
    assert list(node.model.refusals) == [4]
    assert [node.model.verdicts.allows(number, INGRESS, "10.1.2.2", 6, 1000) for number in (2, 4)] == [
        True,
        False,
    ]
    node.add_policy("b/large", {"ipBlock": {"cidr": "10.0.0.0/8"}}, 1000)
    node.cost()
    assert not node.model.refusals
    assert node.model.verdicts.allows(4, INGRESS, "10.1.2.2", 6, 1000)


def test_blocks_that_overlap_too_often_cost_only_their_own_namespace(node, monkeypatch):
    monkeypatch.setattr(classes, "OVERLAPS_MAX", 100)
    node.add_policy("a/block", {"ipBlock": {"cidr": "192.0.2.0/24"}}, 443)
    node.add_pod("b", 4)
    for number in range(20):
        node.add_policy(
            f"b/p{number}", {"ipBlock": {"cidr": "0.0.0.0/0", "except": [f"10.{number}.0.0/24"]}}, 443
        )
    node.cost()
    assert list(node.model.refusals) == [4]
    assert [node.model.verdicts.allows(number, INGRESS, "192.0.2.7", 6, 443) for number in (2, 4)] == [
        True,
        False,
    ]
