"""Applies one fault, watches it, and undoes it. All functions block."""

import contextlib
import os
import signal
import time
from pathlib import Path
from typing import Final

from orchestra.pb.faults_v1_holders_pb2 import HeldFault, Order
from orchestra_agent.features.chaos import processes
from orchestra_agent.features.chaos.packets import PacketRules, remove_leftover_rules
from orchestra_agent.features.chaos.processes import EFFECT_SECONDS, NoEffect, holds_within
from orchestra_agent.features.chaos.records import RecordFile, record_paths
from orchestra_agent.features.chaos.waiter import feed_watchdog
from orchestra_agent.node.data_dir import boot_id
from orchestra_agent.runtime.launcher import clear_leftovers
from orchestra_agent.runtime.spawner.linux import process_tags

# The timers of the kernel and of the waiter expire this long after the deadline, so that a working holder
# undoes the parts of a fault in the right order.
_BACKSTOP_SECONDS: Final = 2.0
_CHECK_SECONDS: Final = 1.0


class FaultEffects:
    """`words` and `lifeline` are the holder's ends of its two pipes to the daemon."""

    def __init__(self, held: HeldFault, record: RecordFile, words: int, lifeline: int) -> None:
        self._held = held
        self._record = record
        self._words = words
        self._lifeline = lifeline
        self._role = "agent" if held.node_tag else "master"
        self._rules: PacketRules | None = None
        # Its callbacks undo the fault, the last part first.
        self._undo = contextlib.ExitStack()
        self._checked_at = 0.0
        # By the monotonic clock.
        self.deadline = 0.0

    def apply(self) -> None:
        """Returns once the effect has been observed. Call `undo` in any case. Raises: NoEffect, OSError."""
        held = self._held
        order = held.order
        if order.action == Order.FREEZE and held.node_tag:
            processes.exclude_volume_pauses(held, self._record.data_dir, self._undo)
        if order.scopes:
            self._rules = PacketRules(held)
        seconds = order.duration_ms / 1000
        self.deadline = time.monotonic() + seconds
        if self._rules is not None:
            self._undo.callback(self._rules.remove)
            self._rules.apply(seconds + _BACKSTOP_SECONDS)
        if order.action == Order.NONE:
            return
        self._undo.callback(self._revive_daemon)
        os.write(self._words, str(self.deadline + _BACKSTOP_SECONDS).encode())
        if not holds_within(EFFECT_SECONDS, self._is_daemon_down):
            hint = "it is the first process of its container" if held.pid == 1 else "see its log"
            raise NoEffect(f"the {self._role} keeps running: {hint}")
        if order.action == Order.FREEZE and held.node_tag:
            self._undo.callback(lambda: processes.thaw_pods(self._record.read() or held))
            processes.freeze_pods(held, self._record)
        elif order.action == Order.KILL_WITH_PODS:
            clear_leftovers(self._record.data_dir)
            if process_tags.leftovers(held.node_tag) or process_tags.spawners(held.node_tag):
                raise NoEffect("some processes of its pods do not die: they may be waiting for a disk")

    def _is_daemon_down(self) -> bool:
        is_kill = self._held.order.action == Order.KILL
        return (processes.is_waiter if is_kill else processes.is_frozen)(self._held.pid)

    def _revive_daemon(self) -> None:
        # This wakes a frozen daemon, and the waiter.
        os.close(self._lifeline)

        def is_back() -> bool:
            if self._is_daemon_down() and self._held.order.action != Order.KILL:
                # It has stopped only after the lifeline was closed.
                with contextlib.suppress(ProcessLookupError):
                    os.kill(self._held.pid, signal.SIGCONT)
            return not self._is_daemon_down()

        if not holds_within(EFFECT_SECONDS, is_back):
            raise OSError(f"the {self._role} does not come back")

    def why_over(self) -> str:
        """Returns why the fault has lost its effect or has to make way, or "". Call it often."""
        held = self._held
        action = held.order.action
        if action != Order.NONE:
            if processes.is_gone(held.pid):
                return f"the {self._role} has exited"
            if not self._is_daemon_down():
                return f"something else has resumed the {self._role}"
            if processes.is_asked_to_stop(held.pid):
                return f"the {self._role} is being stopped"
        if time.monotonic() < self._checked_at + _CHECK_SECONDS:
            return ""
        self._checked_at = time.monotonic()
        if action == Order.FREEZE:
            feed_watchdog(held.notify_socket, held.pid, f"frozen by the fault {held.order.id}")
        try:
            if self._rules is not None:
                self._rules.count()
        except OSError:
            return "something else has removed its nftables rules"
        return ""

    def undo(self) -> None:
        """Undoes what has been applied. Raises: OSError, after it has tried every part."""
        self._undo.close()


def undo_abandoned(held: HeldFault) -> None:
    """Undoes a fault without its holder. The daemon has come back by itself. Raises: OSError."""
    if held.daemon.boot_id == boot_id():
        try:
            processes.thaw_pods(held)
        finally:
            remove_leftover_rules(held.order)


def end_fault(path: Path) -> None:
    """Undoes the fault of a record, even if its holder still has the lock. Raises: OSError."""
    try:
        record = RecordFile(path, os.open(path, os.O_RDONLY))
    except FileNotFoundError:
        return
    with contextlib.closing(record):
        held = record.read()
    if held is not None and not held.HasField("outcome"):
        undo_abandoned(held)


def end_faults(data_dir: Path) -> None:
    """Undoes the faults of a daemon that has stopped. Its next run tells the masters. Raises: OSError."""
    for path in record_paths(data_dir):
        end_fault(path)
