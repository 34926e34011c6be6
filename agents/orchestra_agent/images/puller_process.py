"""The agent's side of the puller.

The puller runs only while there is work, so that its memory is returned to the operating system afterwards.
`puller/jobs.py` is the other side, and describes the messages.
"""

import asyncio
import contextlib
import itertools
import json
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from typing import Any, Final

from orchestra.aio.waiting import spawn
from orchestra_agent.images.contract import ImageFailure

PullerMessage = dict[str, Any]
# The longest line that either process accepts.
LINE_BYTES_MAX: Final = 16 << 20
# How long the puller keeps running after its last job.
_IDLE_TIMEOUT_S: Final = 5.0


class NoSpaceForImage(ImageFailure):
    """The image does not fit on the node's disk."""


class PullerJob:
    """One request to the puller, with the messages that are exchanged about it."""

    def __init__(self, number: int, process: asyncio.subprocess.Process) -> None:
        self._number = number
        self.process = process
        self.inbox: asyncio.Queue[PullerMessage] = asyncio.Queue()

    def send(self, **message: object) -> None:
        """Sends a message for this job. Does nothing if the puller has exited; `receive` reports that."""
        pipe = self.process.stdin
        if pipe is not None and not pipe.is_closing():
            pipe.write(json.dumps({"job": self._number, **message}).encode() + b"\n")

    async def receive(self) -> PullerMessage:
        """Returns the puller's next message for this job. Raises: ImageFailure if it reports an error."""
        message = await self.inbox.get()
        if "error" in message:
            is_disk_full = message.get("is_full")
            error_type = NoSpaceForImage if is_disk_full else ImageFailure
            raise error_type(message["error"])
        return message


class PullerProcess:
    """Starts the puller for the first job, and stops it some seconds after the last job.

    `root` is the image store's directory. `thresholds` returns the kubelet-style eviction thresholds, as
    [free bytes, free inodes]. The puller keeps more than these free, so that a pull never causes an eviction.
    """

    def __init__(self, root: Path, thresholds: Callable[[], Sequence[int]]) -> None:
        self._root = root
        self._thresholds = thresholds
        self._process: asyncio.subprocess.Process | None = None
        self._start_lock = asyncio.Lock()
        self._readers: set[asyncio.Task[None]] = set()
        self._jobs: dict[int, PullerJob] = {}
        self._numbers = itertools.count()
        # The timer that stops the puller. It runs only while there are no jobs.
        self._idle_timer: asyncio.TimerHandle | None = None
        # The earliest time at which the idle puller is stopped, on the event loop's clock.
        self._keep_until = 0.0

    def linger(self, seconds: float) -> None:
        """Keeps the puller running for at least this long. Call it during a job if another job is likely."""
        self._keep_until = max(self._keep_until, asyncio.get_running_loop().time() + seconds)

    @contextlib.asynccontextmanager
    async def job(self, **request: object) -> AsyncIterator[PullerJob]:
        """Sends a request to the puller, and yields its job. Leaving the block cancels an unfinished job.

        Raises: OSError.
        """
        # Called before the job exists, so that an exception here leaves no job to cancel.
        thresholds = self._thresholds()
        async with self._start_lock:
            process = self._process or await self._start()
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        number = next(self._numbers)
        job = self._jobs[number] = PullerJob(number, process)
        try:
            job.send(**request, thresholds=thresholds)
            yield job
        finally:
            job.send(cancel=True)
            del self._jobs[number]
            if not self._jobs:
                self.linger(_IDLE_TIMEOUT_S)
                self._idle_timer = asyncio.get_running_loop().call_at(self._keep_until, self._stop)

    async def close(self) -> None:
        """Stops the puller, and waits until it has exited."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._stop()
        await asyncio.gather(*self._readers)

    def _stop(self) -> None:
        """Closes the puller's standard input, which makes it exit."""
        process, self._process = self._process, None
        if process is not None and process.stdin is not None:
            process.stdin.close()

    async def _start(self) -> asyncio.subprocess.Process:
        command = [sys.executable, "-P", "-X", "utf8", "-m", "orchestra_agent.images.puller", str(self._root)]
        pipe = asyncio.subprocess.PIPE
        # The puller gets its own process session (setsid), so that Ctrl-C reaches only the agent.
        self._process = await asyncio.create_subprocess_exec(
            *command, stdin=pipe, stdout=pipe, limit=LINE_BYTES_MAX, start_new_session=True
        )
        spawn(self._read(self._process), "puller", group=self._readers)
        return self._process

    async def _read(self, process: asyncio.subprocess.Process) -> None:
        """Passes the puller's messages to their jobs. When the puller exits, fails its remaining jobs."""
        assert process.stdout is not None
        try:
            while True:
                line = await process.stdout.readline()
                if not line.endswith(b"\n"):
                    break
                message = json.loads(line)
                if job := self._jobs.get(message["job"]):
                    job.inbox.put_nowait(message)
        finally:
            if self._process is process:
                self._stop()
            code = await process.wait()
            how = (
                f"was killed by signal {-code}"
                if code < 0
                else f"has exited with {code}: see the agent's log"
            )
            for job in self._jobs.values():
                if job.process is process:
                    job.inbox.put_nowait({"error": f"the process that pulls images {how}"})
