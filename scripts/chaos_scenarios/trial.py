"""Runs one scenario on a new cluster: clients work, faults happen, all heals, then everything is checked."""

import asyncio
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.client import Client
from orchestra.testing import AsyncCluster
from scripts.chaos_scenarios import history, pods
from scripts.chaos_scenarios.calls import CallLog, longest_gap
from scripts.chaos_scenarios.dialling import API_PORT, ETCD_PORT, address_of, create_user
from scripts.chaos_scenarios.heartbeats import STALE_SECONDS, Heartbeats
from scripts.chaos_scenarios.history import Findings
from scripts.chaos_scenarios.leasing import TTL_SECONDS
from scripts.chaos_scenarios.waiting import READY_SECONDS
from scripts.chaos_scenarios.workload import Workload
from tests.simulation.group.record import Violation

AGENTS: Final = 2
_AGENT_FLAGS: Final = ("--capacity=cpu=4,memory=4Gi,pods=110", "--max-container-restart-period=400ms")
WARM_UP_SECONDS: Final = 0.7
CONVERGE_SECONDS: Final = 120.0
# A shorter history would prove little.
ANSWERS_MIN: Final = 200
# A new leader extends every lease by its whole TTL.
LEASE_END_SECONDS: Final = 2 * TTL_SECONDS + 30.0
ORPHAN_SECONDS: Final = 30.0
# The eviction grace where pods must stay: on a busy machine an agent may not answer for seconds.
GRACE: Final = "10s"


@dataclass(frozen=True, slots=True)
class Scenario:
    """A kind of fault.

    damage: causes the faults. same_pods: whether all pods must survive it. grace: the masters'
    --node-eviction-grace; by default GRACE with same_pods, else the masters' own default. pods_only: no
    clients use the store meanwhile, so that it may last longer than the store keeps its history. rounds: how
    many rounds there are at least, however short the time is. stale_seconds: how long a dead pod may be
    reported as Ready.
    """

    name: str
    about: str
    damage: Callable[["Trial"], Awaitable[None]]
    same_pods: bool = True
    grace: str = ""
    pods_only: bool = False
    rounds: int = 2
    master_flags: Sequence[str] = ()
    stale_seconds: float = STALE_SECONDS


@dataclass(slots=True)
class Row:
    """The result of a trial. whys: how often each error was returned."""

    scenario: str
    seconds: float = 0.0
    faults: int = 0
    ok: int = 0
    refused: int = 0
    unknown: int = 0
    gap_ms: int = 0
    checked: list[str] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)
    whys: dict[str, int] = field(default_factory=dict)
    logs: str = ""


