"""Pings the spawner, and continues or kills one that hangs. `stalls` has the limits.

It needs only the request `version` and the spawner's tag, so it also works before an upgrade of the spawner.
"""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from orchestra.aio.waiting import first_of, in_daemon_thread
from orchestra.base.log import get_logger
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.spawner.linux import process_tags
from orchestra_agent.runtime.stalls import ProcessSample, Stall

log = get_logger("agent.runtime")

PING_INTERVAL_S = 2.0
# The interval between samples of a silent spawner, each of which is a second to `Stall`.
SAMPLE_INTERVAL_S = 1.0
# A write that takes this long has waited for the disk, as the spawner probably has.
_BLOCKED_WRITE_S = 1.0


class SpawnerWatch:
    """Watches the spawner of one connection. `ping` makes a request that needs no work."""

    def __init__(self, files: SpawnerFiles, ping: Callable[[], Awaitable[object]]) -> None:
        self._files = files
        # It is read now, because a stall may be due to the disk.
        self._node_tag = files.stored_tag()
        self._ping = ping
        self._stall = Stall()
        # Whether the spawner has been unresponsive since the last ping was sent.
        self._was_unresponsive = False
        # 0 until a stall has made it necessary to find the process.
        self._pid = 0
        # Why the spawner is unresponsive, or "".
        self.problem = ""
        self.on_change: Callable[[], None] = lambda: None
        # Whether the data directory's disk has failed, on which a new spawner would do no better.
        self.has_disk_failed: Callable[[], bool] = lambda: False
        # The event loop's time at which a ping was last overdue.
        self.overdue_at = 0.0
        # Whether the containers are to end anyway, so that an unresponsive spawner is killed at once.
        self.is_ending = False
        self.has_killed = False

    def heard(self) -> None:
        """Notes a message from the spawner, which is then only behind with its work."""
        self._stall.silent_s = self._stall.idle_s = self._stall.excused_s = 0

    async def run(self) -> None:
        """Returns once it has killed the spawner."""
        while not self.has_killed:
            await asyncio.sleep(PING_INTERVAL_S)
            self._stall = Stall()
            self._was_unresponsive = False
            await first_of(self._ping(), self._follow_stall(self._stall))
            # After a stall only the next ping counts. By then the spawner has reported the exits that it
            # has missed.
            if not self._was_unresponsive:
                self._set_problem("")

    async def _follow_stall(self, stall: Stall) -> None:
        is_replaceable = False
        while True:
            await asyncio.sleep(SAMPLE_INTERVAL_S)
            self.overdue_at = asyncio.get_running_loop().time()
            stall.add_second(self._sample())
            if self.has_disk_failed():
                stall.excuse()
            if stall.problem:
                self._was_unresponsive = True
                self._set_problem(stall.problem)
            if stall.should_continue:
                log.warning("continuing the stopped spawner", pid=self._pid)
                self._signal(signal.SIGCONT)
            elif not (stall.should_replace or (self.is_ending and stall.problem)):
                is_replaceable = False
            elif is_replaceable:
                self._kill()
                return
            else:
                is_replaceable = await self._is_replaceable()
                if asyncio.get_running_loop().time() - self.overdue_at >= _BLOCKED_WRITE_S:
                    stall.excuse()

    def _set_problem(self, problem: str) -> None:
        if problem == self.problem:
            return
        self.problem = problem
        if problem:
            log.warning("the node cannot see its containers", why=problem, pid=self._pid)
        else:
            log.info("the spawner answers again")
        self.on_change()

    def _sample(self) -> ProcessSample:
        if not self._pid and self._node_tag is not None:
            self._pid = _find_spawner(self._node_tag)
        status = _status_of(self._pid)
        switches = (int(status.get(f"{kind}_ctxt_switches", 0)) for kind in ("voluntary", "nonvoluntary"))
        return ProcessSample(status.get("State", "")[:1], sum(switches))

    async def _is_replaceable(self) -> bool:
        """Whether the spawner's processes can be found, and its directory would take a new socket."""
        try:
            await in_daemon_thread(partial(os.utime, self._files.directory))
        except OSError:
            return False
        return self._pid != 0

    def _kill(self) -> None:
        log.error("killing the spawner and its containers", why=self.problem, pid=self._pid)
        # A process that waits for a disk outlives SIGKILL, and the next agent must not connect to it.
        self._files.socket_path.unlink(missing_ok=True)
        self._signal(signal.SIGKILL)
        self.has_killed = True

    def _signal(self, number: signal.Signals) -> None:
        assert self._node_tag is not None
        process_tags.kill(self._pid, self._node_tag, number)


def _find_spawner(node_tag: int) -> int:
    """Returns the spawner's pid, or 0. Its helpers have the same tag, but are its children."""
    parents = {pid: int(_status_of(pid).get("PPid", 0)) for pid in process_tags.spawners(node_tag)}
    return next((pid for pid, parent in parents.items() if parent not in parents), 0)


def _status_of(pid: int) -> dict[str, str]:
    """Returns the fields of /proc/PID/status, or none if there is no such process."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text(errors="replace").splitlines()
    except (FileNotFoundError, ProcessLookupError):
        return {}
    return {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
