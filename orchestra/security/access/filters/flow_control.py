"""Enforces Kubernetes' API Priority and Fairness: runs each request within the limits of its priority level.

The decisions are made by `Seats` and `Pacing` in `security/auth/flows`, and this module adds the futures and
timers. A request first needs a seat, which is the permission to be in progress.

Unlike in Kubernetes, the request is then also "paced", because all requests share one event loop. A "step" is
the code that its coroutine runs from one suspension to the next. Each step may be delayed, so that the
request's flow (usually one user's requests) takes only a fair share of the event loop's time.

Each step runs in one of two "lanes", which are rate limiters: the longer a step has run, the longer the next
step in the same lane must wait. All flows share the main lane. Flows that have recently used little time may
also use the second lane, and so overtake the steps that wait for the main one.
"""

import asyncio
import math
import time
import types
from collections.abc import Callable, Coroutine, Generator, Mapping
from typing import Any, Final, TypeVar

from orchestra.aio.long_work import CURRENT_FLOW_ACCOUNT, FlowAccount
from orchestra.aio.prometheus import Metrics
from orchestra.base.excused_waits import excused_wait
from orchestra.informers import Informer
from orchestra.objects.kinds import FLOW_SCHEMA, PRIORITY_LEVEL_CONFIGURATION, ApiObject, ObjectT
from orchestra.objects.policies.flow_defaults import (
    DEFAULT_FLOW_SCHEMAS,
    DEFAULT_PRIORITY_LEVELS,
    EXEMPT,
    MANDATORY,
)
from orchestra.security.auth.flows.fair_queuing import (
    IDLE_SECONDS,
    WAIT_SECONDS_MAX,
    Flow,
    Pacing,
    Seats,
    Ticket,
    reject_request,
)
from orchestra.security.auth.flows.flow_schemas import FlowClass, FlowClassifier
from orchestra.security.auth.model import Attributes, User

T = TypeVar("T")

# The loop's timers count milliseconds. A step that is due sooner is resumed at once.
_TIMER_RESOLUTION_SECONDS: Final = 0.001


class _Request(Ticket, FlowAccount):
    """A request's queuing state (`Ticket`), and methods for the code that serves it (`FlowAccount`).

    That code finds this object in CURRENT_FLOW_ACCOUNT. It calls `release_seat` before a long wait, such as
    for a webhook.
    """

    __slots__ = ("_control",)

    def __init__(self, flow: Flow, control: "FlowControl") -> None:
        Ticket.__init__(self, flow)
        self._control = control

    @property
    def caller(self) -> object:
        """A key that is equal for all requests of a flow. It lets flows take turns in the thread pool."""
        return id(self.flow)

    def release_seat(self) -> None:
        self._control.unseat(self)

    def charge(self, began: float) -> None:
        """Counts work in a thread, from the monotonic time `began` until now, as time used by the flow."""
        pacing = self._control.pacing
        pacing.charge(self.flow, pacing.main, began, time.monotonic())


