"""Nothing is left of a deleted pod, and of a node after `orchestra agent --reset`."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from orchestra.pb import core
from orchestra_agent.node.data_dir import locked
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.spawner.control_groups import cgroups
from orchestra_agent.runtime.spawner.linux import process_tags
from tests.integration.api_master import Master, serving
from tests.integration.machine import open_files
from tests.integration.test_agent import ISOLATIONS, deleted, is_running, pod, running, said, seen, settings
from tests.waiting import until

RESET = [sys.executable, "-m", "orchestra.cli.main", "agent", "--reset", "--data-dir"]
PIDFD = "anon_inode:[pidfd]"


class Traces:
    """Everything on this machine that belongs to a node. spawner: the spawner's pid."""

    def __init__(self, data_dir: Path, spawner: int) -> None:
        tag = SpawnerFiles(data_dir).node_tag()
        self.processes = set(process_tags.leftovers(tag))
        self.groups = {
            folder
            for folder, _, _ in os.walk("/sys/fs/cgroup")
            if cgroups.node_group(tag) in Path(folder).parts
        }
        self.mounts = [_mounts_below(data_dir, pid) for pid in ("self", spawner)]
        self.descriptors = open_files(spawner)
        self.files = {str(path) for path in (data_dir / "pods").rglob("*")}


def _mounts_below(data_dir: Path, process: int | str) -> list[str]:
    """The mount points below the data directory, as a process sees them."""
    lines = Path(f"/proc/{process}/mountinfo").read_text().splitlines()
    return sorted(line.split()[4] for line in lines if str(data_dir).replace(" ", "\\040") in line)


def _is_spawner(process: Path, data_dir: Path) -> bool:
    try:
        words = (process / "cmdline").read_bytes().split(b"\0")
        named = (process / "comm").read_text().startswith("orchestra-spawn")
    except OSError:
        return False
    return named and os.fsencode(data_dir) in words


def reset(data_dir: Path) -> subprocess.CompletedProcess[str]:
    """Runs the command."""
    return subprocess.run([*RESET, str(data_dir)], capture_output=True, text=True, check=False)


def demanding(name: str, isolation: str) -> core.Pod:
    """A pod with volumes, limits and shared namespaces."""
    # Without namespaces /tmp is the machine's.
    own_tmp = "touch /tmp/x;" if isolation == "namespaces" else ""
    program = f"(setsid sleep 1000 &); mkdir -p a/b; chmod 500 a; {own_tmp} echo made; exec sleep 1000"
    wanted = pod(name, ["sh", "-c", program])
    # Without namespaces such a pod is refused.
    wanted.spec.shareProcessNamespace = isolation == "namespaces"
    wanted.spec.volumes.add(name="memory").volumeSource.emptyDir.medium = "Memory"
    wanted.spec.volumes.add(name="disk").volumeSource.emptyDir.SetInParent()
    container = wanted.spec.containers[0]
    container.volumeMounts.add(name="memory", mountPath="/memory")
    container.volumeMounts.add(name="disk", mountPath="/srv/made/for/it")
    container.resources.limits["memory"].string = "64Mi"
    return wanted


async def made(master: Master, name: str, isolation: str) -> None:
    """Creates that pod, and waits until it runs."""
    await master.client.create(demanding(name, isolation))
    await seen(master, name, is_running)
    await said(master, name, b"made")


async def made_and_deleted(master: Master, name: str, isolation: str) -> None:
    await made(master, name, isolation)
    await deleted(master, name)


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_a_deleted_pod_leaves_no_process_mount_group_descriptor_or_file(
    tmp_path: Path, isolation: str
) -> None:
    async with serving() as master:
        given = settings(master, tmp_path, runtime=isolation)
        async with running(given) as agent:
            spawner = agent.parts.runtime.spawner_pid
            # The first pod also makes what all pods share.
            await made_and_deleted(master, "first", isolation)
            before = Traces(given.data_dir, spawner)
            assert (before.processes, before.files) == (set(), set())
            for number in range(3):
                await made_and_deleted(master, f"next-{number}", isolation)
            assert vars(Traces(given.data_dir, spawner)) == vars(before)


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_reset_removes_everything_unless_an_agent_runs(tmp_path: Path, isolation: str) -> None:
    async with serving() as master:
        given = settings(master, tmp_path, runtime=isolation, stop_pods_on_exit=False)
        async with running(given) as agent:
            spawner = agent.parts.runtime.spawner_pid
            await made(master, "stays", isolation)
            await until(lambda: any((given.data_dir / "kept").glob("pod-*")))
            pidfds = open_files(spawner)[PIDFD]
        # One more, for the process that tells the master of the agent's end.
        await until(lambda: open_files(spawner)[PIDFD], lambda found: found > pidfds)
        before = Traces(given.data_dir, spawner)
        assert len(before.processes) >= 2
        tag = SpawnerFiles(given.data_dir).node_tag()
        (given.data_dir / "mine").write_text("somebody's")
        with locked(given.data_dir):
            refused = await asyncio.to_thread(reset, given.data_dir)
            assert (refused.returncode, refused.stdout) == (1, "")
            assert "another agent runs there" in refused.stderr
        assert vars(Traces(given.data_dir, spawner)) == vars(before)
        done = await asyncio.to_thread(reset, given.data_dir)
        assert done.returncode == 0, done.stderr
        assert f"kill {len(before.processes)} processes" in done.stdout
        assert "mine was not created by the agent, and is kept" in done.stdout
        assert [path.name for path in given.data_dir.iterdir()] == ["mine"]
        assert process_tags.leftovers(tag) == []
        assert not [folder for folder, _, _ in os.walk("/sys/fs/cgroup") if cgroups.node_group(tag) in folder]
        assert not any(_is_spawner(process, given.data_dir) for process in Path("/proc").glob("[0-9]*"))


def test_a_reset_is_carried_out_although_nobody_reads_its_output(tmp_path: Path) -> None:
    data_dir = tmp_path / "node"
    (data_dir / "pods" / "left").mkdir(parents=True)
    SpawnerFiles(data_dir).node_tag()
    reading, writing = os.pipe()
    os.close(reading)
    with open(writing, "wb") as closed_pipe:
        subprocess.run([*RESET, str(data_dir)], stdout=closed_pipe, check=False)
    assert not data_dir.exists()


def test_a_failed_reset_says_what_it_has_not_done(tmp_path: Path) -> None:
    data_dir = tmp_path / "node"
    (data_dir / "pods" / "left").mkdir(parents=True)
    SpawnerFiles(data_dir).node_tag()
    (data_dir / "pause.lock").mkdir()
    ran = reset(data_dir)
    assert (ran.returncode, ran.stdout) == (1, "")
    cause, *steps = ran.stderr.splitlines()
    assert "the reset is incomplete" in cause
    assert "pause.lock" in cause
    assert steps == [f"not done: delete the agent's other files in {data_dir}"]
