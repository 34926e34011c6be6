"""The plan of a workload that may sleep."""

from dataclasses import replace

import pytest

from orchestra.control.controllers.scale_to_zero import plans
from orchestra.control.controllers.scale_to_zero.plans import Action, Answer, Memory, SleepObserved, plan
from orchestra.objects.kinds import DEPLOYMENT, STATEFUL_SET
from orchestra.pb import admissionregistration

IDLE = 1000
AWAKE = SleepObserved(IDLE)
WITHDRAWN = replace(AWAKE, is_listed=False)
ASLEEP = replace(WITHDRAWN, is_asleep=True, is_settled=False, has_pods=False)


def test_it_asks_when_the_time_could_be_over_and_again_without_endpoints():
    assert plan(AWAKE, Memory(0), IDLE - 1) == plans.SleepPlan(Memory(0), again_ns=IDLE)
    steps, memory = [], Memory(0)
    idle = Answer(IDLE)
    for seen in (
        AWAKE,
        AWAKE,
        replace(AWAKE, answer=idle),
        AWAKE,
        WITHDRAWN,
        replace(WITHDRAWN, answer=idle),
    ):
        made = plan(seen, memory, IDLE)
        steps.append(made.action.value)
        memory = made.memory
    assert steps == ["ask", "none", "none", "none", "ask", "sleep"]


@pytest.mark.parametrize(
    "change",
    [
        {"answer": Answer(IDLE - 1)},
        {"answer": Answer(IDLE, ["n1"])},
        {"answer": None},
        {"is_used": True},
        {"is_listed": True},
        {"is_settled": False},
        {"is_reachable": False},
        {"old_nodes": ["n1"]},
        {"idle_ns": 0},
    ],
)
def test_any_doubt_at_the_last_step_keeps_it_awake(change):
    last, memory = replace(WITHDRAWN, answer=Answer(IDLE)), Memory(0, idle_answers=1, is_asking=True)
    assert plan(last, memory, 5 * IDLE).action is Action.SLEEP
    assert plan(replace(last, **change), memory, 5 * IDLE).action is Action.NONE


def test_the_next_question_comes_an_idle_time_after_the_last_use():
    assert plan(replace(AWAKE, answer=Answer(300)), Memory(0, is_asking=True), 2000).again_ns == 1700 + IDLE


def test_a_wake_waits_a_moment_for_pods_that_are_about_to_be_deleted():
    wanted = replace(ASLEEP, is_used=True)
    assert plan(ASLEEP, Memory(0), 0) == plans.SleepPlan(Memory(0))
    assert plan(wanted, Memory(0), 0).action is Action.WAKE
    assert plan(replace(wanted, has_pods=True), Memory(0), 0).again_ns == plans.LINGER_NS
    assert plan(replace(wanted, has_pods=True), Memory(0), plans.LINGER_NS).action is Action.WAKE


@pytest.mark.parametrize(
    ("group", "resource", "operation", "kinds"),
    [
        ("", "pods", "CREATE", {DEPLOYMENT, STATEFUL_SET}),
        ("*", "*/*", "*", {DEPLOYMENT, STATEFUL_SET}),
        ("apps", "replicasets", "UPDATE", {DEPLOYMENT}),
        ("apps", "deployments", "CREATE", set()),
        ("example.com", "*", "*", set()),
    ],
)
def test_which_webhooks_review_a_wake(group, resource, operation, kinds):
    rule = {"operations": [operation], "rule": {"apiGroups": [group], "resources": [resource]}}
    hook = admissionregistration.ValidatingWebhook(rules=[rule])
    assert {kind for kind in (DEPLOYMENT, STATEFUL_SET) if plans.reviews_wake(hook, kind, {})} == kinds
    hook.namespaceSelector.matchLabels["checked"] = "yes"
    assert not plans.reviews_wake(hook, DEPLOYMENT, {})
