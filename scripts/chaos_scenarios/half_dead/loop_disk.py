"""An ext4 file system on a loop device, which one node of a trial has, and which can die or freeze."""

import asyncio
import contextlib
import fcntl
import os
import signal
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from orchestra_agent.node.disk_health.readings import device_name
from scripts.chaos_scenarios.trial import Trial
from scripts.chaos_scenarios.waiting import POLL_SECONDS, READY_SECONDS, restart_agent

_IMAGE_BYTES: Final = 2 << 30
# EXT4_IOC_SHUTDOWN, and its flag to drop what is not on the disk yet.
_SHUTDOWN: Final = 0x8004587D
_WITHOUT_FLUSH: Final = (2).to_bytes(4, "little")
# It thaws at the end of its input, and so also if the trial is killed. A frozen process cannot be killed.
_FREEZER: Final = "trap '' INT TERM; fsfreeze -f /dev/fd/$0 && { echo; read -r _; fsfreeze -u /dev/fd/$0; }"


class LoopDisk:
    """Only the node's machine mounts it, so the loop device is detached when that machine ends."""

    def __init__(self, trial: Trial, node: str, folder: Path) -> None:
        self._cluster = trial.cluster
        self._node = node
        self._folder = folder
        self._image = trial.folder / f"{node}.img"
        self._run = partial(trial.cluster.run_on, node)

    async def mount(self) -> None:
        """Restarts all processes of the node, with the folder on this disk. It revives a dead disk."""
        kill = await self._cluster.kill(self._node)
        machine = self._cluster.machine(self._node)
        async with asyncio.timeout(READY_SECONDS):
            while pids := machine.pids():
                for pid in pids:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
                await asyncio.sleep(POLL_SECONDS)
        if self._image.exists():
            await self._run(["umount", "--recursive", self._folder])
        else:
            self._folder.mkdir(exist_ok=True)
            with self._image.open("wb") as image:
                image.truncate(_IMAGE_BYTES)
            await self._run(["mkfs.ext4", "-q", "-d", self._folder, self._image])
        await self._run(["mount", "-o", "loop", self._image, self._folder])
        await restart_agent(self._cluster, kill)

    @contextlib.contextmanager
    def _opened(self) -> Iterator[int]:
        """Yields a descriptor of the folder. Raises: OSError if it is on any other disk, such as the host's."""
        fd = os.open(f"/proc/{self._cluster.machine(self._node).pid}/root{self._folder}", os.O_RDONLY)
        try:
            backing_file = Path("/sys/class/block", device_name(os.fstat(fd).st_dev), "loop/backing_file")
            if not self._image.samefile(backing_file.read_text().strip()):
                raise OSError(f"{self._folder} is not on {self._image}")
            yield fd
        finally:
            os.close(fd)

    def kill(self) -> None:
        """Makes all further I/O fail."""
        with self._opened() as fd:
            fcntl.ioctl(fd, _SHUTDOWN, _WITHOUT_FLUSH)

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Makes all writes wait until the end of the block. Raises: OSError."""
        with (
            self._opened() as fd,
            subprocess.Popen(
                ["sh", "-c", _FREEZER, str(fd)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                pass_fds=[fd],
                start_new_session=True,
            ) as freezer,
        ):
            assert freezer.stdout is not None
            if not freezer.stdout.readline():
                raise OSError(f"{self._folder} does not freeze")
            yield
