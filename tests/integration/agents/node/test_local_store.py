"""The local store while its thread is in the middle of a write."""

import asyncio
import threading
from pathlib import Path

from orchestra.store.persistence.disk import SystemDisk
from orchestra_agent.daemon.local_store import NodeStateStore
from tests.unit.agents.daemon.test_local_store import pod
from tests.waiting import DEADLINE_SECONDS


class _SlowDisk(SystemDisk):
    """A disk that waits in the middle of a write."""

    def __init__(self) -> None:
        super().__init__()
        self.writing, self.go_on = threading.Event(), threading.Event()

    def sync_directory(self, path: Path) -> None:
        self.writing.set()
        assert self.go_on.wait(DEADLINE_SECONDS)
        super().sync_directory(path)


async def test_pod_deleted_during_a_write_is_deleted(tmp_path: Path) -> None:
    disk = _SlowDisk()
    disk.go_on.set()
    store = NodeStateStore(tmp_path / "kept", disk)
    store.load("boot")
    disk.writing.clear()
    disk.go_on.clear()
    store.save_pod(pod("a"), pod("a").status)
    writing = asyncio.create_task(store.flush())
    await asyncio.to_thread(disk.writing.wait, DEADLINE_SECONDS)
    store.delete_pod("a")
    disk.go_on.set()
    await writing
    await store.flush()
    assert not NodeStateStore(tmp_path / "kept").load("boot").pods
