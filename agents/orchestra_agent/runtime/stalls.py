"""Evaluates a spawner that does not answer, by what the kernel says about its process. No I/O.

Silence alone cannot tell a hung spawner from one that works through a burst of starts on a slow machine. So
the less a spawner does, the sooner it counts as unresponsive.
"""

from dataclasses import dataclass
from typing import Final, NamedTuple

# The seconds until a spawner is unresponsive. An SD card under load can block a write for ten seconds.
STOPPED_S: Final = 3
BLOCKED_S: Final = 20
BUSY_S: Final = 60
# A program that has stopped the spawner on purpose gets this long to continue it.
CONTINUE_S: Final = 60
# A replacement restarts every container, so it comes last. This is the threshold of the kubelet's PLEG check.
REPLACE_S: Final = 180


class ProcessSample(NamedTuple):
    # The letter of proc_pid_stat(5), or "" if the process was not found.
    state: str = ""
    # A counter that grows whenever the process gets a CPU.
    context_switches: int = 0


@dataclass(slots=True)
class Stall:
    """One silence of the spawner. It counts samples and not time, so a pause of the agent adds nothing."""

    silent_s: int = 0
    # For how long the process has neither run nor waited for a CPU.
    idle_s: int = 0
    # The part of `silent_s` that a failed disk explains.
    excused_s: int = 0
    last: ProcessSample | None = None

    def excuse(self) -> None:
        """Gives the spawner its full time again before it is replaced."""
        self.excused_s = self.silent_s

    def add_second(self, sample: ProcessSample) -> None:
        is_working = sample.state == "R" or (self.last is not None and sample != self.last)
        self.silent_s += 1
        self.idle_s = 0 if is_working else self.idle_s + 1
        self.last = sample

    @property
    def problem(self) -> str:
        """Why the spawner counts as unresponsive, or "" if it may only be slow."""
        state = "" if self.last is None else self.last.state
        if state in ("T", "t") and self.idle_s >= STOPPED_S:
            return "the spawner is stopped by a signal or a debugger"
        if self.idle_s >= BLOCKED_S:
            return "the spawner is blocked, perhaps by a disk or a mount that hangs"
        return "the spawner is busy, and does not answer" if self.silent_s >= BUSY_S else ""

    @property
    def should_continue(self) -> bool:
        return self.last is not None and self.last.state == "T" and self.silent_s >= CONTINUE_S

    @property
    def should_replace(self) -> bool:
        return self.silent_s - self.excused_s >= REPLACE_S
