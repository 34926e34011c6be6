"""Tells all masters about a holder's progress, and hears from them whether to undo the fault.

Each master gets its own calls, because the fault may have taken away the leader, or the majority.
"""

import asyncio
import time
from typing import TYPE_CHECKING, Final, cast

from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.contract import CallError, Tls
from orchestra.aio.rpc.limits import CLIENT_KEEPALIVE, REQUEST_BYTES_MAX
from orchestra.aio.rpc.native.channel import Http2Channel
from orchestra.aio.rpc.services import stub
from orchestra.aio.waiting import first_of, wait_until_set
from orchestra.base.log import get_logger
from orchestra.pb import faults_v1_holders_pb2 as pb

if TYPE_CHECKING:
    from orchestra.pb.faults_v1_holders_pb2_grpc import FaultHoldersAsyncStub

log = get_logger("faults")

_SERVICE: Final = pb.DESCRIPTOR.services_by_name["FaultHolders"]
_CALL_SECONDS: Final = 15.0
_PAUSE_SECONDS: Final = 0.1
_BACKOFF_MS: Final = (100, 1000)


class Reporter:
    """Repeats the latest report while `run` runs."""

    def __init__(self, held: pb.HeldFault) -> None:
        self._held = held
        self._report = pb.HolderReport()
        self._deadline = 0.0
        # These two belong to the latest report, and are replaced with it.
        self._is_stored = asyncio.Event()
        self._is_outdated = asyncio.Event()
        self.wants_undo = asyncio.Event()

    def report(self, stage: pb.Stage.ValueType, message: str = "", deadline: float = 0.0) -> asyncio.Event:
        """Returns the event that a master has stored this report. `deadline` is by the monotonic clock."""
        order = self._held.order
        self._report = pb.HolderReport(
            id=order.id, secret=order.secret, cluster=order.cluster, stage=stage, message=message
        )
        self._deadline = deadline
        self._is_outdated.set()
        self._is_outdated = asyncio.Event()
        self._is_stored = asyncio.Event()
        return self._is_stored

    async def run(self) -> None:
        """Call `report` first."""
        async with asyncio.TaskGroup() as tasks:
            for master in self._held.masters:
                tasks.create_task(self._keep_informed(master))

    async def _keep_informed(self, master: str) -> None:
        held = self._held
        tls = Tls(held.authorities, server_name=held.server_name) if held.authorities else None
        backoff = Backoff(*_BACKOFF_MS)
        while True:
            # Only Orchestra's own engine marks its sockets.
            channel = Http2Channel(
                master, keepalive=CLIENT_KEEPALIVE, request_bytes_max=REQUEST_BYTES_MAX, tls=tls
            )
            async with channel:
                holders = cast("FaultHoldersAsyncStub", stub(channel, _SERVICE))
                try:
                    while True:
                        await first_of(self._call(holders), self._is_outdated.wait())
                        backoff.reset()
                except CallError as error:
                    log.debug("a master does not take a fault's report", master=master, why=error)
            await wait_until_set(self._is_outdated, backoff.next_ms() / 1000)

    async def _call(self, holders: "FaultHoldersAsyncStub") -> None:
        is_stored = self._is_stored
        self._report.is_repeated = is_stored.is_set()
        self._report.remaining_ms = max(0, round((self._deadline - time.monotonic()) * 1000))
        reply = await holders.Report(self._report, timeout=_CALL_SECONDS)
        if reply.undo:
            self.wants_undo.set()
        if reply.is_stored:
            is_stored.set()
        await asyncio.sleep(_PAUSE_SECONDS)
