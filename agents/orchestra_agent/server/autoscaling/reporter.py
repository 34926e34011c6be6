"""Samples the followed pods at a steady pace, and queues the reports about them."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.server.autoscaling.load_watch import LoadWatch, Samples


class Sampler(Protocol):
    """The source of the containers' counters."""

    # The time to wait between two calls of `sample`.
    pause_ns: int

    async def sample(self, uids: Sequence[str]) -> Samples:
        """Reads the counters of the running containers of some pods. It leaves out what it cannot read."""
        ...


class LoadReporter:
    """Carries out FollowLoads and LoadQuery. Give `run` to a supervisor; without pods it has no timer."""

    def __init__(self, sampler: Sampler, clock: Clock, send: Callable[[wire.LoadReport], None]) -> None:
        self._sampler = sampler
        self._clock = clock
        self._send = send
        self._watch = LoadWatch()
        self._followed = asyncio.Event()

    def follow(self, uids: Iterable[str]) -> None:
        """Takes the leader's whole list."""
        self._watch.follow(self._clock.monotonic_ns(), uids)
        self._followed.set()

    def answer(self, query: wire.LoadQuery) -> None:
        """Answers from the samples so far."""
        self._send(self._watch.answer(self._clock.monotonic_ns(), query))

    async def run(self) -> None:
        """Samples and reports until it is cancelled."""
        while True:
            await self._followed.wait()
            if not (uids := self._watch.uids):
                # The sample of no pods follows, with which the sampler closes its files.
                self._followed.clear()
            samples = await self._sampler.sample(uids)
            report = self._watch.step(self._clock.monotonic_ns(), samples)
            if report.pods:
                self._send(report)
            await asyncio.sleep(self._sampler.pause_ns / NS_PER_SECOND)
