"""The plan of ReplicaSets and ReplicationControllers."""

import pytest

from orchestra.control.controllers.plans import pods
from orchestra.control.controllers.plans.pods import PodActions
from orchestra.control.controllers.workloads.plans import backoff
from orchestra.control.controllers.workloads.plans import replica_sets as plans
from orchestra.control.controllers.workloads.plans.replica_sets import ReplicaFailure, ReplicasObserved
from orchestra.objects.pods.fencing import AT_MOST_ONE
from orchestra.pb import apps, core

S = 10**9


def owner(replicas: int = 3, *, min_ready: int = 0, leaving: bool = False) -> apps.ReplicaSet:
    made = apps.ReplicaSet()
    made.metadata.name, made.metadata.namespace, made.metadata.uid = "web", "default", "web-uid"
    made.metadata.generation = 7
    made.spec.replicas = replicas
    made.spec.minReadySeconds = min_ready
    made.spec.selector.matchLabels["app"] = "web"
    made.spec.template.metadata.labels["app"] = "web"
    made.spec.template.metadata.labels["tier"] = "front"
    if leaving:
        made.metadata.deletionTimestamp.seconds = 1
    return made


def pod(name: str, *, of: str = "web-uid", app: str = "web", phase: str = "Running", leaving: bool = False,
        ready_at: int | None = 100) -> core.Pod:  # fmt: skip
    made = core.Pod()
    made.metadata.name, made.metadata.uid = name, f"{name}-uid"
    made.metadata.labels["app"] = app
    made.spec.nodeName = "n1"
    made.status.phase = phase
    if of:
        made.metadata.ownerReferences.add(kind="ReplicaSet", name="web", uid=of, controller=True)
    if leaving:
        made.metadata.deletionTimestamp.seconds = 1
    if ready_at is not None:
        made.status.conditions.add(type="Ready", status="True").lastTransitionTime.seconds = ready_at
    return made


def created(owner: apps.ReplicaSet, pods: list[core.Pod]) -> int:
    """How many pods the plan creates."""
    return len(plans.plan(ReplicasObserved(owner, pods), 1000 * S).actions.create)


def status_of(of, active, terminating, failure, now_ns):
    return plans.status(of, plans.counts_of(of, active, now_ns), len(terminating), failure, now_ns)


def test_an_at_most_one_pod_is_replaced_only_when_it_is_gone() -> None:
    leaving = pod("a", leaving=True)
    assert created(owner(1), [leaving]) == 1
    leaving.metadata.annotations[AT_MOST_ONE] = "true"
    assert created(owner(1), [leaving]) == 0
    assert created(owner(1), []) == 1


@pytest.mark.parametrize(
    ("pods", "create", "delete", "adopt", "release"),
    [
        ([], 3, [], [], []),
        ([pod("a"), pod("b"), pod("c")], 0, [], [], []),
        ([pod("a"), pod("b"), pod("c"), pod("d", ready_at=None)], 0, ["d"], [], []),
        ([pod("a"), pod("b", leaving=True)], 2, [], [], []),
        ([pod("a"), pod("b", phase="Failed"), pod("c", phase="Succeeded")], 2, [], [], []),
        ([pod("a", of="")], 2, [], ["a"], []),
        (
            [pod("a", of="", leaving=True), pod("b", of="", phase="Failed"), pod("c", of="", app="x")],
            3,
            [],
            [],
            [],
        ),
        ([pod("a", app="x")], 3, [], [], ["a"]),
        ([pod("a", of="other"), pod("b", of="other", app="x")], 3, [], [], []),
    ],
)
def test_plan(
    pods: list[core.Pod], create: int, delete: list[str], adopt: list[str], release: list[str]
) -> None:
    actions = plans.plan(ReplicasObserved(owner(), pods), 200 * S).actions
    groups = (actions.delete, actions.ownership.adopt, actions.ownership.release)
    names = [[p.metadata.name for p in group] for group in groups]
    assert (len(actions.create), *names) == (create, delete, adopt, release)


def test_a_deleted_owner_does_nothing() -> None:
    plan = plans.plan(ReplicasObserved(owner(leaving=True), [pod("a", of=""), pod("b", app="x")]), 0)
    assert plan.actions == PodActions()


def test_a_plan_creates_a_bounded_number_of_pods() -> None:
    plan = plans.plan(ReplicasObserved(owner(9999), []), 0)
    assert len(plan.actions.create) == plans.PODS_PER_RECONCILE_MAX
    assert plan.is_at_limit


