"""The plans of Jobs and CronJobs."""

from typing import Any

import pytest

from orchestra.apiserver.verbs.evicting import EVICTION_API_CAUSE
from orchestra.control.controllers.batch.plans import cron_jobs
from orchestra.control.controllers.batch.plans.job_counts import PODS_PER_RECONCILE_MAX
from orchestra.control.controllers.batch.plans.job_pods import (
    FailureStreak,
    earlier_failures,
    index_of,
    new_pod,
)
from orchestra.control.controllers.batch.plans.jobs import plan
from orchestra.control.controllers.plans.job_tracking import remove_tracking_finalizer
from orchestra.objects.kinds import CRON_JOB, JOB
from orchestra.objects.pods.fencing import AT_MOST_ONE
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, core
from tests.unit.objects.test_jobs import INDEXED, stored

NOW = 6000


def pods_of(job: batch.Job, *states: str, index: int | None = None, at: int = NOW) -> list[core.Pod]:
    """states: phases, or Terminating."""
    pods = [new_pod(job, index) for _ in states]
    for number, (pod, state) in enumerate(zip(pods, states, strict=True)):
        pod.metadata.uid, pod.metadata.creationTimestamp.seconds = f"{at}/{index}/{number}", at
        pod.status.phase = state.replace("Terminating", "Running")
        if state == "Terminating":
            pod.metadata.deletionTimestamp.seconds, pod.metadata.deletionGracePeriodSeconds = at + 30, 30
    return pods


@pytest.mark.parametrize(
    ("spec", "states", "created", "stopped", "reason"),
    [
        ({"completions": 3, "parallelism": 5}, "Succeeded Running", 1, 0, ""),
        ({"completions": 3, "parallelism": 1}, "Running Pending", 0, 1, ""),
        ({"parallelism": 3}, "Succeeded Running", 0, 0, ""),
        ({"parallelism": 3}, "Succeeded Failed", 0, 0, "CompletionsReached"),
        ({"completions": 0}, "", 0, 0, "CompletionsReached"),
        ({"suspend": True, "activeDeadlineSeconds": 1}, "Running", 0, 1, "JobSuspended"),
        ({"activeDeadlineSeconds": 1}, "Running", 0, 0, "DeadlineExceeded"),
        ({"activeDeadlineSeconds": 1}, "Succeeded", 0, 0, "CompletionsReached"),
        ({"backoffLimit": 1}, "Failed", 1, 0, ""),
        ({"backoffLimit": 1}, "Failed Failed", 0, 0, "BackoffLimitExceeded"),
        ({}, "Terminating", 1, 0, ""),
        ({"podReplacementPolicy": "Failed", "backoffLimit": 0}, "Terminating", 0, 0, ""),
        ({"template": {"metadata": {"annotations": {AT_MOST_ONE: "true"}}}}, "Terminating", 0, 0, ""),
        ({**INDEXED, "completions": 2**31 - 1, "parallelism": 100_000}, "", PODS_PER_RECONCILE_MAX, 0, ""),
    ],
)
def test_a_step(spec: dict[str, Any], states: str, created: int, stopped: int, reason: str) -> None:
    job = stored(JOB, **spec)
    job.status.startTime.seconds = NOW
    step = plan(job, pods_of(job, *states.split()), FailureStreak(), NOW + 20)
    said = next((each.reason for each in step.status.conditions), "")
    assert (len(step.create), len(step.stop), said) == (created, stopped, reason)


