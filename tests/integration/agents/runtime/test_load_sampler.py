"""The counters of followed pods on real nodes, with and without control groups."""

import sys
from pathlib import Path

import pytest

from orchestra.base.clock import SystemClock
from orchestra.base.units import NS_PER_MS
from orchestra_agent.server.autoscaling.sampler import NodeSampler
from tests.integration.agents.runtime.nodes import node_without
from tests.integration.machine import open_files
from tests.needs import needs_root
from tests.waiting import until

pytestmark = needs_root

MIB = 1 << 20
# A child does the work and ends, as with CGI. Then the program fills 64 MiB.
PROGRAM = """
import os, time
if not os.fork():
    while time.process_time() < 0.2:
        pass
    os._exit(0)
os.wait()
held = b"x" * (64 << 20)
print("full", flush=True)
time.sleep(1000)
"""


@pytest.mark.parametrize("hidden", [set(), {"memory", ""}, None], ids=["all", "no memory", "none"])
async def test_a_sample_has_the_cpu_and_memory_of_running_containers_only(hidden, tmp_path: Path) -> None:
    async with node_without(hidden, tmp_path) as machine:
        await machine.pod("p")
        await machine.start("p", [sys.executable, "-S", "-c", PROGRAM])
        await machine.start("p", ["sleep", "1000"], "idle")
        await machine.start("p", ["true"], "ended")
        await machine.exit()
        names = ("main", "idle", "ended")
        sampler = NodeSampler(
            machine.runtime, lambda uids: [(uid, name, 1, 0) for uid in uids for name in names], SystemClock()
        )
        await machine.until_said("p", "full")
        found = await until(lambda: sampler.sample(["p"]), lambda found: "ended" not in found["p"])
        main, idle = found["p"]["main"], found["p"]["idle"]
        assert 180 * NS_PER_MS <= main.cpu_ns > idle.cpu_ns
        assert 64 * MIB < main.memory_bytes < 96 * MIB
        assert idle.memory_bytes < 16 * MIB
        assert await sampler.sample([]) == {}
        assert not [path for path in open_files() if "/p/" in path]
