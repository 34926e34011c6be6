"""The life of one pod as a pure state machine: events in, instructions out.

`pods.worker` carries the instructions out and sends their outcomes back as events. Time comes with each
event; timers are instructions. Events about a container name its run, so that a late event about an earlier
run is ignored. `container_machine` decides about single containers, this module about their order and the
whole pod.
"""

from collections.abc import Callable
from dataclasses import replace

from orchestra_agent.pod_model.lifecycle.container_machine import KILLED_CODE, ContainerMachine
from orchestra_agent.pod_model.lifecycle.events import (
    ContainersAdded,
    DeadlineChanged,
    Delete,
    Event,
    Moment,
    PodFailed,
    SandboxClosed,
    SandboxFailed,
    SandboxOpened,
    Timer,
    TimerFired,
)
from orchestra_agent.pod_model.lifecycle.instructions import (
    AwaitDrain,
    CloseSandbox,
    Finished,
    Instruction,
    OpenSandbox,
    RecordEvent,
    Report,
    RunHook,
    SetTimer,
)
from orchestra_agent.pod_model.lifecycle.plans import NS, PodPlan
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, PodState, Stage, Termination
from orchestra_agent.pod_model.lifecycle.unknown_exits import SPAWNER_LOST, UnknownExit

# How long a deleted pod waits for the master to say that no agent routes to it.
DRAIN_WAIT_NS = 3 * NS
_DEADLINE = "DeadlineExceeded"
_ENDING = (Stage.STOPPING, Stage.CLOSING, Stage.CLOSED)


