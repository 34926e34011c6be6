"""Tests whether a folder's file system is frozen, as by fsfreeze(8).

No file shows a freeze, and a call that meets one cannot be interrupted. In a thread of the agent, it would
keep the agent's lock and sockets open even after SIGKILL, and block its exit. So a shell makes the call. It
inherits no descriptors, needs about 100 KB, and serves all tests of its folder.
"""

import asyncio
import contextlib
import os
import socket
import subprocess
import threading
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

from orchestra.base.log import get_logger

log = get_logger("agent.disks")

# Creating a file first waits for write access, and then fails, because no file system takes so long a name.
_SCRIPT: Final = 'while read -r _; do true >>"$1/$NAME"; echo; done'
_NAME: Final = "x" * 2000


@contextlib.contextmanager
def freeze_probe(folder: str) -> Iterator[Callable[[], Awaitable[None]]]:
    """Yields a function that waits while the folder is frozen or locked.

    That function raises ConnectionError if the shell has ended.
    """
    loop = asyncio.get_running_loop()
    ours, theirs = socket.socketpair()

    async def wait_until_thawed() -> None:
        await loop.sock_sendall(ours, b"\n")
        if not await loop.sock_recv(ours, 1):
            raise ConnectionResetError("the shell has ended")

    with ours:
        ours.setblocking(False)
        threading.Thread(target=_run_shell, args=(folder, theirs), daemon=True).start()
        yield wait_until_thawed


def _run_shell(folder: str, connection: socket.socket) -> None:
    """Returns once the other end of the connection is closed."""
    with connection:
        try:
            subprocess.run(
                ["/bin/sh", "-c", _SCRIPT, "orchestra-freeze-probe", folder],
                stdin=connection.fileno(),
                stdout=connection.fileno(),
                stderr=subprocess.DEVNULL,
                cwd="/",
                env={**os.environ, "NAME": _NAME},
                start_new_session=True,
                check=False,
            )
        except OSError as error:
            log.warning("cannot start a shell", why=error)
