import asyncio
import json

import pytest

from orchestra.security.access.filters.audit import AuditLog, AuditSettings
from orchestra.security.auth.model import ORCHESTRA_API_GROUP, Attributes, User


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


async def test_a_log_that_cannot_be_written_is_reported(tmp_path, caplog):
    await write(AuditSettings(tmp_path), "a")
    assert "cannot write the audit log" in caplog.text


@pytest.mark.parametrize(("level", "wanted"), [("none", "----"), ("changes", "xx--"), ("metadata", "xxxx")])
def test_levels(tmp_path, level, wanted):
    asked = (
        ("delete", "", "pods"),
        ("list", "", "secrets"),
        ("list", "", "pods"),
        ("update", ORCHESTRA_API_GROUP, "keys"),
    )
    audit = AuditLog(AuditSettings(tmp_path, level))
    assert "".join("-x"[audit.wants(Attributes(*each))] for each in asked) == wanted
