"""The loop that samples the CPU and memory usage (the *load*) of the followed pods, and reports it."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from orchestra.aio.actor import Actor
from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.server.autoscaling.load_watch import LoadWatch, Samples


class LoadSampler(Protocol):
    """Reads the containers' counters of CPU time and memory."""

    # The time to wait between two calls of `sample`.
    pause_ns: int

    async def sample(self, uids: Sequence[str]) -> Samples:
        """Reads the counters of these pods' running containers. It leaves out any that it cannot read."""
        ...


class LoadReporter(Actor):
    """Handles the master's messages FollowLoads (the followed pods) and LoadQuery (a request for loads).

    It is idle while there are no pods to sample.
    """

    def __init__(self, sampler: LoadSampler, clock: Clock, send: Callable[[wire.LoadReport], None]) -> None:
        self._sampler = sampler
        self._clock = clock
        self._send = send
        self._watch = LoadWatch()
        self._may_have_pods = asyncio.Event()

    def follow(self, uids: Iterable[str]) -> None:
        """Replaces the list of followed pods."""
        self._watch.follow(self._clock.monotonic_ns(), uids)
        self._may_have_pods.set()

    def answer(self, query: wire.LoadQuery) -> None:
        """Answers a query from the existing samples."""
        self._send(self._watch.answer(self._clock.monotonic_ns(), query))

    async def run(self) -> None:
        """Samples and reports until it is cancelled."""
        while True:
            await self._may_have_pods.wait()
            if not (uids := self._watch.uids):
                # Pause the loop after this iteration. `sample` is still called with the empty list, so that
                # the sampler closes the cgroup files of the pods that are no longer followed.
                self._may_have_pods.clear()
            samples = await self._sampler.sample(uids)
            report = self._watch.step(self._clock.monotonic_ns(), samples)
            if report.pods:
                self._send(report)
            await asyncio.sleep(self._sampler.pause_ns / NS_PER_SECOND)
