"""The pause program as a running process."""

import os
import signal
from pathlib import Path

from orchestra_agent.runtime.spawner.isolation import pause
from tests.waiting import until_blocking


def fields_of(pid: int) -> dict[str, str]:
    """The fields of /proc/PID/status."""
    with open(f"/proc/{pid}/status") as status:
        return {name: text.strip() for name, _, text in (line.partition(":") for line in status)}


def test_it_waits_until_killed_and_takes_kilobytes(tmp_path: Path) -> None:
    path = pause.write(f"{tmp_path}/{pause.NAME}")
    assert path, f"there is no program for {os.uname().machine}"
    pid = pause.start(path, lambda: None)
    try:
        # posix_spawn returns before the program has its name and waits.
        found = until_blocking(
            lambda: fields_of(pid), lambda found: (found["Name"], found["State"][0]) == (pause.NAME, "S")
        )
        assert int(found["VmRSS"].split()[0]) < 100
        assert int(found["SigIgn"], 16) & 1 << (signal.SIGCHLD - 1)
        assert (int(found["CapPrm"], 16), found["NoNewPrivs"]) == (0, "1")
        assert not {"0", "1", "2"}.intersection(os.listdir(f"/proc/{pid}/fd") if os.geteuid() == 0 else ())
    finally:
        os.kill(pid, 9)
        assert os.waitpid(pid, 0)[1] == 9
