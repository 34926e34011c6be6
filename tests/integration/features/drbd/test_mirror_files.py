"""A mirrored volume's files and its file system. A plain loop device stands in for DRBD's device."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from orchestra.objects import volumes
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.features.drbd import file_system
from orchestra_agent.features.drbd.copy_files import CopyFiles, image_bytes
from orchestra_agent.features.drbd.mounter import Mounter
from orchestra_agent.features.drbd.programs import run
from orchestra_agent.features.drbd.resource import Resource, are_flushes_redundant
from orchestra_agent.features.drbd.services import WorkerServices
from orchestra_agent.features.drbd.status import Device
from orchestra_agent.features.drbd.steps import CopyLabel
from orchestra_agent.features.drbd.worker import DrbdWorker
from orchestra_agent.node.pressure import EvictionSignal
from orchestra_agent.runtime.pod_processes import kill_processes
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.known_volumes import KnownVolumes, saved_volumes
from tests.mirrored_volumes import mirrored_volume
from tests.needs import needs_root

MIB = 1 << 20
NO_EVICTION = {EvictionSignal.DISK: "0", EvictionSignal.INODES: "0"}
# Only a hanging test takes this long.
TIMEOUT_SECONDS = 30


@pytest.fixture
def files(tmp_path):
    made = CopyFiles(tmp_path / "home", NO_EVICTION)
    made.home.mkdir()
    return made


@pytest.fixture
def device(files):
    files.create(image_bytes(1))
    path = subprocess.check_output(["losetup", "--find", "--show", files.image], text=True).strip()
    yield path
    if file_system.is_mounted(files.mount_point):
        subprocess.run(["umount", "--lazy", files.mount_point], check=True)
    subprocess.run(["losetup", "--detach", path], check=True)


@contextmanager
def exhausted_thread_pool():
    """Occupies the event loop's pool, as pods do whose volumes block while their fsGroup is applied."""
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(1))
    unblocked = threading.Event()
    loop.run_in_executor(None, unblocked.wait)
    try:
        yield
    finally:
        unblocked.set()
        loop.set_default_executor(ThreadPoolExecutor())


def start_process(statement, path):
    """Returns a process that has run a Python statement about `path`, and waits for the end of its input."""
    code = f"import mmap, os, sys; path = sys.argv[1]; {statement}; print(flush=True); sys.stdin.read()"
    command = [sys.executable, "-IS", "-c", code, path]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdout.readline()
    return process


def test_a_copy_is_allocated_in_advance_and_exists_once_it_has_a_label(files):
    files.create(MIB)
    assert files.read_label() is None
    for label in (CopyLabel(3), CopyLabel(3, used_link=4)):
        files.write_label(label)
        assert files.read_label() == label
    with files.image.open("r+b") as image:
        image.write(b"kept")
    for size in (2 * MIB, MIB):
        files.grow(size)
    assert files.image.read_bytes() == b"kept".ljust(2 * MIB, b"\0")
    assert files.image.stat().st_blocks * 512 >= 2 * MIB
    file_system.link_data(files.home)
    files.discard()
    assert files.read_label() is None
    files.remove_empty_folders()
    assert not files.home.exists()


def test_a_copy_that_would_cause_evictions_is_refused_and_leaves_no_files(files):
    full_disk = CopyFiles(files.home, NO_EVICTION | {EvictionSignal.DISK: "100%"})
    with pytest.raises(VolumeFailure, match=r"the copy needs 1Mi more .* has room for 0Mi"):
        full_disk.create(MIB)
    assert os.listdir(files.image.parent) == []


def test_a_copy_that_is_set_aside_survives_a_new_one(files):
    files.create(MIB)
    files.write_label(CopyLabel(1))
    files.image.write_bytes(b"old")
    kept = files.set_aside(5)
    assert files.read_label() is None
    files.create(MIB)
    assert kept.read_bytes() == b"old"


async def test_a_copy_with_a_damaged_label_can_be_taken_down(tmp_path):
    async def unused(*arguments):
        pytest.fail("a copy without a device needs no other part of the agent")

    services = WorkerServices(
        settings=AgentSettings(name="a", masters=[], data_dir=tmp_path),
        catalog=VolumeCatalog(),
        save_volume=unused,
        stop_pods=unused,
        protect_link=unused,
        report_changed=lambda: None,
    )
    worker = DrbdWorker(mirrored_volume(), services)
    worker.files.image.parent.mkdir(parents=True)
    worker.files.image.with_name("label").write_bytes(b"short")
    with pytest.raises(VolumeFailure, match="label is damaged"):
        worker.files.read_label()
    worker.leave()
    await asyncio.wait_for(worker.run(), TIMEOUT_SECONDS)


