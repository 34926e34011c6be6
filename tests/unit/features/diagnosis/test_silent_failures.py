"""What has stopped working without a present symptom: CronJobs, past outages and full volumes."""

import asyncio
import time
from functools import partial

import pytest

from orchestra.features.diagnosis.control import disks
from orchestra.features.diagnosis.control.disks import Space
from orchestra.features.diagnosis.control.history.recorder import timeline_entry_of
from orchestra.features.diagnosis.control.notifications.survey import take_survey
from orchestra.features.diagnosis.control.notifications.tracker import Occasion, Timing, Tracker
from orchestra.features.diagnosis.control.permissions import CallerPermissions
from orchestra.features.diagnosis.control.visibility import visible
from orchestra.objects.kinds import CRON_JOB, DEPLOYMENT, HORIZONTAL_POD_AUTOSCALER, POD, SERVICE
from orchestra.objects.problems.problem import Severity
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core
from orchestra.security.access.calls import CALLER, Caller
from tests.unit.features.diagnosis.route_checks.test_route_checks import running, service, workload
from tests.unit.store import samples

HOUR = 3600
GIB = 1 << 30


async def causes(cluster, prefix=""):
    return {it.id: it.cause for it in await cluster.term.publisher.problems() if it.id.startswith(prefix)}


async def set_status(cluster, pod, phase, *, is_ready=False):
    def change(found):
        found.status.phase = phase
        del found.status.conditions[:]
        condition = found.status.conditions.add(type="Ready", status=str(is_ready))
        condition.lastTransitionTime.seconds = int(time.time())

    await cluster.objects.mutate(POD, "default", pod.metadata.name, change, subresource="status")


async def live_pods(cluster):
    pods = (await cluster.objects.list(POD, "default")).items
    return [each for each in pods if each.status.phase not in ("Succeeded", "Failed")]


async def run_cron_job(cluster, seconds, run_seconds, outcome):
    """Plays the node, on which each pod ends after `run_seconds`. Returns what was reported meanwhile."""
    seen = set()
    for _ in range(seconds // 10):
        for pod in await live_pods(cluster):
            if pod.metadata.HasField("deletionTimestamp"):
                await set_status(cluster, pod, "Failed")
            elif time.time() >= pod.metadata.creationTimestamp.seconds + run_seconds:
                await set_status(cluster, pod, outcome)
            elif pod.status.phase != "Running":
                await set_status(cluster, pod, "Running", is_ready=True)
        await asyncio.sleep(10)
        seen |= {each.partition(".")[0] for each in (await causes(cluster, "cronjob/")).values()}
    return seen


def cron_job(**spec):
    made = CRON_JOB.message(
        metadata={"namespace": "default", "name": "c"}, spec={"schedule": "@every 1m", **spec}
    )
    job = made.spec.jobTemplate.spec
    job.backoffLimit = 0
    job.template.spec.CopyFrom(samples.pod("p").spec)
    job.template.spec.restartPolicy, job.template.spec.nodeName = "Never", "n1"
    return made


@pytest.mark.parametrize(
    ("spec", "run_seconds"),
    [
        ({"concurrencyPolicy": "Allow"}, 150),
        ({"concurrencyPolicy": "Forbid"}, 250),
        ({"concurrencyPolicy": "Forbid", "startingDeadlineSeconds": 20}, 150),
        ({"concurrencyPolicy": "Replace"}, 0),
        ({"successfulJobsHistoryLimit": 0}, 10),
    ],
)
async def test_a_cron_job_that_succeeds_is_never_reported(spec, run_seconds):
    async def suspend(value):
        await cluster.objects.mutate(CRON_JOB, "default", "c", lambda it: setattr(it.spec, "suspend", value))

    async with running() as cluster:
        await cluster.objects.create(cron_job(**spec))
        assert not await run_cron_job(cluster, 700, run_seconds, "Succeeded")
        await suspend(True)
        assert not await run_cron_job(cluster, 700, run_seconds, "Succeeded")
        await suspend(False)
        assert not await run_cron_job(cluster, 300, run_seconds, "Succeeded")


@pytest.mark.parametrize(
    ("spec", "run_seconds", "cause"),
    [
        ({"concurrencyPolicy": "Forbid"}, 1000, "Its run does not end"),
        ({"concurrencyPolicy": "Replace"}, 1000, "Its previous run has not succeeded"),
        ({"failedJobsHistoryLimit": 0}, 10, "Its last run has not succeeded"),
        ({"failedJobsHistoryLimit": 0}, 100, "Its previous run has not succeeded"),
    ],
)
async def test_a_cron_job_is_reported_without_a_break_until_it_succeeds(spec, run_seconds, cause):
    async with running() as cluster:
        await cluster.objects.create(cron_job(**spec))
        assert cause in await run_cron_job(cluster, 700, run_seconds, "Failed")
        for _ in range(12):
            assert await run_cron_job(cluster, 10, run_seconds, "Failed")
        await run_cron_job(cluster, 100, 0, "Succeeded")
        assert not await causes(cluster, "cronjob/")


async def test_a_cron_job_whose_jobs_are_refused():
    quota = core.ResourceQuota(metadata={"namespace": "default", "name": "q"})
    quota.spec.hard["count/jobs.batch"].string = "0"
    async with running() as cluster:
        await cluster.leader.create(quota, cron_job())
        assert await run_cron_job(cluster, 200, 0, "Succeeded") == {"Its run has not started"}


async def take_down(cluster, seconds):
    for is_ready, pause in ((True, 5), (False, seconds), (True, 5)):
        for pod in await live_pods(cluster):
            await set_status(cluster, pod, "Running", is_ready=is_ready)
        await asyncio.sleep(pause)


async def test_an_outage_is_a_warning_for_an_hour_and_is_sent_once():
    tracker, timing, sent = Tracker(), Timing(120), []

    async def scale(replicas):
        await cluster.objects.mutate(
            DEPLOYMENT, "default", "db", lambda it: setattr(it.spec, "replicas", replicas)
        )

    async def notify():
        for _ in range(10):
            survey = await take_survey(cluster.term.publisher, ())
            now = int(time.time())
            may_last = partial(survey.may_last, steady_seconds=600)
            tracker.observe(survey.reports, may_last, (), timing, now=now, elapsed=10)
            if batch := tracker.due(timing, now):
                sent.append((batch.occasion, [each.key.id for each in batch.entries]))
                tracker.delivered(batch, now)

    async with running() as cluster:
        recorder = asyncio.create_task(cluster.term.timeline_recorder.run())
        await cluster.leader.create(workload("db", 1))
        await take_down(cluster, 30)
        assert not await causes(cluster, "deployment/")
        await take_down(cluster, 180)
        assert (await causes(cluster))["deployment/db/outage"].startswith(
            "It had no ready pod for 3m, until 2"
        )
        await notify()
        await asyncio.sleep(HOUR)
        assert not await causes(cluster, "deployment/")
        await notify()
        assert (sent, tracker.incidents) == ([(Occasion.BEGAN, ["deployment/db/outage"])], {})

        for replicas in (0, 1):
            await scale(replicas)
            await asyncio.sleep(90)
        await take_down(cluster, 1)
        assert not await causes(cluster, "deployment/")
        recorder.cancel()
        await asyncio.wait([recorder])


async def test_an_autoscaler_without_metrics_is_reported_after_a_while():
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "db"}
    made = HORIZONTAL_POD_AUTOSCALER.message(
        metadata={"namespace": "default", "name": "db"}, spec={"scaleTargetRef": target, "maxReplicas": 3}
    )
    async with running() as cluster:
        await cluster.leader.create(workload("db", 1), made)
        await take_down(cluster, 1)
        assert not await causes(cluster, "horizontal")
        await asyncio.sleep(330)
        (cause,) = (await causes(cluster, "horizontal")).values()
        assert cause.startswith("it cannot scale deployment/db: ")


