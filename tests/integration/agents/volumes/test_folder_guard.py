"""A node's guard on real folders. The test carries the reports to the records, and the records to the nodes."""

import asyncio
import contextlib
import os
import shutil
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from orchestra.objects.pods.start_order import PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.problems.missing_data import BACKUP_UNKNOWN
from orchestra.objects.volumes import folder_records
from orchestra.objects.volumes.folder_records import NAMES_MAX, RECORDS, START_EMPTY, Contents, FolderRecord
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pod_model.spec.configs import ConfigCache
from orchestra_agent.pod_model.spec.environment import NodeFacts
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.files import blocking
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.folder_guard import FolderGuard, _Folder, _pause_seconds
from orchestra_agent.volumes.persistent_volumes.host_folders import FolderRecords
from orchestra_agent.volumes.pod_volumes import PodVolumes
from tests.waiting import until


async def no_containers() -> dict[str, str]:
    return {}


class Nodes:
    """Each call of `guard` makes an agent that knows only what the store has, as on a new card."""

    def __init__(self) -> None:
        self.stored = core.ConfigMap(metadata={"namespace": "blog", "name": RECORDS})
        self.configs = ConfigCache()
        self.configs.complete = True
        self.writes = 0

    def guard(self, node: str = "n1") -> FolderGuard:
        return FolderGuard(node, self.configs, VolumeCatalog(), self._store, lambda: False, no_containers)

    def _store(self, path: str, report: wire.FolderReport) -> None:
        record = folder_records.decode(report.record)
        self.writes += folder_records.apply_report(self.stored, record, record.uses)
        self.publish()

    def publish(self) -> None:
        self.configs.handle(wire.Order(object=wire.OrderedObject(config_map=self.stored)))

    @contextlib.asynccontextmanager
    async def running(self, pod: core.Pod, node: str = "n1"):
        guard = self.guard(node)
        try:
            await guard.check(pod)
            Path(pod.spec.volumes[0].volumeSource.hostPath.path).mkdir(parents=True, exist_ok=True)
            guard.set_running(pod.metadata.uid, is_running=True)
            yield guard
        finally:
            await guard.release(pod.metadata.uid)

    async def why_waits(self, pod: core.Pod, node: str = "n1") -> str:
        try:
            async with self.running(pod, node):
                return ""
        except VolumeFailure as error:
            return str(error)


def pod_on(folder: Path, owner: str = "StatefulSet", *, is_compose: bool = True) -> core.Pod:
    pod = core.Pod(metadata={"namespace": "blog", "name": "db-0", "uid": str(uuid.uuid4())})
    pod.metadata.ownerReferences.add(kind=owner, name="db-29000000", controller=True)
    if is_compose:
        pod.metadata.labels.update({PROJECT_LABEL: "blog", SERVICE_LABEL: "db"})
    pod.spec.restartPolicy = "OnFailure" if owner == "Job" else "Always"
    pod.spec.volumes.add(name="data").volumeSource.hostPath.path = str(folder)
    pod.spec.containers.add(name="db").volumeMounts.add(name="data", mountPath="/data")
    return pod


def write(folder: Path, *names: str) -> None:
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("x")


def replace_with(folder: Path, *names: str) -> None:
    # The old directory stays, so that the test does not depend on the file system's birth times.
    folder.rename(folder.with_name(f"old-{uuid.uuid4()}"))
    folder.mkdir()
    write(folder, *names)


@pytest.fixture
def data(tmp_path: Path) -> Path:
    return tmp_path / "blog/data"


async def used(data: Path, found=(), written=("base/rows",), **options) -> Nodes:
    """Returns the nodes after a pod has found some files in the folder, and has written others."""
    nodes = Nodes()
    write(data, *found)
    async with nodes.running(pod_on(data, **options)):
        write(data, *written)
    return nodes


async def test_a_pod_waits_for_a_missing_folder_and_nothing_creates_it(data):
    nodes = await used(data)
    shutil.rmtree(data)
    for _ in range(2):
        why = await nodes.why_waits(pod_on(data))
        assert f"{data} on node n1 does not exist" in why
        assert why.index("backup restore") < why.index("volume start-empty")
    assert not data.exists()


async def test_a_pod_says_nothing_of_backups_before_the_leader_has_answered(data):
    nodes = await used(data)
    shutil.rmtree(data)
    why = await nodes.why_waits(pod_on(data))
    assert (BACKUP_UNKNOWN in why, "no backup" in why) == (True, False)
    (record,) = folder_records.read_records(nodes.stored)
    folder_records.put(nodes.stored, replace(record, remedy="restore that of Monday"))
    nodes.publish()
    assert (await nodes.why_waits(pod_on(data))).endswith("Restore that of Monday.")


