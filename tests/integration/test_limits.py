"""Limits of real processes by the machine's control groups, with and without namespaces.

A machine that has none cannot show this; CI and developers' machines have them.
"""

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from orchestra_agent.runtime.contract import ResourceLimits, RuntimeFailure
from orchestra_agent.runtime.launcher import clear_leftovers
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner import defaults
from orchestra_agent.runtime.spawner.containers.forker import Forker
from orchestra_agent.runtime.spawner.control_groups.cgroups import Cgroups, node_group
from orchestra_agent.runtime.spawner.linux import process_tags
from tests.integration.machine import OPEN_REQUEST, PATH, SLEEP, Machine, groups_named
from tests.needs import needs_root
from tests.waiting import until

# Only root gets control groups.
pytestmark = needs_root

ROOT = Path(__file__).parents[2]
MIB = 1 << 20
CAP_SYS_RESOURCE = 24
# Allocates so many MiB, prints a word, and waits.
EAT = "import sys, time; b = bytearray(int(sys.argv[1]) << 20); print('full', flush=True); time.sleep(1000)"


def eater(mebibytes: int) -> list[str]:
    return [sys.executable, "-c", EAT, str(mebibytes)]


def groups_left(directory: Path) -> list[Path]:
    tag = int((directory / "spawner.tag").read_text())
    return groups_named(node_group(tag))


@pytest.fixture(params=["host", "namespaces"])
async def machine(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Machine]:
    runtime = await LocalRuntime.open(tmp_path, request.param)
    await runtime.recover()
    assert runtime.cgroups.version, runtime.cgroups.missing
    found = Machine(runtime, tmp_path)
    yield found
    await found.close()
    assert clear_leftovers(tmp_path) == 0, "a process was left"
    assert groups_left(tmp_path) == [], "a group was left"


