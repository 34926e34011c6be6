"""The process that removes a test cluster, also if the test was killed. Until then it serves the gateway.

It starts before the folder exists, in a session of its own, and stays in the host's network. Each line of its
standard input is a request to load images, as JSON, which it answers on standard output.
It cleans up at an empty line, at the end of its input, or when the test's process ends.
"""

import asyncio
import contextlib
import fcntl
import json
import os
import signal
import socket
import sys
import tempfile
import time
from pathlib import Path
from typing import IO, Final, NamedTuple

from orchestra.aio.waiting import first_of, run_to_completion
from orchestra.base.errors import OrchestraError
from orchestra.testing.errors import ClusterError
from orchestra.testing.gateway import Gateway

FOLDER_PREFIX: Final = "orchestra-test-"
# Every master, agent and machine of a cluster has the cluster's folder in this environment variable.
FOLDER_VARIABLE: Final = "ORCHESTRA_TEST_FOLDER"
# The cleaner locks this file in the folder.
_LOCK_FILE: Final = "cleaner.lock"
_SETTINGS_VARIABLE: Final = "ORCHESTRA_TEST_CLEANER"
_KILL_SECONDS: Final = 30.0
_ERROR_LINES: Final = 10


class Settings(NamedTuple):
    """What the cleaner gets as JSON in its environment, which other users cannot read."""

    folder: str
    # Whether the folder stays, with its logs and data.
    keeps_folder: bool
    cache_secret: str
    internet: bool
    # Inherited descriptors: a pidfd of the test's process, and the gateway's sockets, each -1 if it has none.
    test_process: int
    cache: int
    outbound: int
    dns: int


class Cleaner:
    """The test's side."""

    def __init__(self, process: asyncio.subprocess.Process, log: IO[bytes]) -> None:
        self._process = process
        self._log = log
        self._asking = asyncio.Lock()

    @classmethod
    async def start(cls, settings: Settings) -> "Cleaner":
        descriptors = (settings.test_process, settings.cache, settings.outbound, settings.dns)
        with contextlib.ExitStack() as on_error:
            log = on_error.enter_context(tempfile.TemporaryFile())
            process = await asyncio.create_subprocess_exec(
                sys.executable, "-P", "-X", "utf8", "-m", __name__, stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE, stderr=log, pass_fds=[fd for fd in descriptors if fd >= 0],
                cwd="/", env={**os.environ, _SETTINGS_VARIABLE: json.dumps(settings)}, start_new_session=True,
            )  # fmt: skip
            on_error.pop_all()
        return cls(process, log)

    async def load_images(self, archive: Path, name: str) -> list[str]:
        """Makes the image cache serve an archive's images, and returns their names. Raises: ClusterError."""
        # A cancelled caller must not leave its answer to the next one.
        answer = await run_to_completion(self._ask([str(archive), name]))
        if isinstance(answer, str):
            raise ClusterError(answer)
        return answer

    async def _ask(self, request: list[str]) -> list[str] | str:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        async with self._asking:
            self._process.stdin.write(f"{json.dumps(request)}\n".encode())
            line = await self._process.stdout.readline()
        answer: list[str] | str = json.loads(line) if line else "the cluster's cleaner has ended"
        return answer

    async def clean_up(self) -> str:
        """Has the cluster removed. Returns what has failed, or ""."""
        with self._log:
            await self._process.communicate(b"\n")
            if not self._process.returncode:
                return ""
            self._log.seek(0)
            last_lines = self._log.read().decode(errors="replace").splitlines()[-_ERROR_LINES:]
        return "\n".join(last_lines) or f"its cleaner ended with {self._process.returncode}"


def _marked_processes(folder: Path) -> list[int]:
    marker = os.fsencode(f"{FOLDER_VARIABLE}={folder}")
    found = []
    for name in filter(str.isdigit, os.listdir("/proc")):
        # The process may have ended, or belong to another user.
        with contextlib.suppress(OSError):
            if marker in Path(f"/proc/{name}/environ").read_bytes().split(b"\0"):
                found.append(int(name))
    return found


