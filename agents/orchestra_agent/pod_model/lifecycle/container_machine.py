"""The state machine of a pod's containers: start, probes, exit, back-off, and stopping.

`machine` decides when a container has its turn to start or to stop.
"""

from collections.abc import Callable

from orchestra_agent.images.contract import INVALID_NAME, NEVER_PULL, PULL_ERROR
from orchestra_agent.pod_model.lifecycle.events import (
    CONFIG_ERROR,
    PULL_ABANDONED,
    Event,
    Exited,
    ImagesReady,
    Moment,
    PostStartDone,
    PreStopDone,
    ProbeResult,
    Pulling,
    Restart,
    Started,
    StartFailed,
    Timer,
    TimerFired,
)
from orchestra_agent.pod_model.lifecycle.instructions import (
    Instruction,
    Kill,
    RecordEvent,
    Report,
    RunHook,
    SetTimer,
    Signal,
    Start,
    StartProbes,
    StopProbes,
)
from orchestra_agent.pod_model.lifecycle.plans import NS, Probe
from orchestra_agent.pod_model.lifecycle.states import (
    ContainerState,
    Phase,
    PodState,
    Stage,
    Termination,
    duration,
)

# The exit code of a container whose program could not be executed, as in Kubernetes.
START_ERROR_CODE = 128
KILLED_CODE = 137
# The least time between stop signal and SIGKILL, even if hooks or other containers used up the grace period.
MIN_GRACE_NS = 2 * NS
# For each reason why an image is missing, the reason of the kubelet's event.
_PULL_EVENT_REASONS = {PULL_ERROR: "Failed", NEVER_PULL: "ErrImageNeverPull", INVALID_NAME: "InspectFailed"}


