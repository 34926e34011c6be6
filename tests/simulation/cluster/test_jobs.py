"""Jobs and CronJobs under faults of masters, nodes and the network: nothing runs twice, nothing is lost."""

import asyncio
from collections import defaultdict
from contextlib import suppress
from typing import Any

import pytest

from orchestra.apiserver.verbs.pod_batches import PodSeries
from orchestra.base.errors import AlreadyExists, DeadlineExceeded
from orchestra.control.controllers.batch.job_cleanup import ExpiredJobsReconciler
from orchestra.control.controllers.batch.jobs import JobsReconciler
from orchestra.control.controllers.batch.plans import cron_jobs
from orchestra.objects.kinds import CRON_JOB, JOB, POD, Kind
from orchestra.objects.times import parse_time
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, core, meta
from tests.seeds import seeds
from tests.simulation.cluster import builders
from tests.simulation.cluster.faults import Faults, MasterFaults
from tests.simulation.cluster.scenes import pods, ready, wants
from tests.simulation.cluster.state import Violation, controller_uid, is_active, title
from tests.simulation.cluster.world import World, simulate


def job(name: str, ms: int = 800, **spec: Any) -> batch.Job:
    """Its pods succeed after about `ms`."""
    template = builders.template(name, crash_ms=str(ms), exit="0")
    template.spec.restartPolicy = "Never"
    spec = {"template": template, "backoffLimit": 1000, **spec}
    return batch.Job(metadata=meta.ObjectMeta(name=name, namespace="default"), spec=spec)


def cron_job(seconds: int) -> batch.CronJob:
    """Its Jobs leave no trace but the CronJob's status."""
    made = job("tick", 20, ttlSecondsAfterFinished=0)
    return batch.CronJob(
        metadata=made.metadata, spec={"schedule": f"@every {seconds}s", "jobTemplate": {"spec": made.spec}}
    )


class Ledger:
    """Counts pods and scheduled times from the committed writes, without the controllers' help."""

    def __init__(self, world: World) -> None:
        self.times: list[int] = []
        self._state = world.state
        self._made: defaultdict[str, int] = defaultdict(int)
        # By Job: the index of each pod that has succeeded before anybody deleted it.
        self._done: defaultdict[str, list[str | None]] = defaultdict(list)
        self._others, world.invariants.saw = world.invariants.saw, self._saw

    def _saw(self, kind: Kind, old: Any, new: Any) -> None:
        self._others(kind, old, new)
        if kind is POD and old is None:
            self._pod_made(new)
        elif kind is POD and new is not None and is_active(old) and new.status.phase == "Succeeded":
            self._done[controller_uid(new)].append(new.metadata.labels.get(jobs.INDEX))
        elif kind is JOB and old is None and controller_uid(new):
            time = parse_time(new.metadata.annotations[jobs.SCHEDULED_AT]).seconds
            if time in self.times:
                raise Violation(f"{title(new)}: its time is run twice")
            self.times.append(time)
        elif kind is JOB and new is not None and jobs.finished_condition(new):
            made, status = self._made[new.metadata.uid], new.status
            if (status.succeeded, status.succeeded + status.failed) != (new.spec.completions, made):
                raise Violation(f"{title(new)} had {made} pods, and counts {status}")

    def _pod_made(self, pod: core.Pod) -> None:
        uid, index = controller_uid(pod), pod.metadata.labels.get(jobs.INDEX)
        self._made[uid] += 1
        spec = self._state.by_uid(uid).spec
        active = [
            each.metadata.labels.get(jobs.INDEX) for each in self._state.owned(POD, uid) if is_active(each)
        ]
        work = active + self._done[uid]
        if len(work) > spec.completions or (index is not None and work.count(index) > 1):
            raise Violation(f"{title(pod)}: its work is run twice")
        if len(active) > spec.parallelism:
            raise Violation(f"{title(pod)} exceeds the parallelism")


async def finish(world: World) -> None:
    await world.user.mutate(CRON_JOB, "default", "tick", lambda live: setattr(live.spec, "suspend", True))
    await world.until(
        lambda: [title(each) for each in world.state.of(JOB) if not jobs.finished_condition(each)], 400.0, 0.5
    )
    await world.converge()
    await world.stay_quiet(2.0)


