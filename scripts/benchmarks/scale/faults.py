"""What a full cluster does when its leader changes, and when a tenth of its nodes lose their power."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable

from orchestra.base.errors import ApiError
from orchestra.client import Client
from orchestra.objects.kinds import CONFIG_MAP, DEPLOYMENT
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.scale.api import Api
from scripts.benchmarks.scale.clusters import OwnCluster
from scripts.benchmarks.scale.filling import PROBES, condition, none_is_pending, ready_pods
from scripts.benchmarks.scale.progress import START_SECONDS, count_up, say
from scripts.benchmarks.scale.usage import series
from scripts.benchmarks.scale.workload import Application

Report = Callable[[Figure], None]

_STEADY = "steady"
_WRITE_PAUSE_SECONDS = 0.02
_CONTROLLER_PAUSE_SECONDS = 0.05


class _Steady:
    """Repeats a step, and finds the longest time between two that have succeeded."""

    def __init__(self, step: Callable[[int], Awaitable[object]], pause_seconds: float) -> None:
        self._step = step
        self._pause_seconds = pause_seconds
        self.done = self.failed = 0
        self._longest = 0.0
        # By the monotonic clock.
        self._last = self.longest_began = time.monotonic()

    async def run(self) -> None:
        while True:
            try:
                await self._step(self.done + self.failed + 1)
            except ApiError as error:
                say(f"a steady write has failed: {error}")
                self.failed += 1
            else:
                if self.longest_gap() > self._longest:
                    self._longest = self.longest_gap()
                    self.longest_began = self._last
                self._last = time.monotonic()
                self.done += 1
            await asyncio.sleep(self._pause_seconds)

    def longest_gap(self) -> float:
        """In seconds. A gap that has not ended counts too."""
        return max(self._longest, time.monotonic() - self._last)

    async def one_more(self, what: str) -> None:
        """Waits until a step that begins from now on has succeeded."""
        before = self.done

        async def more() -> int:
            return self.done - before

        await count_up(what, more, 2)


@contextlib.asynccontextmanager
async def _steady_load(cluster: OwnCluster, client: Client) -> AsyncIterator[tuple[_Steady, _Steady]]:
    """One caller changes a ConfigMap. Another changes a Deployment, and waits until its controller has seen that."""
    empty = Application(PROBES, _STEADY, 0, False).deployment()
    await cluster.api.insist("POST", f"/apis/apps/v1/namespaces/{PROBES}/deployments", empty)
    await cluster.api.insist(
        "POST", f"/api/v1/namespaces/{PROBES}/configmaps", {"metadata": {"name": _STEADY}}
    )

    async def write(_: int) -> None:
        await client.patch(CONFIG_MAP, PROBES, _STEADY, {"data": {"at": str(time.time_ns())}})

    async def be_seen(number: int) -> None:
        found = await client.patch(
            DEPLOYMENT, PROBES, _STEADY, {"spec": {"revisionHistoryLimit": 100 + number}}
        )
        while found.status.observedGeneration < found.metadata.generation:
            await asyncio.sleep(_WRITE_PAUSE_SECONDS)
            found = await client.get(DEPLOYMENT, PROBES, _STEADY)

    loads = _Steady(write, _WRITE_PAUSE_SECONDS), _Steady(be_seen, _CONTROLLER_PAUSE_SECONDS)
    async with asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(each.run()) for each in loads]
        await loads[1].one_more("changes have reached a controller")
        yield loads
        for task in running:
            task.cancel()


async def _readiness(api: Api) -> set[tuple[str, str, str]]:
    """Each node with its condition Ready and the time of that condition's last change."""
    return {
        (node["metadata"]["name"], ready.get("status", ""), ready.get("lastTransitionTime", ""))
        async for node in api.items("/api/v1/nodes")
        for ready in [condition(node, "Ready")]
    }


async def _term(cluster: OwnCluster) -> int:
    running = [name for name, master in cluster.masters.masters.items() if master.pid]
    terms = [series(await cluster.meter.metrics(name), "orchestra_raft_term") for name in running]
    return round(max(max(each) for each in terms))