class Trial:
    """A running scenario: its cluster, clients and findings."""

    def __init__(self, folder: Path, seconds: float, seed: str, scenario: Scenario) -> None:
        self.rng = random.Random(seed)
        self.folder = folder
        grace = scenario.grace or (GRACE if scenario.same_pods else "")
        flags = [f"--etcd-listen=0.0.0.0:{ETCD_PORT}", *([f"--node-eviction-grace={grace}"] if grace else [])]
        flags += scenario.master_flags
        # Agents pull without the image cache, so that a scenario's registry sees each of their requests.
        registries = folder / "registries.yaml"
        registries.write_text("mirrors: {}\n")
        self.cluster = AsyncCluster(
            AGENTS, masters=3, data_dir=folder / "cluster", internet=False, master_flags=flags,
            agent_flags=[*_AGENT_FLAGS, f"--registries={registries}"],
        )  # fmt: skip
        # After a violation, these save what would end with the cluster's machines.
        self.evidence_savers: list[Callable[[], Awaitable[object]]] = []
        self.workloads = [Workload(self.cluster, seed)]
        self.findings = Findings()
        self.heartbeats = Heartbeats(folder / "heartbeats")
        self.faults = 0
        self.pods: dict[str, str] = {}
        self._seconds = seconds
        self._rounds_min = scenario.rounds
        self._seed = seed

    def rounds(self) -> Iterator[int]:
        """Counts rounds until the time for faults is over."""
        end = time.monotonic() + self._seconds
        number = 0
        while number < self._rounds_min or time.monotonic() < end:
            yield number
            number += 1

    async def pause(self, low: float, high: float) -> None:
        """Sleeps for a random time within the bounds. Units: seconds."""
        await asyncio.sleep(self.rng.uniform(low, high))

    def fault(self, what: str) -> None:
        """Counts a fault and writes it to the story."""
        self.faults += 1
        self.note(what)

    def note(self, what: str) -> None:
        """Writes a line to the file `story`, with the clock of the calls."""
        with (self.folder / "story").open("a") as story:
            story.write(f"{time.monotonic():.3f} {what}\n")

    async def wait_for_write(self, seconds: float = READY_SECONDS) -> None:
        """Waits until a write that starts after this call is acknowledged. Raises: TimeoutError."""
        call_log = self.workload.call_log
        since = time.monotonic()
        async with asyncio.timeout(seconds):
            while call_log.newest_asked < since:
                call_log.wrote.clear()
                await call_log.wrote.wait()
        self.note("a write was acknowledged")

    async def wait_for_answers(self) -> None:
        """Waits until clients have ANSWERS_MIN answers. Raises: TimeoutError."""
        async with asyncio.timeout(READY_SECONDS):
            while sum(call_log.outcomes["ok"] for call_log in self.call_logs()) < ANSWERS_MIN:
                self.workload.call_log.wrote.clear()
                await self.workload.call_log.wrote.wait()

    def others(self, name: str) -> list[str]:
        """The other masters."""
        return [other for other in sorted(self.cluster.masters) if other != name]

    async def follower(self) -> str:
        """A random follower."""
        return self.rng.choice(self.others(await self.cluster.leader()))

    def client(self) -> Client:
        """A client that chooses among the masters itself, and so meets their faults."""
        server = ",".join(address_of(self.cluster, name, API_PORT) for name in self.cluster.masters)
        return Client(server, deadline_seconds=10.0)

    def crashes(self) -> list[str]:
        """How masters and agents have ended by themselves."""
        machines = map(self.cluster.machine, [*self.cluster.masters, *self.cluster.nodes])
        return [machine.crash for machine in machines if machine.crash]

    async def wait_for_pods(self) -> None:
        """Waits until the wanted pods are there and ready. Raises: TimeoutError."""
        async with self.client() as client:
            await pods.ready_pods(client, CONVERGE_SECONDS, allows_spares=True)

    @property
    def workload(self) -> Workload:
        """The present clients."""
        return self.workloads[-1]

    def renew_workload(self) -> None:
        """Starts new clients, for a store that has lost its newest revisions."""
        self.workloads.append(Workload(self.cluster, self._seed, f"again {len(self.workloads)}/"))
        self.workload.start()

    def call_logs(self) -> list[CallLog]:
        """The records of all clients, the oldest first."""
        return [workload.call_log for workload in self.workloads]


def run_trial(scenario: Scenario, folder: Path, seconds: float, seed: int) -> Row:
    """Runs a scenario in a new folder. Never raises for a violation: the row has them."""
    began = time.monotonic()
    row = Row(scenario.name)
    folder.mkdir()
    trial = Trial(folder, seconds, f"{scenario.name} {seed}", scenario)
    trial.note("the cluster starts")
    try:
        # Each trial has its own event loop, because the loop's worker threads stay in the cluster's network.
        with trial.cluster as cluster, cluster.network():
            trial.note("the cluster is ready")
            asyncio.run(_run_and_record(scenario, trial, row))
    except OrchestraError as error:
        row.violations.append(f"{type(error).__name__}: {error}")
    trial.note("the cluster is stopped")
    row.faults = trial.faults
    row.checked = trial.findings.seen
    row.violations += trial.findings.violations
    row.logs = str(folder) if row.violations else ""
    row.seconds = time.monotonic() - began
    return row


async def _run_and_record(scenario: Scenario, trial: Trial, row: Row) -> None:
    try:
        await _run(scenario, trial, row)
    except (OrchestraError, OSError, TimeoutError, Violation) as error:
        row.violations.append(f"{type(error).__name__}: {str(error) or 'it took too long'}")
        row.violations += trial.crashes()
    if row.violations or trial.findings.violations:
        for save in trial.evidence_savers:
            await save()
        (trial.folder / "diagnosis").write_text(await trial.cluster.diagnose())


