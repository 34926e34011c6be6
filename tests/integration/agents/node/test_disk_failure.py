"""A real agent whose data directory and log are on a disk that fails."""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.base.system.disk_space import DiskBudget
from orchestra.client import Client
from orchestra.objects.nodes.disk_failure import disk_failure
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra_agent.features.volume_copies.copier.receiver import receive_tree
from orchestra_agent.features.volume_copies.copier.sender import send_tree
from orchestra_agent.features.volume_copies.copier.transfer import transfer_locally
from orchestra_agent.features.volume_copies.copier.verbs import copy_policy
from orchestra_agent.node.disk_health import readings
from orchestra_agent.node.disk_health.freeze_probe import freeze_probe
from orchestra_agent.node.disk_health.monitor import DiskMonitor
from tests.integration.clusters import PATIENT_COMMAND, cluster_of
from tests.integration.test_agent import pod
from tests.needs import needs, needs_root
from tests.waiting import until, until_blocking

pytestmark = [needs_root, needs("nbdkit", "nbdfuse", "mke2fs")]
ORCHESTRA = (sys.executable, "-m", "orchestra")


class LoopDisk(NamedTuple):
    name: str
    folder: Path
    # Stopping nbdfuse instead would also block other tests' losetup, which inspects every loop device's file.
    nbdkit_pid: int

    @contextmanager
    def hanging(self) -> Iterator[None]:
        os.kill(self.nbdkit_pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self.nbdkit_pid, signal.SIGCONT)


def run(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True).strip()


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[LoopDisk]:
    served = tmp_path / "fuse/disk"
    folder = tmp_path / "disk"
    served.parent.mkdir()
    folder.mkdir()
    with ExitStack() as stack:
        nbdkit = f"echo $$ >{tmp_path}/pid; exec nbdkit -s memory 4G"
        command = ["nbdfuse", str(served), "--command", "sh", "-c", nbdkit]
        server = stack.enter_context(subprocess.Popen(command))
        stack.callback(server.kill)
        until_blocking(served.exists)
        stack.callback(run, "umount", "--lazy", served.parent)
        run("mke2fs", "-qt", "ext4", "-Elazy_journal_init=1", served)
        # With `sync`, every write waits for the disk, and not only an unlucky one.
        run("mount", "-oloop,sync,noinit_itable", served, folder)
        stack.callback(run, "umount", "--lazy", folder)
        yield LoopDisk(
            readings.device_name(folder.stat().st_dev), folder, int((tmp_path / "pid").read_text())
        )


@asynccontextmanager
async def agent_on(disk: LoopDisk, server: str) -> AsyncIterator[None]:
    flags = ("--name=n1", f"--master={server}", f"--data-dir={disk.folder}/agent", "--network=host")
    with (disk.folder / "log").open("w") as log:
        agent = await asyncio.create_subprocess_exec(
            *ORCHESTRA, "agent", *flags, "--stop-pods", "-v1", stderr=log
        )
    try:
        yield
    finally:
        agent.terminate()
        await agent.wait()


async def output_of(server: str, *words: str) -> str:
    command = [*ORCHESTRA, *words, f"--server={server}", PATIENT_COMMAND]
    done = await asyncio.to_thread(subprocess.run, command, stdout=subprocess.PIPE, check=False, text=True)
    return " ".join(done.stdout.split())


async def until_reason(client: Client, reason: str) -> None:
    """Waits for the condition's reason and its taint. With "", it waits until both are gone."""

    def holds(node: core.Node) -> bool:
        failure = disk_failure(node) or core.NodeCondition()
        taints = {each.key for each in node.spec.taints}
        if reason == "DiskHung":
            # The spawner may be waiting for the disk too.
            taints.discard("node.kubernetes.io/not-ready")
        wanted = {"node.kubernetes.io/disk-pressure"} if reason else set()
        return failure.reason == reason and taints == wanted

    await until(lambda: client.get("nodes", "", "n1"), holds)


async def until_phase(client: Client, name: str, phase: str) -> core.Pod:
    return await until(lambda: client.get("pods", "default", name), lambda found: found.status.phase == phase)


