"""Starts the puller and talks to it, on the agent's side.

The puller is a separate process that runs only while there is work, so that its memory goes back to the
machine. The two exchange lines of JSON, each with the number of its job. puller/jobs.py is the other side.
"""

import asyncio
import contextlib
import itertools
import json
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from typing import Any, Final

from orchestra_agent.images.contract import ImageFailure

Message = dict[str, Any]
LINE_BYTES_MAX: Final = 16 << 20
_IDLE_S: Final = 5.0


class DiskFull(ImageFailure):
    """The image does not fit on the node's disk."""


class Job:
    """One conversation with the puller."""

    def __init__(self, number: int, process: asyncio.subprocess.Process) -> None:
        self._number = number
        self.process = process
        self.inbox: asyncio.Queue[Message] = asyncio.Queue()

    def send(self, **message: Any) -> None:
        """Sends a message of this job. If the puller has ended, it does nothing, and `receive` says so."""
        pipe = self.process.stdin
        if pipe is not None and not pipe.is_closing():
            pipe.write(json.dumps({"job": self._number, **message}).encode() + b"\n")

    async def receive(self) -> Message:
        """Returns the puller's next message for this job. Raises: ImageFailure if it reports an error."""
        message = await self.inbox.get()
        if "error" in message:
            raise (DiskFull if message.get("is_full") else ImageFailure)(message["error"])
        return message


class PullerProcess:
    """Starts the puller for the first job, and ends it some seconds after the last one.

    `thresholds` returns those of the Room that jobs may take.
    """

    def __init__(self, root: Path, thresholds: Callable[[], Sequence[int]]) -> None:
        self._root = root
        self._thresholds = thresholds
        self._process: asyncio.subprocess.Process | None = None
        self._starting = asyncio.Lock()
        self._readers: set[asyncio.Task[None]] = set()
        self._jobs: dict[int, Job] = {}
        self._numbers = itertools.count()
        self._idle: asyncio.TimerHandle | None = None
        self._until = 0.0

    def linger(self, seconds: float) -> None:
        """Keeps the puller running for at least this long, because another job is likely."""
        self._until = max(self._until, asyncio.get_running_loop().time() + seconds)

    @contextlib.asynccontextmanager
    async def job(self, **order: Any) -> AsyncIterator[Job]:
        """Sends an order to the puller, and yields its job. Leaving the block cancels it. Raises: OSError."""
        async with self._starting:
            process = self._process or await self._start()
        if self._idle is not None:
            self._idle.cancel()
        number = next(self._numbers)
        job = self._jobs[number] = Job(number, process)
        try:
            job.send(**order, thresholds=self._thresholds())
            yield job
        finally:
            job.send(cancel=True)
            del self._jobs[number]
            if not self._jobs:
                self.linger(_IDLE_S)
                self._idle = asyncio.get_running_loop().call_at(self._until, self._end)

    async def close(self) -> None:
        """Ends the puller, and waits until it has exited."""
        if self._idle is not None:
            self._idle.cancel()
        self._end()
        await asyncio.gather(*self._readers)

    def _end(self) -> None:
        process, self._process = self._process, None
        if process is not None and process.stdin is not None:
            process.stdin.close()

    async def _start(self) -> asyncio.subprocess.Process:
        words = [sys.executable, "-P", "-X", "utf8", "-m", "orchestra_agent.images.puller", str(self._root)]
        pipe = asyncio.subprocess.PIPE
        # The puller gets a session of its own, so that Ctrl-C reaches only the agent.
        self._process = await asyncio.create_subprocess_exec(
            *words, stdin=pipe, stdout=pipe, limit=LINE_BYTES_MAX, start_new_session=True
        )
        reader = asyncio.create_task(self._read(self._process))
        self._readers.add(reader)
        reader.add_done_callback(self._readers.discard)
        return self._process

    async def _read(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdout is not None
        try:
            while (line := await process.stdout.readline()).endswith(b"\n"):
                message = json.loads(line)
                if job := self._jobs.get(message["job"]):
                    job.inbox.put_nowait(message)
        finally:
            if self._process is process:
                self._end()
            code = await process.wait()
            how = (
                f"was killed by signal {-code}"
                if code < 0
                else f"has exited with {code}: see the agent's log"
            )
            for job in self._jobs.values():
                if job.process is process:
                    job.inbox.put_nowait({"error": f"the process that pulls images {how}"})
