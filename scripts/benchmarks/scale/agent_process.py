"""Runs simulated agents: `python -m scripts.benchmarks.scale.agent_process MASTERS FIRST COUNT FILE`.

It answers each line of standard input with its Counts, and ends with that input. After the line `save`, FILE has
the agents' certificates and pods. If FILE exists at the start, the agents go on from there.
"""

import asyncio
import gc
import json
import os
import pickle
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import uvloop

from orchestra.aio.waiting import first_of
from orchestra.base import log as logging
from orchestra.base.descriptors import raise_open_files_limit
from orchestra_agent.simulated import SimulatedAgent, address_of, run_agents

# Hundreds of handshakes in one turn would make all agents of this process miss their pings, as no real ones do.
_HANDSHAKES_AT_ONCE = 32


class Counts(NamedTuple):
    """Sums over agents."""

    # The agents whose session has been completed since the time that the caller has named, and is open.
    in_session: int
    with_range: int
    connections: int
    running: int
    started: int
    ended: int


def _counts(agents: Sequence[SimulatedAgent], since_ns: int) -> Counts:
    return Counts(
        sum(each.session.connected and each.synced_ns > since_ns for each in agents),
        sum(bool(each.pods.cidr) for each in agents),
        sum(each.connections for each in agents),
        sum(len(each.pods.running) for each in agents),
        sum(each.pods.started for each in agents),
        sum(each.pods.started - len(each.pods.running) for each in agents),
    )


async def _answer(agents: Sequence[SimulatedAgent], file: Path) -> None:
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        if is_save := line == b"save\n":
            with file.open("wb") as saved:
                for agent in agents:
                    pickle.dump((agent.tls, agent.pods), saved)
                    await asyncio.sleep(0)
        print(json.dumps(_counts(agents, 0 if is_save else int(line))), flush=True)


async def _main(masters: str, numbers: range, file: Path) -> None:
    kept = [(None, None)] * len(numbers)
    if file.exists():
        with file.open("rb") as saved:
            kept = [pickle.load(saved) for _ in numbers]
    agents, handshakes = [], asyncio.Semaphore(_HANDSHAKES_AT_ONCE)
    for number, (tls, pods) in zip(numbers, kept, strict=True):
        name, address = f"sim-{number}", address_of(number)
        agents.append(SimulatedAgent(name, address, masters, pods=pods, handshakes=handshakes))
        agents[-1].tls = tls
    await first_of(run_agents(agents, masters.partition(",")[0]), _answer(agents, file))


if __name__ == "__main__":
    logging.configure(0)
    raise_open_files_limit()
    # The client that measures the masters must not wait for a core behind the agents.
    os.nice(5)
    # A real agent's heap is a thousandth of this one, so its collections cost next to nothing.
    gc.set_threshold(50_000, 20, 100)
    first, count = int(sys.argv[2]), int(sys.argv[3])
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(_main(sys.argv[1], range(first, first + count), Path(sys.argv[4])))
