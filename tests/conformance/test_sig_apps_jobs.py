"""sig-apps: Jobs and CronJobs."""

from typing import Any

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.client.waiting.jobs import wait_for_job
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.objects.kinds import CRON_JOB, EVENT, JOB, POD
from orchestra.objects.workloads import jobs
from tests.conformance.place import (
    Manifest,
    Place,
    condition,
    container,
    controller,
    is_deleting,
    is_true,
    names,
    restarts,
    shell,
    template,
)
from tests.conformance.verbs import every_verb, status_verbs

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("apps")]

FOREVER = "exec sleep infinity"
ONLY_FIRST_ENDS = f'[ "$JOB_COMPLETION_INDEX" = 0 ] || {FOREVER}'


def job(script: str = FOREVER, count: int = 1, **spec: Any) -> Manifest:
    pods = template("work", shell(script), restartPolicy="Never")
    spec = {"template": pods, "completions": count, "parallelism": count, **spec}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "work"}, "spec": spec}


def indexed(script: str, count: int, **spec: Any) -> Manifest:
    return job(script, count, completionMode="Indexed", **spec)


def cron_job(name: str = "tick", script: str = FOREVER, **spec: Any) -> Manifest:
    spec = {"schedule": "@every 1s", "jobTemplate": {"spec": job(script)["spec"]}, **spec}
    return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}


def on_exit(code: int, action: str) -> Manifest:
    return {"rules": [{"action": action, "onExitCodes": {"operator": "In", "values": [code]}}]}


async def ends(place: Place, manifest: Manifest, how: str, reason: str = "CompletionsReached") -> Any:
    """Runs a Job to its end; its status."""
    await place.create(manifest)
    found = await place.until(JOB, "work", lambda found: jobs.finished_condition(found) is not None)
    first = "SuccessCriteriaMet" if how == "Complete" else "FailureTarget"
    status = found.status
    assert [(each.type, each.reason) for each in status.conditions] == [(first, reason), (how, reason)]
    assert (status.active, status.ready, status.terminating) == (0, 0, 0)
    assert status.HasField("completionTime") == (how == "Complete")
    return status


async def test_cronjob_no_schedule_when_suspended(place: Place) -> None:
    await place.create(cron_job(suspend=True))
    witness = await place.create(cron_job("witness", "true"))
    made = await place.until_all(JOB, lambda found: len(found) >= 2)
    assert set(map(controller, made)) == {witness.metadata.uid}
    await place.patch(CRON_JOB, "tick", {"spec": {"suspend": False}})
    await place.until(CRON_JOB, "tick", lambda found: bool(found.status.active))


async def test_cronjob_forbid_concurrent(place: Place) -> None:
    await place.create(cron_job(concurrencyPolicy="Forbid"))
    await place.until_all(EVENT, lambda events: any(each.reason == "JobAlreadyActive" for each in events))
    (only,) = await place.all(JOB)
    assert [each.uid for each in (await place.get(CRON_JOB, "tick")).status.active] == [only.metadata.uid]


async def test_cronjob_replace_concurrent(place: Place) -> None:
    async with place.watching(JOB) as seen:
        await place.create(cron_job(concurrencyPolicy="Replace"))
        first, second = await seen.until("ADDED"), await seen.until("ADDED")
    assert first.metadata.name != second.metadata.name
    assert [each.obj.metadata.uid for each in seen.events if each.type == "DELETED"] == [first.metadata.uid]


async def test_cronjob_multiple_jobs_concurrently(place: Place) -> None:
    await place.create(cron_job())
    await place.until(CRON_JOB, "tick", lambda found: len(found.status.active) >= 2)
    await place.until_all(JOB, lambda found: sum(each.status.ready for each in found) >= 2)


async def test_cronjob_api_operations(place: Place) -> None:
    never = cron_job(schedule="0 0 31 2 *")
    updated = await every_verb(place, never, lambda found: setattr(found.spec, "timeZone", "Asia/Tokyo"))
    assert updated.spec.timeZone == "Asia/Tokyo"
    await place.create(never)
    patch = {"lastScheduleTime": "2020-01-01T00:00:00Z"}
    await status_verbs(
        place, CRON_JOB, "tick", patch, lambda found: setattr(found.status.lastScheduleTime, "seconds", 60)
    )


