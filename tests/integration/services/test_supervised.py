"""Orchestra's own supervisor, with a folder as the machine's root."""

import contextlib
import json
import os
import signal
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services.layout import ServiceLayout
from orchestra.hosts.services.state import (
    SupervisorState,
    is_alive,
    load_state,
    pid_of,
    process_identity,
    send_signals,
    wait_until,
)
from orchestra.hosts.services.supervised import SupervisedService
from orchestra.hosts.services.supervisor import ChildTimeouts
from tests.waiting import DEADLINE_SECONDS

ORCHESTRA = str(Path(sys.executable).with_name("orchestra"))
# Runs its configuration file as code, in the loop that masters and agents have.
SCRIPTED = f"""#!{sys.executable} -u
import asyncio, os, signal, subprocess, sys, time
from orchestra.aio.lifetime import run_until_stopped
from orchestra.aio import notify

async def main(stop):
    exec(open(sys.argv[3]).read(), {{**globals(), "loop": asyncio.get_running_loop()}})
    await stop.wait()
    return 0

run_until_stopped(main)
"""
READY = "notify.report_ready('fine')\n"

Install = Callable[..., SupervisedService]


@pytest.fixture
def install(tmp_path: Path) -> Iterator[Install]:
    scripted = tmp_path / "scripted"
    scripted.write_text(SCRIPTED)
    scripted.chmod(0o755)
    # The path of a socket has to be short.
    with tempfile.TemporaryDirectory() as root:
        layout = ServiceLayout("master", Path(root))
        layout.config.parent.mkdir(parents=True)

        def install(config: str, program: str = str(scripted), **timeouts: float) -> SupervisedService:
            layout.config.write_text(config)
            service = SupervisedService(layout, ChildTimeouts(**timeouts))
            service.install(program)
            return service

        yield install
        SupervisedService(layout).stop()


def logged(service: SupervisedService, text: str) -> None:
    assert wait_until(lambda: text in service.logs(-1), DEADLINE_SECONDS), service.logs(-1)


def test_a_whole_life(install: Install, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ORCHESTRA_NAME", "from-the-shell")
    service = install("loop.add_signal_handler(signal.SIGHUP, print, 'reloaded'); os.system('env')\n" + READY)
    layout = service.layout
    assert service.status() == (0, "stopped")
    with ThreadPoolExecutor() as pool:
        list(pool.map(service.start, [DEADLINE_SECONDS] * 3))
    first = load_state(layout.state)
    assert os.getsid(pid_of(first.supervisor)) not in (os.getsid(0), pid_of(first.supervisor))
    service.reload()
    logged(service, "reloaded")
    log = service.logs(-1)
    assert log.count("started the master") == 1
    assert "PATH=" in log
    assert not any(name in log for name in ("NOTIFY_SOCKET", "WATCHDOG", "from-the-shell"))

    send_signals(first.child, signal.SIGKILL)
    assert wait_until(lambda: "fine, restarts: 1" in service.status().text, DEADLINE_SECONDS)

    second = load_state(layout.state)
    # As a later release may write it.
    layout.state.write_text(json.dumps({**second._asdict(), "unheard_of": 1}))
    service.start(DEADLINE_SECONDS, restart=True)
    third = load_state(layout.state)
    assert third.is_ready
    assert not is_alive(second.supervisor)
    assert not is_alive(second.child)

    service.uninstall()
    assert not is_alive(third.supervisor)
    assert not is_alive(third.child)
    assert [path for path in layout.root.rglob("*") if not path.is_dir()] == [layout.config]


def test_a_crash_at_the_start_is_reported_and_tried_again(install: Install) -> None:
    service = install("print('no such disk'); os._exit(7)")
    with pytest.raises(OrchestraError, match=r"(?s)no such disk.*exited with code 7"):
        service.start(DEADLINE_SECONDS, restart=True)
    repaired = service.layout.config.with_suffix(".new")
    repaired.write_text(READY)
    repaired.replace(service.layout.config)
    assert wait_until(lambda: service.status().pid, DEADLINE_SECONDS)


def test_a_missing_program_is_named(install: Install, tmp_path: Path) -> None:
    with pytest.raises(OrchestraError, match="gone: No such file"):
        install("", str(tmp_path / "gone")).start(DEADLINE_SECONDS)


def test_start_waits_no_longer_than_asked(install: Install) -> None:
    with pytest.raises(OrchestraError, match=r"not ready after 0\.1s"):
        install("").start(0.1)


def test_the_watchdog_ends_a_blocked_loop_but_not_its_children(install: Install, tmp_path: Path) -> None:
    noted = tmp_path / "pid"
    service = install(
        f"if not os.path.exists('{noted}'):\n"
        f"    os.system('sleep 600 & echo $! >{noted}'); notify.report_ready(''); time.sleep(600)",
        watchdog=0.2,
    )
    # It may see the moment of readiness, or miss it.
    with contextlib.suppress(OrchestraError):
        service.start(0)
    logged(service, "was ended by signal")
    service.stop()
    pod = process_identity(int(noted.read_text()))
    send_signals(pod, signal.SIGKILL)
    assert pod
    assert "gives no sign of life" in service.logs(-1)
    assert '"<string>", line 2' in service.logs(-1)


def test_one_that_does_not_stop_is_killed(install: Install) -> None:
    service = install(READY + "time.sleep(600)", stop=0.1)
    service.start(DEADLINE_SECONDS)
    child = load_state(service.layout.state).child
    service.stop()
    assert not is_alive(child)
    assert "does not stop" in service.logs(5)


def test_the_child_of_a_killed_supervisor_is_replaced(install: Install) -> None:
    service = install(READY)
    service.start(DEADLINE_SECONDS)
    former = load_state(service.layout.state)
    send_signals(former.supervisor, signal.SIGKILL)
    assert wait_until(lambda: "supervisor is gone" in service.status().text, DEADLINE_SECONDS)
    service.start(DEADLINE_SECONDS)
    assert service.status().pid
    assert not is_alive(former.child)


def test_a_pid_from_before_a_power_cut_is_not_believed(install: Install) -> None:
    service = install(READY)
    service.layout.state.parent.mkdir()
    stale = process_identity(os.getpid()) + "-another-boot"
    SupervisorState(stale, stale, is_ready=True).save(service.layout.state)
    status = service.status()
    service.layout.state.unlink()
    assert status == (0, "stopped")


def test_a_real_master(install: Install, tmp_path: Path) -> None:
    service = install(f"listen: 127.0.0.1:0\ndata-dir: {tmp_path}/data\n", ORCHESTRA)
    service.start(DEADLINE_SECONDS)
    assert service.status().text.endswith("serving")
    service.stop()
    assert "exited with code 0" in service.logs(1)
