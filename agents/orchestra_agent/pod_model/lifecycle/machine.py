"""The lifecycle of one pod on its node, as a state machine without I/O: events in, instructions out.

The pod's worker carries out the instructions, and sends their outcomes back as events. The current time is
passed with each event, and timers are instructions. `ContainerMachine` decides about single containers. This
module decides about their order and about the whole pod.

- A pod's `Stage` is OPENING and then RUNNING, or RESTARTING after a container's `restartPolicyRules` have
  asked to restart all containers. It ends through DRAINING (only after a deletion), STOPPING, CLOSING and
  CLOSED. A pod that moves to the pod network goes through RESTARTING back to OPENING.
- Events about a container carry the number of its run, so that a late event about an earlier run is ignored.
- A sidecar is `initialized` once it runs and has passed its startup probe, if any. An init container lets the
  next container start once it `is_init_complete`: a sidecar must be initialized, and any other init
  container must have exited with code 0.
- Unlike in Kubernetes, a deleted pod is drained before it stops: it keeps running until the master confirms
  that no node routes new connections to it.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.pod_model.lifecycle.container_machine import KILLED_CODE, ContainerMachine
from orchestra_agent.pod_model.lifecycle.events import (
    ContainersAdded,
    ContainersChanged,
    DeadlineChanged,
    Event,
    FreezerChanged,
    Moment,
    PodDeleted,
    PodFailed,
    PodNetworkReady,
    SandboxClosed,
    SandboxDiscarded,
    SandboxFailed,
    SandboxOpened,
    SignalSent,
    StatesRequested,
    Timer,
    TimerFired,
)
from orchestra_agent.pod_model.lifecycle.instructions import (
    AwaitDrain,
    CloseSandbox,
    DiscardSandbox,
    Instruction,
    OpenSandbox,
    RecordEvent,
    RemovePod,
    ReportStatus,
    RunHook,
    SetTimer,
)
from orchestra_agent.pod_model.lifecycle.plans import PodPlan
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, PodState, Stage, Termination
from orchestra_agent.pod_model.lifecycle.unknown_exits import SPAWNER_LOST, UnknownExit

if TYPE_CHECKING:
    from orchestra_agent.pod_model.lifecycle.container_requests import ContainerRequests

# The longest time that a deleted pod waits for the confirmation that it is drained. The leader gives
# up after 8 s.
DRAIN_WAIT_NS = 9 * NS_PER_SECOND
_DEADLINE_EXCEEDED = "DeadlineExceeded"
_ENDING_STAGES = (Stage.STOPPING, Stage.CLOSING, Stage.CLOSED)


class PodMachine:
    """The state machine of one pod. Call `begin` or `resume` first, and then `step` with each event."""

    def __init__(self, plan: PodPlan) -> None:
        self.state = PodState(plan)
        self._output: list[Instruction] = []
        self._containers = ContainerMachine(self.state, self._output)
        # Only containers with Docker options obey requests.
        self._requests: ContainerRequests | None = None
        if any(container.plan.has_docker_options for container in self.state.containers):
            from orchestra_agent.pod_model.lifecycle import container_requests

            self._requests = container_requests.ContainerRequests(self.state, self._output, self._containers)

    def begin(self, now: Moment) -> list[Instruction]:
        """Starts the pod. If it was started before, its deadline still counts from that first start."""
        pod = self.state
        pod.start_time_ns = pod.start_time_ns or now.wall_ns
        pod.start_monotonic_ns = now.monotonic_ns - max(0, now.wall_ns - pod.start_time_ns)
        self._set_deadline(now)
        self._output.append(OpenSandbox())
        if any(container.run for container in pod.containers):
            # The pod restarts, as after a reboot. Until the master gets a new status, the pod counts as
            # ready: Services route connections to it, and the pods that depend on it start.
            self._output.append(ReportStatus())
        return self._take_instructions()

    def resume(self, now: Moment) -> list[Instruction]:
        """Continues from a saved state, as after the agent's restart. Restarts timers, probes, hooks."""
        if self._requests is not None:
            self._requests.resume()
        for container in self.state.containers:
            if container.wants_freeze or (container.is_frozen and container.phase is Phase.RUNNING):
                continue
            if container.phase is Phase.RUNNING and container.post_start_done:
                self._containers.probes.start(container, now)
            elif container.phase is Phase.RUNNING:
                self._containers.run_post_start(container, now)
            elif container.phase is Phase.BACKOFF:
                left_ns = max(0, container.retry_at_ns - now.monotonic_ns)
                self._output.append(SetTimer(Timer.BACKOFF, container.plan.name, container.run, left_ns))
            elif container.is_stopping:
                self._containers.stops.set_grace_timer(container, now)
                # The readiness probe of a deleted pod's container continues while it stops, as in Kubernetes.
                if self._containers.probes.keeps_readiness(container):
                    self._containers.probes.start(container, now)
                if container.phase is Phase.PRE_STOP:
                    left_ns = max(0, container.grace_ends_ns - now.monotonic_ns)
                    self._output.append(
                        RunHook(container.plan.name, container.run, is_pre_stop=True, grace_ns=left_ns)
                    )
        if self.state.stage is Stage.OPENING:
            self._output.append(OpenSandbox())
        elif self.state.stage is Stage.DRAINING:
            self._set_pod_timer(Timer.DRAIN, DRAIN_WAIT_NS)
        elif self.state.stage is Stage.CLOSING:
            self._output.append(CloseSandbox())
        self._set_deadline(now)
        self._advance(now)
        self._output.append(ReportStatus())
        return self._take_instructions()

    def mark_containers_lost(self, now_ns: int, unknown_exit: UnknownExit = SPAWNER_LOST) -> None:
        """Marks all containers as ended, because the node has rebooted or its container runtime has died.

        `unknown_exit` is the exit code, signal, reason and message to record for active containers. The
        default is for the death of the spawner, which kills all containers.

        If the pod may run again, it restarts with a new sandbox and its first init container: its stage is
        then OPENING, and the caller must call `begin`. Otherwise the pod has ended, and the caller must call
        `resume`.
        """
        pod = self.state
        pod.replaces_sandbox = False
        held = [each for each in pod.app_containers if each.is_held and each.phase is not Phase.DONE]
        resumed = [each for each in pod.app_containers if pod.plan.resumes and each.phase is not Phase.DONE]
        for container in pod.containers:
            if container.is_active:
                container.last_termination = container.termination or container.last_termination
                container.termination = Termination(
                    *unknown_exit,
                    started_ns=container.started_ns or now_ns,
                    finished_ns=now_ns,
                    run=container.run,
                )
                container.clear_run_state()
            container.phase = Phase.DONE
        if not resumed and any(
            container.run and container.plan.restart_policy == "Never" for container in pod.init_containers
        ):
            # Init containers have to run again in a new sandbox, but this restart policy forbids that.
            to_restart = []
        elif pod.stage is Stage.OPENING and not any(container.run for container in pod.containers):
            to_restart = pod.app_containers
        elif pod.stage in (Stage.OPENING, Stage.RUNNING, Stage.RESTARTING):
            # An app container that never ran has no exit code, so its restart policy is applied to the code
            # for SIGKILL. With the policy Never it is not started in a new sandbox.
            to_restart = [
                container
                for container in pod.app_containers
                if container in (*held, *resumed)
                or container.plan.restarts_after(
                    KILLED_CODE if container.termination is None else container.termination.code
                )
            ]
        else:
            to_restart = []
        if not to_restart:
            # ResourceClaims stay prepared across a reboot. From STOPPING, `resume` goes through the closing
            # of the sandbox, which unprepares them before the pod is reported as finished.
            must_unprepare = pod.plan.has_resource_claims and pod.stage is not Stage.CLOSED
            pod.stage = Stage.STOPPING if must_unprepare else Stage.CLOSED
            return
        pod.stage = Stage.OPENING
        for container in (*pod.init_containers, *to_restart):
            container.phase = Phase.WAITING
            container.initialized = False

    def step(self, event: Event, now: Moment) -> list[Instruction]:
        """Applies an event to the state, and returns the instructions that follow from it."""
        name = getattr(event, "container", "")
        if isinstance(event, (FreezerChanged, SignalSent)):
            self._on_request_carried_out(event, now)
        elif name:
            container = self.state.container(name)
            run = getattr(event, "run", 0)
            if (
                container is not None
                and container.run == run
                and self._containers.handle(container, event, now)
            ):
                self._advance(now)
        else:
            key = event.timer if isinstance(event, TimerFired) else type(event)
            if key in _TRANSITIONS:
                _TRANSITIONS[key](self, event, now)
        return self._take_instructions()

    def _take_instructions(self) -> list[Instruction]:
        """Removes and returns the pending instructions. Status reports are merged into one, at the end."""
        instructions: list[Instruction] = [
            each for each in self._output if not isinstance(each, ReportStatus)
        ]
        if len(instructions) < len(self._output):
            instructions.append(ReportStatus())
        self._output.clear()
        return instructions

    def _set_pod_timer(self, timer: Timer, after_ns: int) -> None:
        """Sets a timer that belongs to the whole pod, and to no container."""
        self._output.append(SetTimer(timer, container="", run=0, after_ns=after_ns))

    # -- requests of users ---------------------------------------------------------------------------

    def _on_states_requested(self, event: StatesRequested, now: Moment) -> None:
        if self._requests is not None:
            self._requests.update(event, now)
        if self.state.stage is Stage.RUNNING:
            self._advance(now)

    def _on_request_carried_out(self, event: FreezerChanged | SignalSent, now: Moment) -> None:
        container = self.state.container(event.container)
        assert container is not None
        if isinstance(event, SignalSent):
            container.sent_signal = event.request
            self._output.append(ReportStatus())
        elif container.run == event.run and self._requests is not None:
            self._requests.freezer_changed(container, event, now)

    # -- start of the pod ----------------------------------------------------------------------------

    def _on_sandbox_opened(self, event: Event, now: Moment) -> None:
        if self.state.stage is Stage.OPENING:
            self.state.stage = Stage.RUNNING
            self.state.sandbox_error = ""
            self._advance(now)
            self._output.append(ReportStatus())

    def _on_sandbox_failed(self, event: SandboxFailed, now: Moment) -> None:
        if self.state.stage is Stage.OPENING:
            self.state.sandbox_error = event.message
            reason = "FailedMount" if event.waits_for_volume else "FailedCreatePodSandBox"
            self._output.append(
                RecordEvent("Warning", event.device_reason or reason, event.message, container="")
            )
            # The worker waits for a volume or a device, and then continues `OpenSandbox` by itself.
            if not event.waits_for_volume and not event.device_reason:
                self._set_pod_timer(Timer.POD_BACKOFF, self.state.plan.backoff_initial_ns)
            self._output.append(ReportStatus())

    def _on_backoff_over(self, event: Event, now: Moment) -> None:
        """Retries a sandbox that could not be created, or continues a restart of all containers."""
        if self.state.stage is Stage.OPENING:
            self._output.append(OpenSandbox())
        else:
            self._advance(now)

    def _advance(self, now: Moment) -> None:
        """Starts or stops the containers that are next in order."""
        if self.state.stage is Stage.STOPPING:
            self._stop_next(now)
        elif self.state.stage is Stage.RESTARTING:
            self._finish_restart(now)
        elif self.state.stage is Stage.RUNNING:
            if self._requests is not None:
                self._requests.enforce(now)
            self._start_next(now)

    def _start_next(self, now: Moment) -> None:
        """Starts ephemeral containers at once, init containers one by one, and then the app containers."""
        pod = self.state
        start = self._containers.start_unless_held
        for container in pod.ephemeral_containers:
            start(container, now)
        for container in pod.init_containers:
            if not pod.is_held:
                start(container, now)
            if not container.is_init_complete:
                if pod.init_failed:
                    self._stop_all(now, pod.grace_ns)
                return
        for container in pod.app_containers:
            start(container, now)
        if pod.is_complete:
            self._stop_all(now, pod.grace_ns)

    def _on_containers_added(self, event: ContainersAdded, now: Moment) -> None:
        pod = self.state
        new = tuple(plan for plan in event.plans if pod.container(plan.name) is None)
        pod.plan = replace(pod.plan, ephemeral_containers=(*pod.plan.ephemeral_containers, *new))
        added = [ContainerState(plan) for plan in new]
        pod.ephemeral_containers += added
        if pod.stage in _ENDING_STAGES:
            for container in added:
                container.phase = Phase.DONE
        self._advance(now)
        self._output.append(ReportStatus())

    def _on_containers_changed(self, event: ContainersChanged, now: Moment) -> None:
        for container in self.state.containers:
            if container.plan.name in event.names:
                self._containers.reset_back_off(container, now)

    # -- restart of all containers -------------------------------------------------------------------

    def _finish_restart(self, now: Moment) -> None:
        """Restarts from the first init container, once all containers have exited and the back-off ends."""
        pod = self.state
        if any(container.is_active for container in pod.containers):
            return
        if pod.replaces_sandbox:
            self._output.append(DiscardSandbox())
            return
        wait_ns = pod.restart_at_ns - now.monotonic_ns
        if wait_ns > 0:
            self._set_pod_timer(Timer.POD_BACKOFF, wait_ns)
            return
        self._start_over(Stage.RUNNING)
        self._advance(now)

    def _start_over(self, stage: Stage) -> None:
        pod = self.state
        pod.stage = stage
        for container in (*pod.init_containers, *pod.app_containers):
            container.phase = Phase.WAITING
            container.initialized = False
        self._output.append(ReportStatus())

    def _on_pod_network_ready(self, event: PodNetworkReady, now: Moment) -> None:
        """Stops the containers for a start in a new sandbox, if their restart policies allow it.

        A pod that runs to completion, such as a Job's, would lose its work, and so moves only if it fails.
        """
        pod = self.state
        containers = (*pod.init_containers, *pod.app_containers)
        if pod.stage is not Stage.RUNNING or any(each.phase is Phase.DONE for each in pod.app_containers):
            return
        if any(each.run and each.plan.restart_policy == "Never" for each in containers):
            return
        is_failing = any(each.phase is Phase.BACKOFF for each in containers)
        runs_forever = all(each.plan.restart_policy == "Always" for each in pod.app_containers)
        if not is_failing and (event.only_if_failing or not runs_forever):
            return
        message = "The pod restarts in the node's pod network, with an address of its own"
        self._output.append(RecordEvent("Normal", "SandboxChanged", message, container=""))
        pod.stage = Stage.RESTARTING
        pod.replaces_sandbox = True
        for container in pod.containers:
            if container.phase is Phase.RUNNING:
                self._containers.stops.stop(container, now, pod.grace_ns)
            elif container.phase is Phase.BACKOFF:
                container.phase = Phase.DONE
        self._advance(now)
        self._output.append(ReportStatus())

    def _on_sandbox_discarded(self, event: Event, now: Moment) -> None:
        if self.state.stage is Stage.RESTARTING:
            self.state.replaces_sandbox = False
            self._start_over(Stage.OPENING)
            self._output.append(OpenSandbox())

    # -- the end of the pod --------------------------------------------------------------------------

    def _on_deleted(self, event: PodDeleted, now: Moment) -> None:
        pod = self.state
        # A repeated deletion can only shorten the grace period.
        takes_new_grace = event.grace_ns < pod.grace_ns or not pod.deleted
        pod.deleted = True
        pod.grace_ns = event.grace_ns if takes_new_grace else pod.grace_ns
        if pod.stage is Stage.CLOSED:
            self._output.append(RemovePod())
        elif pod.stage is Stage.STOPPING:
            if takes_new_grace:
                self._shorten_grace(event.grace_ns, now)
        elif pod.stage is Stage.DRAINING:
            if event.skip_drain or not event.grace_ns:
                self._on_drained(event, now)
        elif pod.stage in (Stage.OPENING, Stage.RUNNING, Stage.RESTARTING):
            # Nodes route connections by the pod's status in the API (`is_ready_in_api`). That status may
            # still say Ready after a probe has failed here, and then the pod needs draining too.
            was_ready = any(
                container.ready or (event.is_ready_in_api and container.is_active)
                for container in pod.app_containers
            )
            pod.stage = Stage.DRAINING
            if was_ready and event.grace_ns and not event.skip_drain:
                self._output.append(AwaitDrain())
                self._set_pod_timer(Timer.DRAIN, DRAIN_WAIT_NS + event.extra_drain_ns)
                self._output.append(ReportStatus())
            else:
                self._on_drained(event, now)

    def _on_drained(self, event: Event, now: Moment) -> None:
        if self.state.stage is Stage.DRAINING:
            self._stop_all(now, self.state.grace_ns)
            self._output.append(ReportStatus())

    def _shorten_grace(self, grace_ns: int, now: Moment) -> None:
        """Applies a shorter grace period to a pod that is stopping."""
        pod = self.state
        pod.grace_ends_ns = min(pod.grace_ends_ns, now.monotonic_ns + grace_ns)
        for container in pod.containers:
            if container.is_stopping:
                container.grace_ends_ns = min(container.grace_ends_ns, pod.grace_ends_ns)
                if not grace_ns:
                    # STOPPING means that the stop signal was sent. Setting it here skips that signal, so the
                    # container gets SIGKILL as soon as the timer below fires.
                    container.phase = Phase.STOPPING
                self._containers.stops.set_grace_timer(container, now)

    def _set_deadline(self, now: Moment) -> None:
        pod = self.state
        if pod.plan.deadline_ns and pod.stage not in _ENDING_STAGES:
            left_ns = pod.plan.deadline_ns - (now.monotonic_ns - pod.start_monotonic_ns)
            one_ms = NS_PER_SECOND // 1000
            self._set_pod_timer(Timer.DEADLINE, max(one_ms, left_ns))

    def _on_deadline_changed(self, event: DeadlineChanged, now: Moment) -> None:
        self.state.plan = replace(self.state.plan, deadline_ns=event.deadline_ns)
        self._set_deadline(now)

    def _on_deadline_exceeded(self, event: Event, now: Moment) -> None:
        message = "Pod was active on the node longer than the specified deadline"
        self._fail(PodFailed(_DEADLINE_EXCEEDED, message), now)

    def _fail(self, event: PodFailed, now: Moment) -> None:
        pod = self.state
        if pod.stage in (Stage.OPENING, Stage.RUNNING, Stage.RESTARTING):
            pod.failure = (event.reason, event.message)
            # An exceeded deadline is not a warning, because the manifest has asked for it.
            event_type = "Normal" if event.reason == _DEADLINE_EXCEEDED else "Warning"
            self._output.append(RecordEvent(event_type, event.reason, event.message, container=""))
            self._stop_all(now, pod.grace_ns if event.grace_ns is None else event.grace_ns)
            self._output.append(ReportStatus())

    def _stop_all(self, now: Moment, grace_ns: int) -> None:
        pod = self.state
        pod.stage = Stage.STOPPING
        pod.grace_ends_ns = now.monotonic_ns + grace_ns
        for container in pod.containers:
            if container.phase in (Phase.WAITING, Phase.BACKOFF):
                container.phase = Phase.DONE
        for container in pod.containers:
            if container.phase is Phase.RUNNING:
                self._containers.stops.stop(container, now, grace_ns)
            elif container.is_stopping and pod.grace_ends_ns < container.grace_ends_ns:
                container.grace_ends_ns = pod.grace_ends_ns
                self._containers.stops.set_grace_timer(container, now)
        self._stop_next(now)

    def _stop_next(self, now: Moment) -> None:
        """Signals sidecars in reverse order after the app containers have exited, then closes the sandbox."""
        pod = self.state
        for container in reversed(pod.init_containers):
            if container.phase is Phase.SIGNAL_QUEUED and self._containers.stops.may_stop(container):
                self._containers.stops.send_delayed_signal(container, now)
        if not any(container.is_active for container in pod.containers):
            pod.stage = Stage.CLOSING
            self._output.append(CloseSandbox())

    def _on_sandbox_closed(self, event: Event, now: Moment) -> None:
        if self.state.stage is Stage.CLOSING:
            self.state.stage = Stage.CLOSED
            self._output.append(RemovePod() if self.state.deleted else ReportStatus())


# The transition for each event class or timer that concerns the pod as a whole.
_TRANSITIONS: dict[object, Callable[..., None]] = {
    SandboxOpened: PodMachine._on_sandbox_opened,
    SandboxFailed: PodMachine._on_sandbox_failed,
    PodNetworkReady: PodMachine._on_pod_network_ready,
    SandboxDiscarded: PodMachine._on_sandbox_discarded,
    SandboxClosed: PodMachine._on_sandbox_closed,
    ContainersAdded: PodMachine._on_containers_added,
    ContainersChanged: PodMachine._on_containers_changed,
    StatesRequested: PodMachine._on_states_requested,
    PodDeleted: PodMachine._on_deleted,
    DeadlineChanged: PodMachine._on_deadline_changed,
    PodFailed: PodMachine._fail,
    Timer.DRAIN: PodMachine._on_drained,
    Timer.DEADLINE: PodMachine._on_deadline_exceeded,
    Timer.POD_BACKOFF: PodMachine._on_backoff_over,
}
