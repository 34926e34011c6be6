"""Lease expiry and history compaction, which only the leader proposes."""

import asyncio
import random
from collections.abc import Callable

from orchestra.base.clock import Clock
from orchestra.base.log import get_logger
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.lessor import Lessor
from orchestra.store.mvcc.commands import encode
from orchestra.store.mvcc.machine import CommandResult, Machine
from orchestra.store.mvcc.retention import Retention, plan_compaction
from orchestra.store.replication.confirmation import SHARED_NS, Confirmation
from orchestra.store.replication.requests.proposals import Proposals

log = get_logger("cluster.housekeeping")


class Housekeeping:
    """Runs for one term: from when its first entry is applied until this member stops leading.

    Its proposals are dropped when the term ends: the next leader may have renewed a lease that this one found
    expired.
    """

    def __init__(
        self,
        term: int,
        machine: Machine,
        clock: Clock,
        proposals: Proposals,
        wake: Callable[[], None],
        watch: Callable[[asyncio.Task[None]], None],
        retention: Retention,
        rng: random.Random,
    ) -> None:
        """Starts the lessor.

        `wake` makes the driver take new proposals. `watch` is given the lessor's task, to notice if that
        fails.
        """
        self.term = term
        self._machine = machine
        self._proposals = proposals
        self._wake = wake
        self._retention = retention
        self._compacting = False
        self.lessor = Lessor(machine, clock, self._propose, rng, SHARED_NS)
        self.confirmation = Confirmation(clock)
        self._task = asyncio.get_running_loop().create_task(self.lessor.run())
        watch(self._task)

    async def _propose(self, command: bytes) -> CommandResult:
        answer = self._proposals.add(command, once=True)
        self._wake()
        return await answer

    def compact(self) -> None:
        """Proposes a compaction if one is due."""
        compaction = None if self._compacting else plan_compaction(self._machine, self._retention)
        if compaction is None:
            return
        try:
            answer = self._proposals.add(encode(compaction), compaction, once=True)
        except StoreUnavailable:
            return
        self._compacting = True
        answer.add_done_callback(self._compacted)

    def _compacted(self, answer: asyncio.Future[CommandResult]) -> None:
        self._compacting = False
        if not answer.cancelled() and (error := answer.exception()) is not None:
            log.debug("a compaction failed", cause=error)

    def stop(self) -> None:
        """Cancels its task."""
        self._task.cancel()
