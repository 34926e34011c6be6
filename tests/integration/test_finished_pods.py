"""Pods that an agent has packed keep their logs, never run again, and leave no files when deleted."""

from orchestra.hosts.local.readiness import wait_for_nodes
from orchestra.objects.kinds import JOB, POD
from orchestra.objects.workloads import jobs
from orchestra_agent.pods.registry import ENDED_WORKERS_MAX
from tests.conformance.place import Place, is_true
from tests.conformance.test_sig_apps_jobs import indexed
from tests.integration.clusters import cluster_of
from tests.waiting import DEADLINE_SECONDS, until


async def run(place: Place, name: str, count: int) -> None:
    await place.create(
        indexed("cat /proc/sys/kernel/random/uuid", count, parallelism=4) | {"metadata": {"name": name}}
    )
    await place.until(JOB, name, lambda job: is_true(job, "Complete"), seconds=3 * DEADLINE_SECONDS)


async def logs(place: Place) -> set[str]:
    return {await place.log(pod.metadata.name) for pod in await place.all(POD, f"{jobs.NAME_LABEL}=many")}


async def test_many_finished_pods_outlast_restarts_and_are_deleted() -> None:
    count = ENDED_WORKERS_MAX + 6
    async with cluster_of(1, keep=False) as (cluster, client):
        place = Place(client, cluster, "default")
        await run(place, "many", count)
        said = await logs(place)
        assert len(said) == count
        for name, process in (("agent", cluster.agents["n1"]), ("master", cluster.master)):
            cluster.kill(process)
            await cluster.restart(process)
            await wait_for_nodes(client, cluster, print)
            await run(place, name, 1)
        assert await logs(place) == said
        await run(place, "last", 1)
        folders = cluster.data_dir / "n1" / "pods"
        assert len(list(folders.iterdir())) >= count
        await client.delete_collection(JOB, "default")
        await until(lambda: list(folders.iterdir()), lambda left: not left)
