"""Which pods rebalancing moves."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.control.scheduling.balance import ANNOTATION, moves
from orchestra.control.scheduling.cycle import Cycle
from orchestra.control.scheduling.view import ClusterView, shape_of
from orchestra.pb import meta, policy
from tests.unit.objects.traffic import making
from tests.unit.objects.workloads import node, workload


class Cluster:
    def __init__(self, *places: str, cpus=(4, 4, 4)) -> None:
        made = [workload(f"w{number}", each) for number, each in enumerate(places)]
        self.nodes = list(map(node, "abc", cpus))
        self.owners = [owner for owner, _ in made]
        self.pods = [pod for _, pods in made for pod in pods]
        self.budgets, self.policies = [], []
        self.steady = set("abc")

    def plan(self):
        return filter(
            None,
            moves(self.nodes, self.pods, self.owners, self.budgets, self.steady.__contains__, self.policies),
        )


@pytest.mark.parametrize(
    ("places", "expected"),
    [("aaabbb", "ac bc"), ("aabc", ""), ("ab", ""), ("ab ab ab", "ac bc"), ("a a a a", ""), ("aaaB", "")],
)
def test_moves(places: str, expected: str) -> None:
    assert [m.pod.spec.nodeName + m.targets[0] for m in Cluster(*places.split()).plan()] == expected.split()


SPENT = policy.PodDisruptionBudget(metadata=meta.ObjectMeta(namespace="default"), spec={"selector": {}})
OBSTACLES = {
    "a budget": lambda c: c.budgets.append(SPENT),
    "a cordoned source": lambda c: setattr(c.nodes[0].spec, "unschedulable", True),
    "a tainted target": lambda c: c.nodes[2].spec.taints.add(key="k", effect="PreferNoSchedule"),
    "a new target": lambda c: c.steady.remove("c"),
    "data": lambda c: [p.spec.volumes.add().volumeSource.emptyDir.SetInParent() for p in c.pods],
    "the annotation": lambda c: [p.metadata.annotations.update({ANNOTATION: "false"}) for p in c.pods],
    "a policy that no node enforces": lambda c: c.policies.append(making.policy("default/p", "{}")),
    "a named node": lambda c: setattr(c.owners[0].spec.template.spec, "nodeName", "a"),
}


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_what_keeps_a_pod(obstacle: str) -> None:
    cluster = Cluster("aab")
    assert list(cluster.plan())
    OBSTACLES[obstacle](cluster)
    assert not list(cluster.plan())


@given(st.lists(st.text("abc", max_size=7), max_size=4), st.tuples(*[st.integers(1, 8)] * 3), st.booleans())
def test_the_scheduler_agrees_and_no_state_comes_twice(places, cpus, is_gone_first) -> None:
    cluster, seen = Cluster(*places, cpus=cpus), set()
    while move := next(cluster.plan(), None):
        view = ClusterView()
        for each in cluster.nodes:
            view.set_node(each)
        for pod in cluster.pods:
            if pod is not move.pod or not is_gone_first:
                view.place(pod.metadata.uid, pod.spec.nodeName, shape_of(pod))
        move.pod.spec.nodeName = Cycle(view, seed=len(seen) << 30).choose(shape_of(move.pod)).node
        assert move.pod.spec.nodeName in move.targets
        state = tuple(pod.spec.nodeName for pod in cluster.pods)
        assert state not in seen
        seen.add(state)
