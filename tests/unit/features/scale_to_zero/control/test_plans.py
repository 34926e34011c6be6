"""The plan of a workload that may sleep."""

from dataclasses import replace

import pytest

from orchestra.features.scale_to_zero import plans
from orchestra.features.scale_to_zero.plans import (
    SleepAction,
    SleepObserved,
    SleepState,
    SurveyResult,
    plan,
)
from orchestra.objects.kinds import DEPLOYMENT, STATEFUL_SET
from orchestra.pb import admissionregistration

IDLE = 1000
AWAKE = SleepObserved(IDLE)
WITHDRAWN = replace(AWAKE, is_listed=False)
ASLEEP = replace(WITHDRAWN, is_asleep=True, is_settled=False, has_pods=False)


def test_it_asks_when_the_time_could_be_over_and_again_without_endpoints():
    assert plan(AWAKE, SleepState(0), IDLE - 1) == plans.SleepPlan(SleepState(0), replan_at_ns=IDLE)
    steps, memory = [], SleepState(0)
    idle = SurveyResult(IDLE)
    for seen in (
        AWAKE,
        AWAKE,
        replace(AWAKE, survey_result=idle),
        AWAKE,
        WITHDRAWN,
        replace(WITHDRAWN, survey_result=idle),
    ):
        made = plan(seen, memory, IDLE)
        steps.append(made.action.value)
        memory = made.state
    assert steps == ["survey", "none", "none", "none", "survey", "sleep"]


@pytest.mark.parametrize(
    "change",
    [
        {"survey_result": SurveyResult(IDLE - 1)},
        {"survey_result": SurveyResult(IDLE, ["n1"])},
        {"survey_result": None},
        {"is_used": True},
        {"is_listed": True},
        {"is_settled": False},
        {"is_reachable": False},
        {"idle_ns": 0},
    ],
)
def test_any_doubt_at_the_last_step_keeps_it_awake(change):
    last, memory = (
        replace(WITHDRAWN, survey_result=SurveyResult(IDLE)),
        SleepState(0, idle_surveys=1, is_survey_pending=True),
    )
    assert plan(last, memory, 5 * IDLE).action is SleepAction.SLEEP
    assert plan(replace(last, **change), memory, 5 * IDLE).action is SleepAction.NONE


def test_the_next_question_comes_an_idle_time_after_the_last_use():
    assert (
        plan(
            replace(AWAKE, survey_result=SurveyResult(300)), SleepState(0, is_survey_pending=True), 2000
        ).replan_at_ns
        == 1700 + IDLE
    )


def test_a_wake_waits_a_moment_for_pods_that_are_about_to_be_deleted():
    wanted = replace(ASLEEP, is_used=True)
    assert plan(ASLEEP, SleepState(0), 0) == plans.SleepPlan(SleepState(0))
    assert plan(wanted, SleepState(0), 0).action is SleepAction.WAKE
    assert plan(replace(wanted, has_pods=True), SleepState(0), 0).replan_at_ns == plans.POD_DELETION_WAIT_NS
    assert (
        plan(replace(wanted, has_pods=True), SleepState(0), plans.POD_DELETION_WAIT_NS).action
        is SleepAction.WAKE
    )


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
    assert {kind for kind in (DEPLOYMENT, STATEFUL_SET) if plans.is_wake_intercepted(hook, kind, {})} == kinds
    hook.namespaceSelector.matchLabels["checked"] = "yes"
    assert not plans.is_wake_intercepted(hook, DEPLOYMENT, {})
