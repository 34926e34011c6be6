"""The phases of the benchmark at one size, and the figures that each one gives."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from scripts.benchmarks.figures import Figure
from scripts.benchmarks.scale import faults, filling, workload
from scripts.benchmarks.scale.clusters import Cluster, OwnCluster
from scripts.benchmarks.scale.latency import Latencies
from scripts.benchmarks.scale.model import LAWS
from scripts.benchmarks.scale.progress import count_up, say
from scripts.benchmarks.scale.usage import NODES, Reading

# Five kinds of lists take turns. They are rare during the filling, from which they take processor time.
_FILL_LISTS_PER_S = 0.5
_FULL_LISTS_PER_S = 4.0


@dataclass(slots=True)
class Results:
    """What a run has found so far."""

    figures: list[Figure] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)

    @contextlib.contextmanager
    def noting_failure(self, where: str) -> Iterator[None]:
        """Records why the block has failed, and lets the run go on."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 - the run fails at its end, after the figures that it has
            while isinstance(error, ExceptionGroup):
                error = error.exceptions[0]
            self.failures.append(f"{where}: {type(error).__name__}: {error}")
            say(f"FAILED {self.failures[-1]}")


class Rate(NamedTuple):
    """How fast a cluster was filled, the processor time for each pod, and the control plane's memory then."""

    pods_per_s: float
    cpu_us: float
    nodes_cpu_us: float
    mb: float


