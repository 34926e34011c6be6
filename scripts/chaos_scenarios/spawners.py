"""A spawner that is stopped for longer than the lease of one of its pods."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Iterator
from pathlib import Path

from orchestra.objects.kinds import NODE
from orchestra.objects.pods.readiness import is_ready
from scripts.chaos_scenarios.heartbeats import STALE_SECONDS
from scripts.chaos_scenarios.trial import Scenario, Trial
from scripts.chaos_scenarios.waiting import retry
from scripts.chaos_scenarios.writer import SHORT_LEASE, WRITER, running_writer

# The lease kills the pod within about 14 s. A node that still called it Ready would then exceed the bound.
_STOP_SECONDS = 17.0 + STALE_SECONDS


def _spawner_of(trial: Trial, node: str) -> int:
    """The spawner's helpers have its name too, but are its children."""
    parents = {}
    for pid in trial.cluster.machine(node).pids():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name, _, fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")
            if name.endswith("(orchestra-spawn"):
                parents[pid] = int(fields.split()[1])
    (spawner,) = (pid for pid, parent in parents.items() if parent not in parents)
    return spawner


@contextlib.contextmanager
def _stopped_spawner(trial: Trial, node: str) -> Iterator[None]:
    spawner = _spawner_of(trial, node)
    os.kill(spawner, signal.SIGSTOP)
    trial.fault(f"SIGSTOP of the spawner of {node}, which runs {WRITER}")
    try:
        yield
    finally:
        os.kill(spawner, signal.SIGCONT)


async def _stop_under_agent(trial: Trial, node: str) -> None:
    with _stopped_spawner(trial, node):
        await asyncio.sleep(_STOP_SECONDS)
        async with trial.client() as client:
            if is_ready(await retry(lambda: client.get(NODE, "", node))):
                trial.findings.violations.append(f"{node} is Ready although its spawner is stopped")


async def _stop_while_agent_restarts(trial: Trial, node: str) -> None:
    """The new agent waits for its spawner, so the node is lost, and the pod moves."""
    with _stopped_spawner(trial, node):
        kill = await trial.cluster.kill(node)
        trial.fault(f"kill -9 of {node}")
        await kill.undo(wait=False)
        await trial.heartbeats.next_beat(WRITER, not_on=node)


async def stop_spawner(trial: Trial) -> None:
    """SIGSTOP of a spawner, in every other round with a restart of its agent."""
    async with running_writer(trial) as beat:
        for number in trial.rounds():
            await (_stop_while_agent_restarts if number % 2 else _stop_under_agent)(trial, beat.node)
            await trial.wait_for_pods()
            beat = await trial.heartbeats.next_beat(WRITER)


SCENARIOS = (
    Scenario(
        "spawner-stopped",
        "SIGSTOP of a spawner for longer than a pod's lease, also while its agent restarts",
        stop_spawner,
        same_pods=False,
        pods_only=True,
        master_flags=[SHORT_LEASE],
    ),
)