@pytest.mark.parametrize("phase", ["Succeeded", "Failed"])
@pytest.mark.parametrize("cause", ["exit", "drain", "reboot", "Evicted", "LeaseLost", "PodNetworkLost"])
def test_an_interrupted_pod_is_replaced_if_the_job_asks_for_it(cause: str, phase: str) -> None:
    job = stored(JOB, backoffLimit=0)
    job.metadata.annotations[jobs.REPLACE_INTERRUPTED] = "true"
    [pod] = pods_of(job, "Terminating" if cause == "drain" else phase)
    pod.status.phase = phase
    pod.status.reason = "" if cause in ("exit", "drain", "reboot") else cause
    pod.status.containerStatuses.add().state.terminated.reason = "Unknown" if cause == "reboot" else "Error"
    step = plan(job, [pod], FailureStreak(), NOW + (10 if pod.status.reason else 0))
    assert (len(step.create), bool(step.status.conditions)) == ((0, True) if cause == "exit" else (1, False))
    assert step.discard == ([pod] if cause == "reboot" else [])


@pytest.mark.parametrize(
    ("labels", "state", "said"),
    [
        ({SERVICE_LABEL: "import"}, "Terminating", "Interrupted: A drain of node n2"),
        ({SERVICE_LABEL: "import"}, "Failed", "BackoffLimitExceeded"),
        ({}, "Terminating", "BackoffLimitExceeded"),
    ],
)
def test_a_compose_service_that_runs_once_says_what_has_ended_it(labels, state: str, said: str) -> None:
    job = stored(JOB, backoffLimit=0)
    job.metadata.labels.update(labels)
    [pod] = pods_of(job, state)
    pod.spec.nodeName = "n2"
    pod.status.conditions.add(type="DisruptionTarget", status="True", reason=EVICTION_API_CAUSE.reason)
    condition = plan(job, [pod], FailureStreak(), NOW).status.conditions[0]
    assert f"{condition.reason}: {condition.message}".startswith(said)


@pytest.mark.parametrize(("seconds", "is_replaced"), [(5, True), (500, False)])
def test_a_container_that_fails_right_after_a_reboot_gets_a_new_pod(seconds: int, is_replaced: bool) -> None:
    job = stored(JOB, backoffLimit=0)
    job.metadata.annotations[jobs.REPLACE_INTERRUPTED] = "true"
    [pod] = pods_of(job, "Failed")
    status = pod.status.containerStatuses.add()
    status.lastState.terminated.reason = "Unknown"
    status.state.terminated.exitCode = 1
    status.state.terminated.finishedAt.seconds = seconds
    assert bool(plan(job, [pod], FailureStreak(), NOW).create) == is_replaced


def test_pods_are_counted_once_although_steps_are_cut_short() -> None:
    job = stored(JOB, completions=PODS_PER_RECONCILE_MAX + 1)
    pods = pods_of(job, "Failed", *["Succeeded"] * (PODS_PER_RECONCILE_MAX + 1))
    for let_go in (0, 7, 0, PODS_PER_RECONCILE_MAX, 0):
        assert jobs.finished_condition(job) is None
        step = plan(job, pods, FailureStreak(), NOW)
        assert len(step.untrack) <= PODS_PER_RECONCILE_MAX
        job.status.CopyFrom(step.status)
        for pod in step.untrack[:let_go]:
            remove_tracking_finalizer(pod)
    assert (job.status.succeeded, job.status.failed, jobs.finished_condition(job).type) == (
        PODS_PER_RECONCILE_MAX + 1,
        1,
        "Complete",
    )


def test_the_wait_doubles_with_each_round_of_failures_until_a_success() -> None:
    job, streak, now, waits = stored(JOB, completions=9, parallelism=2), FailureStreak(), NOW, []
    for _ in range(7):
        pods = pods_of(job, "Failed", "Failed", at=now)
        step = plan(job, pods, plan(job, pods, streak, now).streak, now)
        assert not step.create
        waits.append(step.requeue_times[0] - now)
        streak, now = step.streak, step.requeue_times[0]
    assert waits == [10, 20, 40, 80, 160, 320, 360]
    assert plan(job, pods_of(job, "Succeeded", at=now - 9), streak, now - 9).create


