"""Probes Services from one node at a time, and moves to another before that node gets a fault."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, Self

from orchestra.aio.waiting import clean_up_within
from orchestra.base.errors import ApiError
from orchestra.client import Client
from orchestra.features.chaos.engine.probe_plans import concatenate, is_answering
from orchestra.features.chaos.engine.survey import POLL_SECONDS, TRANSIENT, now, patiently
from orchestra.features.chaos.model.probes import DURATION_MS_MAX
from orchestra.objects.probe_traffic import Traffic
from orchestra.pb.faults_v1_pb2 import Probe, ProbeTarget

_FIRST_ANSWER_SECONDS: Final = 4.0
_STOP_SECONDS: Final = 2.0
# A probe runs this much longer than asked for, so that not every step needs a new one.
_SPARE_SECONDS: Final = 120.0


class Prober:
    """A context manager whose end stops the probe. Without targets it does nothing.

    Its methods raise ApiError.
    """

    def __init__(self, client: Client, targets: Sequence[ProbeTarget]) -> None:
        self._client = client
        self._targets = targets
        self._probe: Probe | None = None
        self._expires = 0.0
        # When the first probe began.
        self.started = now()
        # For each target, the results of the probes that have been stopped.
        self._earlier: Sequence[Traffic] = [Traffic(0, 0, {}, 0, ())] * len(targets)
        # For each target, everything that has been read.
        self.traffic = self._earlier

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._probe is not None:
            # A probe that is not stopped expires.
            with suppress(ApiError, TimeoutError):
                await clean_up_within(_STOP_SECONDS, self._client.faults.read_probe(self._probe, stop=True))

    @property
    def node(self) -> str:
        """The node that sends the requests, or ""."""
        return "" if self._probe is None else self._probe.node

    async def run_on(self, node: str, seconds: float) -> None:
        """Makes sure that this node sends the requests, for at least this long."""
        if self._targets and (node != self.node or now() + seconds > self._expires):
            await self._start(node, seconds)

    async def _start(self, node: str, seconds: float) -> None:
        seconds = min(seconds + _SPARE_SECONDS, DURATION_MS_MAX / 1000)
        previous = self._probe
        self._probe = await patiently(lambda: self._client.faults.start_probe(node, self._targets, seconds))
        self._expires = now() + seconds
        if previous is None:
            self.started = now()
        else:
            await patiently(lambda: self._read(previous, stop=True))
            self._earlier = self.traffic

    async def _read(self, probe: Probe, *, stop: bool = False) -> None:
        results = await self._client.faults.read_probe(probe, stop=stop)
        self.traffic = [concatenate(*pair) for pair in zip(self._earlier, results, strict=True)]

    async def poll(self) -> bool:
        """Updates `traffic`. Returns False if the results cannot be read at the moment."""
        try:
            if self._probe is not None:
                await self._read(self._probe)
                if now() > self._expires - _SPARE_SECONDS / 2:
                    await self._start(self.node, _SPARE_SECONDS)
        except TRANSIENT:
            return False
        return True

    async def wait_for_first_answers(self) -> None:
        """Waits until every Service has answered, or for a few seconds."""
        deadline = now() + _FIRST_ANSWER_SECONDS
        while now() < deadline and not all(map(is_answering, self.traffic)):
            await asyncio.sleep(POLL_SECONDS)
            await self.poll()

    async def stop(self) -> None:
        """Stops the probe, and reads its final results."""
        probe = self._probe
        if probe is not None:
            await patiently(lambda: self._read(probe, stop=True))
            self._probe = None
