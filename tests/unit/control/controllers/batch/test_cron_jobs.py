"""The events that a CronJob gets about its Jobs, on a small cluster."""

from orchestra.objects.kinds import CRON_JOB, JOB
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, meta
from tests.unit.control.controllers.cluster import World
from tests.unit.store.samples import sample


async def running(world: World, policy: str) -> batch.CronJob:
    """Creates a CronJob whose Jobs never end, and returns it once one is active."""
    cron = sample(CRON_JOB, "backup")
    cron.spec.MergeFrom(batch.CronJobSpec(schedule="@every 10s", concurrencyPolicy=policy, suspend=False))
    await world.objects.create(cron)
    return await world.until(CRON_JOB, "default", "backup", lambda found: bool(found.status.active))


def messages(world: World, wanted: str) -> list[str]:
    return [text for name, reason, text in world.notes.events if (name, reason) == ("backup", wanted)]


async def test_a_running_job_that_somebody_deletes_is_missing(world: World) -> None:
    name = (await running(world, "Forbid")).status.active[0].name
    await world.objects.delete(JOB, "default", name, meta.DeleteOptions(propagationPolicy="Background"))
    await world.until_all(lambda: len(messages(world, "SuccessfulCreate")) == 2)
    assert messages(world, "MissingJob") == [f"Active job went missing: {name}"]


async def test_a_replaced_job_is_not_missing_and_a_manual_one_is_not_replaced(world: World) -> None:
    await world.objects.create(jobs.job_from(await running(world, "Replace"), "manual"))
    await world.until_all(lambda: len(messages(world, "SuccessfulCreate")) == 3)
    assert messages(world, "MissingJob") == []
    assert messages(world, "UnexpectedJob") == [
        "Saw a job that the controller did not create or forgot: manual"
    ]
    assert not (await world.objects.get(JOB, "default", "manual")).metadata.HasField("deletionTimestamp")
    cron = await world.objects.get(CRON_JOB, "default", "backup")
    assert "manual" not in [each.name for each in cron.status.active]
