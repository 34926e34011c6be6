"""Runs a container's probes on schedule. The state machine applies the thresholds.

Startup and readiness probes run first after initialDelaySeconds. Until they succeed once, the interval grows
from 10 ms by half each time up to periodSeconds, so that a container which is ready after 20 ms is known to
be after 25 ms. A failure counts at most once per period, as failureThreshold is meant in periods. Liveness
probes begin after their delay, or without one after a period.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable

from orchestra.aio.mailbox import MailboxClosed
from orchestra.base.log import get_logger
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.events import ProbeResult
from orchestra_agent.pod_model.lifecycle.plans import NS, Probe
from orchestra_agent.pods.probing.handlers import HandlerRunner, Outcome

log = get_logger("agent.probe")

_FIRST_WAIT_S = 0.01
_FIRST_EXEC_WAIT_S = 0.2
_GROWTH = 1.5
# Regular network probes run together at these ticks, because waking up costs more than a probe.
_TICKS_PER_S = 4
# A part of a tick: a probe that is due just after a tick stays with it.
_TICK_SLACK = 0.2
_TIMEOUT_DEFAULT_S = 1
_PERIOD_DEFAULT_S = 10


class Prober:
    """The probes of one run of a container. tell: takes the results.

    was_paused: whether a volume's copy has paused the pod since a time of the loop. No failure counts then.
    """

    def __init__(
        self,
        container: core.Container,
        run: int,
        handlers: HandlerRunner,
        tell: Callable[[ProbeResult], Awaitable[None]],
        was_paused: Callable[[float], bool] = lambda since: False,
    ) -> None:
        self._container = container
        self.run = run
        self.handlers = handlers
        self._tell = tell
        self._was_paused = was_paused
        self._tasks: dict[Probe, asyncio.Task[None]] = {}

    def start(self, started_up: bool, age_ns: int, *, only_readiness: bool = False) -> None:
        """Starts the startup probe, or all others once it has passed. See `StartProbes`."""
        for kind in Probe:
            field = f"{kind.value}Probe"
            if not self._container.HasField(field):  # type: ignore[arg-type]
                continue
            if (kind is Probe.STARTUP) is started_up or (only_readiness and kind is not Probe.READINESS):
                self._cancel(kind)
            elif kind not in self._tasks:
                probing = self._run(kind, getattr(self._container, field), age_ns / NS)
                name = f"probe/{self._container.name}/{kind.value}"
                self._tasks[kind] = asyncio.get_running_loop().create_task(probing, name=name)

    def stop(self) -> None:
        """Stops all probes, without the result of a running one."""
        for kind in list(self._tasks):
            self._cancel(kind)

    def _cancel(self, kind: Probe) -> None:
        task = self._tasks.pop(kind, None)
        if task is not None:
            task.cancel()

    async def _run(self, kind: Probe, probe: core.Probe, age_s: float) -> None:
        loop = asyncio.get_running_loop()
        period = float(probe.periodSeconds or _PERIOD_DEFAULT_S)
        timeout = float(probe.timeoutSeconds or _TIMEOUT_DEFAULT_S)
        delay = float(probe.initialDelaySeconds)
        wait = min(_FIRST_EXEC_WAIT_S if probe.handler.HasField("exec") else _FIRST_WAIT_S, period)
        if kind is Probe.LIVENESS:
            delay = delay or period
            wait = period
        if delay > age_s:
            await asyncio.sleep(delay - age_s)
        # Failures during the first period are part of starting, unless the manifest sets a delay.
        counted_at = loop.time() - (period if delay else 0.0)
        while True:
            began = loop.time()
            outcome = await self._probe(probe, timeout)
            if outcome.passed:
                wait = period
            if outcome.passed or (loop.time() - counted_at >= period * 0.9 and not self._was_paused(began)):
                counted_at = loop.time()
                result = ProbeResult(
                    self._container.name, self.run, kind, outcome.passed, outcome.message, outcome.errored
                )
                try:
                    await self._tell(result)
                except MailboxClosed:
                    return
            due = began + wait
            if wait == period and not probe.handler.HasField("exec"):
                due = math.ceil(due * _TICKS_PER_S - _TICK_SLACK) / _TICKS_PER_S
            await asyncio.sleep(max(0.0, due - loop.time()))
            wait = min(wait * _GROWTH, period)

    async def _probe(self, probe: core.Probe, timeout_s: float) -> Outcome:
        try:
            return await self.handlers.probe(probe.handler, timeout_s)
        except Exception as error:  # noqa: BLE001 - a failed probe must not end the schedule
            log.error("a probe failed because of a bug", error, container=self._container.name)
            return Outcome(False, f"{type(error).__name__}: {error}", errored=True)