async def change_leader(
    cluster: OwnCluster, nodes: int, *, kill: bool, calm_s: float, report: Report
) -> None:
    """Kills the leader, or has it hand over. It goes on watching for `calm_s` once all agents are back.

    It reports the figures that it has even if the cluster does not recover. Raises: Stalled.
    """
    masters = cluster.masters
    agents = cluster.agents
    async with Client(masters.server, credentials=cluster.credentials) as client:
        leader = await masters.leader()
        term = await _term(cluster)
        readiness = await _readiness(cluster.api)
        before = await agents.counts()
        async with _steady_load(cluster, client) as (writes, controller):
            say(f"{leader.name} leads, and {'is killed' if kill else 'hands over'}")
            began_ns = time.monotonic_ns()

            async def back() -> int:
                return (await agents.counts(began_ns)).in_session

            try:
                if kill:
                    masters.kill_machine(leader)
                else:
                    await client.move_leader()
                await count_up("agents are in a new session", back, nodes)
                report(Figure("agents_in_session_s", (time.monotonic_ns() - began_ns) / 1e9, "s"))
                await controller.one_more("changes have reached a controller")
                await asyncio.sleep(calm_s)
            finally:
                for name, load in (("write_gap_ms", writes), ("controller_gap_ms", controller)):
                    notes: dict[str, float | int | str] = {"n": load.done, "failed": load.failed}
                    notes["began_s"] = round(load.longest_began - began_ns / 1e9, 1)
                    report(Figure(name, load.longest_gap() * 1000, "ms", notes=notes))
                after = await agents.counts()
                report(Figure("connections_opened", after.connections - before.connections, "connections"))
                replaced = max(after.started - before.started, after.ended - before.ended)
                report(Figure("pods_replaced", replaced, "pods"))
                report(Figure("leases_lost", after.leases_lost - before.leases_lost, "nodes"))
                report(Figure("elections", await _term(cluster) - term, "terms"))
    report(Figure("nodes_not_ready", len(await _readiness(cluster.api) - readiness), "nodes"))


async def restart_masters(cluster: OwnCluster, report: Report) -> None:
    """Starts the masters that have ended, and waits until they serve consistent reads. Raises: Stalled."""
    for name, master in cluster.masters.masters.items():
        if master.pid:
            continue
        began = time.monotonic()
        await cluster.masters.restart(master)
        async with Client(cluster.masters.servers[name], credentials=cluster.credentials) as client:

            async def serves(client: Client = client) -> int:
                with contextlib.suppress(ApiError):
                    return len((await client.list(CONFIG_MAP, PROBES, limit=1)).items)
                return 0

            await count_up("restarted masters serve", serves, 1, stall_s=START_SECONDS)
        report(Figure("master_restart_s", time.monotonic() - began, "s", notes={"master": name}))


async def cut_power(cluster: OwnCluster, pods: int, report: Report) -> None:
    """Freezes a tenth of the agents, and waits until all pods run on the others and are ready. Raises: Stalled."""
    agents = cluster.agents

    async def running() -> int:
        return (await agents.counts()).running

    async with ready_pods(cluster.api) as ready:
        await ready.reach(pods)
        term = await _term(cluster)
        readiness = await _readiness(cluster.api)
        began = time.monotonic()
        lost = agents.cut_power()
        before = await agents.counts()
        say(f"{lost} nodes with {pods - before.running} pods have lost their power")
        try:
            await count_up("pods run on nodes with power", running, pods)
            notes: dict[str, float | int | str] = {"lost_nodes": lost, "lost_pods": pods - before.running}
            report(Figure("pods_run_elsewhere_s", time.monotonic() - began, "s", notes=notes))
            await none_is_pending(cluster.api, pods)
            await ready.reach(pods)
            report(Figure("deployments_ready_s", time.monotonic() - began, "s"))
        finally:
            report(Figure("other_pods_replaced", (await agents.counts()).ended - before.ended, "pods"))
            report(Figure("elections", await _term(cluster) - term, "terms"))
    report(Figure("nodes_not_ready", len(await _readiness(cluster.api) - readiness), "nodes"))