async def test_job_adopt_orphans_release_non_matching(place: Place) -> None:
    made = await place.create(job())
    (name,) = names(await place.ready_pods("work", 1))
    await place.client.patch(POD, place.namespace, name, {"metadata": {"ownerReferences": None}}, "merge")
    await place.until(
        POD, name, lambda pod: controller(pod) == made.metadata.uid and bool(pod.metadata.finalizers)
    )
    await place.client.patch(POD, place.namespace, name, {"metadata": {"labels": None}}, "merge")
    await place.until(POD, name, lambda pod: not controller(pod) and not pod.metadata.finalizers)
    assert names(await place.ready_pods("work", 1)) != {name}


async def test_job_pod_failure_policy_ignore_disruption_target(place: Place) -> None:
    policy = {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}
    await place.create(job(backoffLimit=0, podFailurePolicy=policy))
    (first,) = await place.ready_pods("work", 1)
    await place.client.evict(place.namespace, first.metadata.name)
    await place.ready_pods("work", 1, but=[first.metadata.uid])
    await place.gone(POD, first.metadata.name)
    status = (await place.get(JOB, "work")).status
    assert (status.failed, status.uncountedTerminatedPods.failed, status.conditions) == (0, [], [])


async def test_job_pod_failure_policy_fail_early_on_exit_code(place: Place) -> None:
    status = await ends(
        place, job("exit 42", podFailurePolicy=on_exit(42, "FailJob")), "Failed", "PodFailurePolicy"
    )
    assert status.failed == 1
    assert "exit code 42" in status.conditions[1].message


async def test_job_status_changes(place: Place) -> None:
    await place.create(job())
    await place.until(JOB, "work", lambda found: found.status.ready == 1)
    patch = {"conditions": [{"type": "Patched", "status": "True"}]}
    await status_verbs(
        place, JOB, "work", patch, lambda found: found.status.conditions.add(type="Updated", status="True")
    )
    assert [each.type for each in (await place.get(JOB, "work")).status.conditions] == ["Patched", "Updated"]


async def test_indexed_job(place: Place) -> None:
    status = await ends(place, indexed("echo $JOB_COMPLETION_INDEX", 4, parallelism=2), "Complete")
    assert (status.succeeded, status.completedIndexes) == (4, "0-3")
    pods = await place.all(POD)
    assert [pod.metadata.labels[jobs.INDEX] for pod in pods] == ["0", "1", "2", "3"]
    for index, pod in enumerate(pods):
        assert (pod.metadata.annotations[jobs.INDEX], pod.spec.hostname) == (str(index), f"work-{index}")
        assert await place.log(pod.metadata.name) == f"{index}\n"


async def test_job_delete(place: Place) -> None:
    await place.create(job(count=4, parallelism=2))
    await place.until(JOB, "work", lambda found: found.status.active == found.status.ready == 2)
    await place.type("delete job work --cascade=foreground")
    await place.gone(JOB, "work")
    await place.until_all(POD, lambda pods: not pods)


async def test_job_backoff_limit_per_index(place: Place) -> None:
    odd_fail = indexed("exit `expr $JOB_COMPLETION_INDEX % 2`", 4, backoffLimitPerIndex=1)
    status = await ends(place, odd_fail, "Failed", "FailedIndexes")
    assert (status.completedIndexes, status.failedIndexes, status.succeeded, status.failed) == (
        "0,2",
        "1,3",
        2,
        4,
    )


async def test_job_lifecycle(place: Place) -> None:
    await place.create(job("true", suspend=True))
    await place.until(JOB, "work", lambda found: is_true(found, "Suspended"))
    assert not await place.all(POD)
    await place.patch(JOB, "work", {"metadata": {"labels": {"special": place.namespace}}})
    await place.replace(JOB, "work", lambda found: setattr(found.spec, "suspend", False))
    done = await place.until(JOB, "work", lambda found: is_true(found, "Complete"))
    assert condition(done, "Suspended").reason == "JobResumed"
    label = f"special={place.namespace}"
    assert names((await place.client.list(JOB, labels=label)).items) == {"work"}
    assert await place.client.delete_collection(JOB, place.namespace, labels=label) == 1
    await place.until_all(POD, lambda pods: not pods)


