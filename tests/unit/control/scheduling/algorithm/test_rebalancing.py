"""Which pods rebalancing moves."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import shape_of
from orchestra.features.maintenance.control.plans.rebalancing import ANNOTATION, plan_moves
from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL
from orchestra.pb import meta, policy
from tests.unit.control.scheduling.making import HOST, ZONE, apart, near, spread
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
            plan_moves(
                self.nodes, self.pods, self.owners, self.budgets, self.steady.__contains__, self.policies
            ),
        )


@pytest.mark.parametrize(
    ("places", "expected"),
    [("aaabbb", "ac bc"), ("aabc", ""), ("ab", ""), ("ab ab ab", "ac bc"), ("a a a a", ""), ("aaaB", "")],
)
def test_moves(places: str, expected: str) -> None:
    assert [m.pod.spec.nodeName + m.targets[0] for m in Cluster(*places.split()).plan()] == expected.split()


@pytest.mark.parametrize(
    ("places", "expected"), [("aaa", ["ab"]), ("aab", []), ("accc", []), ("aac", ["ab"])]
)
def test_a_public_vm_is_left_out(places: str, expected: list[str]) -> None:
    cluster = Cluster(places)
    cluster.nodes[2].metadata.labels[PUBLIC_ADDRESS_LABEL] = "own"
    assert [move.pod.spec.nodeName + "".join(move.targets) for move in cluster.plan()] == expected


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


def ruled(cluster: Cluster, *rules) -> Cluster:
    """Puts the nodes a and b into one zone and c into another, and gives the rules to the first workloads."""
    for each, zone in zip(cluster.nodes, "xxy", strict=True):
        each.metadata.labels.update({HOST: each.metadata.name, ZONE: zone})
    for owner, its in zip(cluster.owners, rules, strict=False):
        for pod in cluster.pods:
            if pod.metadata.ownerReferences[0].uid == owner.metadata.uid:
                pod.metadata.labels["app"] = "web"
                for rule in its:
                    pod.spec.MergeFrom(rule)
    return cluster


@pytest.mark.parametrize(
    ("places", "rules", "expected"),
    [
        (
            "aabb",
            [spread("web", ZONE)],
            ["on a it breaks a rule of spread", "on b it breaks a rule of spread"],
        ),
        (
            "ab",
            [spread("web", ZONE, whenUnsatisfiable="ScheduleAnyway")],
            ["it is spread better away from a"],
        ),
        ("ab", [apart("web", ZONE)], ["on a it breaks a rule of anti-affinity"]),
        ("ab", [], ["it is spread better away from a"]),
        ("abc", [spread("web", ZONE)], []),
        ("ab", [near("web", ZONE)], []),
    ],
)
def test_a_spread_is_restored(places, rules, expected) -> None:
    planned = list(ruled(Cluster(places), rules).plan())
    assert [move.reason for move in planned] == expected
    assert all(move.targets == ["c"] for move in planned)


RULES = st.lists(
    st.sampled_from(
        [
            *(
                spread("web", key, whenUnsatisfiable=how)
                for key in (HOST, ZONE)
                for how in ("DoNotSchedule", "ScheduleAnyway")
            ),
            *(apart("web", key, weight) for key in (HOST, ZONE) for weight in (0, 50)),
        ]
    ),
    max_size=2,
)


@given(
    st.lists(st.text("abc", max_size=7), max_size=4),
    st.tuples(*[st.integers(1, 8)] * 3),
    st.booleans(),
    st.none() | RULES,
)
def test_the_scheduler_agrees_and_no_state_comes_twice(places, cpus, is_gone_first, rules) -> None:
    cluster, seen = Cluster(*places, cpus=cpus), set()
    if rules is not None:
        ruled(cluster, rules)
    while move := next(cluster.plan(), None):
        view = ClusterView()
        for each in cluster.nodes:
            view.set_node(each)
        moved = cluster.pods[cluster.pods.index(move.pod)]
        for pod in cluster.pods:
            if pod is not moved or not is_gone_first:
                view.place(
                    pod.metadata.uid, pod.spec.nodeName, replace(shape_of(pod), is_terminating=pod is moved)
                )
        moved.spec.nodeName = SchedulingCycle(view, seed=len(seen) << 30).choose(shape_of(moved)).node
        assert moved.spec.nodeName in move.targets
        state = tuple(pod.spec.nodeName for pod in cluster.pods)
        assert state not in seen
        seen.add(state)