class ContainerMachine:
    """Handles the events of containers, and starts and stops them for the pod's machine.

    pod: the state of the pod that they belong to. out: takes the instructions.
    """

    def __init__(self, pod: PodState, out: list[Instruction]) -> None:
        self._pod = pod
        self._out = out

    def handle(self, c: ContainerState, event: Event, now: Moment) -> bool:
        """Handles an event of a container's current run. False: the event is late, and changes nothing."""
        key = (c.phase, event.timer if isinstance(event, TimerFired) else type(event))
        transition = _TABLE.get(key)
        if transition is not None:
            transition(self, c, event, now)
        return transition is not None

    def _record(self, c: ContainerState, type_: str, reason: str, message: str) -> None:
        self._out.append(RecordEvent(type_, reason, message, c.plan.name))

    # -- start -------------------------------------------------------------------------------------------

    def start(self, c: ContainerState, now: Moment) -> None:
        """Starts the next run."""
        c.run += 1
        c.phase = Phase.STARTING
        c.attempt_ns = now.monotonic_ns
        c.started_ns = 0
        c.ready = c.started_up = c.post_started = c.must_restart = False
        c.results.clear()
        c.image = ""
        c.image_signal = 0
        c.message = c.message if c.config_refused else ""
        target = self._pod.container(c.plan.target) if c.plan.target else None
        target_run = f"{target.plan.name}/{target.run}" if target is not None and target.runs else ""
        self._out.append(Start(c.plan.name, c.run, target_run))

    def _pulling(self, c: ContainerState, event: Pulling, now: Moment) -> None:
        c.message = event.message
        c.config_refused = False
        self._out.append(Report())

    def _images_ready(self, c: ContainerState, event: ImagesReady, now: Moment) -> None:
        c.image = event.image
        c.image_ids = event.image_ids
        c.image_signal = event.image_signal
        c.pull_backoff_ns = 0

    def _started(self, c: ContainerState, event: Started, now: Moment) -> None:
        c.phase = Phase.RUNNING
        c.started_ns = event.at_ns
        c.user = event.user
        # Probe delays and the back-off reset count from here, not from the request to start.
        c.attempt_ns = now.monotonic_ns
        c.config_refused = False
        if c.current is not None:
            c.last, c.current = c.current, None
        self._record(c, "Normal", "Started", f"Started container {c.plan.name}")
        if self._pod.stage is Stage.RESTARTING:
            self.kill(c)
        elif self._pod.stage in (Stage.STOPPING, Stage.CLOSING):
            self.stop(c, now, self._pod.stop_at_ns - now.monotonic_ns)
        else:
            self.run_post_start(c, now)
        self._out.append(Report())

    def run_post_start(self, c: ContainerState, now: Moment) -> None:
        """Runs the postStart hook, if there is one. Probes begin after it."""
        if c.plan.post_start and not c.post_started:
            self._out.append(RunHook(c.plan.name, c.run, False, 0))
        else:
            self._begin_probes(c, now)

    def _begin_probes(self, c: ContainerState, now: Moment) -> None:
        c.post_started = True
        c.started_up = Probe.STARTUP not in c.plan.probes
        self.probe(c, now)
        if c.started_up:
            self._set_started_up(c)

    @staticmethod
    def _set_started_up(c: ContainerState) -> None:
        c.ready = Probe.READINESS not in c.plan.probes and not c.plan.init_only
        c.initialized = c.initialized or c.plan.sidecar

    def probe(self, c: ContainerState, now: Moment) -> None:
        """Starts the probes that are due: the startup probe, or after it all others."""
        if c.plan.probes:
            age_ns = max(0, now.monotonic_ns - c.attempt_ns)
            self._out.append(StartProbes(c.plan.name, c.run, c.started_up, age_ns, c.stopping))

    def _post_started(self, c: ContainerState, event: PostStartDone, now: Moment) -> None:
        if c.post_started:
            # A restarted agent repeats a hook whose outcome it does not know. This is the second outcome.
            return
        if event.message:
            self._record(c, "Warning", "FailedPostStartHook", f"PostStartHook failed: {event.message}")
            self.stop(c, now, self._pod.plan.grace_ns, "FailedPostStartHook")
        elif self._pod.stage in (Stage.RUNNING, Stage.DRAINING):
            self._begin_probes(c, now)
        self._out.append(Report())

    def _start_failed(self, c: ContainerState, event: StartFailed, now: Moment) -> None:
        if event.reason == PULL_ABANDONED:
            c.pull_backoff_ns = 0
            self._try_again(c, "ContainerCreating", "", 1, now)
            return
        if event.reason in _PULL_EVENT_REASONS:
            self._pull_failed(c, event, now)
            return
        self._record(c, "Warning", "Failed", f"Error: {event.message}")
        if event.reason == CONFIG_ERROR:
            self._try_again(c, CONFIG_ERROR, event.message, self._pod.plan.backoff_initial_ns, now)
            return
        ended = Termination(START_ERROR_CODE, 0, event.reason, event.message, now.wall_ns, now.wall_ns, c.run)
        self._end(c, ended, now)

    def _pull_failed(self, c: ContainerState, event: StartFailed, now: Moment) -> None:
        plan = self._pod.plan
        self._record(c, "Warning", _PULL_EVENT_REASONS[event.reason], event.message)
        reason = "ImagePullBackOff" if c.pull_backoff_ns and event.reason == PULL_ERROR else event.reason
        c.pull_backoff_ns = min(2 * c.pull_backoff_ns or plan.backoff_initial_ns, plan.backoff_max_ns)
        self._try_again(c, reason, event.message, c.pull_backoff_ns, now)

    def _try_again(self, c: ContainerState, reason: str, message: str, wait_ns: int, now: Moment) -> None:
        """Retries whatever the restart policy, and counts no restart: nothing ran."""
        c.run -= 1
        c.reason = reason
        c.message = message
        c.config_refused = True
        if self._pod.stage in (Stage.RUNNING, Stage.DRAINING):
            self._start_later(c, now, wait_ns)
        else:
            c.phase = Phase.DONE
        self._out.append(Report())

    # -- exit --------------------------------------------------------------------------------------------

    def _exited(self, c: ContainerState, event: Exited, now: Moment) -> None:
        reason = event.reason or ("Error" if event.code else "Completed")
        if event.oom_killed and event.code == KILLED_CODE:
            # With another exit code the main process survived the OOM kill of a child, and exited by itself.
            reason = "OOMKilled"
        # An exit can arrive before Started does.
        c.user = event.user or c.user
        started_ns = c.started_ns or event.started_ns or event.at_ns
        ended = Termination(event.code, event.signal, reason, event.message, started_ns, event.at_ns, c.run)
        self._end(c, ended, now)

    def _end(self, c: ContainerState, ended: Termination, now: Moment) -> None:
        must_restart = c.must_restart
        anew = c.anew
        c.config_refused = c.must_restart = c.anew = c.ready = c.started_up = False
        if c.current is not None:
            c.last = c.current
        c.current = ended
        self._out += (StopProbes(c.plan.name, c.run), Report())
        rule = c.plan.rule_for(ended.code)
        if self._pod.stage is not Stage.RUNNING:
            c.phase = Phase.DONE
        elif anew:
            self.start(c, now)
        elif rule is not None and rule.all_containers:
            self._restart_all(c, now)
        elif must_restart or c.plan.restarts_after(ended.code):
            self._back_off(c, now)
        else:
            c.phase = Phase.DONE

    def _restart_all(self, c: ContainerState, now: Moment) -> None:
        """Kills all containers without grace and hooks, as Kubernetes does. They restart after a back-off."""
        c.phase = Phase.DONE
        self._pod.again_at_ns = now.monotonic_ns + self._next_backoff(c, now)
        self._pod.stage = Stage.RESTARTING
        for other in self._pod.containers:
            if other.runs:
                self.kill(other)
            elif other.phase is Phase.BACKOFF:
                other.phase = Phase.DONE

    def _back_off(self, c: ContainerState, now: Moment) -> None:
        wait = self._next_backoff(c, now)
        if not wait:
            self.start(c, now)
            return
        title = self._pod.plan.title
        c.message = f"back-off {duration(wait)} restarting failed container={c.plan.name} pod={title}"
        # Without the duration, so that repeated events are counted as one.
        message = f"Back-off restarting failed container {c.plan.name} in pod {title}"
        self._record(c, "Warning", "BackOff", message)
        self._start_later(c, now, wait)

    def _next_backoff(self, c: ContainerState, now: Moment) -> int:
        """How long the next restart waits. The first one is immediate, then the wait doubles."""
        ran_ns = now.monotonic_ns - c.attempt_ns
        if c.backoff_ns == 0 or ran_ns >= self._pod.plan.backoff_reset_ns:
            c.backoff_ns = self._pod.plan.backoff_initial_ns
            return 0
        wait = c.backoff_ns
        c.backoff_ns = min(c.backoff_ns * 2, self._pod.plan.backoff_max_ns)
        return wait

    def _start_later(self, c: ContainerState, now: Moment, wait_ns: int) -> None:
        c.phase = Phase.BACKOFF
        c.retry_at_ns = now.monotonic_ns + wait_ns
        self._out.append(SetTimer(Timer.BACKOFF, c.plan.name, c.run, wait_ns))

    def _backoff_over(self, c: ContainerState, event: Event, now: Moment) -> None:
        if self._pod.stage is Stage.RUNNING:
            self.start(c, now)

    # -- stop --------------------------------------------------------------------------------------------

    def _restart(self, c: ContainerState, event: Restart, now: Moment) -> None:
        """Stops the container gracefully. It starts again at once, whatever its restart policy."""
        if self._pod.stage is Stage.RUNNING:
            c.anew = True
            self.stop(c, now, self._pod.plan.grace_ns, event.message)
            self._out.append(Report())

    def stop(self, c: ContainerState, now: Moment, grace_ns: int, message: str = "") -> None:
        """preStop hook, stop signal, and SIGKILL after the grace period. Without grace: SIGKILL at once."""
        self._record(c, "Normal", "Killing", message or f"Stopping container {c.plan.name}")
        keeps_readiness = grace_ns > 0 and self.keeps_readiness(c)
        if not keeps_readiness:
            self._out.append(StopProbes(c.plan.name, c.run))
            c.ready = False
        c.stop_at_ns = now.monotonic_ns + grace_ns
        if grace_ns <= 0:
            self.kill(c)
        elif c.plan.pre_stop:
            c.phase = Phase.HOOKED
            self.set_grace_timer(c, now)
            self._out.append(RunHook(c.plan.name, c.run, True, grace_ns))
        else:
            self.set_grace_timer(c, now)
            if self.may_stop(c):
                c.phase = Phase.STOPPING
                self._out.append(Signal(c.plan.name, c.run, c.stop_signal))
            else:
                c.phase = Phase.QUEUED
        if keeps_readiness:
            self.probe(c, now)

    def keeps_readiness(self, c: ContainerState) -> bool:
        """Whether a container that stops stays ready until it exits or fails its readiness probe.

        That is so in a deleted pod, as with the kubelet, so that a Service without other pods can use it.
        """
        pod = self._pod
        return pod.deleted and pod.failed is None and c.started_up and not (c.must_restart or c.anew)

    def may_stop(self, c: ContainerState) -> bool:
        """False for a sidecar of a stopping pod while containers run that started after it."""
        if not c.plan.sidecar or self._pod.stage is not Stage.STOPPING:
            return True
        after = self._pod.inits[self._pod.inits.index(c) + 1 :]
        return not any(other.live for other in (*self._pod.mains, *after))

    def signal_late(self, c: ContainerState, now: Moment) -> None:
        """Sends the stop signal after a wait, and leaves at least MIN_GRACE_NS until SIGKILL."""
        c.phase = Phase.STOPPING
        c.stop_at_ns = max(c.stop_at_ns, now.monotonic_ns + MIN_GRACE_NS)
        self.set_grace_timer(c, now)
        self._out.append(Signal(c.plan.name, c.run, c.stop_signal))

    def kill(self, c: ContainerState) -> None:
        """SIGKILL."""
        c.phase = Phase.STOPPING
        self._out.append(Kill(c.plan.name, c.run))

    def set_grace_timer(self, c: ContainerState, now: Moment) -> None:
        """Fires when the container's grace period is over."""
        left_ns = max(0, c.stop_at_ns - now.monotonic_ns)
        self._out.append(SetTimer(Timer.GRACE, c.plan.name, c.run, left_ns))

    def _pre_stop_done(self, c: ContainerState, event: PreStopDone, now: Moment) -> None:
        if event.message:
            self._record(c, "Warning", "FailedPreStopHook", f"PreStopHook failed: {event.message}")
        if self.may_stop(c):
            self.signal_late(c, now)
        else:
            c.phase = Phase.QUEUED

    def _grace_over_unsignalled(self, c: ContainerState, event: Event, now: Moment) -> None:
        self.signal_late(c, now)

    def _grace_over(self, c: ContainerState, event: Event, now: Moment) -> None:
        self.kill(c)

    # -- probes ------------------------------------------------------------------------------------------

    def _probed(self, c: ContainerState, event: ProbeResult, now: Moment) -> None:
        if c.stopping:
            if event.probe is not Probe.READINESS or not self.keeps_readiness(c):
                return
        elif self._pod.stage not in (Stage.RUNNING, Stage.DRAINING):
            return
        kind = event.probe.value.capitalize()
        if event.errored:
            message = f"{kind} probe errored and resulted in unknown state: {event.message}"
            self._record(c, "Warning", "Unhealthy", message)
            return
        probe = c.plan.probes[event.probe]
        passed_before, times = c.results.get(event.probe, (event.passed, 0))
        times = times + 1 if passed_before == event.passed else 1
        c.results[event.probe] = (event.passed, times)
        if not event.passed:
            self._record(c, "Warning", "Unhealthy", f"{kind} probe failed: {event.message}")
        elif event.message:
            self._record(c, "Warning", "ProbeWarning", f"{kind} probe warning: {event.message}")
        if times < (probe.success_threshold if event.passed else probe.failure_threshold):
            return
        if event.probe is Probe.READINESS:
            if c.ready != event.passed:
                c.ready = event.passed
                self._out.append(Report())
        elif event.passed:
            if event.probe is Probe.STARTUP and not c.started_up:
                c.started_up = True
                self.probe(c, now)
                self._set_started_up(c)
                self._out.append(Report())
        elif self._pod.stage is Stage.RUNNING:
            grace_ns = self._pod.plan.grace_ns if probe.grace_ns is None else probe.grace_ns
            c.must_restart = c.plan.policy != "Never"
            title = "Init container" if c.plan.init else "Container"
            after = ", will be restarted" if c.must_restart and not c.plan.init else ""
            self.stop(c, now, grace_ns, f"{title} {c.plan.name} failed {event.probe.value} probe{after}")
            self._out.append(Report())