async def test_job_fail_index_action(place: Place) -> None:
    made = indexed(
        "exit $JOB_COMPLETION_INDEX", 2, backoffLimitPerIndex=1, podFailurePolicy=on_exit(1, "FailIndex")
    )
    status = await ends(place, made, "Failed", "FailedIndexes")
    assert (status.completedIndexes, status.failedIndexes, status.failed) == ("0", "1", 1)


async def test_job_with_locally_restarted_failures(place: Place) -> None:
    script = '[ -e "$VOLUME_DATA/tried" ] || { touch "$VOLUME_DATA/tried"; exit 1; }'
    once = shell(script, volumeMounts=[{"name": "data", "mountPath": "/data"}])
    pods = template("work", once, restartPolicy="OnFailure", volumes=[{"name": "data"}])
    status = await ends(place, job(count=2, template=pods), "Complete")
    assert (status.succeeded, status.failed) == (2, 0)
    assert list(map(restarts, await place.all(POD))) == [1, 1]


async def test_job_max_failed_indexes(place: Place) -> None:
    made = indexed("false", 4, parallelism=1, backoffLimitPerIndex=0, maxFailedIndexes=0)
    status = await ends(place, made, "Failed", "MaxFailedIndexesExceeded")
    assert (status.failedIndexes, status.failed) == ("0", 1)


async def test_job_success_policy_all_indexes(place: Place) -> None:
    made = indexed("true", 2, successPolicy={"rules": [{"succeededCount": 2}]})
    assert (await ends(place, made, "Complete", "SuccessPolicy")).completedIndexes == "0,1"


async def test_job_success_policy_succeeded_count(place: Place) -> None:
    made = indexed(ONLY_FIRST_ENDS, 5, parallelism=2, successPolicy={"rules": [{"succeededCount": 1}]})
    status = await ends(place, made, "Complete", "SuccessPolicy")
    assert (status.completedIndexes, status.failed) == ("0", 0)


async def test_job_success_policy_succeeded_indexes(place: Place) -> None:
    made = indexed(ONLY_FIRST_ENDS, 3, successPolicy={"rules": [{"succeededIndexes": "0"}]})
    assert (await ends(place, made, "Complete", "SuccessPolicy")).completedIndexes == "0"
    assert len([pod for pod in await place.all(POD) if not is_deleting(pod)]) == 1


@pytest.mark.beyond
async def test_a_job_past_its_deadline_fails_and_is_deleted_after_its_time(place: Place) -> None:
    await ends(place, job(activeDeadlineSeconds=1), "Failed", "DeadlineExceeded")
    code, _, said = await place.try_to_type("wait job/work --for=condition=complete --timeout=120s")
    assert (code, "job/work has failed: DeadlineExceeded" in said) == (1, True)
    await place.patch(JOB, "work", {"spec": {"ttlSecondsAfterFinished": 1}})
    await place.gone(JOB, "work")


@pytest.mark.beyond
async def test_restarts_in_place_use_up_the_backoff_limit(place: Place) -> None:
    pods = template("work", shell("false"), restartPolicy="OnFailure")
    assert (
        await ends(place, job(template=pods, backoffLimit=1), "Failed", "BackoffLimitExceeded")
    ).failed == 1


@pytest.mark.beyond
async def test_a_cronjob_is_run_by_hand_and_its_log_is_read(place: Place) -> None:
    await place.type("create cronjob backup --schedule='0 0 31 2 *' -- echo saved")
    assert await place.type("create job now --from=cronjob/backup") == "job.batch/now created\n"
    await place.type("wait job/now --for=condition=complete --timeout=120s")
    assert await place.type("logs job/now") == await place.type("logs cronjob/backup") == "saved\n"
    assert (await place.type("get job now --no-headers")).split()[:3] == ["now", "Complete", "1/1"]
    await place.until(CRON_JOB, "backup", lambda found: found.status.HasField("lastSuccessfulTime"))


@pytest.mark.beyond
async def test_apply_up_and_logs_tell_of_a_job_that_cannot_start(place: Place) -> None:
    pods = template("work", container("no-such-program"), restartPolicy="Never")
    made, said = await place.create(job(template=pods, backoffLimit=0)), []
    with pytest.raises(OrchestraError, match="job/work has failed"):
        await wait_for_object(place.client, made, said.append)
    await wait_for_job(place.client, made, said.append, said.append)
    assert said[-1].startswith("job/work has failed: BackoffLimitExceeded")
    assert "executable file not found" in (await place.try_to_type("logs job/work"))[2]