async def test_a_container_over_its_memory_limit_is_oom_killed(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start("p", eater(200), limits=ResourceLimits(memory=64 * MIB))
    ended = await machine.exit()
    assert (ended.code, ended.signal, ended.oom_killed) == (137, signal.SIGKILL, True)
    await machine.start("p", eater(16), "other", limits=ResourceLimits(memory=64 * MIB))
    await machine.until_said("p", "full", "other")
    await machine.runtime.kill("p/other/1")
    ended = await machine.exit()
    assert (ended.code, ended.signal, ended.oom_killed) == (137, signal.SIGKILL, False)


async def test_the_pods_limit_holds_for_all_its_containers(machine: Machine) -> None:
    await machine.pod("p", limits=ResourceLimits(memory=100 * MIB, pids=20))
    await machine.start("p", eater(60), "first", oom_score=-500)
    await machine.until_said("p", "full", "first")
    await machine.start("p", eater(60), "second", oom_score=500)
    ended = await machine.exit()
    assert (ended.container, ended.oom_killed) == ("p/second/1", True)


async def test_the_pids_limit_holds(machine: Machine) -> None:
    await machine.pod("p", limits=ResourceLimits(pids=10))
    script = "for i in $(seq 20); do sleep 100 & done; echo survived"
    await machine.start("p", ["sh", "-c", script])
    ended = await machine.exit()
    assert ended.code != 0
    assert "fork" in machine.said("p").lower()


async def test_a_fork_bomb_ends_when_it_is_killed(machine: Machine) -> None:
    await machine.pod("p", limits=ResourceLimits(pids=60))
    # Its error messages would push the word out of the log.
    script = "bomb() { bomb | bomb & }; bomb 2>/dev/null; echo lit; exec sleep 1000"
    await machine.start("p", ["sh", "-c", script])
    await machine.until_said("p", "lit")
    await machine.runtime.kill("p/main/1")
    assert (await machine.exit()).code == 137


async def test_the_cpu_limit_holds(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start("p", ["sh", "-c", "while :; do :; done"], limits=ResourceLimits(cpu_limit=200))

    async def used_millis() -> int:
        return (await machine.runtime.stats("p"))["p/main/1"].cpu_millis_total

    began, before = time.monotonic(), await used_millis()
    used = await until(used_millis, lambda total: total - before >= 100) - before
    # Relative to the time that passed. The quota of one period may be used at once.
    assert used < 200 * (time.monotonic() - began) + 50, "more than a fifth of a core"


async def test_limits_of_a_running_container_change(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start("p", eater(60), limits=ResourceLimits(memory=100 * MIB))
    await machine.until_said("p", "full")
    usage = (await machine.runtime.stats("p"))["p/main/1"]
    assert 60 * MIB < usage.memory_bytes < 100 * MIB
    assert usage.processes == 1
    with pytest.raises(RuntimeFailure):
        await machine.runtime.set_limits("p/main/1", ResourceLimits(memory=20 * MIB))
    await machine.runtime.set_limits("p/main/1", ResourceLimits(cpu_request=500, memory=300 * MIB))
    await machine.runtime.set_limits("p", ResourceLimits(pids=50))


async def test_containers_have_their_oom_score_and_the_spawner_a_low_one(machine: Machine) -> None:
    await machine.pod("p")
    pid = await machine.start("p", SLEEP, oom_score=345)
    assert Path(f"/proc/{pid}/oom_score_adj").read_text() == "345\n"
    status = Path("/proc/self/status").read_text()
    may_lower = int(status.partition("CapEff:")[2].split()[0], 16) >> CAP_SYS_RESOURCE & 1
    spawner = Path(f"/proc/{machine.runtime.spawner_pid}/oom_score_adj").read_text()
    assert int(spawner) == (-999 if may_lower else 0)


async def test_control_groups_of_a_dead_spawner_are_removed(tmp_path: Path) -> None:
    runtime = await LocalRuntime.open(tmp_path, "host")
    machine = Machine(runtime, tmp_path)
    await machine.pod("p")
    await machine.start("p", SLEEP)
    assert groups_left(tmp_path)
    os.kill(runtime.spawner_pid, signal.SIGKILL)
    await machine.close()
    clear_leftovers(tmp_path)
    assert groups_left(tmp_path) == []


def unified_only(directory: Path) -> str:
    """A directory like /proc/self of a machine with cgroup v2 alone."""
    mounts = Path("/proc/self/mountinfo").read_text().splitlines()
    (directory / "mountinfo").write_text("\n".join(line for line in mounts if " - cgroup2 " in line))
    (directory / "cgroup").write_text(Path("/proc/self/cgroup").read_text())
    return str(directory)


def check_alone(check: str, directory: Path) -> None:
    """Runs a check in a process with one thread, as the spawner has. clone3 beside other threads may deadlock."""
    code = f"import asyncio, pathlib; from {__name__} import {check}; "
    code += f"asyncio.run({check}(pathlib.Path({str(directory)!r})))"
    subprocess.run([sys.executable, "-c", code], check=True, cwd=ROOT)


def test_cgroup_v2_with_real_files(tmp_path: Path) -> None:
    """Every machine has its hierarchy; where v1 has the controllers it has no limits."""
    check_alone("check_cgroup_v2", tmp_path)


async def check_cgroup_v2(tmp_path: Path) -> None:
    node_tag = process_tags.new_node_tag()
    groups = Cgroups.create(node_tag, unified_only(tmp_path), version=2)
    assert groups.version == 2
    groups.make("pod", {"memory": 0})
    groups.make("pod/main.1", {"cpu_request": 100})
    pid, files = groups.fork("pod/main.1")
    if pid == 0:
        os._exit(0 if f"{node_group(node_tag)}/pod/main.1\n" in Path("/proc/self/cgroup").read_text() else 1)
    assert (groups.can_fork_into, files) == (True, [])
    assert (await asyncio.to_thread(os.waitpid, pid, 0))[1] == 0
    (file,) = groups.join_files("pod/main.1")
    process = await asyncio.create_subprocess_exec("sh", "-c", f"echo 0 > {file}; exec sleep 1000")
    await until(lambda: groups.processes("pod"), lambda found: found == [process.pid])
    assert groups.usage("pod/main.1")[0] >= 0
    assert groups.kill("pod/main.1")
    assert await process.wait() == -signal.SIGKILL
    groups.remove("", wait=True)
    assert not Path(file).parent.exists()


def test_a_container_is_forked_into_its_group_with_cgroup_v2(tmp_path: Path) -> None:
    check_alone("check_fork_into_group", tmp_path)


async def check_fork_into_group(tmp_path: Path) -> None:
    forker = Forker(process_tags.new_node_tag(), None).open()
    forker.cgroups.remove("")
    forker.cgroups = Cgroups.create(process_tags.new_node_tag(), unified_only(tmp_path), version=2)
    sandbox = forker.open_sandbox(OPEN_REQUEST)
    log = tmp_path / "log"
    request = {
        "id": 1, "container": "p/c/1", "argv": ["cat", "/proc/self/cgroup"], "env": PATH, "cwd": "/",
        "log": str(log), "log_bytes_max": 10_000, "log_files_max": 2,
    }  # fmt: skip
    process = forker.start(sandbox, {**defaults.blank_config(), **request})
    assert (await asyncio.to_thread(os.waitpid, process.pid, 0))[1] == 0
    for capture in process.captures:
        capture.drain(lambda _: None)
    assert "/p/c.1\n" in log.read_text()
    assert not forker.cgroups.finish(process.group)
    forker.close_sandbox(sandbox)
    forker.cgroups.remove("")


MEMORY_APART = "/sys/fs/cgroup/memory"


@pytest.mark.skipif(not os.path.ismount(MEMORY_APART), reason="here no controller can be left out by itself")
async def test_other_limits_hold_without_a_memory_controller(tmp_path: Path) -> None:
    """An agent without the mount, as on a kernel that has the controller disabled."""
    program = f"""
import asyncio
from pathlib import Path
from orchestra_agent.runtime.contract import ResourceLimits
from orchestra_agent.runtime.local import LocalRuntime
from tests.integration.machine import Machine

async def main():
    runtime = await LocalRuntime.open(Path({str(tmp_path)!r}), "host")
    await runtime.recover()
    print(runtime.cgroups.version, *runtime.cgroups.missing_controllers)
    machine = Machine(runtime, Path({str(tmp_path)!r}))
    await machine.pod("p", limits=ResourceLimits(pids=5))
    await machine.start("p", ["sh", "-c", "for i in 1 2 3 4 5 6 7 8; do sleep 1000 & done; wait"])
    print(await machine.until_said("p", "annot fork"))
    await machine.close()

asyncio.run(main())
"""
    command = f'umount {MEMORY_APART} && exec "$0" -c "$1"'
    process = await asyncio.create_subprocess_exec(
        "unshare", "-m", "sh", "-c", command, sys.executable, program, stdout=asyncio.subprocess.PIPE
    )
    said, _ = await process.communicate()
    assert said.startswith(b"1 memory\n")
    assert b"annot fork" in said