async def _run(scenario: Scenario, trial: Trial, row: Row) -> None:
    await create_user(trial.cluster, trial.folder / "client")
    async with trial.client() as client:
        await pods.deploy(client, trial.heartbeats)
        trial.pods = await pods.ready_pods(client, CONVERGE_SECONDS)
    trial.note("the pods are ready")
    try:
        async with trial.heartbeats.watching(trial.client):
            await _damage_and_check(scenario, trial, row)
    finally:
        trial.findings.violations += trial.heartbeats.violations(scenario.stale_seconds)
    trial.findings.seen.append(f"{len(trial.heartbeats.beats())} heartbeats")


async def _damage_and_check(scenario: Scenario, trial: Trial, row: Row) -> None:
    cluster = trial.cluster
    if scenario.pods_only:
        await scenario.damage(trial)
        await cluster.heal(wait=False)
        await _check_pods(scenario, trial)
        return
    async with _working(trial, row):
        await asyncio.sleep(WARM_UP_SECONDS)
        await scenario.damage(trial)
        trial.note("everything heals")
        await cluster.heal(wait=False)
        await trial.wait_for_write()
        await trial.wait_for_answers()
        workload = trial.workload
        await workload.quiesce()
        trial.note("the workload is at rest")
        await _check_pods(scenario, trial)
        trial.note("the pods are as they should be")
        await _check_history(trial, workload)
        trial.note("the history is checked")


@asynccontextmanager
async def _working(trial: Trial, row: Row) -> AsyncIterator[None]:
    """Runs the workload, and adds its counts to the row in any case."""
    trial.workload.start()
    since = time.monotonic()
    try:
        yield
    finally:
        try:
            await trial.workload.stop()
        finally:
            _count(trial.call_logs(), since, row)


def _count(call_logs: Sequence[CallLog], since: float, row: Row) -> None:
    writes: list[float] = []
    for call_log in call_logs:
        row.ok += call_log.outcomes["ok"]
        row.refused += call_log.outcomes["refused"]
        row.unknown += call_log.outcomes["unknown"]
        row.whys |= call_log.whys
        writes += call_log.writes
    # Until the last write: the time after it belongs to the checks.
    row.gap_ms = round(1000 * longest_gap(writes, since, max(writes, default=time.monotonic())))


async def _check_pods(scenario: Scenario, trial: Trial) -> None:
    cluster = trial.cluster
    findings = trial.findings
    async with trial.client() as client:
        found = await pods.ready_pods(client, CONVERGE_SECONDS)
        findings.violations += await pods.check_addresses(client, cluster, ORPHAN_SECONDS)
    if scenario.same_pods and found != trial.pods:
        lost = trial.pods.keys() - found.keys()
        findings.violations.append(f"{len(lost)} of {len(trial.pods)} pods were replaced: {sorted(lost)}")
    findings.violations += await pods.check_processes(cluster, found, ORPHAN_SECONDS)
    findings.violations += trial.crashes()
    findings.seen.append(f"{len(found)} pods")


async def _check_history(trial: Trial, workload: Workload) -> None:
    findings = trial.findings
    cluster = trial.cluster
    leader = await cluster.leader()
    end = time.monotonic() + LEASE_END_SECONDS
    addresses = {name: address_of(cluster, name, ETCD_PORT) for name in cluster.masters}
    while left := await history.lease_keys(addresses[leader]):
        if time.monotonic() > end:
            findings.violations.append(f"{left} keys of leases without keep-alives are left")
            break
        await asyncio.sleep(0.1)
    record = await history.compare_members(addresses, findings)
    await workload.wait_for_watchers(history.newest_of(record), CONVERGE_SECONDS)
    history.check_calls(trial.call_logs(), record, findings)
    resumed = sum(watcher.resumed for watcher in workload.watchers)
    history.check_watches([watcher.watched for watcher in workload.watchers], record, resumed, findings)
    held = [held for holder in workload.holders for held in holder.held]
    history.check_leases(held, workload.call_log, findings)
