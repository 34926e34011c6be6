"""The local store: what is written, and what survives power cuts and damaged files."""

import asyncio
import random
import stat
from pathlib import Path

import pytest

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra.store.persistence.disk import SystemDisk
from orchestra_agent.daemon.local_store import NodeStateStore, without_transient_fields
from tests.unit.store.persistence.crashing import Crash, CrashingDisk


def pod(uid: str, restarts: int = 0) -> core.Pod:
    made = core.Pod()
    made.metadata.uid, made.metadata.name = uid, f"pod {uid}"
    made.metadata.resourceVersion = str(restarts + 7)
    made.status.phase = "Running"
    made.status.containerStatuses.add(name="main", restartCount=restarts, ready=bool(restarts % 2))
    made.status.conditions.add(type="Ready", status="True")
    return made


def counts(store: NodeStateStore) -> dict[str, int]:
    """restartCount by pod, as the next agent finds it."""
    return {
        uid: found.status.containerStatuses[0].restartCount for uid, found in store.load("boot").pods.items()
    }


def test_transient_changes_are_not_written(tmp_path: Path) -> None:
    disk = SystemDisk()
    store = NodeStateStore(tmp_path / "kept", disk)
    assert store.load("boot 1").pods == {}
    first = pod("a")
    store.save_pod(first, first.status)
    asyncio.run(store.flush())
    written = disk.bytes_written
    first.status.conditions[0].status = "False"
    first.status.containerStatuses[0].ready = True
    first.metadata.resourceVersion = "99"
    store.save_pod(first, first.status)
    asyncio.run(store.flush())
    assert disk.bytes_written == written
    first.status.containerStatuses[0].restartCount = 1
    store.save_pod(first, first.status)
    asyncio.run(store.flush())
    assert disk.bytes_written > written
    again = NodeStateStore(tmp_path / "kept").load("boot 2")
    assert again.rebooted
    assert again.pods == {"a": without_transient_fields(first, first.status)}
    assert stat.S_IMODE((tmp_path / "kept").stat().st_mode) == 0o700
    assert {stat.S_IMODE(each.stat().st_mode) for each in (tmp_path / "kept").iterdir()} == {0o600}


def test_deleted_pods_stay_deleted_and_configs_are_loaded(tmp_path: Path) -> None:
    store = NodeStateStore(tmp_path / "kept")
    store.load("boot")
    configs = wire.Orders(synced=True).SerializeToString()
    for uid in "abc":
        store.save_pod(pod(uid), pod(uid).status)
    store.save_configs(lambda: configs)
    asyncio.run(store.flush())
    store.delete_pod("a")
    store.delete_other_pods({"b"})
    asyncio.run(store.flush())
    found = NodeStateStore(tmp_path / "kept").load("boot")
    assert (set(found.pods), found.configs, found.rebooted) == ({"b"}, configs, False)


@pytest.mark.parametrize("seed", range(4))
def test_power_cut_leaves_each_pod_old_or_new(tmp_path: Path, seed: int) -> None:
    """Three rounds of changes; the power goes at each operation of the last one in turn."""
    step = 0
    while True:
        disk = CrashingDisk(random.Random(seed * 1000 + step))
        store = NodeStateStore(tmp_path / "kept", disk)
        store.load("boot")
        for restarts in (0, 1):
            for uid in "ab":
                store.save_pod(pod(uid, restarts), pod(uid, restarts).status)
            asyncio.run(store.flush())
        store.save_pod(pod("a", 2), pod("a", 2).status)
        store.save_pod(pod("c"), pod("c").status)
        store.delete_pod("b")
        disk.operations_left = step
        try:
            asyncio.run(store.flush())
        except Crash:
            disk.crash()
            found = counts(NodeStateStore(tmp_path / "kept", disk))
            assert found["a"] in (1, 2)
            assert found.get("b", 1) == 1
            assert found.get("c", 0) == 0
        else:
            disk.crash()
            assert counts(NodeStateStore(tmp_path / "kept", disk)) == {"a": 2, "c": 0}
            assert step > 8
            return
        step += 1


def test_damaged_file_loses_only_its_pod(tmp_path: Path) -> None:
    store = NodeStateStore(tmp_path / "kept")
    store.load("boot")
    for uid in "ab":
        store.save_pod(pod(uid), pod(uid).status)
    asyncio.run(store.flush())
    (tmp_path / "kept" / "pod-a").write_bytes(b"\xff\xff\xff")
    assert set(NodeStateStore(tmp_path / "kept").load("boot").pods) == {"b"}


async def test_a_pod_is_deleted_during_its_first_write(tmp_path: Path) -> None:
    store = NodeStateStore(tmp_path / "kept")
    store.load("boot")
    store.save_pod(pod("a"), pod("a").status)
    writing = asyncio.create_task(store.flush())
    await asyncio.sleep(0)
    assert not (tmp_path / "kept" / "pod-a").exists()
    store.delete_other_pods(set())
    await writing
    assert (tmp_path / "kept" / "pod-a").exists()
    await store.flush()
    assert not NodeStateStore(tmp_path / "kept").load("boot").pods
