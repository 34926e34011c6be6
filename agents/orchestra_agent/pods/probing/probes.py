"""Runs a container's probes on their schedule, and sends the results to the pod's state machine.

The state machine applies successThreshold and failureThreshold.

Startup and readiness probes first run after initialDelaySeconds. Unlike in the kubelet, they repeat quickly
until their first success: the interval starts at 10 ms and grows by half each time, up to periodSeconds. So
the probes run at 0, 10, 25, 47.5 ms and so on. At most one failure per period is reported, so that
failureThreshold keeps its meaning. A liveness probe first runs after its initial delay or, if it has none,
after one period.

A Docker health check keeps Docker's timing exactly. An earlier first check could pass too soon: PostgreSQL's
image, for example, runs a temporary server before the real one.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial

from orchestra.aio.mailbox import MailboxClosed
from orchestra.aio.waiting import spawn_restarting
from orchestra.base.histogram import Histograms
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import core
from orchestra_agent.node.operations import DEFAULT_BOUNDS
from orchestra_agent.pod_model.lifecycle.events import HealthCheckResult, ProbeResult
from orchestra_agent.pod_model.lifecycle.health import HealthCheck
from orchestra_agent.pod_model.lifecycle.plans import ProbeType
from orchestra_agent.pods.probing.handlers import HandlerRunner, ProbeOutcome

log = get_logger("agent.probe")

# The first interval of a startup or readiness probe. It is longer for exec probes, which start a process.
_FIRST_INTERVAL_S = 0.01
_FIRST_EXEC_INTERVAL_S = 0.2
_INTERVAL_GROWTH = 1.5
# The time of a periodic network probe is rounded up to the next "tick", a multiple of 0.25 s on the event
# loop's clock. Many probes then share one wake-up of the process. A wake-up costs more than a probe does.
_TICKS_PER_S = 4
# A time that is at most this fraction of a tick (0.2 * 0.25 s = 50 ms) past one is rounded down instead.
_TICK_SLACK = 0.2
_TIMEOUT_DEFAULT_S = 1
_PERIOD_DEFAULT_S = 10
# This much of a health check's output goes into an Event and into the pod's status.
_HEALTH_OUTPUT_CHARACTERS_MAX = 1024


class ProbeCounts:
    """The outcomes of one container's probes, for /metrics/probes."""

    def __init__(self) -> None:
        # By the probe's type, such as "Liveness", and "successful", "failed" or "unknown".
        self.results: Counter[tuple[str, str]] = Counter()
        # By the type. As with the kubelet, failed probes are not timed.
        self.seconds = Histograms[str](DEFAULT_BOUNDS)

    def add(self, probe_type: ProbeType, outcome: ProbeOutcome, seconds: float) -> None:
        name = probe_type.value.capitalize()
        if outcome.passed or outcome.errored:
            self.results[name, "successful" if outcome.passed else "unknown"] += 1
            self.seconds[name].observe(seconds)
        else:
            self.results[name, "failed"] += 1


