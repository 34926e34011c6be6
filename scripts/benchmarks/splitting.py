"""A master as several processes, beside one that is a single process. They take turns in short rounds."""

import contextlib
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from orchestra.client import Client
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.process import descendants
from orchestra.objects.kinds import NODE, REPLICA_SET
from orchestra.objects.pods.readiness import is_ready
from scripts.benchmarks import rest
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.pods import cluster_of, sleepers
from scripts.benchmarks.processes import cpu_seconds, resident_mb
from scripts.benchmarks.rest_servers import JSON, NUMBER, Load, Server, server_of
from scripts.benchmarks.scale.agents import simulated_agents

PROCESSES = 3
AGENTS = 100
ROUNDS = 3
# The work of one round.
CREATES = 500
GETS = 3_000
PODS = 700
_WAIT_SECONDS = 300
_ANCHOR = "one_process"


class _Master(NamedTuple):
    server: Server
    client: Client
    # The ids of its processes, by name.
    pids: dict[str, int]


async def processes() -> list[Figure]:
    """Creates and gets pods over REST, and brings pods to Running; then compares the memory."""
    async with _master(PROCESSES) as several, _master(1) as one:
        figures = [
            await _compare(name, count, partial(work, count), several, one)
            for name, count, work in (
                ("processes_create_per_s", CREATES, _create),
                ("processes_get_per_s", GETS, _get),
                ("processes_pods_per_s", PODS, _run_pods),
            )
        ]
        each = {f"{name}_mb": round(resident_mb(pid)) for name, pid in several.pids.items()}
        notes: dict[str, float | int | str] = {"pods": ROUNDS * (CREATES + PODS), **each}
        memory = Figure(
            "processes_mb", sum(each.values()), "MB", None, _ANCHOR, one.server.resident_mb(), notes
        )
    return [*figures, memory]


@contextlib.asynccontextmanager
async def _master(count: int) -> AsyncIterator[_Master]:
    def all_ready(nodes: Mapping[str, Any]) -> bool:
        return len(nodes) >= AGENTS and all(map(is_ready, nodes.values()))

    flags = ["--audit-level=none", "--node-eviction-grace=1h", f"--processes={count}"]
    async with (
        cluster_of(0, master_flags=flags, keep=False) as (cluster, client),
        simulated_agents(cluster.server, AGENTS, cluster.data_dir),
    ):
        await watch_objects_until(client, NODE, "", all_ready, _WAIT_SECONDS)
        server = await server_of(cluster, client)
        pids = {"store": server.pids[0]}
        for pid in descendants(server.pids[0]):
            pids[Path(f"/proc/{pid}/cmdline").read_text().split(".child\0")[1].partition("\0")[0]] = pid
        yield _Master(server, client, pids)


async def _create(count: int, master: _Master, round_: int) -> float:
    return (await master.server.run(replace(rest.creates(JSON), first=round_ * count, count=count))).seconds


async def _get(count: int, master: _Master, round_: int) -> float:
    path = f"{rest.creates(JSON).path}/web-{NUMBER}"
    return (await master.server.run(Load(path, count=count, clients=rest.CLIENTS, names=CREATES))).seconds


async def _run_pods(count: int, master: _Master, round_: int) -> float:
    def all_run(sets: Mapping[str, Any]) -> bool:
        return sum(each.status.readyReplicas for each in sets.values()) == (round_ + 1) * count

    began = time.perf_counter()
    await master.client.create(sleepers(f"round-{round_}", count))
    await watch_objects_until(master.client, REPLICA_SET, "default", all_run, _WAIT_SECONDS)
    return time.perf_counter() - began


async def _compare(
    name: str, count: int, work: Callable[[_Master, int], Awaitable[float]], several: _Master, one: _Master
) -> Figure:
    """The median rate of the rounds, and the processor time that each process takes for one piece of work."""
    used: defaultdict[str, float] = defaultdict(float)

    async def run(master: _Master, round_: int) -> float:
        before = {process: cpu_seconds(pid) for process, pid in master.pids.items()}
        seconds = await work(master, round_)
        for process, pid in master.pids.items():
            used[_ANCHOR if master is one else process] += cpu_seconds(pid) - before[process]
        return seconds

    rounds = [(await run(several, round_), await run(one, round_)) for round_ in range(ROUNDS)]
    notes: dict[str, float | int | str] = {
        f"{process}_cpu_us": round(seconds / (ROUNDS * count) * 1e6) for process, seconds in used.items()
    }
    ours, anchor = (count / median(side) for side in zip(*rounds, strict=True))
    return Figure(name, ours, "1/s", None, _ANCHOR, anchor, notes)
