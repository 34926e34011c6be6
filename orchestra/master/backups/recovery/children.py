"""Runs a job in a child process, so that neither its memory nor a mount that hangs affects the master.

The child reads the pickled job from stdin. It writes its messages to stdout, each pickled and preceded by its
length. The last is an `_End`.
"""

import asyncio
import contextlib
import os
import pickle
import sys
import threading
import time
from collections.abc import AsyncGenerator, Callable, Coroutine
from pathlib import Path
from typing import Any, Final, NamedTuple

from orchestra.aio.memory import reuse_buffers
from orchestra.base.errors import OrchestraError
from orchestra.base.restic import PACK_BYTES_MAX

# How long a child may take to clean up, and to exit once it is killed.
_EXIT_SECONDS: Final = 5.0


class _End(NamedTuple):
    error: str = ""


async def messages_of(module: str, job: object, *, is_graceful: bool = False) -> AsyncGenerator[object, None]:
    """Runs a module that calls `serve`, and yields what it sends. Raises: OrchestraError, OSError.

    Closing the generator kills the child. If `is_graceful`, that may clean up first.
    """
    pipe = asyncio.subprocess.PIPE
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-X", "utf8", "-m", module),
        stdin=pipe,
        stdout=pipe,
        # Ctrl-C must reach only the master.
        start_new_session=True,
    )
    assert child.stdin is not None
    assert child.stdout is not None
    message = None
    try:
        child.stdin.write(pickle.dumps(job))
        with contextlib.suppress(asyncio.IncompleteReadError):
            while True:
                length = int.from_bytes(await child.stdout.readexactly(4))
                message = pickle.loads(await child.stdout.readexactly(length))
                if isinstance(message, _End):
                    break
                yield message
        code = await child.wait()
    finally:
        child.stdin.close()
        if child.returncode is None:
            await _stop(child, is_graceful=is_graceful)
    if code or not isinstance(message, _End):
        why = "was killed, perhaps for lack of memory" if code < 0 else "has failed: see the master's log"
        raise OrchestraError(f"the process that handles the backups {why}")
    if message.error:
        raise OrchestraError(message.error)


async def _stop(child: asyncio.subprocess.Process, *, is_graceful: bool) -> None:
    try:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(child.communicate(), _EXIT_SECONDS if is_graceful else 0)
    finally:
        # The child may have exited just now, or hang in a mount where no signal reaches it.
        with contextlib.suppress(ProcessLookupError, TimeoutError):
            child.kill()
            await asyncio.wait_for(child.communicate(), _EXIT_SECONDS)


def send(message: object) -> None:
    """Gives a message to the master, from the child. It blocks while the master does not read."""
    encoded = pickle.dumps(message)
    sys.stdout.buffer.write(len(encoded).to_bytes(4) + encoded)
    sys.stdout.buffer.flush()


def serve(run: Callable[[Any], Coroutine[None, None, None]], *, is_graceful: bool = False) -> None:
    """Runs the job of `messages_of`, in the child."""
    job = pickle.load(sys.stdin.buffer)
    reuse_buffers(PACK_BYTES_MAX)
    # When memory runs out, the kernel should kill this process first. Some containers forbid the setting.
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")

    def exit_with_master(task: asyncio.Task[None]) -> None:
        """Waits until stdin closes, which means that the master has died or cancelled the job."""
        os.read(0, 1)
        if is_graceful and not task.done():
            task.get_loop().call_soon_threadsafe(task.cancel)
            time.sleep(_EXIT_SECONDS)
        os._exit(1)

    async def main() -> None:
        task = asyncio.create_task(run(job))
        threading.Thread(target=exit_with_master, args=[task], daemon=True).start()
        await task

    try:
        asyncio.run(main())
    except OrchestraError as error:
        send(_End(str(error)))
    except asyncio.CancelledError:
        os._exit(1)
    else:
        send(_End())