class Prober:
    """Runs the probes of one run of a container.

    send: delivers a result to the pod's state machine. It raises MailboxClosed once the state machine accepts
    no more events.
    was_paused: whether the pod's processes were paused at any moment since the given `loop.time()`, as they
    briefly are while a persistent volume is copied. A failure during a pause is not reported.
    """

    def __init__(
        self,
        container: core.Container,
        run: int,
        handlers: HandlerRunner,
        send: Callable[[ProbeResult | HealthCheckResult], Awaitable[None]],
        was_paused: Callable[[float], bool] = lambda since: False,
    ) -> None:
        self._container = container
        self.run = run
        self.handlers = handlers
        self._send = send
        self._was_paused = was_paused
        self.counts = ProbeCounts()
        self._tasks: dict[ProbeType, asyncio.Task[None]] = {}
        self._health_task: asyncio.Task[None] | None = None

    def start(self, startup_passed: bool, age_ns: int, *, only_readiness: bool = False) -> None:
        """Starts the startup probe or, if that has passed, the liveness and readiness probes.

        A running probe that is not among these is stopped. `age_ns` is the time since the container started.
        `only_readiness` is set while the container stops, and leaves out all but the readiness probe.
        """
        for probe_type in ProbeType:
            field = f"{probe_type.value}Probe"
            if not self._container.HasField(field):  # type: ignore[arg-type]
                continue
            should_run = not startup_passed if probe_type is ProbeType.STARTUP else startup_passed
            if not should_run or (only_readiness and probe_type is not ProbeType.READINESS):
                self._cancel(probe_type)
            elif probe_type not in self._tasks:
                probing = partial(
                    self._run, probe_type, getattr(self._container, field), age_ns / NS_PER_SECOND
                )
                name = f"probe/{self._container.name}/{probe_type.value}"
                self._tasks[probe_type] = spawn_restarting(probing, name)

    def start_health_check(self, check: HealthCheck, age_ns: int, *, is_starting: bool) -> None:
        """Starts a Docker health check. `is_starting` means that it has not passed or failed finally yet."""
        if self._health_task is None:
            checking = partial(self._check_health, check, age_ns, is_starting=is_starting)
            name = f"probe/{self._container.name}/health"
            self._health_task = spawn_restarting(checking, name)

    def stop_health_check(self) -> None:
        """Stops the Docker health check, if one runs."""
        if self._health_task is not None:
            self._health_task.cancel()
            self._health_task = None

    def stop(self) -> None:
        """Stops all probes. The result of a probe in progress is discarded."""
        self.stop_health_check()
        for probe_type in list(self._tasks):
            self._cancel(probe_type)

    def _cancel(self, probe_type: ProbeType) -> None:
        task = self._tasks.pop(probe_type, None)
        if task is not None:
            task.cancel()

    async def _run(self, probe_type: ProbeType, probe: core.Probe, age_s: float) -> None:
        loop = asyncio.get_running_loop()
        period_s = float(probe.periodSeconds or _PERIOD_DEFAULT_S)
        timeout_s = float(probe.timeoutSeconds or _TIMEOUT_DEFAULT_S)
        delay_s = float(probe.initialDelaySeconds)
        interval_s = min(
            _FIRST_EXEC_INTERVAL_S if probe.handler.HasField("exec") else _FIRST_INTERVAL_S, period_s
        )
        if probe_type is ProbeType.LIVENESS:
            delay_s = delay_s or period_s
            interval_s = period_s
        if delay_s > age_s:
            await asyncio.sleep(delay_s - age_s)
        # A failure is reported only if a period has passed since `last_reported_at`. After an initial delay,
        # the first failure is reported at once. Without one, the program gets one period to start.
        last_reported_at = loop.time() - (period_s if delay_s else 0.0)
        while True:
            began = loop.time()
            outcome = await self._probe(probe, timeout_s)
            if outcome.passed:
                interval_s = period_s
            # The factor 0.9 tolerates jitter, so that a probe which runs once per period is always reported.
            if outcome.passed or (
                loop.time() - last_reported_at >= period_s * 0.9 and not self._was_paused(began)
            ):
                last_reported_at = loop.time()
                self.counts.add(probe_type, outcome, loop.time() - began)
                result = ProbeResult(
                    self._container.name,
                    self.run,
                    probe_type,
                    outcome.passed,
                    outcome.message,
                    outcome.errored,
                )
                try:
                    await self._send(result)
                except MailboxClosed:
                    return
            due = began + interval_s
            if interval_s == period_s and not probe.handler.HasField("exec"):
                due = math.ceil(due * _TICKS_PER_S - _TICK_SLACK) / _TICKS_PER_S
            await asyncio.sleep(max(0.0, due - loop.time()))
            interval_s = min(interval_s * _INTERVAL_GROWTH, period_s)

    async def _check_health(self, check: HealthCheck, age_ns: int, *, is_starting: bool) -> None:
        loop = asyncio.get_running_loop()
        started_at = loop.time() - age_ns / NS_PER_SECOND
        probe = core.Probe(handler=core.ProbeHandler(exec=core.ExecAction(command=check.command)))
        delay_ns = check.delay_ns(age_ns, is_starting=is_starting)
        # A restarted agent continues the schedule, rather than wait for a whole interval.
        delay_ns -= age_ns % delay_ns
        while True:
            await asyncio.sleep(delay_ns / NS_PER_SECOND)
            began = loop.time()
            # As in Docker, a command that cannot be executed (`errored`) counts as a failure.
            outcome = await self._probe(probe, check.timeout_ns / NS_PER_SECOND)
            if outcome.passed or not self._was_paused(began):
                output = outcome.message[:_HEALTH_OUTPUT_CHARACTERS_MAX]
                began_ns = round((began - started_at) * NS_PER_SECOND)
                try:
                    await self._send(
                        HealthCheckResult(self._container.name, self.run, outcome.passed, output, began_ns)
                    )
                except MailboxClosed:
                    return
            is_starting = is_starting and not outcome.passed
            age_ns = round((loop.time() - started_at) * NS_PER_SECOND)
            delay_ns = check.delay_ns(age_ns, is_starting=is_starting)

    async def _probe(self, probe: core.Probe, timeout_s: float) -> ProbeOutcome:
        try:
            return await self.handlers.probe(probe.handler, timeout_s)
        except Exception as error:  # noqa: BLE001 - a failed probe must not end the schedule
            log.error("a probe failed because of a bug", error, container=self._container.name)
            return ProbeOutcome(False, f"{type(error).__name__}: {error}", errored=True)
