"""The preforked process, which becomes the next container."""

import asyncio
import os
import shutil
import signal
from pathlib import Path

import pytest

from orchestra_agent.runtime import launcher
from orchestra_agent.runtime.contract import RuntimeFailure, VolumeMount
from orchestra_agent.runtime.launcher import clear_leftovers
from orchestra_agent.runtime.local import LocalRuntime
from tests.integration.machine import SLEEP, Machine, comm, helpers
from tests.needs import needs_root
from tests.waiting import until

pytestmark = needs_root

STARTS, AT_ONCE = 100, 10
# Prints its namespaces, host name, open files, and how many files of other containers it sees.
WHO = """
for kind in pid mnt ipc uts; do readlink /proc/self/ns/$kind; done
hostname
set -- /proc/$$/fd/*; echo $#
ls -d /etc/mine /tmp/mine /dev/shm/mine 2>/dev/null | wc -l
touch /etc/mine /tmp/mine /dev/shm/mine
echo all
exec sleep 1000
"""


@pytest.fixture
def machine(isolated: Machine) -> Machine:
    return isolated


async def test_the_preforked_process_becomes_the_next_container(machine: Machine) -> None:
    await machine.pod("p")
    preforked = await machine.preforked()
    assert await machine.start("p", SLEEP) == preforked or not preforked
    assert await machine.preforked() != preforked or not preforked


async def test_closing_a_containers_stdin_is_noticed(machine: Machine) -> None:
    await machine.pod("p")
    for name in ("one", "two"):
        await machine.start("p", ["cat"], name, stdin=True)
    await machine.preforked()
    for name in ("one", "two"):
        await machine.runtime.close_stdin(f"p/{name}/1")
        assert (await machine.exit()).code == 0


async def test_containers_start_when_the_preforked_process_was_killed(machine: Machine) -> None:
    await machine.pod("p")
    for attempt in range(5):
        if preforked := await machine.preforked():
            os.kill(preforked, signal.SIGKILL)
            await until(lambda pid=preforked: not comm(pid))  # type: ignore[misc]
        await machine.start("p", ["true"], f"c{attempt}")
        assert (await machine.exit()).code == 0


async def test_many_quick_starts_have_separate_namespaces_and_files(machine: Machine) -> None:
    async def one(number: int) -> None:
        await machine.pod(f"p{number}")
        await machine.start(f"p{number}", ["sh", "-c", WHO])

    for first in range(0, STARTS, AT_ONCE):
        await asyncio.gather(*(one(number) for number in range(first, first + AT_ONCE)))
    for number in range(STARTS):
        await machine.until_said(f"p{number}", "all")
    said = [machine.said(f"p{number}").splitlines() for number in range(STARTS)]
    for part in range(4):
        assert len({lines[part] for lines in said}) == STARTS
    assert [lines[4] for lines in said] == [f"p{number}-host" for number in range(STARTS)]
    # stdin, stdout, stderr, and the directory that is being listed.
    assert {lines[5] for lines in said} == {"4"}
    assert {lines[6] for lines in said} == {"0"}


async def test_a_reexec_leaves_no_preforked_process_or_shared_mount(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start("p", ["true"])
    preforked = await machine.preforked()
    # The new program looks, because afterwards the spawner may prepare the next start again.
    seen = machine.directory / "mounts-seen"
    look = ["/bin/sh", "-c", 'cat /proc/self/mountinfo > "$0"; exit 1', str(seen)]
    with pytest.raises(RuntimeFailure, match="cannot take over"):
        await machine.runtime._client.call("renew", program=look)
    table = seen.read_text().splitlines()
    mine = [line for line in table if f"{machine.directory}/spawner" in line]
    assert mine
    assert not [line for line in mine if " shared:" in line]
    await until(lambda: comm(preforked), lambda found: not found)
    # The spawner keeps its code, and starts containers.
    await machine.start("p", ["true"], "next")
    assert await machine.preforked() != preforked or not preforked


async def test_the_preforked_process_dies_with_the_spawner(tmp_path: Path) -> None:
    runtime = await LocalRuntime.open(tmp_path, "namespaces")
    await runtime.recover()
    machine = Machine(runtime, tmp_path)
    await machine.pod("p")
    await machine.preforked()
    left = helpers(runtime.spawner_pid)
    os.kill(runtime.spawner_pid, signal.SIGKILL)
    await until(lambda: not any(os.path.exists(f"/proc/{pid}/exe") for pid in left))
    await machine.close()
    # Removes its control groups.
    clear_leftovers(tmp_path)


async def test_the_preforked_process_ends_when_starts_stop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    code = tmp_path / "orchestra_agent" / "runtime" / "spawner"
    shutil.copytree(launcher._SPAWNER, code)
    for package in code.parents[:2]:
        (package / "__init__.py").touch()
    standby = code / "server" / "standby.py"
    standby.write_text(standby.read_text().replace("_IDLE_S = 10.0", "_IDLE_S = 0.3"))
    monkeypatch.setattr(launcher, "_SPAWNER", code)
    runtime = await LocalRuntime.open(tmp_path / "data", "namespaces")
    await runtime.recover()
    machine = Machine(runtime, tmp_path / "data")
    await machine.pod("p")
    await machine.start("p", SLEEP)
    # The container's pause process stays; with cgroup v2 also the spare one.
    left = 2 if runtime.cgroups.version == 2 else 1
    await until(lambda: helpers(runtime.spawner_pid), lambda found: len(found) == left)
    await machine.runtime.kill("p/main/1")
    assert (await machine.exit()).signal == signal.SIGKILL
    await machine.close()


async def test_a_preforked_container_has_the_pods_memory_volumes(machine: Machine) -> None:
    preforked = 0
    for number in range(3):
        volume = machine.directory / f"secret{number}"
        volume.mkdir()
        await machine.pod(f"p{number}", memory_volumes=((str(volume), 1 << 20),))
        preforked = await machine.preforked()
        (Path(machine.runtime.spawner_root + str(volume)) / "word").write_text(f"hidden {number}")
        mount = VolumeMount(str(volume), "/secret", read_only=True, volume=str(volume))
        pid = await machine.start(f"p{number}", ["cat", "/secret/word"], mounts=(mount,))
        assert pid == preforked or not preforked
        assert (await machine.exit()).code == 0
        assert machine.said(f"p{number}") == f"hidden {number}"
        assert not list(volume.iterdir())
