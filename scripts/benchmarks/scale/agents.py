"""Starts and asks the processes of the simulated agents."""

import asyncio
import contextlib
import json
import math
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from scripts.benchmarks.scale.agent_process import Counts
from scripts.installer.programs import ROOT

# A process keeps the TLS contexts of 1,024 clients, and would make the others again for each connection.
_AGENTS_EACH_MAX = 1000


@dataclass(slots=True)
class _Process:
    agents: int
    process: asyncio.subprocess.Process
    log: Path
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def ask(self, line: str) -> Counts:
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        async with self.turn:
            if self.process.returncode is None:
                self.process.stdin.write(f"{line}\n".encode())
            if not (answer := await self.process.stdout.readline()):
                raise RuntimeError(f"simulated agents have ended with\n{self.log.read_text()[-3000:]}")
        return Counts(*json.loads(answer))


class Agents:
    """All simulated agents of a cluster. A tenth of them are in a process of their own."""

    def __init__(self, processes: Sequence[_Process]) -> None:
        self._processes = list(processes)
        self.pids = [each.process.pid for each in processes]

    async def _ask(self, line: str) -> Counts:
        # A question that was cancelled would leave its answer to the next one.
        answers = await asyncio.shield(asyncio.gather(*(each.ask(line) for each in self._processes)))
        return Counts(*map(sum, zip(*answers, strict=True)))

    async def counts(self, since_ns: int = 0) -> Counts:
        """The sums over the agents that have power. since_ns: by the monotonic clock. Raises: RuntimeError."""
        return await self._ask(str(since_ns))

    async def save(self) -> None:
        """Writes the agents' certificates and pods into their folder."""
        await self._ask("save")

    def cut_power(self) -> int:
        """Freezes a tenth of the agents, and drops their packets. Returns their number."""
        tenth = self._processes.pop(0)
        assert tenth.process.stdin is not None
        tenth.process.stdin.write(b"power-off\n")
        return tenth.agents


@contextlib.asynccontextmanager
async def simulated_agents(masters: str, count: int, folder: Path) -> AsyncIterator[Agents]:
    """Runs agents of the masters. Their logs are in `folder`, and they go on from what was saved there."""
    tenth = max(1, count // 10)
    parts = math.ceil((count - tenth) / _AGENTS_EACH_MAX)
    ends = [tenth, *(tenth + (count - tenth) * (part + 1) // parts for part in range(parts))]
    started: list[_Process] = []
    try:
        for first, end in zip([0, *ends], ends, strict=False):
            log = folder / f"agents-{first}.log"
            with log.open("ab") as errors:
                process = await asyncio.create_subprocess_exec(
                    *(sys.executable, "-m", "scripts.benchmarks.scale.agent_process"),
                    *(masters, str(first), str(end - first), log.with_suffix(".saved")),
                    cwd=ROOT,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=errors,
                )
            started.append(_Process(end - first, process, log))
        yield Agents(started)
    finally:
        for each in started:
            if each.process.returncode is None:
                each.process.kill()
            await each.process.wait()
