"""The state machine of a single container: its start, probes, exit, restart back-off and graceful stop.

Transitions change the `ContainerState` and append instructions. The table at the end of the file lists them
all. `PodMachine` decides in which order the containers of a pod start and stop.
"""

from collections.abc import Callable

from orchestra.objects.pods.phases import RESTARTED_REASON, STOPPED_REASON
from orchestra.objects.times import format_duration
from orchestra_agent.images.contract import INVALID_NAME, NEVER_PULL, PULL_ERROR
from orchestra_agent.pod_model.lifecycle.container_probes import ContainerProbes
from orchestra_agent.pod_model.lifecycle.container_stops import ContainerStops
from orchestra_agent.pod_model.lifecycle.events import (
    CONFIG_ERROR,
    PULL_ABANDONED,
    Event,
    Exited,
    HealthCheckChosen,
    HealthCheckResult,
    ImagesReady,
    Moment,
    PostStartDone,
    PreStopDone,
    ProbeResult,
    Pulling,
    RestartRequested,
    Started,
    StartFailed,
    Timer,
    TimerFired,
    UserRequestedRestart,
)
from orchestra_agent.pod_model.lifecycle.health import initial_health
from orchestra_agent.pod_model.lifecycle.instructions import (
    Instruction,
    RecordEvent,
    ReportStatus,
    RunHook,
    SetTimer,
    StartContainer,
    StopProbes,
)
from orchestra_agent.pod_model.lifecycle.plans import DOCKER_BACKOFF, BackoffPlan, ProbeType
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, PodState, Stage, Termination

# The exit code of a container whose program could not be executed, as in Kubernetes.
START_ERROR_CODE = 128
# The exit code after SIGKILL: 128 + 9.
KILLED_CODE = 137
# The delay of a retry that should begin at once.
_IMMEDIATE_RETRY_NS = 1
# The reason of the kubelet's Event, for each reason why an image is missing.
_PULL_EVENT_REASONS = {PULL_ERROR: "Failed", NEVER_PULL: "ErrImageNeverPull", INVALID_NAME: "InspectFailed"}