def test_a_failed_pod_stays_until_its_successor_knows_the_failures_of_the_index() -> None:
    job = stored(JOB, **INDEXED, backoffLimitPerIndex=1)
    failed = pods_of(job, "Failed", index=0)
    step = plan(job, failed, FailureStreak(), NOW + 10)
    assert (list(map(earlier_failures, step.create)), step.untrack) == ([(1, 0)], [])
    assert plan(job, failed + step.create, FailureStreak(), NOW + 10).untrack == failed


def test_second_pods_of_an_index_and_pods_of_none_are_stopped() -> None:
    job = stored(JOB, **INDEXED, parallelism=3)
    pods = pods_of(job, "Pending", "Running", index=1) + pods_of(job, "Running", index=3)
    stopped = plan(job, pods, FailureStreak(), NOW).stop
    assert {(index_of(job, pod), pod.status.phase) for pod in stopped} == {(1, "Pending"), (None, "Running")}


@pytest.mark.parametrize(
    ("spec", "late", "name", "replaced", "notice"),
    [
        ({}, 59, None, 0, None),
        ({}, -600, None, 0, None),
        ({}, 60, "work-101", 0, None),
        ({}, 6000, "work-200", 0, None),
        ({}, 60_030, "work-1100", 0, "TooManyMissedTimes"),
        ({"startingDeadlineSeconds": 600}, 60_030, "work-1100", 0, None),
        ({"startingDeadlineSeconds": 5}, 65, "work-101", 0, None),
        ({"startingDeadlineSeconds": 5}, 66, None, 0, "MissSchedule"),
        ({"concurrencyPolicy": "Forbid"}, 60, None, 0, "JobAlreadyActive"),
        ({"concurrencyPolicy": "Replace"}, 60, "work-101", 1, None),
        ({"concurrencyPolicy": "Replace"}, 1, None, 0, None),
    ],
)
def test_a_cronjob_whose_status_lacks_its_running_job(
    spec: dict[str, Any], late: int, name: str | None, replaced: int, notice: str | None
) -> None:
    cron = stored(CRON_JOB, schedule="* * * * *", suspend=False, **spec)
    step = cron_jobs.plan(cron, [cron_jobs.plan(cron, [], NOW).create], NOW + late)
    assert (step.create and step.create.metadata.name) == name
    assert (len(step.replace), step.notice and step.notice[1]) == (replaced, notice)


@pytest.mark.parametrize(
    ("schedule", "zone", "reason"),
    [
        ("0 0 31 2 *", "", "InvalidSchedule"),
        ("soon", "", "UnparseableSchedule"),
        ("* * * * *", "Mars/Olympus", "UnknownTimeZone"),
    ],
)
def test_a_schedule_that_cannot_run_is_an_event(schedule: str, zone: str, reason: str) -> None:
    cron = batch.CronJob(spec={"schedule": schedule, "timeZone": zone})
    step = cron_jobs.plan(cron, [], NOW)
    assert (step.create, step.notice[:2]) == (None, ("Warning", reason))


def test_the_history_keeps_the_newest_of_each_outcome_and_all_that_run() -> None:
    cron = stored(CRON_JOB, successfulJobsHistoryLimit=2)
    ends = ["Suspended", "Complete", "Failed", "Complete", "Failed", "Complete"]
    owned = [
        batch.Job(metadata={"name": str(age)}, status={"conditions": [{"type": end, "status": "True"}]})
        for age, end in enumerate(ends)
    ]
    assert cron_jobs.jobs_beyond_history_limits(cron, owned) == owned[1:3]


@pytest.mark.parametrize("spec", [{}, {**INDEXED, "backoffLimitPerIndex": 1}])
def test_a_node_whose_clock_is_hours_ahead_does_not_delay_a_retry(spec: dict[str, Any]) -> None:
    job = stored(JOB, **spec)
    (pod,) = pods_of(job, "Failed", index=0)
    pod.status.containerStatuses.add().state.terminated.finishedAt.seconds = NOW + 10_000
    assert plan(job, [pod], FailureStreak(), NOW).requeue_times == [NOW + 10]
