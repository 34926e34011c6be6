"""The holder: the process that applies one fault, and undoes it. SIGTERM ends the fault early.

    python -P -m orchestra_agent.features.chaos.holder RECORD RECORD_FD [WORDS_FD LIFELINE_FD]

Without the two pipes to the daemon, it only undoes and reports what an earlier holder has left.
"""

import asyncio
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from orchestra.aio.rpc.native.sockets import Dialling
from orchestra.aio.waiting import first_of, in_thread, wait_until_set
from orchestra.base import log as logging
from orchestra.pb import faults_v1_holders_pb2 as pb
from orchestra_agent.features.chaos.effects import FaultEffects, undo_abandoned
from orchestra_agent.features.chaos.packets import HOLDER_MARK
from orchestra_agent.features.chaos.processes import NoEffect
from orchestra_agent.features.chaos.records import RecordFile
from orchestra_agent.features.chaos.reports import Reporter
from orchestra_agent.node.data_dir import boot_id

log = logging.get_logger("faults")

_READY_SECONDS: Final = 15.0
# The masters may have to start, and to elect a leader, before they can store the last report.
_LAST_REPORT_SECONDS: Final = 60.0
_POLL_SECONDS: Final = 0.1

Outcome = tuple[pb.Stage.ValueType, str]


class Holder:
    def __init__(self, held: pb.HeldFault, record: RecordFile) -> None:
        self._held = held
        self._record = record
        self._reporter = Reporter(held)
        self._is_terminated = False
        # False once an attempt to undo the fault has failed.
        self._is_undone = True

    async def run(self, effects: FaultEffects | None) -> None:
        """Holds the fault, or without `effects` undoes an abandoned one."""
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, self._terminate)
        if effects is None:
            await first_of(self._finish(await self._undo_abandoned()), self._reporter.run())
        else:
            await first_of(self._hold_and_finish(effects), self._reporter.run())

    def _terminate(self) -> None:
        self._is_terminated = True

    def _why_abandon(self) -> str:
        if self._is_terminated:
            return "its process was told to stop"
        if self._held.daemon.is_local:
            poller = select.poll()
            poller.register(0, select.POLLHUP)
            if poller.poll(0):
                return f"{self._held.daemon.name} has exited"
        return "" if self._record.exists() else "its record was deleted"

    async def _wait(self, event: asyncio.Event, deadline: float, why_stop: Callable[[], str]) -> str:
        """Waits for the event or the deadline and returns "", unless `why_stop` has a reason first."""
        while not event.is_set() and time.monotonic() < deadline:
            if why := why_stop():
                return why
            await wait_until_set(event, min(deadline - time.monotonic(), _POLL_SECONDS))
        return ""

    async def _hold_and_finish(self, effects: FaultEffects) -> None:
        outcome = await self._hold(effects)
        try:
            await in_thread(effects.undo)
        except OSError as error:
            # The record stays, so the daemon tries again and reports the result.
            log.error("cannot undo a fault", error, fault=self._held.order.id)
            return
        await self._finish(outcome)

    async def _hold(self, effects: FaultEffects) -> Outcome:
        reporter = self._reporter
        is_stored = reporter.report(pb.STAGE_READY)

        def why_cancel() -> str:
            return "it was undone before it began" if reporter.wants_undo.is_set() else self._why_abandon()

        why = await self._wait(is_stored, time.monotonic() + _READY_SECONDS, why_cancel)
        if not why and not is_stored.is_set():
            why = "its process reaches no master"
        if not why:
            await asyncio.sleep(self._held.order.pause_ms / 1000)
        if why := why or why_cancel():
            return pb.STAGE_FAILED, why
        try:
            await in_thread(effects.apply)
        except (NoEffect, OSError) as error:
            return pb.STAGE_FAILED, str(error)
        log.info("injected a fault", fault=self._held.order.id, seconds=self._held.order.duration_ms / 1000)
        reporter.report(pb.STAGE_ACTIVE, deadline=effects.deadline)

        why = await self._wait(
            reporter.wants_undo, effects.deadline, lambda: self._why_abandon() or effects.why_over()
        )
        return pb.STAGE_ENDED, f"it has ended early: {why}" if why else ""

    async def _undo_abandoned(self) -> Outcome:
        if self._held.HasField("outcome"):
            return self._held.outcome.stage, self._held.outcome.message
        try:
            await in_thread(undo_abandoned, self._held)
        except OSError as error:
            log.error("cannot undo a fault", error, fault=self._held.order.id)
            # The record stays as it is, so the daemon tries again.
            self._is_undone = False
            return pb.STAGE_FAILED, f"it cannot be undone completely: {error}"
        has_rebooted = self._held.daemon.boot_id != boot_id()
        return pb.STAGE_ENDED, "the machine has rebooted" if has_rebooted else "its process was killed"

    async def _finish(self, outcome: Outcome) -> None:
        """Reports the end. If no master stores that, the record stays for the daemon to try again."""
        stage, message = outcome
        order = self._held.order
        is_stored = self._reporter.report(stage, message)
        # By then the masters count the fault as ended anyway.
        is_stale = self._record.age_seconds() > order.duration_ms / 1000 + _LAST_REPORT_SECONDS
        if self._is_undone and not self._held.HasField("outcome"):
            log.info("a fault is over", fault=order.id, why=message or "as planned")
            try:
                self._record.append(pb.HeldFault(outcome=pb.HolderReport(stage=stage, message=message)))
            except OSError as error:
                log.warning("cannot note the end of a fault", fault=order.id, why=error)
        # A service that stops waits for this process, so there is time for only a few attempts then.
        await self._wait(is_stored, time.monotonic() + 1, lambda: "")
        await self._wait(is_stored, time.monotonic() + _LAST_REPORT_SECONDS, self._why_abandon)
        if self._is_undone and (is_stored.is_set() or is_stale):
            self._record.delete()


def _can_mark_sockets() -> bool:
    with socket.socket() as trial:
        try:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, HOLDER_MARK)
        except PermissionError:
            return False
    return True


def _main(path: str, *descriptors: str) -> None:
    fds = list(map(int, descriptors))
    for fd in fds:
        os.set_inheritable(fd, False)
    record = RecordFile(Path(path), fds[0])
    held = record.read()
    if held is None:
        record.delete()
        return
    # The daemon that comes back after a kill would not reap this process.
    if os.fork():
        os._exit(0)
    logging.configure(1)
    if _can_mark_sockets():
        Dialling.mark = HOLDER_MARK
    asyncio.run(Holder(held, record).run(FaultEffects(held, record, *fds[1:]) if fds[1:] else None))


if __name__ == "__main__":
    _main(*sys.argv[1:])