async def test_an_address_is_reported_if_no_node_announces_it():
    def assign(found):
        found.status.loadBalancer.ingress.add(ip="192.0.2.9")

    async with running() as cluster:
        await cluster.leader.join("n2")
        await cluster.leader.create(
            service("web", "web", 80, type="LoadBalancer", loadBalancerClass="example.org/a")
        )
        await cluster.objects.mutate(SERVICE, "default", "web", assign, subresource="status")
        for node, is_reported in (("n1", False), ("n2", True)):
            event = core.Event(
                metadata={"uid": node},
                involvedObject={"kind": "Service", "namespace": "default", "name": "web"},
                lastTimestamp={"seconds": int(time.time())},
                type="Warning",
                reason="CannotAnnounce",
                message=f"node {node} cannot announce 192.0.2.9: it is in none of its networks",
            )
            cluster.term.timeline_recorder.add(timeline_entry_of(event, time.time()))
            await asyncio.sleep(15)
            assert bool(await causes(cluster, "service/web/address")) == is_reported


@pytest.mark.parametrize(
    ("used", "free", "severity"),
    [
        (87, 13, None),
        (88, 12, Severity.NONE),
        (90, 10, Severity.WARNING),
        (100, 0, Severity.PROBLEM),
        (9900 * GIB, 100 * GIB, Severity.WARNING),
        (0, 0, None),
    ],
)
def test_when_a_disk_is_full(used, free, severity):
    assert Space(used, free).severity is severity


class Lists(Caller):
    def __init__(self, *resources):
        self._resources = resources

    async def may(self, asked):
        return asked.resource in self._resources


async def test_a_full_disk_names_other_tenants_volumes_only_to_those_who_may_list_them():
    claim = ObjectName("cam", "clips", "PersistentVolumeClaim")
    disk = disks.disk_problem("n1", "/usb", Space(64 << 20, 0), {claim: 63 << 20})
    problems = [disk, disks.claim_on_full_disk(claim, 63 << 20, disk)]

    async def seen(namespace, *resources):
        CALLER.set(Lists(*resources))
        return [each.cause for each in await visible(problems, CallerPermissions(), namespace)]

    full = "the disk of /usb on node n1 is full, so writes fail: 100% is used, and 0 is free"
    assert await seen("", "nodes", "persistentvolumes") == [
        f"{full}. Its largest volumes are cam/clips (63Mi)"
    ]
    assert await seen("", "nodes") == [full]
    assert await seen("cam", "persistentvolumeclaims") == ["its disk is full, so writes fail. It uses 63Mi"]
    assert await seen("shop", "persistentvolumeclaims") == []
