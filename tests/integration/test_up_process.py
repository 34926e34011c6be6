"""The process of `orchestra up` locks its directory, restarts its children, and leaves nothing behind."""

import asyncio
import os
import shutil
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.process import descendants
from orchestra.objects.kinds import NODE
from tests.integration.clusters import PATIENT, patient_client
from tests.needs import needs_root
from tests.waiting import DEADLINE_SECONDS, until, until_heard

_ORCHESTRA = str(Path(sys.executable).parent / "orchestra")


@asynccontextmanager
async def running_up(*command: str, **variables: str) -> AsyncIterator[asyncio.subprocess.Process]:
    """Runs `up`, and yields its process once the cluster is ready."""
    up = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT, env=os.environ | variables
    )
    try:
        await until_heard(up.stdout, b"for kubectl")
        yield up
    finally:
        if up.returncode is None:
            up.terminate()
            await up.communicate()


def children(up: asyncio.subprocess.Process, verb: str) -> list[int]:
    """Returns the pids of the masters or of the agents, ordered by their names."""
    pid_by_name = {}
    for pid in descendants(up.pid):
        # Helper processes come and go.
        with suppress(FileNotFoundError, ProcessLookupError):
            words = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
            parent = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1]
            if int(parent) == up.pid and verb in words:
                pid_by_name[words[words.index("--name") + 1]] = pid
    return [pid_by_name[name] for name in sorted(pid_by_name)]


async def stopped_by(up: asyncio.subprocess.Process, number: int) -> str:
    up.send_signal(number)
    said, _ = await asyncio.wait_for(up.communicate(), DEADLINE_SECONDS)
    assert up.returncode == 0, said
    return said.decode()


async def test_ctrl_c_leaves_nothing(tmp_path: Path) -> None:
    words = "up", "--agents=1", f"--port={free_port()}", PATIENT
    async with running_up(_ORCHESTRA, *words, TMPDIR=str(tmp_path)) as up:
        pids = children(up, "master") + children(up, "agent")
        said = await stopped_by(up, signal.SIGINT)
    lines = [line.partition("] ")[2] for line in said.splitlines()]
    assert lines == ["stopping", "stopped: no process, port or file is left"]
    assert len(pids) == 2
    assert [pid for pid in pids if Path(f"/proc/{pid}").exists()] == []
    assert list(tmp_path.iterdir()) == []


async def test_it_keeps_its_directory_locked_and_restarts_a_master(tmp_path: Path) -> None:
    port = free_port()
    command = _ORCHESTRA, "up", "--agents=0", f"--data-dir={tmp_path}"
    async with running_up(*command, f"--port={port}") as up, patient_client(f"127.0.0.1:{port}") as client:
        second = await asyncio.create_subprocess_exec(*command, stderr=asyncio.subprocess.PIPE)
        assert b"in use by another `orchestra up`" in (await second.communicate())[1]

        (master,) = children(up, "master")
        os.kill(master, signal.SIGKILL)
        await until_heard(up.stdout, b"m1 was killed by signal 9", b"m1 restarted")
        assert (await client.list(NODE)).items == []
        await stopped_by(up, signal.SIGTERM)
    assert (tmp_path / "m1").is_dir()


async def test_its_processes_end_when_it_is_killed(tmp_path: Path) -> None:
    words = "up", "--agents=0", f"--port={free_port()}", f"--data-dir={tmp_path}"
    async with running_up(_ORCHESTRA, *words) as up:
        (master,) = children(up, "master")
        up.kill()
        await up.communicate()

    def has_ended() -> bool:
        try:
            # An orphan that nobody has reaped has no command line.
            return not Path(f"/proc/{master}/cmdline").read_bytes()
        except OSError:
            return True

    await until(has_ended)


@needs_root
async def test_the_first_route_makes_it_download_haproxy(tmp_path: Path) -> None:
    port = free_port()
    installed = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/local/sbin:/usr/sbin")
    hide = f"mount --bind /dev/null {installed} && " if installed else ""
    without_haproxy = "unshare", "--mount", "sh", "-c", hide + 'exec "$@"', "sh"
    variables = {"XDG_CACHE_HOME": str(tmp_path), "ORCHESTRA_DEBIAN_MIRROR": (tmp_path / "missing").as_uri()}
    words = "up", "--agents=1", f"--port={port}", PATIENT
    async with running_up(*without_haproxy, _ORCHESTRA, *words, **variables) as up:
        route = "create", "ingress", "web", "--rule=web.localhost/*=web:80", f"--server=127.0.0.1:{port}"
        assert await (await asyncio.create_subprocess_exec(_ORCHESTRA, *route)).wait() == 0
        await until_heard(up.stdout, b"a route needs a proxy", b"HAProxy cannot be downloaded")
        await stopped_by(up, signal.SIGINT)
