"""The plans of DaemonSets. A pod is written as its template and its state: `old`, `new-unready`."""

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.workloads.plans.daemon_set_rollouts import DaemonRollout
from orchestra.control.controllers.workloads.plans.daemon_sets import DaemonSetGeneration, plan
from orchestra.control.scheduling.algorithm import cycle as cycle_module
from orchestra.control.scheduling.model.pod_shape import shape_of
from orchestra.objects.pods.placement import node_of
from orchestra.objects.times import time_from_ns
from orchestra.pb import apps
from tests.unit.control.scheduling.algorithm.test_cycle import cluster, node
from tests.unit.objects.test_rollouts import rolling

NOW = 1000 * NS_PER_SECOND
IN_PLACE, SURGE, ON_DELETE = rolling(1, 0), rolling(0, 1), rolling(1, 0)
ON_DELETE.spec.updateStrategy.type = "OnDelete"


def pod(word, on="n"):
    revision, _, state = word.partition("-")
    owner = rolling(1, 0)
    owner.metadata.generation = 0 if revision == "new" else 7
    made = DaemonSetGeneration(owner, revision).pod_for(on)
    made.metadata.name = word
    made.status.phase = "Failed" if state == "failed" else "Running"
    made.status.conditions.add(type="Ready", status=str(not state), lastTransitionTime=time_from_ns(NOW))
    if state == "doubted":
        made.status.conditions[0].reason = "NodeNotReady"
    if state == "stopping":
        made.metadata.deletionTimestamp.seconds = 1
    if state == "relabelled":
        made.metadata.labels["app"] = "other"
    return made


def planned(owner, on, pods, **options):
    made = plan(DaemonSetGeneration(owner, "new"), on, [pod(word) for word in pods.split()], NOW, **options)
    said = [
        f"{verb} {p.metadata.name}" for verb in ("delete", "remove", "release") for p in getattr(made, verb)
    ]
    return ", ".join(said + [name for name in ("create", "outdated", "in_update") if getattr(made, name)])


@pytest.mark.parametrize(
    ("owner", "pods", "expected"),
    [
        (IN_PLACE, "", "create, in_update"),
        (IN_PLACE, "new", ""),
        (IN_PLACE, "new-unready", "in_update"),
        (IN_PLACE, "new-unready new", "delete new-unready"),
        (IN_PLACE, "new-failed", "remove new-failed, create, in_update"),
        (IN_PLACE, "new-relabelled", "release new-relabelled, create, in_update"),
        (IN_PLACE, "old", "outdated"),
        (IN_PLACE, "old-unready", "delete old-unready, in_update"),
        (IN_PLACE, "old-stopping", "in_update"),
        (IN_PLACE, "old-doubted", "in_update"),
        (SURGE, "old-doubted", "in_update"),
        (SURGE, "old", "outdated"),
        (SURGE, "old new-unready", "in_update"),
        (SURGE, "old new", "delete old, in_update"),
        (SURGE, "old-stopping new", "in_update"),
        (SURGE, "new", ""),
        (SURGE, "old-unready", "delete old-unready, create, in_update"),
        (SURGE, "old bad-unready", "delete bad-unready, in_update"),
        (ON_DELETE, "old", ""),
        (ON_DELETE, "old-unready", "in_update"),
    ],
)
def test_one_node(owner, pods, expected):
    assert planned(owner, node("n"), pods) == expected


@pytest.mark.parametrize(
    ("key", "effect", "gets", "keeps"),
    [
        ("node.kubernetes.io/unschedulable", "NoSchedule", True, True),
        ("node.kubernetes.io/disk-pressure", "NoSchedule", True, True),
        ("node.kubernetes.io/network-unavailable", "NoSchedule", False, True),
        ("node.kubernetes.io/unreachable", "NoExecute", True, True),
        ("own", "PreferNoSchedule", True, True),
        ("own", "NoSchedule", False, True),
        ("own", "NoExecute", False, False),
    ],
)
def test_taints(key, effect, gets, keeps):
    tainted = node("n", taints=((key, "", effect),))
    assert ("create" in planned(IN_PLACE, tainted, "")) == gets
    assert ("delete" not in planned(IN_PLACE, tainted, "new")) == keeps


