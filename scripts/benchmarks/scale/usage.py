"""What the processes of a cluster use during a phase: processor time, memory, and turns of their loops."""

import asyncio
import contextlib
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from orchestra.aio.loop_monitor import BUCKET_BOUNDS_SECONDS
from orchestra.hosts.local.process import descendants
from scripts.benchmarks.processes import cpu_seconds, peak_mb, proportional_mb
from scripts.benchmarks.scale.api import Api, CallFailed
from scripts.benchmarks.scale.progress import say

# The name of the group of processes that simulates the nodes. All other groups are the control plane.
NODES = "nodes"
# The metrics of turns, by processor time and by wall time.
_TURNS = {"cpu": "orchestra_loop_turn_cpu", "wall": "orchestra_loop_turn"}


class Used(NamedTuple):
    """What a group of processes has used, with their children."""

    cpu_s: float
    mb: float
    # The sum of each process's peak since its start.
    peak_mb: float


class Turns(NamedTuple):
    """The turns of a master's loops, by one clock."""

    # For each of BUCKETS, the number of turns that were longer.
    over: tuple[int, ...]
    longest_s: float

    @property
    def over_20_ms(self) -> int:
        """The number of turns that were too long."""
        return self.over[BUCKET_BOUNDS_SECONDS.index(0.02)]

    def since(self, before: "Turns") -> "Turns":
        """The later turns. Unless they have set a record, only the bucket of their longest one is known."""
        over = tuple(new - old for new, old in zip(self.over, before.over, strict=True))
        bounds = [bound for bound, count in zip(BUCKET_BOUNDS_SECONDS, over, strict=True) if not count]
        return Turns(over, min([self.longest_s, *bounds]))


def series(metrics: str, name: str, label: str = "") -> list[float]:
    """The values of a metric, or of those of its series that have a label such as `le="1"`."""
    found = re.findall(rf"^{name}(\{{.*\}})? (\S+)$", metrics, re.MULTILINE)
    return [float(value) for labels, value in found if label in labels]


def turns_of(metrics: str, name: str) -> Turns:
    """The turns in the histogram `name` of a scrape."""
    turns = sum(series(metrics, f"{name}_seconds_count"))
    shorter = (
        sum(series(metrics, f"{name}_seconds_bucket", f'le="{bound}"')) for bound in BUCKET_BOUNDS_SECONDS
    )
    return Turns(tuple(round(turns - each) for each in shorter), max(series(metrics, f"{name}_max_seconds")))


def _used(roots: Sequence[int]) -> Used:
    found = [Used(0, 0, 0)]
    for pid in (pid for root in roots for pid in (root, *descendants(root))):
        # A process that has just ended has no files, or none about its memory.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, StopIteration):
            found.append(Used(cpu_seconds(pid, children=True), proportional_mb(pid), peak_mb(pid)))
    return Used(*map(sum, zip(*found, strict=True)))


@dataclass(frozen=True, slots=True)
class Reading:
    """The counters of each group of processes at one moment, or their rise between two."""

    seconds: float
    used: Mapping[str, Used]
    # By group and clock.
    turns: Mapping[str, Mapping[str, Turns]]
    pids: Mapping[str, Sequence[int]]
    # Raft's term at each master, which shows elections that no phase has asked for.
    terms: Mapping[str, int]

    def since(self, before: "Reading") -> "Reading":
        """Returns the counters' increase since `before`, with the memory use of this reading.

        The counters of a group of processes that was restarted in between count from the restart.
        """
        used = dict(self.used)
        turns = dict(self.turns)
        for name in (name for name in used if self.pids[name] == before.pids.get(name)):
            used[name] = used[name]._replace(cpu_s=max(0, used[name].cpu_s - before.used[name].cpu_s))
            new = turns.get(name)
            old = before.turns.get(name)
            if new and old:
                turns[name] = {clock: new[clock].since(old[clock]) for clock in new}
        return Reading(self.seconds - before.seconds, used, turns, self.pids, self.terms)

    @property
    def control_plane(self) -> list[Used]:
        """What each group but that of the nodes has used."""
        return [used for name, used in self.used.items() if name != NODES]


@dataclass(frozen=True, slots=True)
class Meter:
    """Reads the counters of a cluster."""

    api: Api
    # Returns the ids of the processes of each group that runs.
    groups: Callable[[], Mapping[str, Sequence[int]]]
    # By group: the address of a master, whose metrics have its turns.
    masters: Mapping[str, str]

    async def read(self) -> Reading:
        """The counters now. A master that does not answer has no turns."""
        now = time.monotonic()
        pids = self.groups()
        turns = {}
        terms = {}
        used = {name: _used(roots) for name, roots in pids.items()}
        for name in self.masters.keys() & pids.keys():
            try:
                metrics = await self.metrics(name)
                turns[name] = {clock: turns_of(metrics, metric) for clock, metric in _TURNS.items()}
                terms[name] = round(max(series(metrics, "orchestra_raft_term"), default=0))
            except CallFailed as error:
                say(f"the metrics of {name} are missing: {error}")
        return Reading(now, used, turns, pids, terms)

    async def read_at_start(self) -> Reading:
        """Like `read`, but counts from the end of its own scrape, which costs a large cluster seconds."""
        reading = await self.read()
        used = {name: _used(roots) for name, roots in reading.pids.items()}
        return replace(reading, seconds=time.monotonic(), used=used)

    async def rests(self) -> bool:
        """Whether no master uses half a core in the next second."""
        masters = [roots for name, roots in self.groups().items() if name != NODES]
        before = [_used(roots).cpu_s for roots in masters]
        await asyncio.sleep(1)
        return all(_used(roots).cpu_s - then < 0.5 for roots, then in zip(masters, before, strict=True))

    async def metrics(self, master: str) -> str:
        """A master's metrics. Raises: CallFailed."""
        return (await self.api.call("GET", "/metrics", address=self.masters[master])).decode()
