"""A watcher that moves from master to master and resumes at the next revision."""

import asyncio
import contextlib
import random
import time
from typing import Final

from orchestra.aio.rpc.contract import Call, CallError
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.store.kv.contract import WatchBatch
from orchestra.store.mvcc.model import EventType
from orchestra.testing import AsyncCluster
from scripts.chaos_scenarios import wire
from scripts.chaos_scenarios.calls import CallLog, Endpoint
from scripts.chaos_scenarios.dialling import ETCD_PORT, address_of
from tests.simulation.group.watches import Watched

PREFIX: Final = b"chaos/"
PREFIX_END: Final = b"chaos0"
# How long it watches at one master, at most 1.3 times that.
STAY_SECONDS: Final = 3.0
CREATE_SECONDS: Final = 5.0
RETRY_SECONDS: Final = 0.05


async def next_of(stream: Call) -> pb.WatchResponse | None:
    """The next answer; None when the stream has ended."""
    answer = await stream.read()
    return answer if isinstance(answer, pb.WatchResponse) else None


class Watcher:
    """Watches the workload's keys from revision 1, with previous values."""

    def __init__(
        self, name: str, cluster: AsyncCluster, rng: random.Random, at: int, call_log: CallLog
    ) -> None:
        self.watched = Watched(name, PREFIX, PREFIX_END, True, 1)
        self.resumed = 0
        self._cluster = cluster
        self._rng = rng
        self._at = at
        self._call_log = call_log
        self._more = asyncio.Event()

    async def wait_for(self, revision: int) -> None:
        """Waits until the watcher has seen everything up to a revision."""
        while self.watched.told < revision:
            self._more.clear()
            await self._more.wait()

    async def run(self) -> None:
        """Watches until cancelled. Raises: Violation."""
        while True:
            names = self._cluster.masters
            name = names[self._at % len(names)]
            self._at += 1
            endpoint = Endpoint(self.watched.name, address_of(self._cluster, name, ETCD_PORT), self._call_log)
            try:
                await self._watch(endpoint)
            except CallError as error:
                self._call_log.whys[f"watch {error.code.name}: {error.details[:80]}"] += 1
                await asyncio.sleep(RETRY_SECONDS)
            except TimeoutError:
                # Its time at this master is over, or the watch was not created in time.
                pass
            finally:
                await endpoint.close()
            self.resumed += 1

    async def _watch(self, endpoint: Endpoint) -> None:
        create = pb.WatchCreateRequest(
            key=PREFIX, range_end=PREFIX_END, start_revision=self.watched.told + 1, prev_kv=True
        )
        stream = endpoint.watches.Watch()
        asking: asyncio.Task[None] | None = None
        try:
            async with asyncio.timeout(CREATE_SECONDS):
                await stream.write(pb.WatchRequest(create_request=create))
                created = await next_of(stream)
            if created is None or not created.created or created.canceled:
                raise TimeoutError
            asking = asyncio.create_task(self._ask_for_progress(stream))
            async with asyncio.timeout(STAY_SECONDS * (0.3 + self._rng.random())):
                while True:
                    response = await next_of(stream)
                    if response is None or response.canceled:
                        return
                    self._took(response)
        finally:
            if asking is not None:
                asking.cancel()
                await asyncio.wait([asking])
            stream.cancel()

    async def _ask_for_progress(self, stream: Call) -> None:
        with contextlib.suppress(CallError):
            while True:
                await asyncio.sleep(0.2)
                await stream.write(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    def _took(self, response: pb.WatchResponse) -> None:
        events = [wire.event(each) for each in response.events]
        # The header's revision may be ahead of the events. Only a progress response is exact.
        revision = events[-1].kv.mod_revision if events else response.header.revision
        if not events and revision < self.watched.told:
            # This master lags behind the last one. etcd allows such a progress response.
            return
        self.watched.took(WatchBatch(revision, events))
        for event in events:
            if event.type is EventType.DELETE:
                self._call_log.gone.setdefault((event.kv.key, event.kv.mod_revision), time.monotonic())
        self._more.set()