async def test_a_busy_agent_reports_its_hung_disk_and_then_a_read_only_one(disk: LoopDisk) -> None:
    # An old error must bar nothing.
    Path(f"/sys/fs/ext4/{disk.name}/trigger_fs_error").write_text("test")
    until_blocking(lambda: readings.on_block_device(0, disk.name).errors)
    async with cluster_of(0) as (cluster, client), agent_on(disk, cluster.server):
        await until(lambda: client.list("nodes"), lambda found: found.items)
        for name in ("kept", "deleted"):
            await client.create(pod(name, ["sh", "-c", "while date; do sleep 1; done"]))
            await until_phase(client, name, "Running")
        await client.create(pod("crashing", ["sh", "-c", "sleep 2; false"]))
        await until_phase(client, "crashing", "Running")

        with disk.hanging():
            await client.create(pod("early", ["sleep", "1000"]))
            await client.delete("pods", "default", "deleted")
            await until_reason(client, "DiskHung")
            await client.create(pod("late", ["sleep", "1000"]))
            assert "[DiskFailure]" in (await until_phase(client, "late", "Failed")).status.message
            # Neither its processes nor its files can go yet.
            await until(
                lambda: client.list("pods", "default"),
                lambda found: "deleted" not in [each.metadata.name for each in found.items],
            )
            assert '"ok": false' in await output_of(cluster.server, "status", "-ojson")
            for words in (["status"], ["why", "pod/early"]):
                await until(
                    lambda words=words: output_of(cluster.server, *words),
                    lambda text: f"the disk {disk.name} with" in text and "dmesg" in text,
                )

        await until_reason(client, "")
        await until_phase(client, "early", "Running")
        kept = await until_phase(client, "kept", "Running")
        assert kept.status.containerStatuses[0].restartCount == 0

        run("mount", "-oremount,errors=remount-ro", disk.folder)
        Path(f"/sys/fs/ext4/{disk.name}/trigger_fs_error").write_text("test")
        await until_reason(client, "DiskReadOnly")


async def test_a_frozen_file_system_blocks_only_the_probes_own_process(disk: LoopDisk) -> None:
    folder = str(disk.folder)
    with freeze_probe(folder) as wait_until_thawed:
        await wait_until_thawed()
        run("fsfreeze", "--freeze", folder)
        try:
            thawed = asyncio.ensure_future(wait_until_thawed())
            await asyncio.to_thread(readings.wait_until_unlocked, folder)
            await asyncio.wait([thawed], timeout=0.5)
            assert not thawed.done()
        finally:
            run("fsfreeze", "--unfreeze", folder)
        await thawed
    assert os.listdir(folder) == ["lost+found"]


@pytest.mark.parametrize("shown_as", ["stopped", "read-only"])
async def test_a_stopped_file_system_is_rescued_but_neither_replicated_nor_restarted_on(
    disk: LoopDisk, tmp_path: Path, shown_as: str
) -> None:
    source = disk.folder / "data"
    source.mkdir()
    (source / "file").write_text("precious")
    target = tmp_path / "copy"
    target.mkdir()
    budget = DiskBudget(target)
    monitor = DiskMonitor(disk.folder, lambda: None)
    assert await monitor.is_data_dir_writable()
    run("mount", "-oremount,errors=remount-ro", disk.folder)
    if shown_as == "read-only":
        run("mount", "-oremount,ro", disk.folder)
    else:
        Path(f"/sys/fs/ext4/{disk.name}/trigger_fs_error").write_text("test")
        # The kernel counts the error a moment later.
        await until(lambda: readings.read_file_system(str(source), None).errors)
    assert not await monitor.is_data_dir_writable()

    def copy(command: CopyCommand):
        return transfer_locally(
            lambda frames: send_tree(frames, source, disk.folder / "hashes", copy_policy(command, None)),
            lambda frames: frames.send(end=receive_tree(frames, target, tmp_path / "hashes", budget)),
        )

    with pytest.raises(OrchestraError, match="the replica is kept"):
        copy(CopyCommand(is_replication=True))
    assert copy(CopyCommand()).is_rescue
    assert (target / "file").read_text() == "precious"


def test_what_was_read_during_a_file_system_error_is_not_trusted(disk: LoopDisk) -> None:
    read = partial(readings.read_file_system, str(disk.folder), None)
    before = read()
    assert not readings.has_failed_since(before, read())
    Path(f"/sys/fs/ext4/{disk.name}/trigger_fs_error").write_text("test")
    until_blocking(lambda: readings.has_failed_since(before, read()))


def test_what_was_read_while_a_file_system_turned_read_only_is_not_trusted(disk: LoopDisk) -> None:
    read = partial(readings.read_file_system, str(disk.folder), None)
    before = read()
    run("mount", "-oremount,ro", disk.folder)
    assert readings.has_failed_since(before, read())
    assert not readings.has_failed_since(read(), read())


def test_a_probe_reaches_the_disk_each_time_and_writes_nothing(disk: LoopDisk) -> None:
    run("mount", "-oremount,ro", disk.folder)
    readings.read_first_block(disk.name)
    before = readings.read_counters(disk.name)
    readings.read_first_block(disk.name)
    after = until_blocking(
        lambda: readings.read_counters(disk.name), lambda now: now.progress > before.progress
    )
    assert after.writes == before.writes
