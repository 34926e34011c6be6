"""Runs simulated agents: `python -m scripts.benchmarks.scale.agent_process MASTERS FIRST COUNT FILE`.

It answers each line of standard input with its Counts, and ends with that input. After the line `save`, FILE has
the agents' certificates and pods. If FILE exists at the start, the agents go on from there. After the line
`power-off`, the process freezes, and its connections drop all packets.
"""

import asyncio
import contextlib
import gc
import json
import os
import pickle
import signal
import socket
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import uvloop

from orchestra.aio.waiting import first_of
from orchestra.base import log as logging
from orchestra.base.system.open_files_limit import raise_open_files_limit
from orchestra_agent.masters.session.registration import Registration
from scripts.harness.packet_loss import drop_all_packets
from scripts.harness.simulated.agents import SimulatedAgent, address_of, run_agents

# Hundreds of handshakes in one turn would make all agents of this process miss their pings, as no real ones do.
_HANDSHAKES_AT_ONCE = 32
# One agent in so many keeps a lease.
_LEASE_EVERY = 10
_LEASE_LOOK_SECONDS = 0.5


class Counts(NamedTuple):
    """Sums over agents."""

    # The agents whose session has been completed since the time that the caller has named, and is open.
    in_session: int
    with_range: int
    connections: int
    running: int
    started: int
    ended: int
    # How often the lease of an agent has run so low that it would have stopped its at-most-one pods.
    leases_lost: int


class _Leases:
    """Has some agents keep a lease, as those with a pod of a StatefulSet do, and counts the lost ones."""

    def __init__(self, agents: Sequence[SimulatedAgent]) -> None:
        self._sessions = [each.session for each in agents[::_LEASE_EVERY]]
        self.lost = 0

    async def run(self) -> None:
        for session in self._sessions:
            session.request_lease()
        registrations = [each.registration for each in self._sessions]
        before: set[Registration] = set()
        while True:
            held = {each for each in registrations if each.now() < each.stop_at_ns(each.lease_until_ns)}
            self.lost, before = self.lost + len(before - held), held
            await asyncio.sleep(_LEASE_LOOK_SECONDS)


def _counts(agents: Sequence[SimulatedAgent], leases: _Leases, since_ns: int) -> Counts:
    return Counts(
        sum(each.session.connected and each.synced_ns > since_ns for each in agents),
        sum(bool(each.pods.cidr) for each in agents),
        sum(each.connections for each in agents),
        sum(len(each.pods.running) for each in agents),
        sum(each.pods.started for each in agents),
        sum(each.pods.started - len(each.pods.running) for each in agents),
        leases.lost,
    )


def _power_off() -> None:
    for descriptor in Path("/proc/self/fd").iterdir():
        # The descriptor that has listed the folder is closed by now.
        with contextlib.suppress(FileNotFoundError):
            if os.readlink(descriptor).startswith("socket:"):
                with socket.socket(fileno=os.dup(int(descriptor.name))) as connected:
                    if connected.proto == socket.IPPROTO_TCP:
                        drop_all_packets(connected)
    os.kill(os.getpid(), signal.SIGSTOP)


async def _answer(agents: Sequence[SimulatedAgent], leases: _Leases, file: Path) -> None:
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        if line == b"power-off\n":
            _power_off()
            return
        if is_save := line == b"save\n":
            with file.open("wb") as saved:
                for agent in agents:
                    pickle.dump((agent.tls, agent.pods), saved)
                    await asyncio.sleep(0)
        print(json.dumps(_counts(agents, leases, 0 if is_save else int(line))), flush=True)


async def _main(masters: str, numbers: range, file: Path) -> None:
    kept = [(None, None)] * len(numbers)
    if file.exists():
        with file.open("rb") as saved:
            kept = [pickle.load(saved) for _ in numbers]
    agents = []
    handshakes = asyncio.Semaphore(_HANDSHAKES_AT_ONCE)
    for number, (tls, pods) in zip(numbers, kept, strict=True):
        name = f"sim-{number}"
        address = address_of(number)
        agents.append(SimulatedAgent(name, address, masters, pods=pods, handshakes=handshakes))
        agents[-1].tls = tls
    leases = _Leases(agents)
    await first_of(run_agents(agents, masters.partition(",")[0]), leases.run(), _answer(agents, leases, file))


if __name__ == "__main__":
    logging.configure(0)
    raise_open_files_limit()
    # The client that measures the masters must not wait for a core behind the agents.
    os.nice(5)
    # A real agent's heap is a thousandth of this one, so its collections cost next to nothing.
    gc.set_threshold(50_000, 20, 100)
    first = int(sys.argv[2])
    count = int(sys.argv[3])
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(_main(sys.argv[1], range(first, first + count), Path(sys.argv[4])))