class Phases:
    """Measures one cluster. side: "orchestra" or "kubernetes". seconds: see Settings."""

    def __init__(self, cluster: Cluster, side: str, nodes: int, seconds: float, results: Results) -> None:
        self._cluster = cluster
        self._nodes = nodes
        self._seconds = seconds
        self._results = results
        self._applications = workload.applications(nodes)
        self._pods = nodes * workload.PODS_PER_NODE
        self._side = side
        self._phase = "start"
        # What the processes have used in each phase that has succeeded.
        self.used: dict[str, Reading] = {}

    def _report(self, figure: Figure) -> None:
        labels: dict[str, float | int | str] = {"of": self._side, "nodes": self._nodes, "phase": self._phase}
        self._results.figures.append(replace(figure, notes=labels | figure.notes))
        say(self._results.figures[-1].as_text())

    @contextlib.asynccontextmanager
    async def _metered(self, phase: str) -> AsyncIterator[None]:
        """Reports what each group of processes has used during the block, also if that fails."""
        self._phase = phase
        say(f"{self._side} with {self._nodes} nodes: {phase}")
        before = await self._cluster.meter.read_at_start()
        try:
            yield
        except Exception:
            say(await filling.what_is_wrong(self._cluster.api))
            raise
        finally:
            reading = (await self._cluster.meter.read()).since(before)
            for name, used in reading.used.items():
                notes: dict[str, float | int | str] = {
                    "group": name,
                    "cpu_pct": round(used.cpu_s / reading.seconds * 100, 1),
                    "mb": round(used.mb),
                    "peak_mb": round(used.peak_mb),
                }
                if name in reading.terms:
                    notes["term"] = reading.terms[name]
                for clock, turns in reading.turns.get(name, {}).items():
                    notes[f"turns_over_20_{clock}_ms"] = turns.over_20_ms
                    notes[f"longest_{clock}_ms"] = round(turns.longest_s * 1000)
                self._report(Figure("cpu_s", used.cpu_s, "s", notes=notes))
        self.used[phase] = reading

    def for_model(self) -> dict[str, float]:
        """The quantities of `model.LAWS` that the phases so far have measured."""
        found = {}
        for phase, reading in self.used.items():
            cpu_s, mb = (
                max(column) for column in zip(*(each[:2] for each in reading.control_plane), strict=True)
            )
            found[f"{phase}_cpu"] = cpu_s
            if phase in ("join", "fill"):
                found["memory" if phase == "fill" else "memory_without_pods"] = mb
        return {name: value for name, value in found.items() if name in LAWS}

    async def join(self, phase: str = "join") -> None:
        """Waits until all nodes take pods."""
        began = time.monotonic()
        async with self._metered(phase):
            await self._cluster.joined()
            self._report(Figure(f"{phase}_s", time.monotonic() - began, "s"))

    async def restore(self) -> None:
        """Waits until a kept cluster is whole again."""
        before = await self._own.agents.counts()
        await self.join("restore")
        async with filling.ready_pods(self._cluster.api) as ready:
            await ready.reach(self._pods)
        self._report(
            Figure("pods_replaced", (await self._own.agents.counts()).started - before.started, "pods")
        )

    async def fill(self, *, timing_calls: bool = True) -> Rate:
        """Creates the workload. Its time counts from the first request until all pods are ready."""
        api = self._cluster.api
        await filling.make_namespaces(api, self._applications)
        latencies = Latencies(api, self._applications, self._nodes)
        await latencies.warm_up()
        async with filling.ready_pods(api) as ready, self._metered("fill"):
            try:
                async with (
                    latencies.measuring(_FILL_LISTS_PER_S) if timing_calls else contextlib.nullcontext()
                ):
                    began = time.monotonic()
                    try:
                        await filling.fill(api, self._applications, ready)
                    finally:
                        took = time.monotonic() - began
                        self._report(self._rate(ready.total, took))
            finally:
                for figure in latencies.figures():
                    self._report(figure)
        await filling.endpoints_are_complete(api, self._applications)
        self._report(Figure("endpoints_complete_s", time.monotonic() - began, "s"))
        used = self.used["fill"]
        spent = sum(each.cpu_s for each in used.control_plane) / self._pods * 1e6
        of_nodes = used.used[NODES].cpu_s / self._pods * 1e6
        self._report(Figure("cpu_per_pod_us", spent, "µs", anchor="simulated_nodes", anchor_value=of_nodes))
        return Rate(self._pods / took, spent, of_nodes, sum(each.mb for each in used.control_plane))

    def _rate(self, ready: int, seconds: float) -> Figure:
        notes: dict[str, float | int | str] = {
            "seconds": round(seconds, 1),
            "pods": ready if ready == self._pods else f"ONLY {ready} of {self._pods}",
            "deployments": len(self._applications),
            "services": sum(each.has_service for each in self._applications),
            "repeated_requests": self._cluster.api.repeated,
        }
        return Figure("fill_pods_per_s", ready / seconds, "pods/s", notes=notes)

    async def idle(self) -> None:
        """Leaves the cluster alone, at first so that it finishes what it was doing."""
        await asyncio.sleep(self._seconds / 2)
        async with self._metered("idle"):
            await asyncio.sleep(self._seconds)

    async def api(self) -> None:
        """Times calls."""
        latencies = Latencies(self._cluster.api, self._applications, self._nodes)
        first = await latencies.warm_up()
        # The masters may still be busy with the phase before.
        await count_up("seconds have passed with all masters at rest", self._cluster.meter.rests, 1)
        async with self._metered("api"):
            async with latencies.measuring(_FULL_LISTS_PER_S):
                await asyncio.sleep(self._seconds)
            for figure in (first, *latencies.figures()):
                self._report(figure)

    async def handover(self) -> None:
        """Has the leader hand over."""
        await self._change_leader("handover")

    async def kill(self) -> None:
        """Kills the leader, and starts it again afterwards."""
        try:
            await self._change_leader("kill")
        finally:
            async with self._metered("restart"):
                await faults.restart_masters(self._own, self._report)

    async def _change_leader(self, phase: str) -> None:
        await self._whole()
        async with self._metered(phase):
            await faults.change_leader(
                self._own, self._nodes, kill=phase == "kill", calm_s=self._seconds, report=self._report
            )

    async def power(self) -> None:
        """Cuts the power of a tenth of the nodes, permanently."""
        await self._whole()
        async with self._metered("power"):
            await faults.cut_power(self._own, self._pods, self._report)
        await filling.endpoints_are_complete(self._cluster.api, self._applications)

    async def _whole(self) -> None:
        """Waits until the agents run the workload and nothing else, so that a phase counts only its own pods."""

        async def matching() -> int:
            return self._pods - abs((await self._own.agents.counts()).running - self._pods)

        await self._cluster.joined()
        await count_up("pods run, less those that should not", matching, self._pods)
        # A master that has just led or started still fills its caches.
        await count_up("seconds have passed with all masters at rest", self._cluster.meter.rests, 1)

    @property
    def _own(self) -> OwnCluster:
        assert isinstance(self._cluster, OwnCluster)
        return self._cluster