async def turbulence(world: World, seconds: float = 8.0) -> None:
    ledger, faults, rng = Ledger(world), Faults(world), world.chance("jobs")
    await world.user.create(job("plain", completions=10, parallelism=2))
    await world.user.create(
        job("indexed", completions=10, parallelism=2, completionMode="Indexed", backoffLimitPerIndex=100)
    )
    await world.user.create(job("careful", 2000, completions=3, podReplacementPolicy="Failed"))
    await world.user.create(cron_job(2))
    end = world.now() + seconds
    of_masters = world.driver.start(MasterFaults(world, end).run(), "master faults")
    while world.now() < end:
        await faults.act()
        await world.sleep(rng.expovariate(1.5))
    await of_masters
    faults.heal()
    world.masters.heal()
    await world.start_master()
    before = len(ledger.times)
    await world.until(wants(lambda: len(ledger.times) > before + 1, "the schedule goes on"), 60.0)
    await finish(world)


async def failovers(world: World) -> None:
    """The leader dies right after the writes that need another: a Job's create, a finalizer's removal."""
    ledger, others = Ledger(world), world.invariants.saw
    kills = {JOB: 2, POD: 2}

    def saw(kind: Kind, old: Any, new: Any) -> None:
        others(kind, old, new)
        scheduled = kind is JOB and old is None and controller_uid(new)
        let_go = kind is POD and old and new and old.metadata.finalizers and not new.metadata.finalizers
        if (scheduled or let_go) and kills[kind] and (leader := world.masters.leader()):
            kills[kind] -= 1
            world.driver.loop.call_at_moment(world.now(), leader.kill)

    await world.user.create(job("plain", completions=3))
    await world.user.create(cron_job(5))
    world.invariants.saw = saw
    for _ in range(40):
        await world.sleep(0.5)
        await world.start_master()
    await finish(world)
    assert not any(kills.values())
    assert ledger.times == list(range(ledger.times[0], ledger.times[-1] + 1, 5)), "a time was left out"


@pytest.mark.parametrize("seed", seeds())
def test_every_pod_is_counted_once_under_faults(seed: int) -> None:
    simulate(seed, turbulence, masters=3, nodes=3, skewed=True)


@pytest.mark.parametrize("masters", [1, 3])
def test_every_time_runs_once_across_failovers(masters: int) -> None:
    simulate(1, failovers, masters=masters, nodes=2)


def test_planted_a_pod_is_let_go_before_it_is_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    real = JobsReconciler._apply_step

    async def carry_out(self: JobsReconciler, job: batch.Job, step: Any) -> None:
        for pod in step.untrack:
            await self._untrack(job, pod)
        await real(self, job, step)

    monkeypatch.setattr(JobsReconciler, "_apply_step", carry_out)
    with pytest.raises(AssertionError, match="its work is run twice"):
        simulate(1, failovers, nodes=2)


def test_planted_a_cronjob_relies_on_its_status_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        cron_jobs, "_last_scheduled_time", lambda cron, owned: cron.status.lastScheduleTime.seconds
    )
    monkeypatch.setattr(ExpiredJobsReconciler, "_is_needed_by_cron_job", lambda self, job: False)
    with pytest.raises(AssertionError, match="its time is run twice"):
        simulate(1, failovers, nodes=2)


def test_neither_a_lost_node_nor_a_suspension_uses_up_a_retry() -> None:
    async def story(world: World) -> None:
        policy = {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}
        await world.user.create(job("work", 4000, backoffLimit=0, podFailurePolicy=policy))
        for suspend, count in ((False, 1), (True, 0), (False, 1)):
            await world.user.mutate(
                JOB, "default", "work", lambda live, to=suspend: setattr(live.spec, "suspend", to)
            )
            await world.until(
                wants(lambda n=count: ready(world, "work") == len(world.state.of(POD)) == n, f"{count} pods"),
                10.0,
            )
        await world.nodes[pods(world, "work")[0].spec.nodeName].lose_power(silently=False)
        await world.until(
            wants(lambda: bool(jobs.finished_condition(world.state.of(JOB)[0])), "its end"), 330.0
        )
        status = world.state.of(JOB)[0].status
        assert (status.succeeded, status.failed) == (1, 0)

    simulate(1, story, nodes=3)


def test_a_create_that_succeeds_after_its_timeout_makes_no_second_pod(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    real, late = PodSeries.create, []

    async def arrive(*request: Any) -> None:
        await asyncio.sleep(0.5)
        with suppress(AlreadyExists):
            await real(*request)

    async def create(self: PodSeries) -> Any:
        if late:
            return await real(self)
        late.append(asyncio.create_task(arrive(self)))
        raise DeadlineExceeded("no answer")

    async def story(world: World) -> None:
        Ledger(world)
        await world.user.create(job("work", 3000))
        await world.until(
            wants(lambda: bool(jobs.finished_condition(world.state.of(JOB)[0])), "its end"), 30.0
        )
        late[0].result()

    monkeypatch.setattr(PodSeries, "create", create)
    simulate(1, story, nodes=1)