def test_node_affinity_and_name():
    owner = rolling(1, 0)
    required = owner.spec.template.spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution
    required.nodeSelectorTerms.add().matchExpressions.add(key="gpu", operator="Exists")
    assert planned(owner, node("n"), "new") == "delete new"
    assert planned(owner, node("n", labels={"gpu": ""}), "new") == ""
    assert node_of(DaemonSetGeneration(owner, "new").pod_for("n")) == "n"
    owner.spec.template.spec.nodeName = "other"
    assert planned(owner, node("n", labels={"gpu": ""}), "new") == "delete new"


def test_a_lost_node_holds_up_only_the_update_that_reached_it():
    assert planned(IN_PLACE, node("n", ready=False), "old-unready") == ""
    assert planned(IN_PLACE, node("n", ready=False), "new-unready") == "in_update"


def test_a_node_in_back_off_keeps_its_failed_pod_and_its_turn():
    assert planned(IN_PLACE, node("n"), "new-failed", held=True) == "in_update"
    assert planned(SURGE, node("n"), "old new-failed", held=True) == "in_update"


def rollout_of(owner, words):
    made = DaemonRollout(DaemonSetGeneration(owner, "new"), map(str, range(len(words))))
    for name in made.stale_nodes(0):
        made.plan(name, node(name), [pod(words[int(name)], name)], 0, NOW)
    return made


@pytest.mark.parametrize(
    ("unavailable", "surge", "deleted", "created"),
    [(1, 0, 0, 0), (3, 0, 2, 0), ("11%", 0, 1, 0), (0, "40%", 0, 3)],
)
def test_the_limit_counts_nodes_that_are_unavailable_already(unavailable, surge, deleted, created):
    actions = rollout_of(rolling(unavailable, surge), ["new-unready", *["old"] * 9]).actions()
    assert (len(actions.delete), len(actions.create)) == (deleted, created)


def test_a_change_makes_one_plan_stale():
    rollout = rollout_of(IN_PLACE, ["new"] * 99 + ["old"])
    rollout.mark_stale("99")
    assert rollout.stale_nodes(0) == ["99"]
    rollout.plan("99", None, [], 0, NOW)
    status = rollout.status(apps.DaemonSetStatus(), None, NOW)
    assert (len(rollout), status.desiredNumberScheduled, dict(rollout.revisions)) == (99, 99, {"new": 99})


def test_a_plan_is_stale_when_its_pod_becomes_available():
    owner = rolling(1, 0)
    owner.spec.minReadySeconds = 5
    rollout, due = rollout_of(owner, ["new"]), 5 * NS_PER_SECOND
    assert (rollout.next_change_ns(), rollout.stale_nodes(due - 1), rollout.stale_nodes(due)) == (
        due,
        [],
        ["0"],
    )
    rollout.plan("0", node("0"), [pod("new", "0")], due, NOW + due)
    assert (rollout.next_change_ns(), rollout.status(owner.status, None, NOW).numberAvailable) == (None, 1)


def test_the_scheduler_checks_only_the_pods_own_node(monkeypatch):
    asked = []

    class Asked:
        def rejection_reason(self, shape, node):
            asked.append(node.name)

    _, cycle = cluster(node("a"), node("b", pods="0"), node("c"))
    monkeypatch.setattr(cycle_module, "NODE_FILTERS", (Asked(), *cycle_module.NODE_FILTERS))
    assert cycle.choose(shape_of(pod("new", "c"))).node == "c"
    assert asked == ["c"]
    assert "1 Too many pods, 2 node(s) didn't match" in cycle.choose(shape_of(pod("new", "b"))).message
    assert ": 3 node(s) didn't match" in cycle.choose(shape_of(pod("new", "gone"))).message


def test_the_status_counts_a_terminating_pod_while_it_is_ready():
    stopping = pod("old-stopping")
    stopping.status.conditions[0].status = "True"
    counted = plan(DaemonSetGeneration(IN_PLACE, "new"), node("n"), [stopping], NOW).status_counters
    assert {*counted} == {
        "desiredNumberScheduled",
        "currentNumberScheduled",
        "numberReady",
        "numberAvailable",
    }