async def test_a_failed_mount_is_forgotten_on_a_node_that_has_become_the_peer(files):
    files.create(MIB)
    # The resource has no device, so mounting it fails.
    mounter = Mounter(files, Resource(files), lambda: None)
    mounter.image_size = MIB
    mounter.start_mount(may_format=True)
    await mounter.wait()
    assert "No such file" in mounter.problem
    mounter.start_growth(Device(), MIB)
    assert mounter.problem == ""


async def test_the_volume_is_saved_without_a_thread_of_the_pool(tmp_path):
    catalog = VolumeCatalog()
    known = KnownVolumes("a", tmp_path, catalog, lambda report: None)
    update = wire.Order(object=wire.OrderedObject(persistent_volume=mirrored_volume()))
    catalog.handle(wire.Orders(orders=[update], synced=True))
    with exhausted_thread_pool():
        assert await asyncio.wait_for(known.save("pvc-1"), TIMEOUT_SECONDS)
    assert [volumes.node_of(each) for each in saved_volumes(tmp_path)] == ["a"]


@needs_root
async def test_a_device_is_formatted_only_if_that_is_allowed_and_it_is_blank(files, device):
    point = files.mount_point
    with pytest.raises(VolumeFailure, match="mount has failed"):
        await file_system.mount(device, point, may_format=False)
    await file_system.mount(device, point, may_format=True)
    assert file_system.is_mounted(point)
    (point / "file").write_text("kept")
    await file_system.flush(point)
    await file_system.unmount(point)
    assert not point.exists()
    await file_system.mount(device, point, may_format=True)
    assert (point / "file").read_text() == "kept"


@needs_root
@pytest.mark.parametrize("needs_flushes", [True, False])
async def test_the_file_system_flushes_the_device_only_if_that_is_needed(files, device, needs_flushes):
    def flushes():
        # Source: Documentation/block/stat.rst in Linux.
        return int(Path("/sys/block", Path(device).name, "stat").read_text().split()[15])

    await file_system.mount(device, files.mount_point, may_format=True, needs_flushes=needs_flushes)
    before = flushes()
    with (files.mount_point / "file").open("w") as file:
        os.fsync(file)
    await file_system.flush(files.mount_point)
    await file_system.unmount(files.mount_point)
    assert (flushes() > before) == needs_flushes


@needs_root
async def test_only_the_processes_that_could_write_to_the_volume_are_killed(files, device):
    await file_system.mount(device, files.mount_point, may_format=True)
    file = files.mount_point / "file"
    file.write_text("data")
    uses = {
        "open": "os.open(path, os.O_RDWR)",
        # The module mmap keeps a descriptor of its own, so all of them are closed.
        "mapped": "view = mmap.mmap(os.open(path, os.O_RDWR), 0); os.closerange(3, 100)",
        "path only": "os.open(path, os.O_PATH)",
        "unrelated": "pass",
    }
    # This process stands for the agent, which must survive although it has the file open.
    with file.open(), ExitStack() as stack:
        processes = {name: stack.enter_context(start_process(use, file)) for name, use in uses.items()}
        with exhausted_thread_pool():
            await asyncio.wait_for(file_system.kill_users(device), TIMEOUT_SECONDS)
    # Leaving the block has closed their input, which ends the survivors.
    codes = {name: process.returncode for name, process in processes.items()}
    assert codes == {"open": -signal.SIGKILL, "mapped": -signal.SIGKILL, "path only": 0, "unrelated": 0}


@needs_root
async def test_an_image_is_made_synchronous(files, device):
    # The test's own folder may be on a tmpfs, which has no such attribute.
    await file_system.mount(device, files.mount_point, may_format=True)
    inner = CopyFiles(files.mount_point, NO_EVICTION)
    inner.image.parent.mkdir()
    inner.image.touch()
    inner.make_writes_durable()
    attributes = await run("lsattr", str(inner.image))
    assert "S" in attributes.split()[0]
    # The volume's file system is ext4, and /dev is a tmpfs or a devtmpfs.
    assert are_flushes_redundant(inner.image) == (int(os.uname().release.split(".")[0]) >= 6)
    assert not are_flushes_redundant(Path("/dev/null"))


@pytest.mark.parametrize(("pod", "ended_by"), [("u1", signal.SIGKILL), ("u10", signal.SIGTERM)])
def test_only_the_processes_in_a_pods_cgroup_are_killed(tmp_path: Path, pod: str, ended_by: int) -> None:
    with subprocess.Popen(["sleep", str(TIMEOUT_SECONDS)]) as process:
        (tmp_path / str(process.pid)).mkdir()
        (tmp_path / str(process.pid) / "cgroup").write_text(f"0::/orchestra-7/{pod}/main.0\n")
        assert kill_processes(["u1"], tmp_path)
        process.terminate()
    assert process.returncode == -ended_by