class ContainerMachine:
    """Handles the events of all containers of one pod, and starts and stops them for the `PodMachine`.

    Its methods append their instructions to `output`, a list that it shares with the `PodMachine`.
    """

    def __init__(self, pod: PodState, output: list[Instruction]) -> None:
        self._pod = pod
        self._output = output
        self.probes = ContainerProbes(pod, output)
        self.stops = ContainerStops(pod, output, self.probes)

    def handle(self, container: ContainerState, event: Event, now: Moment) -> bool:
        """Handles an event of the container's current run. Returns False if it was ignored as outdated."""
        key = (container.phase, event.timer if isinstance(event, TimerFired) else type(event))
        transition = _TRANSITIONS.get(key)
        if transition is not None:
            transition(self, container, event, now)
        return transition is not None

    def _record(self, container: ContainerState, event_type: str, reason: str, message: str) -> None:
        self._output.append(RecordEvent(event_type, reason, message, container.plan.name))

    # -- start -------------------------------------------------------------------------------------------

    def start(self, container: ContainerState, now: Moment) -> None:
        """Starts the container's next run."""
        container.run += 1
        container.phase = Phase.STARTING
        container.run_began_ns = now.monotonic_ns
        container.started_ns = 0
        container.ready = False
        container.startup_passed = False
        container.post_start_done = False
        container.probe_forces_restart = False
        container.probe_results.clear()
        # The run's image and that image's stop signal are set by the event ImagesReady.
        container.image = ""
        container.image_signal = 0
        # If the last start was blocked, its error stays in the status during this attempt.
        if not container.start_blocked:
            container.message = ""
        # If its target is running, an ephemeral container joins the PID namespace of the target's current
        # run, such as "web/2".
        target = self._pod.container(container.plan.target) if container.plan.target else None
        target_run = f"{target.plan.name}/{target.run}" if target is not None and target.is_running else ""
        self._output.append(StartContainer(container.plan.name, container.run, target_run))

    def start_unless_held(self, container: ContainerState, now: Moment) -> None:
        """Starts a container that is in the phase WAITING."""
        if container.phase is not Phase.WAITING or container.is_held:
            return
        self.start(container, now)
        if container.plan.has_docker_options and container.termination is not None:
            # As after a requested restart, the status must be `waiting`, and the back-off begins again.
            container.message = "starting"
            container.backoff_ns = container.used_restarts = 0

    def _on_pulling(self, container: ContainerState, event: Pulling, now: Moment) -> None:
        container.message = event.message
        container.start_blocked = False
        self._output.append(ReportStatus())

    def _on_images_ready(self, container: ContainerState, event: ImagesReady, now: Moment) -> None:
        container.image = event.image
        container.image_ids = event.image_ids
        container.image_signal = event.image_signal
        container.pull_backoff_ns = 0

    def _on_health_check_chosen(
        self, container: ContainerState, event: HealthCheckChosen, now: Moment
    ) -> None:
        container.health = initial_health(event.check)

    def _on_started(self, container: ContainerState, event: Started, now: Moment) -> None:
        container.phase = Phase.RUNNING
        container.started_ns = event.at_ns
        container.user = event.user
        # Probe delays, and the run time that resets the back-off, are measured from the actual start.
        container.run_began_ns = now.monotonic_ns
        container.start_blocked = False
        # The previous run's exit moves from the status's `state` to its `lastState`.
        if container.termination is not None:
            container.last_termination, container.termination = container.termination, None
        self._record(container, "Normal", "Started", "Container started")
        if self._pod.stage is Stage.RESTARTING:
            self.stops.kill(container)
        elif self._pod.stage in (Stage.STOPPING, Stage.CLOSING):
            self.stops.stop(container, now, self._pod.grace_ends_ns - now.monotonic_ns)
        else:
            self.run_post_start(container, now)
        self._output.append(ReportStatus())

    def run_post_start(self, container: ContainerState, now: Moment) -> None:
        """Runs the postStart hook if there is one that has not finished. Otherwise starts the probes."""
        if container.plan.post_start and not container.post_start_done:
            self._output.append(RunHook(container.plan.name, container.run, is_pre_stop=False, grace_ns=0))
        else:
            self._finish_post_start(container, now)

    def _finish_post_start(self, container: ContainerState, now: Moment) -> None:
        container.post_start_done = True
        container.startup_passed = ProbeType.STARTUP not in container.plan.probes
        self.probes.start(container, now)
        if container.startup_passed:
            self.probes.set_initial_readiness(container)

    def _on_post_start_done(self, container: ContainerState, event: PostStartDone, now: Moment) -> None:
        if container.post_start_done:
            # Two results can arrive, because a restarted agent runs an unfinished hook again.
            return
        if event.message:
            self._record(
                container, "Warning", "FailedPostStartHook", f"PostStartHook failed: {event.message}"
            )
            self.stops.stop(container, now, self._pod.plan.grace_ns, message="FailedPostStartHook")
        elif self._pod.stage in (Stage.RUNNING, Stage.DRAINING):
            self._finish_post_start(container, now)
        self._output.append(ReportStatus())

    def _on_start_failed(self, container: ContainerState, event: StartFailed, now: Moment) -> None:
        if event.reason == PULL_ABANDONED:
            container.pull_backoff_ns = 0
            # The pull was given up because the container's image has changed or the pod is ending, so there
            # is no reason to back off.
            self._retry_blocked_start(
                container, reason="ContainerCreating", message="", wait_ns=_IMMEDIATE_RETRY_NS, now=now
            )
            return
        if event.reason in _PULL_EVENT_REASONS:
            self._pull_failed(container, event, now)
            return
        self._record(container, "Warning", "Failed", f"Error: {event.message}")
        if event.reason == CONFIG_ERROR:
            self._retry_blocked_start(
                container, CONFIG_ERROR, event.message, self._pod.plan.backoff_initial_ns, now
            )
            return
        termination = Termination(
            START_ERROR_CODE,
            signal=0,
            reason=event.reason,
            message=event.message,
            started_ns=now.wall_ns,
            finished_ns=now.wall_ns,
            run=container.run,
        )
        self._end_run(container, termination, now)

    def _pull_failed(self, container: ContainerState, event: StartFailed, now: Moment) -> None:
        pod_plan = self._pod.plan
        self._record(container, "Warning", _PULL_EVENT_REASONS[event.reason], event.message)
        reason = (
            "ImagePullBackOff" if container.pull_backoff_ns and event.reason == PULL_ERROR else event.reason
        )
        container.pull_backoff_ns = min(
            2 * container.pull_backoff_ns or pod_plan.backoff_initial_ns, pod_plan.backoff_max_ns
        )
        self._retry_blocked_start(container, reason, event.message, container.pull_backoff_ns, now)

    def _retry_blocked_start(
        self, container: ContainerState, reason: str, message: str, wait_ns: int, now: Moment
    ) -> None:
        """Schedules another attempt of a start that was blocked by a missing image or configuration.

        Nothing has run, so the restart policy does not apply and the restart count does not increase.
        """
        # Undo the increment in `start`, so that the next attempt reuses this run's number.
        container.run -= 1
        container.reason = reason
        container.message = message
        container.start_blocked = True
        if self._pod.stage in (Stage.RUNNING, Stage.DRAINING):
            self._start_later(container, now, wait_ns)
        else:
            container.phase = Phase.DONE
        self._output.append(ReportStatus())

    # -- exit --------------------------------------------------------------------------------------------

    def _on_exited(self, container: ContainerState, event: Exited, now: Moment) -> None:
        reason = event.reason or container.stop_reason or ("Error" if event.code else "Completed")
        if event.oom_killed and event.code == KILLED_CODE:
            # With any other exit code, the main process survived the OOM kill of a child and exited by
            # itself.
            reason = "OOMKilled"
        # Exited repeats the process's uid and groups, because it can arrive before Started does.
        container.user = event.user or container.user
        started_ns = container.started_ns or event.started_ns or event.at_ns
        termination = Termination(
            event.code, event.signal, reason, event.message, started_ns, event.at_ns, container.run
        )
        self._end_run(container, termination, now)

    def _end_run(self, container: ContainerState, termination: Termination, now: Moment) -> None:
        """Records how a run has ended, and decides whether and when the container restarts."""
        # This is set when a liveness or startup probe fails and the restart policy is not Never. The
        # container then restarts whatever its exit code.
        probe_forces_restart = container.probe_forces_restart
        restart_requested = container.restart_requested
        is_restarted_by_user = container.stop_reason == RESTARTED_REASON
        is_stopped_by_user = container.stop_reason == STOPPED_REASON or container.is_held
        container.start_blocked = False
        container.clear_run_state()
        if container.termination is not None:
            container.last_termination = container.termination
        container.termination = termination
        self._output += (StopProbes(container.plan.name, container.run), ReportStatus())
        rule = container.plan.rule_for(termination.code)
        if self._pod.stage is not Stage.RUNNING:
            container.phase = Phase.DONE
        elif is_stopped_by_user:
            container.phase = Phase.WAITING
        elif restart_requested:
            self.start(container, now)
            if is_restarted_by_user:
                # With a message, the status is `waiting`. Under restartPolicy Never, the API would not let a
                # container that was reported as `terminated` run again.
                container.message = "restarting, as requested"
        elif rule is not None and rule.all_containers:
            self._restart_all(container, now)
        elif container.plan.max_restarts and container.used_restarts >= container.plan.max_restarts:
            container.phase = Phase.DONE
        elif probe_forces_restart or container.plan.restarts_after(termination.code):
            if container.plan.max_restarts:
                container.used_restarts += 1
            self._back_off(container, now)
        else:
            container.phase = Phase.DONE

    def _restart_all(self, container: ContainerState, now: Moment) -> None:
        """Carries out the restart rule RestartAllContainers.

        It kills all containers without a grace period or hooks, as Kubernetes does. The `PodMachine` starts
        them again after a back-off.
        """
        container.phase = Phase.DONE
        self._pod.restart_at_ns = now.monotonic_ns + self._next_backoff(container, now)
        self._pod.stage = Stage.RESTARTING
        for other in self._pod.containers:
            if other.is_running:
                self.stops.kill(other)
            elif other.phase is Phase.BACKOFF:
                other.phase = Phase.DONE

    def _back_off(self, container: ContainerState, now: Moment) -> None:
        wait_ns = self._next_backoff(container, now)
        if not wait_ns:
            self.start(container, now)
            return
        title = self._pod.plan.title
        delay = format_duration(wait_ns)
        container.message = f"back-off {delay} restarting failed container={container.plan.name} pod={title}"
        # The Event's message omits the duration, so that repeated Events are aggregated.
        message = f"Back-off restarting failed container {container.plan.name} in pod {title}"
        self._record(container, "Warning", "BackOff", message)
        self._start_later(container, now, wait_ns)

    def reset_back_off(self, container: ContainerState, now: Moment) -> None:
        """Begins a container's back-off again. If it is waiting after a crash, it starts at once."""
        container.backoff_ns = container.pull_backoff_ns = 0
        is_crash_looping = container.phase is Phase.BACKOFF and not container.start_blocked
        if is_crash_looping and self._pod.stage is Stage.RUNNING:
            self._back_off(container, now)
            self._output.append(ReportStatus())

    def _next_backoff(self, container: ContainerState, now: Moment) -> int:
        """Returns the delay of the next restart in nanoseconds, and advances the back-off.

        The first restart is immediate, and then the delay doubles. A long enough run resets it.
        """
        ran_ns = now.monotonic_ns - container.run_began_ns
        plan = self._pod.plan
        if container.plan.has_docker_options:
            backoff = DOCKER_BACKOFF
        else:
            backoff = BackoffPlan(plan.backoff_initial_ns, plan.backoff_max_ns, plan.backoff_reset_ns)
        if container.backoff_ns == 0 or ran_ns >= backoff.reset_ns:
            container.backoff_ns = backoff.initial_ns
            return 0
        wait_ns = container.backoff_ns
        container.backoff_ns = min(container.backoff_ns * 2, backoff.max_ns)
        return wait_ns

    def _start_later(self, container: ContainerState, now: Moment, wait_ns: int) -> None:
        container.phase = Phase.BACKOFF
        container.retry_at_ns = now.monotonic_ns + wait_ns
        self._output.append(SetTimer(Timer.BACKOFF, container.plan.name, container.run, wait_ns))

    def _on_backoff_over(self, container: ContainerState, event: Event, now: Moment) -> None:
        if self._pod.stage is Stage.RUNNING:
            self.start(container, now)

    # -- stop --------------------------------------------------------------------------------------------

    def _on_restart_requested(self, container: ContainerState, event: RestartRequested, now: Moment) -> None:
        """Restarts the container to apply a change, such as a new image.

        It stops gracefully, and then starts again at once, regardless of its restart policy.
        """
        if self._pod.stage is Stage.RUNNING:
            container.restart_requested = True
            self.stops.stop(container, now, self._pod.plan.grace_ns, event.message)
            self._output.append(ReportStatus())

    def _on_user_requested_restart(self, container: ContainerState, event: Event, now: Moment) -> None:
        """Restarts a running container, or starts one that has exited. Its back-off begins again."""
        if self._pod.stage is not Stage.RUNNING:
            return
        container.backoff_ns = 0
        container.used_restarts = 0
        if container.is_running:
            container.stop_reason = RESTARTED_REASON
        if container.phase is Phase.RUNNING:
            container.restart_requested = True
            message = f"Restarting container {container.plan.name}, as requested"
            self.stops.stop(container, now, self._pod.requested_grace_ns, message)
            self._output.append(ReportStatus())
        elif container.is_stopping:
            container.restart_requested = True
        elif container.phase is Phase.BACKOFF or container.plan.restart_policy != "Never":
            self.start(container, now)
            self._output.append(ReportStatus())

    def _on_pre_stop_done(self, container: ContainerState, event: PreStopDone, now: Moment) -> None:
        self.stops.finish_pre_stop(container, event, now)

    def _on_grace_over_before_signal(self, container: ContainerState, event: Event, now: Moment) -> None:
        self.stops.send_delayed_signal(container, now)

    def _on_grace_over(self, container: ContainerState, event: Event, now: Moment) -> None:
        self.stops.kill(container)

    # -- probes ------------------------------------------------------------------------------------------

    def _on_health_check_result(
        self, container: ContainerState, event: HealthCheckResult, now: Moment
    ) -> None:
        self.probes.count_health_check_result(container, event)

    def _on_probe_result(self, container: ContainerState, event: ProbeResult, now: Moment) -> None:
        must_stop = self.probes.count_probe_result(container, event, now)
        if must_stop:
            self.stops.stop_after_failed_probe(container, event.probe, now)


