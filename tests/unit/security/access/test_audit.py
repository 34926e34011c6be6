import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from orchestra.security.access.audit import AuditLog, AuditSettings
from orchestra.security.auth.model import ORCHESTRA_GROUP, Attributes, User


async def write(settings, name):
    audit = AuditLog(settings)
    writing = asyncio.create_task(audit.run())
    audit.record("/a/B", "[::1]:5", User(name), User(name), Attributes("create"), "OK", {})
    await asyncio.sleep(0)
    writing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await writing


async def test_the_newest_files_are_kept_and_a_name_stays_on_its_line(tmp_path):
    for name in ("a", "b", 'c\n{"'):
        await write(AuditSettings(tmp_path / "log", bytes_max=1, files=3), name)
    names = {
        path.name: [json.loads(line)["user"]["username"] for line in path.read_text().splitlines()]
        for path in tmp_path.iterdir()
    }
    assert names == {"log.1": ['c\n{"'], "log.2": ["b"]}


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


async def test_a_log_that_cannot_be_written_is_reported(tmp_path, caplog):
    await write(AuditSettings(tmp_path), "a")
    assert "cannot write the audit log" in caplog.text


@pytest.mark.parametrize(("level", "wanted"), [("none", "----"), ("changes", "xx--"), ("metadata", "xxxx")])
def test_levels(tmp_path, level, wanted):
    asked = (
        ("delete", "", "pods"),
        ("list", "", "secrets"),
        ("list", "", "pods"),
        ("update", ORCHESTRA_GROUP, "keys"),
    )
    audit = AuditLog(AuditSettings(tmp_path, level))
    assert "".join("-x"[audit.wants(Attributes(*each))] for each in asked) == wanted