async def remove_cluster(folder: Path, *, keeps_folder: bool) -> None:
    """Kills a cluster's processes, and removes its cgroups and folder. Raises: OrchestraError, OSError."""
    from orchestra.hosts.local.temporary import remove_temporary
    from orchestra.testing.machines.frozen_pods import thaw_cgroups
    from orchestra_agent.daemon.cleanup import stop_leftovers
    from orchestra_agent.runtime.launcher import SpawnerFiles
    from orchestra_agent.runtime.spawner.linux import process_tags

    deadline = time.monotonic() + _KILL_SECONDS
    while pids := _marked_processes(folder):
        if time.monotonic() > deadline:
            raise TimeoutError(f"the processes {pids} do not end")
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        await asyncio.sleep(0.005)
    nodes = [each for each in folder.glob("n*/") if SpawnerFiles(each).tag.exists()]
    for node in nodes:
        # A rootless spawner hides its environment. `stop_leftovers` would wait for it, even if it is frozen.
        tag = SpawnerFiles(node).node_tag()
        for pid in process_tags.spawners(tag):
            process_tags.kill(pid, tag)
        thaw_cgroups(node)
    await asyncio.gather(*map(stop_leftovers, nodes))
    if not keeps_folder:
        remove_temporary(folder, keeps_volumes=False)


async def _remove_abandoned(parent: Path) -> None:
    """Removes this user's clusters whose cleaners were killed too."""
    for folder in parent.glob(f"{FOLDER_PREFIX}*"):
        try:
            # Not `open`, which would create the file of a cluster that is just starting.
            lock = os.open(folder / _LOCK_FILE, os.O_RDWR | os.O_NOFOLLOW)
        except OSError:
            continue
        try:
            if folder.lstat().st_uid == os.geteuid() == os.fstat(lock).st_uid:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                await remove_cluster(folder, keeps_folder=False)
        except (BlockingIOError, FileNotFoundError):
            # Its cleaner lives, or has just removed it.
            continue
        finally:
            os.close(lock)


def _lock(folder: Path) -> None:
    """Locks the folder until this process ends. The file gets its name only when it is locked."""
    lock = os.open(folder / f"{_LOCK_FILE}.new", os.O_RDWR | os.O_CREAT, 0o600)
    fcntl.flock(lock, fcntl.LOCK_EX)
    os.rename(folder / f"{_LOCK_FILE}.new", folder / _LOCK_FILE)


async def _answer_requests(requests: asyncio.StreamReader, gateway: Gateway, folder: Path) -> None:
    while line := (await requests.readline()).strip():
        archive, name = json.loads(line)
        try:
            names = await gateway.image_cache().load(Path(archive), name, scratch=folder)
            print(json.dumps(names), flush=True)
        except OrchestraError as error:
            print(json.dumps(str(error)), flush=True)


async def _keep() -> None:
    loop = asyncio.get_running_loop()
    requests = asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(requests), sys.stdin)
    settings = Settings(*json.loads(os.environ.pop(_SETTINGS_VARIABLE)))
    folder = Path(settings.folder)
    end = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        loop.add_signal_handler(number, end.set)
    # A process that the test has forked keeps standard input open.
    loop.add_reader(settings.test_process, end.set)
    try:
        if not settings.keeps_folder:
            folder.mkdir(mode=0o700, exist_ok=True)
            _lock(folder)
        gateway = Gateway(settings.cache_secret, internet=settings.internet)
        descriptors = (settings.cache, settings.outbound, settings.dns)
        cache, outbound, dns = (socket.socket(fileno=fd) if fd >= 0 else None for fd in descriptors)
        async with gateway.serving(cache, outbound, dns):
            await first_of(end.wait(), _answer_requests(requests, gateway, folder))
    finally:
        loop.remove_reader(settings.test_process)
        await remove_cluster(folder, keeps_folder=settings.keeps_folder)
    if not settings.keeps_folder:
        await _remove_abandoned(folder.parent)


def main() -> int:
    try:
        asyncio.run(_keep())
    except (OrchestraError, OSError) as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
