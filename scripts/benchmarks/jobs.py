"""Short Jobs on one node, beside the same commands in a shell. Finished Jobs and their pods stay."""

import asyncio
import time
from collections import defaultdict

from orchestra.client import Client
from orchestra.objects.kinds import JOB, POD
from orchestra.objects.workloads import jobs
from orchestra.pb import batch
from scripts.benchmarks.figures import Figure, latency, percentile
from scripts.benchmarks.pods import STARTS, cluster_of, start_times
from scripts.benchmarks.processes import anonymous_mb

JOBS = 1_000
AT_ONCE = 50
COMMAND = "/bin/true"
JOB_SECONDS = 60.0


def short_job(name: str) -> batch.Job:
    """A Job that ends at once, and is not retried."""
    job = batch.Job()
    job.metadata.name = name
    job.metadata.namespace = "default"
    job.spec.backoffLimit = 0
    job.spec.template.spec.restartPolicy = "Never"
    job.spec.template.spec.containers.add(name="c", command=[COMMAND])
    return job


async def run_jobs(client: Client, count: int, at_once: int) -> list[float]:
    """Runs Jobs until each is Complete. Returns the milliseconds from each create until its pod has started."""
    future = asyncio.get_running_loop().create_future
    started: defaultdict[str, asyncio.Future[float]] = defaultdict(future)
    ended: defaultdict[str, asyncio.Future[str]] = defaultdict(future)
    names = (f"short-{number}" for number in range(count))
    taken: list[float] = []

    async def watch_pods() -> None:
        async for event in client.watch(POD, "default", labels=jobs.NAME_LABEL):
            start = started[event.obj.metadata.labels[jobs.NAME_LABEL]]
            if event.obj.status.phase != "Pending" and not start.done():
                start.set_result(time.perf_counter())

    async def watch_jobs() -> None:
        async for event in client.watch(JOB, "default"):
            if end := jobs.finished_condition(event.obj):
                ended[event.obj.metadata.name].set_result(end.type)

    async def one_after_another() -> None:
        for name in names:
            async with asyncio.timeout(JOB_SECONDS):
                began = time.perf_counter()
                await client.create(short_job(name))
                taken.append((await started[name] - began) * 1000)
                if await ended[name] != jobs.COMPLETE:
                    raise RuntimeError(f"job {name} has failed")

    async with asyncio.TaskGroup() as group:
        watchers = [group.create_task(watch()) for watch in (watch_pods, watch_jobs)]
        await asyncio.wait([group.create_task(one_after_another()) for _ in range(at_once)])
        for watcher in watchers:
            watcher.cancel()
    return taken


async def shell_per_s(count: int, at_once: int) -> float:
    """How many of the commands a shell runs in a second."""
    began = time.perf_counter()
    shell = await asyncio.create_subprocess_shell(f"seq {count} | xargs -n 1 -P {at_once} {COMMAND}")
    if await shell.wait():
        raise RuntimeError("the shell's commands have failed")
    return count / (time.perf_counter() - began)


async def job_start_ms(count: int = STARTS) -> list[Figure]:
    """One Job at a time, beside pods without one on the same cluster."""
    async with cluster_of(1) as (_, client):
        bare = await start_times(client, count)
        taken = await run_jobs(client, count, 1)
    return [latency("job_start_ms", taken, anchor="pod_start_ms", anchor_value=percentile(bare, 0.5))]


async def jobs_per_s(count: int = JOBS) -> list[Figure]:
    """From the first create until the last Job is Complete. The notes show what finished pods cost."""
    figures = []
    for name, at_once in (("jobs_per_s", 1), (f"jobs_per_s_{AT_ONCE}_at_once", AT_ONCE)):
        async with cluster_of(1) as (cluster, client):
            (agent,) = cluster.agents.values()
            before_mb = anonymous_mb(agent.pid)
            began = time.perf_counter()
            taken = await run_jobs(client, count, at_once)
            rate = count / (time.perf_counter() - began)
            tenth = max(1, count // 10)
            notes = {
                "n": count,
                "first_start_ms": round(percentile(taken[:tenth], 0.5), 1),
                "last_start_ms": round(percentile(taken[-tenth:], 0.5), 1),
                "agent_kb_each": round((anonymous_mb(agent.pid) - before_mb) * 1024 / count),
            }
        figures.append(Figure(name, rate, "jobs/s", None, "shell", await shell_per_s(count, at_once), notes))
    return figures
