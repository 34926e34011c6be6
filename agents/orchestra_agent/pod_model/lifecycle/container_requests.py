"""The part of a pod's state machine that stops and pauses containers at a user's request.

A container is *held* while its requested state keeps it from starting. It then stays in the phase WAITING,
with its last exit, so the pod does not finish and keeps its sandbox and files.
"""

from orchestra.objects.pods.phases import PAUSED, STOPPED, STOPPED_REASON
from orchestra_agent.pod_model.lifecycle.container_machine import ContainerMachine
from orchestra_agent.pod_model.lifecycle.events import FreezerChanged, Moment, StatesRequested
from orchestra_agent.pod_model.lifecycle.instructions import Instruction, ReportStatus, SetFrozen, StopProbes
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, PodState


class ContainerRequests:
    """Brings one pod's containers into their requested states. It appends its instructions to `output`."""

    def __init__(self, pod: PodState, output: list[Instruction], containers: ContainerMachine) -> None:
        self._pod = pod
        self._output = output
        self._containers = containers

    def update(self, event: StatesRequested, now: Moment) -> None:
        """Records the requests. `enforce` carries them out."""
        pod = self._pod
        is_timeout_new = event.stop_timeout_ns != pod.stop_timeout_ns
        pod.stop_timeout_ns = event.stop_timeout_ns
        for container in pod.containers:
            state = event.states.get(container.plan.name, "")
            is_state_new = state != container.requested_state
            if is_state_new:
                container.requested_state = state
                container.pause_error = ""
                self._output.append(ReportStatus())
            if state == STOPPED and container.is_stopping and (is_state_new or is_timeout_new):
                self._shorten_grace(container, now)

    def _shorten_grace(self, container: ContainerState, now: Moment) -> None:
        grace_ns = self._pod.requested_grace_ns
        container.grace_ends_ns = min(container.grace_ends_ns, now.monotonic_ns + grace_ns)
        if grace_ns:
            self._containers.stops.set_grace_timer(container, now)
        else:
            self._containers.stops.kill(container)

    def enforce(self, now: Moment) -> None:
        """Stops, freezes and thaws the containers of a running pod."""
        for container in self._pod.containers:
            if container.is_held and container.phase is Phase.BACKOFF:
                container.phase = Phase.WAITING
                container.start_blocked = False
                self._output.append(ReportStatus())
            elif container.phase is not Phase.RUNNING:
                continue
            elif container.requested_state == STOPPED:
                container.stop_reason = STOPPED_REASON
                self._containers.stops.stop(container, now, self._pod.requested_grace_ns)
                self._output.append(ReportStatus())
            elif container.wants_freeze != (
                container.requested_state == PAUSED and not container.pause_error
            ):
                container.wants_freeze = not container.wants_freeze
                if container.wants_freeze:
                    self._output.append(StopProbes(container.plan.name, container.run))
                self._output.append(SetFrozen(container.plan.name, container.run, container.wants_freeze))

    def resume(self) -> None:
        """Repeats the changes of the freezer that the previous agent may not have made."""
        for container in self._pod.containers:
            if container.wants_freeze != container.is_frozen:
                self._output.append(SetFrozen(container.plan.name, container.run, container.wants_freeze))

    def freezer_changed(self, container: ContainerState, event: FreezerChanged, now: Moment) -> None:
        if not container.is_running:
            return
        container.is_frozen = event.is_frozen
        if event.error:
            container.pause_error = event.error
            container.wants_freeze = False
        if event.is_frozen:
            container.ready = False
        elif container.phase is Phase.RUNNING and not container.wants_freeze:
            # Pausing has cancelled the probes, and a postStart hook that had not finished.
            self._containers.run_post_start(container, now)
        self._output.append(ReportStatus())