# The transition for each pair of a container's phase and an event class or a timer. An event whose pair is
# missing is outdated, and is ignored.
_TRANSITIONS: dict[tuple[Phase, object], Callable[..., None]] = {
    (Phase.STARTING, Pulling): ContainerMachine._on_pulling,
    (Phase.STARTING, ImagesReady): ContainerMachine._on_images_ready,
    (Phase.STARTING, HealthCheckChosen): ContainerMachine._on_health_check_chosen,
    (Phase.STARTING, Started): ContainerMachine._on_started,
    (Phase.STARTING, StartFailed): ContainerMachine._on_start_failed,
    # An exit can arrive before Started does.
    (Phase.STARTING, Exited): ContainerMachine._on_exited,
    (Phase.RUNNING, Exited): ContainerMachine._on_exited,
    (Phase.RUNNING, RestartRequested): ContainerMachine._on_restart_requested,
    (Phase.RUNNING, PostStartDone): ContainerMachine._on_post_start_done,
    (Phase.RUNNING, HealthCheckResult): ContainerMachine._on_health_check_result,
    (Phase.RUNNING, ProbeResult): ContainerMachine._on_probe_result,
    (Phase.PRE_STOP, ProbeResult): ContainerMachine._on_probe_result,
    (Phase.SIGNAL_QUEUED, ProbeResult): ContainerMachine._on_probe_result,
    (Phase.STOPPING, ProbeResult): ContainerMachine._on_probe_result,
    (Phase.PRE_STOP, PreStopDone): ContainerMachine._on_pre_stop_done,
    (Phase.PRE_STOP, Exited): ContainerMachine._on_exited,
    (Phase.PRE_STOP, Timer.GRACE): ContainerMachine._on_grace_over_before_signal,
    (Phase.SIGNAL_QUEUED, Exited): ContainerMachine._on_exited,
    (Phase.SIGNAL_QUEUED, Timer.GRACE): ContainerMachine._on_grace_over_before_signal,
    (Phase.STOPPING, Exited): ContainerMachine._on_exited,
    (Phase.STOPPING, Timer.GRACE): ContainerMachine._on_grace_over,
    (Phase.BACKOFF, Timer.BACKOFF): ContainerMachine._on_backoff_over,
    # A container that has yet to start needs no restart.
    **{
        (phase, UserRequestedRestart): ContainerMachine._on_user_requested_restart
        for phase in Phase
        if phase not in (Phase.WAITING, Phase.STARTING)
    },
}