@pytest.mark.parametrize(
    ("kind", "name"),
    [("Workflow", "build"), ("Job", "build"), ("Job", "export-20270105"), ("Job", "ci-1798765432")],
)
async def test_a_pod_that_runs_once_leaves_no_record(data, kind, name):
    pod = pod_on(data, kind, is_compose=False)
    pod.metadata.ownerReferences[0].name = name
    pod.spec.restartPolicy = "Never"
    nodes = Nodes()
    async with nodes.running(pod):
        write(data, "result")
    assert not nodes.stored.data


def test_a_small_folder_is_read_often_until_its_first_write():
    checkout = FolderRecord("n1", "/data", file_count=3, found=("a", "b", "c"))
    records = checkout, replace(checkout, written=("d",)), replace(checkout, file_count=NAMES_MAX)
    assert [_pause_seconds(_Folder("blog", each), 3600, 0) for each in records] == [5, 60, 60]


async def test_pods_whose_host_paths_hang_say_so_and_take_no_shared_thread(data, tmp_path, monkeypatch):
    monkeypatch.setattr(blocking, "_WAIT_SECONDS", 0.05)
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    # Reading a pipe blocks as a dead file server does.
    pipe = FolderRecords(tmp_path, "blog").home(str(data)) / "record.json"
    pipe.parent.mkdir(parents=True)
    os.mkfifo(pipe)
    writer = os.open(pipe, os.O_RDWR)
    failures = []
    node = NodeFacts("n1", "127.77.0.10", 4000, 8 << 30, {})
    pods = [pod_on(data) for _ in range(3)]
    volumes = [PodVolumes(each, PodDirectory.of(tmp_path, each), node, Nodes().configs) for each in pods]
    preparing = asyncio.gather(*(each.prepare(failures.append) for each in volumes))
    try:
        await until(lambda: len(failures) == len(pods))
        assert "does not respond" in failures[0]
        await asyncio.to_thread(os.getpid)
    finally:
        pipe.unlink()
        os.close(writer)
    assert all(await preparing)


LARGE = [f"src/{each}.py" for each in range(NAMES_MAX + 1)]


@pytest.mark.parametrize(
    ("found", "cloned", "why"),
    [
        ((), (), "is empty"),
        ((), (".gitkeep", "base/.gitkeep", "README.md", "lost+found/x"), "is empty"),
        (("a.conf", "b.conf", "c.conf"), ("a.conf", "b.conf", "c.conf"), "lacks the files that it had"),
    ],
)
async def test_a_new_checkout_is_not_the_data(data, found, cloned, why):
    nodes = await used(data, found)
    replace_with(data, *cloned)
    assert why in await nodes.why_waits(pod_on(data))


async def test_a_large_checkout_is_not_the_data_but_its_copy_is(data):
    nodes = await used(data, LARGE, ["db.sqlite3"])
    replace_with(data, *LARGE)
    assert "lacks the files" in await nodes.why_waits(pod_on(data))
    write(data, "db.sqlite3")
    assert not await nodes.why_waits(pod_on(data))


async def test_a_reader_does_not_excuse_an_emptied_folder(data):
    nodes = await used(data)
    reader = pod_on(data)
    reader.spec.containers[0].volumeMounts[0].readOnly = True
    async with nodes.running(reader) as guard:
        shutil.rmtree(data / "base")
        with pytest.raises(VolumeFailure, match="is empty"):
            await guard.check(pod_on(data))


async def test_a_stored_report_does_not_cause_the_next_one(data):
    nodes = await used(data)

    def rename_the_file(key) -> None:
        next((data / "base").iterdir()).rename(data / f"base/{nodes.writes}")

    async with nodes.running(pod_on(data)) as guard:
        nodes.configs.subscribe(rename_the_file)
        rename_the_file(None)
        before = nodes.writes
        began = time.monotonic()
        following = asyncio.create_task(guard.run())
        await until(lambda: nodes.writes >= before + 3)
        following.cancel()
        assert nodes.writes - before <= 1 + 4 * (time.monotonic() - began)


async def test_the_numbered_log_of_a_database_is_data(data):
    nodes = await used(data, written=["log/000003.log"])
    replace_with(data)
    assert await nodes.why_waits(pod_on(data))


