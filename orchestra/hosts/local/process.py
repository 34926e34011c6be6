"""One child process of a cluster that runs on this machine: a master, an agent, or the load balancer."""

import asyncio
import os
import sys
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO, Protocol, TypeAlias

from orchestra.hosts.services.layout import FLAG_VARIABLE_PREFIXES

LOG_TAIL_BYTES = 64 << 10


def descendants(root: int) -> list[int]:
    """Returns the ids of all descendants of a process, from /proc. Reparented orphans are not found."""
    children: dict[int, list[int]] = {}
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        try:
            # These are the fields after the program's name, which is in parentheses: state, parent, ...
            fields = (entry / "stat").read_text(errors="replace").rpartition(")")[2].split()
        except OSError:
            continue  # The process has exited.
        parent = int(fields[1])
        children.setdefault(parent, []).append(int(entry.name))
    found: list[int] = []
    pending = [root]
    while pending:
        direct_children = children.get(pending.pop(), [])
        pending += direct_children
        found += direct_children
    return found


class ChildProcess(Protocol):
    """What a cluster uses of `asyncio.subprocess.Process`."""

    @property
    def pid(self) -> int: ...

    @property
    def returncode(self) -> int | None: ...

    async def wait(self) -> int: ...

    def terminate(self) -> None: ...

    def kill(self) -> None: ...


# Starts a command with an environment, a descriptor as standard input, and a file for all its output.
Launcher: TypeAlias = Callable[[Sequence[str], Mapping[str, str], int, BinaryIO], Awaitable[ChildProcess]]


async def launch_here(
    command: Sequence[str], environment: Mapping[str, str], stdin: int, output: BinaryIO
) -> ChildProcess:
    """The `Launcher` for this process's own namespaces."""
    return await asyncio.create_subprocess_exec(
        *command, stdin=stdin, stdout=output, stderr=output, env=environment, start_new_session=True
    )


@dataclass(slots=True)
class LocalProcess:
    """A master's, an agent's or the load balancer's process. The object stays the same across restarts."""

    name: str
    arguments: Sequence[str]
    log_path: Path
    # The minimum and maximum of the backoff before a restart, in milliseconds. None disables restarts.
    restart_ms: tuple[int, int] | None
    # The Python module that runs with the arguments.
    module: str = "orchestra.cli.main"
    # The current or most recent process, or None before the first start.
    process: ChildProcess | None = None
    # The file descriptor of the pipe to its standard input, or -1. The child watches for that pipe's end of
    # file, and then exits.
    stdin: int = -1
    # Whether it is being stopped on purpose, so that its exit is neither reported nor followed by a restart.
    stopping: bool = False
    restarts: int = 0
    # When the running process was started, on the monotonic clock.
    started_at: float = 0.0
    # The cluster's task that waits for the process to exit, and restarts it.
    watcher: asyncio.Task[None] | None = None
    # Lets a caller wait for an automatic restart. It is cleared while one is pending, and set at each start.
    started: asyncio.Event = field(default_factory=asyncio.Event)
    launch: Launcher = launch_here

    @property
    def pid(self) -> int:
        """The id of the running process, 0 if there is none."""
        return self.process.pid if self.process is not None and self.process.returncode is None else 0

    async def spawn(self) -> None:
        """Starts the process. If this parent dies, even by SIGKILL, `stdin` closes and the child exits."""
        # Remove the environment variables that set flags, so that any that the user has set for another
        # cluster do not affect this child.
        prefixes = tuple(FLAG_VARIABLE_PREFIXES.values())
        environment = {name: text for name, text in os.environ.items() if not name.startswith(prefixes)}
        read_end, write_end = os.pipe()
        try:
            with self.log_path.open("ab") as output:
                # -P keeps files in the current folder from being imported as modules.
                command = (sys.executable, "-P", "-X", "utf8", "-m", self.module, *self.arguments)
                self.process = await self.launch(command, environment, read_end, output)
        except BaseException:
            os.close(write_end)
            raise
        finally:
            os.close(read_end)
        self.stdin = write_end
        self.started_at = time.monotonic()
        self.started.set()

    def close_stdin(self) -> None:
        """Closes the pipe to the process's standard input, which makes the process exit."""
        if self.stdin >= 0:
            os.close(self.stdin)
            self.stdin = -1

    def log_tail(self, lines: int = 5) -> str:
        """Returns the last lines of the process's log, or only the last one if that is an error message."""
        try:
            with self.log_path.open("rb") as log_file:
                # The log may be large.
                log_file.seek(max(0, log_file.seek(0, os.SEEK_END) - LOG_TAIL_BYTES))
                text = log_file.read().decode(errors="replace")
        except OSError:
            return ""
        last = text.splitlines()[-lines:]
        return last[-1] if last and last[-1].startswith("error: ") else "\n".join(last)
