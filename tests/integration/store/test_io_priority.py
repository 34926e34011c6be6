"""The I/O priority of a member's threads."""

import contextlib
import subprocess
import threading
import time

import pytest

from orchestra.store.replication.storage.io_thread import LOG_THREAD, SystemIoThread
from tests.needs import needs_root

pytestmark = needs_root


@pytest.mark.parametrize("name", [LOG_THREAD, "member-snapshots"])
async def test_only_the_log_gets_priority_after_a_slow_operation(name):
    def has_priority():
        return b"realtime" in subprocess.check_output(["ionice", "-p", str(threading.get_native_id())])

    with contextlib.closing(SystemIoThread(name)) as thread:
        assert not await thread.run(has_priority)
        await thread.run(lambda: time.sleep(1.0))
        assert await thread.run(has_priority) == (name == LOG_THREAD)
        assert not has_priority()