async def test_a_folder_that_is_emptied_without_its_pod_is_lost_unless_it_is_a_cron_jobs(data):
    for options, is_lost in (({}, True), ({"owner": "Job", "is_compose": False}, False)):
        nodes = await used(data, **options)
        shutil.rmtree(data / "base")
        assert bool(await nodes.why_waits(pod_on(data, **options))) == is_lost
        write(data, "base/rows")


@pytest.mark.parametrize(
    ("found", "written", "later"),
    [
        pytest.param((), (), (), id="always empty"),
        pytest.param((), ("server.pid", "db-wal"), (), id="only what a program removes"),
        pytest.param((), ("logs/access.log", "logs/web-1/access.log.2.gz"), (), id="only logs"),
        pytest.param((), ("rows", "newer"), ("rows",), id="an older copy"),
        pytest.param(("a.conf", "b.conf"), (), ("a.conf", "b.conf"), id="a checkout with all files"),
        pytest.param(("index.html",), ("1.js",), ("index.html", "2.js"), id="another build"),
        pytest.param((), ("rows",), LARGE, id="a large import"),
    ],
)
async def test_a_folder_is_not_lost(data, found, written, later):
    nodes = await used(data, found, written)
    replace_with(data, *later)
    assert not await nodes.why_waits(pod_on(data))


async def test_the_application_may_empty_its_folder_but_a_restart_notices_another_directory(data):
    nodes = await used(data)
    pod = pod_on(data)
    async with nodes.running(pod) as guard:
        data.rename(data.with_name("unmounted"))
        data.mkdir()
        with pytest.raises(VolumeFailure, match="is empty"):
            await guard.check(pod)
        data.rmdir()
        data.with_name("unmounted").rename(data)
        shutil.rmtree(data / "base")
        await guard.check(pod)
    shutil.rmtree(data)
    assert not await nodes.why_waits(pod_on(data))


async def test_a_moved_project_needs_its_data_at_the_new_place(data, tmp_path):
    nodes = await used(data)
    moved = tmp_path / "second/data"
    assert f"the data was last in {data} on node n1" in await nodes.why_waits(pod_on(moved))
    # Another source is the owner's choice of other data.
    assert not await nodes.why_waits(pod_on(data.with_name("pg17")))
    assert not await nodes.why_waits(pod_on(data))
    shutil.copytree(data, moved)
    assert not await nodes.why_waits(pod_on(moved))
    assert [each.path for each in folder_records.read_records(nodes.stored) if each.uses] == [str(moved)]


async def test_a_rescheduled_pod_waits_until_its_owner_lets_it_start_empty(data):
    nodes = await used(data, is_compose=False)
    shutil.rmtree(data)
    assert "on node n2 does not exist" in await nodes.why_waits(pod_on(data, is_compose=False), "n2")
    assert not await nodes.why_waits(pod_on(data, "DaemonSet", is_compose=False))
    shutil.rmtree(data)
    folder_records.approve(nodes.stored, "n2", str(data), START_EMPTY)
    nodes.publish()
    async with nodes.running(pod_on(data, is_compose=False), "n2"):
        write(data, "new")
    # The choice holds once.
    shutil.rmtree(data)
    assert await nodes.why_waits(pod_on(data, is_compose=False), "n2")


async def test_a_running_pod_of_an_earlier_release_is_recorded_once(data):
    write(data, "a.conf", "b.conf", "rows")
    for name in ("a.conf", "b.conf"):
        os.utime(data / name, (0, 0))
    nodes = Nodes()
    pod = pod_on(data)
    guard = nodes.guard()
    following = asyncio.create_task(guard.run())
    await guard.adopt(pod, time.time() - 3600)
    guard.set_running(pod.metadata.uid, is_running=True)
    await until(lambda: nodes.writes)
    await guard.check(pod)
    following.cancel()
    assert nodes.writes == 1
    replace_with(data, "a.conf", "b.conf")
    assert "lacks the files" in await nodes.why_waits(pod_on(data))


def test_only_a_reboot_may_empty_a_tmpfs():
    in_memory = Contents("1/2.3", ("a",), boot="first", is_volatile=True)
    record = folder_records.refreshed(FolderRecord("n1", "/mnt/cache"), in_memory, (), is_closed=True)
    assert folder_records.why_missing(record, Contents("9/2.3", boot="first")) == "is empty"
    assert not folder_records.why_missing(record, Contents("9/2.3", boot="second"))
