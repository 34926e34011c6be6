"""The audit log while the thread that writes it is busy."""

import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor

from orchestra.security.access.filters.audit import AuditLog, AuditSettings
from orchestra.security.auth.model import Attributes, User


class BusyThreads(ThreadPoolExecutor):
    """Work waits here until `free` is set."""

    def __init__(self):
        super().__init__(1)
        self.free, self.has_work = threading.Event(), asyncio.Event()
        super().submit(self.free.wait)

    def submit(self, *call):
        self.has_work.set()
        return super().submit(*call)


async def test_a_master_that_stops_during_a_write_keeps_all_records_in_order(tmp_path):
    loop, audit, threads = (
        asyncio.get_running_loop(),
        AuditLog(AuditSettings(tmp_path / "log")),
        BusyThreads(),
    )
    loop.set_default_executor(threads)
    writing = asyncio.create_task(audit.run())
    for name in "ab":
        audit.record("/a/B", "[::1]:5", User(name), User(name), Attributes("create"), "OK", {})
        await threads.has_work.wait()
    writing.cancel()
    await asyncio.sleep(0)
    threads.free.set()
    await asyncio.wait([writing])
    lines = (tmp_path / "log").read_text().splitlines()
    assert [json.loads(line)["user"]["username"] for line in lines] == ["a", "b"]