_M = ContainerMachine

# (phase, event or timer) -> transition. Any other pair is a late event, which is ignored.
_TABLE: dict[tuple[Phase, object], Callable[..., None]] = {
    (Phase.STARTING, Pulling): _M._pulling,
    (Phase.STARTING, ImagesReady): _M._images_ready,
    (Phase.STARTING, Started): _M._started,
    (Phase.STARTING, StartFailed): _M._start_failed,
    # An exit can arrive before Started does.
    (Phase.STARTING, Exited): _M._exited,
    (Phase.RUNNING, Exited): _M._exited,
    (Phase.RUNNING, Restart): _M._restart,
    (Phase.RUNNING, PostStartDone): _M._post_started,
    (Phase.RUNNING, ProbeResult): _M._probed,
    (Phase.HOOKED, ProbeResult): _M._probed,
    (Phase.QUEUED, ProbeResult): _M._probed,
    (Phase.STOPPING, ProbeResult): _M._probed,
    (Phase.HOOKED, PreStopDone): _M._pre_stop_done,
    (Phase.HOOKED, Exited): _M._exited,
    (Phase.HOOKED, Timer.GRACE): _M._grace_over_unsignalled,
    (Phase.QUEUED, Exited): _M._exited,
    (Phase.QUEUED, Timer.GRACE): _M._grace_over_unsignalled,
    (Phase.STOPPING, Exited): _M._exited,
    (Phase.STOPPING, Timer.GRACE): _M._grace_over,
    (Phase.BACKOFF, Timer.BACKOFF): _M._backoff_over,
}