def test_requeues_when_the_next_pod_becomes_available() -> None:
    pods = [pod("a", ready_at=100), pod("b", ready_at=95), pod("c", ready_at=None)]
    plan = plans.plan(ReplicasObserved(owner(min_ready=10), pods), 106 * S)
    assert plan.requeue_at_ns == 110 * S
    status = status_of(owner(min_ready=10), plan.active, plan.terminating, None, 106 * S)
    assert (status.readyReplicas, status.availableReplicas) == (2, 1)


def test_status() -> None:
    old = owner()
    full, bare, leaving = pod("a"), pod("b", ready_at=None), pod("c", leaving=True)
    full.metadata.labels["tier"] = "front"
    status = status_of(old, [full, bare], [leaving], None, 200 * S)
    assert (status.replicas, status.fullyLabeledReplicas, status.readyReplicas) == (2, 1, 1)
    assert (status.availableReplicas, status.terminatingReplicas, status.observedGeneration) == (1, 1, 7)
    old.status.CopyFrom(status)
    assert status_of(old, [full, bare], [leaving], None, 300 * S) == status
    failed = status_of(old, [full], [], ReplicaFailure("FailedCreate", "quota"), 300 * S)
    assert [(c.type, c.status, c.reason) for c in failed.conditions] == [
        ("ReplicaFailure", "True", "FailedCreate")
    ]
    old.status.CopyFrom(failed)
    assert status_of(old, [full], [], ReplicaFailure("FailedCreate", "quota"), 400 * S) == failed
    assert not status_of(old, [full], [], None, 400 * S).conditions


def test_zero_counts_are_absent() -> None:
    """As in Kubernetes' JSON: readyReplicas is absent, replicas is 0."""
    status = status_of(owner(), [], [], None, 0)
    assert status.HasField("replicas")
    assert not status.HasField("readyReplicas")


def test_the_pod_of_a_template() -> None:
    made = pods.pod_from_template(owner())
    assert made.metadata.generateName == "web-"
    assert dict(made.metadata.labels) == {"app": "web", "tier": "front"}
    assert made.metadata.ownerReferences[0].controller


def test_an_unavailable_pod_is_deleted_first_though_its_node_has_fewer() -> None:
    pods = [pod("a", ready_at=95), pod("b", ready_at=95), pod("late", ready_at=104)]
    pods[2].spec.nodeName = "n2"
    plan = plans.plan(ReplicasObserved(owner(2, min_ready=10), pods), 106 * S)
    assert [p.metadata.name for p in plan.actions.delete] == ["late"]


def test_held_pods_are_not_created_and_surplus_finished_pods_are_removed() -> None:
    failed = [pod(f"f{i}", phase="Failed") for i in range(plans.FINISHED_MAX + 2)]
    for age, each in enumerate(failed):
        each.metadata.creationTimestamp.seconds = 1000 - age
    plan = plans.plan(ReplicasObserved(owner(3), [pod("a"), *failed], held=1), 0)
    assert (len(plan.actions.create), plan.held, plan.complete) == (1, 1, False)
    assert {each.metadata.name for each in plan.actions.remove} == {"f10", "f11"}
    # An owner that wants no pods keeps none.
    assert len(plans.plan(ReplicasObserved(owner(0), failed), 0).actions.remove) == len(failed)
    # An owner that wants fewer pods holds fewer.
    fewer = plans.plan(ReplicasObserved(owner(1), [pod("a")], held=2), 0)
    assert (len(fewer.actions.create), fewer.held, fewer.complete) == (0, 0, True)


def test_the_condition_tells_the_newest_cause_of_the_back_off() -> None:
    def back_off(cause: str) -> ReplicaFailure:
        return ReplicaFailure(backoff.REASON, backoff.message_of(cause))

    old = owner(1)
    first = status_of(old, [], [], back_off("node n1: OutOfcpu"), 100 * S)
    old.status.CopyFrom(first)
    second = status_of(old, [], [], back_off("node n2: OutOfcpu"), 200 * S)
    [condition] = second.conditions
    assert (condition.reason, condition.lastTransitionTime.seconds) == ("BackOff", 100)
    assert backoff.cause_from_message(condition.message) == "node n2: OutOfcpu"


@pytest.mark.parametrize("wanted", [2, 20])
def test_a_plan_in_many_steps_is_the_same(monkeypatch: pytest.MonkeyPatch, wanted: int) -> None:
    found = [pod(f"p{at}", ready_at=at) for at in (100, 90, 99, 120, 95)]
    found += pod("a", of=""), pod("b", app="x"), pod("c", phase="Failed"), pod("d", leaving=True)
    observed = ReplicasObserved(owner(wanted, min_ready=10), found)
    at_once = plans.plan(observed, 106 * S)
    monkeypatch.setattr(plans, "PODS_PER_STEP", 2)
    assert len(list(plans.plan_in_steps(observed, 106 * S))) >= 4
    assert plans.plan(observed, 106 * S) == at_once