class PodMachine:
    """One pod. Call `begin` or `resume` first, then `step` with each event."""

    def __init__(self, plan: PodPlan) -> None:
        self.state = PodState(plan)
        self._out: list[Instruction] = []
        self._containers = ContainerMachine(self.state, self._out)

    def begin(self, now: Moment) -> list[Instruction]:
        """The first step of a pod. Its deadline counts from `begun_ns`, if an earlier agent has set that."""
        pod = self.state
        pod.begun_ns = pod.begun_ns or now.wall_ns
        pod.begun_monotonic_ns = now.monotonic_ns - max(0, now.wall_ns - pod.begun_ns)
        self._set_deadline(now)
        self._out.append(OpenSandbox())
        return self._take()

    def resume(self, now: Moment) -> list[Instruction]:
        """The first step after the state was restored: sets timers and probes again, and repeats hooks."""
        for c in self.state.containers:
            if c.phase is Phase.RUNNING and c.post_started:
                self._containers.probe(c, now)
            elif c.phase is Phase.RUNNING:
                self._containers.run_post_start(c, now)
            elif c.phase is Phase.BACKOFF:
                left_ns = max(0, c.retry_at_ns - now.monotonic_ns)
                self._out.append(SetTimer(Timer.BACKOFF, c.plan.name, c.run, left_ns))
            elif c.stopping:
                self._containers.set_grace_timer(c, now)
                if self._containers.keeps_readiness(c):
                    self._containers.probe(c, now)
                if c.phase is Phase.HOOKED:
                    left_ns = max(0, c.stop_at_ns - now.monotonic_ns)
                    self._out.append(RunHook(c.plan.name, c.run, True, left_ns))
        if self.state.stage is Stage.OPENING:
            self._out.append(OpenSandbox())
        elif self.state.stage is Stage.DRAINING:
            self._out.append(SetTimer(Timer.DRAIN, "", 0, DRAIN_WAIT_NS))
        elif self.state.stage is Stage.CLOSING:
            self._out.append(CloseSandbox())
        self._set_deadline(now)
        self._advance(now)
        self._out.append(Report())
        return self._take()

    def lose_all(self, now_ns: int, lost: UnknownExit = SPAWNER_LOST) -> None:
        """Marks all containers as ended, because the machine or its spawner was restarted.

        A pod that may run again restarts with a new sandbox and the first init container: its stage is
        OPENING then, and `begin` has to follow. Otherwise the pod has ended, and `resume` has to follow.
        lost: the exit to record.
        """
        pod = self.state
        for c in pod.containers:
            if c.live:
                c.last = c.current or c.last
                c.current = Termination(*lost, c.started_ns or now_ns, now_ns, c.run)
            c.phase = Phase.DONE
        if any(c.run and c.plan.policy == "Never" for c in pod.inits):
            # Init containers have to run again in a new sandbox, and this one must not.
            again = []
        elif pod.stage is Stage.OPENING and not any(c.run for c in pod.containers):
            again = pod.mains
        elif pod.stage in (Stage.OPENING, Stage.RUNNING, Stage.RESTARTING):
            # A main container that had not started yet counts as killed: with restart policy Never the pod
            # fails, because what init containers prepared for it is gone with the old sandbox.
            again = [
                c
                for c in pod.mains
                if c.plan.restarts_after(KILLED_CODE if c.current is None else c.current.code)
            ]
        else:
            again = []
        pod.stage = Stage.OPENING if again else Stage.CLOSED
        for c in (*pod.inits, *again) if again else ():
            c.phase = Phase.WAITING
            c.initialized = False

    def step(self, event: Event, now: Moment) -> list[Instruction]:
        """What to do after `event`."""
        name = getattr(event, "container", "")
        if name:
            c = self.state.container(name)
            if c is not None and c.run == event.run and self._containers.handle(c, event, now):  # type: ignore[union-attr]
                self._advance(now)
        else:
            key = event.timer if isinstance(event, TimerFired) else type(event)
            if key in _TABLE:
                _TABLE[key](self, event, now)
        return self._take()

    def _take(self) -> list[Instruction]:
        """The instructions of this step, with at most one Report, at the end."""
        out: list[Instruction] = [i for i in self._out if not isinstance(i, Report)]
        if len(out) < len(self._out):
            out.append(Report())
        self._out.clear()
        return out

    # -- from the sandbox to the containers ----------------------------------------------------------

    def _opened(self, event: Event, now: Moment) -> None:
        if self.state.stage is Stage.OPENING:
            self.state.stage = Stage.RUNNING
            self.state.opening_message = ""
            self._advance(now)
            self._out.append(Report())

    def _open_failed(self, event: SandboxFailed, now: Moment) -> None:
        if self.state.stage is Stage.OPENING:
            self.state.opening_message = event.message
            reason = "FailedMount" if event.waits else "FailedCreatePodSandBox"
            self._out.append(RecordEvent("Warning", reason, event.message, ""))
            if not event.waits:
                self._out.append(SetTimer(Timer.REOPEN, "", 0, self.state.plan.backoff_initial_ns))
            self._out.append(Report())

    def _reopen(self, event: Event, now: Moment) -> None:
        if self.state.stage is Stage.OPENING:
            self._out.append(OpenSandbox())
        else:
            self._advance(now)

    def _advance(self, now: Moment) -> None:
        """Starts or stops the containers that have their turn."""
        if self.state.stage is Stage.STOPPING:
            self._stop_next(now)
        elif self.state.stage is Stage.RESTARTING:
            self._start_again(now)
        elif self.state.stage is Stage.RUNNING:
            self._start_next(now)

    def _start_next(self, now: Moment) -> None:
        """Starts ephemeral containers at once, init containers one by one, then the others."""
        pod = self.state
        start = self._containers.start
        for c in pod.ephemerals:
            if c.phase is Phase.WAITING:
                start(c, now)
        for c in pod.inits:
            if c.phase is Phase.WAITING:
                start(c, now)
            if not c.passed:
                if pod.init_failed:
                    self._stop_all(now, pod.grace_ns)
                return
        for c in pod.mains:
            if c.phase is Phase.WAITING:
                start(c, now)
        if pod.complete:
            self._stop_all(now, pod.grace_ns)

    def _added(self, event: ContainersAdded, now: Moment) -> None:
        pod = self.state
        new = tuple(plan for plan in event.plans if pod.container(plan.name) is None)
        pod.plan = replace(pod.plan, ephemerals=(*pod.plan.ephemerals, *new))
        pod.ephemerals += [ContainerState(plan) for plan in new]
        if pod.stage in _ENDING:
            for c in pod.ephemerals[-len(new) :]:
                c.phase = Phase.DONE
        self._advance(now)
        self._out.append(Report())

    # -- restart of all containers -------------------------------------------------------------------

    def _start_again(self, now: Moment) -> None:
        """Starts with the first init container, once all have ended and the back-off is over."""
        pod = self.state
        if any(c.live for c in pod.containers):
            return
        wait_ns = pod.again_at_ns - now.monotonic_ns
        if wait_ns > 0:
            self._out.append(SetTimer(Timer.REOPEN, "", 0, wait_ns))
            return
        pod.stage = Stage.RUNNING
        for c in (*pod.inits, *pod.mains):
            c.phase = Phase.WAITING
            c.initialized = False
        self._advance(now)
        self._out.append(Report())

    # -- the end of the pod --------------------------------------------------------------------------

    def _delete(self, event: Delete, now: Moment) -> None:
        pod = self.state
        shorter = event.grace_ns < pod.grace_ns or not pod.deleted
        pod.deleted = True
        pod.grace_ns = event.grace_ns if shorter else pod.grace_ns
        if pod.stage is Stage.CLOSED:
            self._out.append(Finished())
        elif pod.stage is Stage.STOPPING:
            if shorter:
                self._shorten_grace(event.grace_ns, now)
        elif pod.stage in (Stage.OPENING, Stage.RUNNING, Stage.RESTARTING):
            was_ready = any(c.ready or (event.listed and c.live) for c in pod.mains)
            pod.stage = Stage.DRAINING
            if was_ready and event.grace_ns and not event.undrained:
                self._out.append(AwaitDrain())
                self._out.append(SetTimer(Timer.DRAIN, "", 0, DRAIN_WAIT_NS + event.delay_ns))
                self._out.append(Report())
            else:
                self._drained(event, now)

    def _drained(self, event: Event, now: Moment) -> None:
        if self.state.stage is Stage.DRAINING:
            self._stop_all(now, self.state.grace_ns)
            self._out.append(Report())

    def _shorten_grace(self, grace_ns: int, now: Moment) -> None:
        """Applies a shorter grace period to a pod that is stopping."""
        pod = self.state
        pod.stop_at_ns = min(pod.stop_at_ns, now.monotonic_ns + grace_ns)
        for c in pod.containers:
            if c.stopping:
                c.stop_at_ns = min(c.stop_at_ns, pod.stop_at_ns)
                if not grace_ns:
                    c.phase = Phase.STOPPING
                self._containers.set_grace_timer(c, now)

    def _set_deadline(self, now: Moment) -> None:
        pod = self.state
        if pod.plan.deadline_ns and pod.stage not in _ENDING:
            left_ns = pod.plan.deadline_ns - (now.monotonic_ns - pod.begun_monotonic_ns)
            self._out.append(SetTimer(Timer.DEADLINE, "", 0, max(NS // 1000, left_ns)))

    def _deadline_changed(self, event: DeadlineChanged, now: Moment) -> None:
        self.state.plan = replace(self.state.plan, deadline_ns=event.deadline_ns)
        self._set_deadline(now)

    def _deadline_over(self, event: Event, now: Moment) -> None:
        message = "Pod was active on the node longer than the specified deadline"
        self._fail(PodFailed(_DEADLINE, message), now)

    def _fail(self, event: PodFailed, now: Moment) -> None:
        pod = self.state
        if pod.stage in (Stage.OPENING, Stage.RUNNING, Stage.RESTARTING):
            pod.failed = (event.reason, event.message)
            # The pod's owner has asked for its deadline.
            kind = "Normal" if event.reason == _DEADLINE else "Warning"
            self._out.append(RecordEvent(kind, event.reason, event.message, ""))
            self._stop_all(now, pod.grace_ns if event.grace_ns is None else event.grace_ns)
            self._out.append(Report())

    def _stop_all(self, now: Moment, grace_ns: int) -> None:
        pod = self.state
        pod.stage = Stage.STOPPING
        pod.stop_at_ns = now.monotonic_ns + grace_ns
        for c in pod.containers:
            if c.phase in (Phase.WAITING, Phase.BACKOFF):
                c.phase = Phase.DONE
        for c in pod.containers:
            if c.phase is Phase.RUNNING:
                self._containers.stop(c, now, grace_ns)
            elif c.stopping and pod.stop_at_ns < c.stop_at_ns:
                c.stop_at_ns = pod.stop_at_ns
                self._containers.set_grace_timer(c, now)
        self._stop_next(now)

    def _stop_next(self, now: Moment) -> None:
        """Stops sidecars from the last to the first, after the main containers. Then closes the sandbox."""
        pod = self.state
        for c in reversed(pod.inits):
            if c.phase is Phase.QUEUED and self._containers.may_stop(c):
                self._containers.signal_late(c, now)
        if not any(c.live for c in pod.containers):
            pod.stage = Stage.CLOSING
            self._out.append(CloseSandbox())

    def _closed(self, event: Event, now: Moment) -> None:
        if self.state.stage is Stage.CLOSING:
            self.state.stage = Stage.CLOSED
            self._out.append(Finished() if self.state.deleted else Report())


_M = PodMachine

# Event or timer -> transition, for events about the pod as a whole.
_TABLE: dict[object, Callable[..., None]] = {
    SandboxOpened: _M._opened,
    SandboxFailed: _M._open_failed,
    SandboxClosed: _M._closed,
    ContainersAdded: _M._added,
    Delete: _M._delete,
    DeadlineChanged: _M._deadline_changed,
    PodFailed: _M._fail,
    Timer.DRAIN: _M._drained,
    Timer.DEADLINE: _M._deadline_over,
    Timer.REOPEN: _M._reopen,
}