class FlowControl:
    """The priority levels of one master. It uses Kubernetes' default objects until the store has some."""

    def __init__(self) -> None:
        self.pacing = Pacing()
        self._seats = Seats()
        # The informers of FlowSchemas and of PriorityLevelConfigurations, or () before `attach`.
        self._caches: tuple[Informer[Any], ...] = ()
        # None after a change of those objects. The next request rebuilds it.
        self._classifier: FlowClassifier | None = None
        # Fires when the next delayed step is due.
        self._step_timer: asyncio.TimerHandle | None = None
        # Fires periodically while requests wait for a seat. In their levels, a request that has been waiting
        # for I/O for IDLE_SECONDS then loses its seat, and continues without one.
        self._idle_timer: asyncio.TimerHandle | None = None

    def attach(self, cache_of: Callable[[Any], Informer]) -> None:
        """Uses the stored FlowSchemas and PriorityLevelConfigurations from now on."""
        self._caches = cache_of(FLOW_SCHEMA), cache_of(PRIORITY_LEVEL_CONFIGURATION)
        for cache in self._caches:
            cache.subscribe(self._invalidate_classifier)

    def _invalidate_classifier(self, old: ApiObject | None, new: ApiObject | None) -> None:
        self._classifier = None

    def _configure(self) -> FlowClassifier:
        schemas = DEFAULT_FLOW_SCHEMAS
        levels = DEFAULT_PRIORITY_LEVELS
        if self._caches and all(len(cache) > 0 for cache in self._caches):
            schemas = _with_mandatory(self._caches[0], DEFAULT_FLOW_SCHEMAS)
            levels = _with_mandatory(self._caches[1], DEFAULT_PRIORITY_LEVELS)
        self._seats.configure(levels.values())
        self._classifier = FlowClassifier(schemas.values(), levels)
        return self._classifier

    def classify(self, user: User, attributes: Attributes) -> FlowClass:
        """Returns a request's FlowSchema and level.

        Pass the result to `run` without an await in between, during which the level could be removed.
        """
        return (self._classifier or self._configure()).classify(user, attributes)

    async def run(
        self,
        flow_class: FlowClass,
        user: User,
        attributes: Attributes,
        serve: Callable[[], Coroutine[Any, Any, T]],
    ) -> T:
        """Runs `serve` once the request has a seat, and paces it. Raises: TooManyRequests.

        A watch frees its seat as soon as it begins.
        """
        now = time.monotonic()
        if flow_class.level == EXEMPT:
            # An exempt request is not paced. But a flow gets a larger share of the loop's time while it is
            # the only active one, so `Pacing` must know that this request competes with it.
            self.pacing.note_exempt(now)
            return await serve()
        flow = self._seats.get_flow(flow_class.level, flow_class.flow_of(user, attributes), now)
        request = _Request(flow, self)
        token = CURRENT_FLOW_ACCOUNT.set(request)
        flow.request_count += 1
        try:
            if not self._seats.arrive(request, now):
                with excused_wait():
                    await self._wait_for_seat(request)
            if attributes.verb == "watch":
                self.unseat(request)
            result: T = await self._paced(request, serve())
            return result
        finally:
            flow.request_count -= 1
            self.unseat(request)
            CURRENT_FLOW_ACCOUNT.reset(token)

    def unseat(self, request: Ticket) -> None:
        """Frees a request's seat, and gives it to the next waiting request."""
        self._seats.leave(request)
        if self._seats.backlog:
            self._dispatch()

    async def _wait_for_seat(self, request: Ticket) -> None:
        wakeup = request.wakeup = asyncio.get_running_loop().create_future()
        self._start_idle_timer()
        try:
            async with asyncio.timeout(WAIT_SECONDS_MAX):
                await wakeup
        except TimeoutError:
            raise reject_request(request.flow.level, "time-out") from None

    def _dispatch(self) -> None:
        for request in self._seats.dispatch(time.monotonic()):
            _wake(request)

    def _start_idle_timer(self) -> None:
        if self._idle_timer is None and self._seats.backlog:
            self._idle_timer = asyncio.get_running_loop().call_later(IDLE_SECONDS / 4, self._unseat_idle)

    def _unseat_idle(self) -> None:
        self._idle_timer = None
        self._seats.unseat_idle(time.monotonic())
        self._dispatch()
        self._start_idle_timer()

    @types.coroutine
    def _paced(self, request: Ticket, work: Coroutine[Any, Any, T]) -> Generator[Any, None, T]:
        """Awaits `work`, times each of its steps, and delays a step while no lane of `Pacing` is free.

        `work` does not see the delay: it is only resumed later. A cancellation reaches it without delay.
        """
        pacing = self.pacing
        flow = request.flow
        error: BaseException | None = None
        while True:
            began = time.monotonic()
            lane = pacing.free_lane(flow, began)
            if lane is None and error is None:
                try:
                    yield from self._wait_for_lane(request).__await__()
                except BaseException as raised:  # noqa: BLE001 - it is thrown into `work` below
                    error = raised
                began = time.monotonic()
            try:
                awaited = work.send(None) if error is None else work.throw(error)
            except StopIteration as end:
                result: T = end.value
                return result
            finally:
                error = None
                request.idle_since = time.monotonic()
                # `lane` is None if no lane was free at first. The step then counts against the main lane.
                pacing.charge(flow, lane or pacing.main, began, request.idle_since)
                if pacing.waiting:
                    self._resume_next_step()
            try:
                yield awaited
            except BaseException as raised:  # noqa: BLE001 - the next iteration throws it into `work`
                error = raised
            # If the future `awaited` has failed, its error's traceback refers to this frame. That reference
            # cycle would keep the request's data in memory until a full garbage collection.
            del awaited

    async def _wait_for_lane(self, request: Ticket) -> None:
        wakeup = request.wakeup = asyncio.get_running_loop().create_future()
        # A delayed step must not count as idle.
        request.idle_since = math.inf
        self.pacing.wait(request)
        self._resume_next_step()
        try:
            await wakeup
        finally:
            self.pacing.stop_waiting(request)

    def _resume_next_step(self) -> None:
        """Resumes the next waiting step, now or when it is due."""
        if self._step_timer is not None:
            return
        due = self.pacing.next_resume_at
        if due is None:
            return
        now = time.monotonic()
        if due - now < _TIMER_RESOLUTION_SECONDS:
            next_request = self.pacing.resume(now)
            _wake(next_request)
        else:
            self._step_timer = asyncio.get_running_loop().call_later(due - now, self._step_is_due)

    def _step_is_due(self) -> None:
        self._step_timer = None
        self._resume_next_step()

    def add_metrics(self, metrics: Metrics) -> None:
        """Adds the metrics of each priority level, under kube-apiserver's names."""
        if self._classifier is None:
            self._configure()
        for name, level in self._seats.levels.items():
            for metric, help_, value in (
                ("nominal_limit_seats", "The priority level's concurrency limit.", level.limits.nominal),
                ("current_executing_requests", "Requests that are executing.", len(level.seated)),
                ("current_inqueue_requests", "Requests that wait in a queue.", level.queued),
            ):
                metrics.gauge(f"apiserver_flowcontrol_{metric}", help_, value, priority_level=name)
            metrics.counter(
                "apiserver_flowcontrol_dispatched_requests_total", "Requests that have been dispatched.",
                level.dispatched, priority_level=name,
            )  # fmt: skip
            for reason, count in level.rejected.items():
                metrics.counter(
                    "apiserver_flowcontrol_rejected_requests_total", "Requests that have been rejected.",
                    count, priority_level=name, reason=reason,
                )  # fmt: skip


def _wake(request: Ticket) -> None:
    # The future is already done if the request was cancelled and has not left its queue yet.
    if not request.wakeup.done():
        request.wakeup.set_result(None)


def _with_mandatory(cache: Informer[ObjectT], defaults: Mapping[str, ObjectT]) -> dict[str, ObjectT]:
    """Returns the stored objects by name. `exempt` and `catch-all` get their defaults if they are missing."""
    return {name: defaults[name] for name in MANDATORY} | {each.metadata.name: each for each in cache.list()}
