"""The part of a container's state machine that stops it: the preStop hook, the stop signal, and SIGKILL.

A graceful stop passes through the phases PRE_STOP, SIGNAL_QUEUED and STOPPING.
"""

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.pod_model.lifecycle.container_probes import ContainerProbes
from orchestra_agent.pod_model.lifecycle.events import Moment, PreStopDone, Timer
from orchestra_agent.pod_model.lifecycle.instructions import (
    Instruction,
    KillContainer,
    RecordEvent,
    ReportStatus,
    RunHook,
    SetFrozen,
    SetTimer,
    SignalContainer,
    StopProbes,
)
from orchestra_agent.pod_model.lifecycle.plans import ProbeType
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, PodState, Stage

# The minimum time between the stop signal and SIGKILL, even if hooks or other containers have used up the
# grace period.
MIN_GRACE_NS = 2 * NS_PER_SECOND


class ContainerStops:
    """Stops the containers of one pod. Its methods append their instructions to `output`."""

    def __init__(self, pod: PodState, output: list[Instruction], probes: ContainerProbes) -> None:
        self._pod = pod
        self._output = output
        self._probes = probes

    def _record(self, container: ContainerState, event_type: str, reason: str, message: str) -> None:
        self._output.append(RecordEvent(event_type, reason, message, container.plan.name))

    def stop(self, container: ContainerState, now: Moment, grace_ns: int, message: str = "") -> None:
        """Begins a graceful stop: the preStop hook, the stop signal, and SIGKILL after the grace period.

        Without a grace period it sends SIGKILL at once. `message` replaces the default text of the Event.
        """
        self._record(container, "Normal", "Killing", message or f"Stopping container {container.plan.name}")
        if container.wants_freeze:
            container.wants_freeze = False
            self._output.append(SetFrozen(container.plan.name, container.run, is_frozen=False))
        keeps_readiness = grace_ns > 0 and self._probes.keeps_readiness(container)
        if not keeps_readiness:
            self._output.append(StopProbes(container.plan.name, container.run))
            container.ready = False
        container.grace_ends_ns = now.monotonic_ns + grace_ns
        if grace_ns <= 0:
            self.kill(container)
        elif container.plan.pre_stop:
            container.phase = Phase.PRE_STOP
            self.set_grace_timer(container, now)
            self._output.append(
                RunHook(container.plan.name, container.run, is_pre_stop=True, grace_ns=grace_ns)
            )
        else:
            self.set_grace_timer(container, now)
            if self.may_stop(container):
                container.phase = Phase.STOPPING
                self._output.append(
                    SignalContainer(container.plan.name, container.run, container.stop_signal)
                )
            else:
                container.phase = Phase.SIGNAL_QUEUED
        if keeps_readiness:
            self._probes.start(container, now)

    def may_stop(self, container: ContainerState) -> bool:
        """Whether the container may get its stop signal now.

        A sidecar of a stopping pod has to wait until all containers that started after it have exited.
        """
        if not container.plan.is_sidecar or self._pod.stage is not Stage.STOPPING:
            return True
        later_init_containers = self._pod.init_containers[self._pod.init_containers.index(container) + 1 :]
        return not any(other.is_active for other in (*self._pod.app_containers, *later_init_containers))

    def send_delayed_signal(self, container: ContainerState, now: Moment) -> None:
        """Sends a stop signal that had to wait for a preStop hook or for other containers.

        The container gets at least MIN_GRACE_NS before SIGKILL.
        """
        container.phase = Phase.STOPPING
        container.grace_ends_ns = max(container.grace_ends_ns, now.monotonic_ns + MIN_GRACE_NS)
        self.set_grace_timer(container, now)
        self._output.append(SignalContainer(container.plan.name, container.run, container.stop_signal))

    def kill(self, container: ContainerState) -> None:
        """Sends SIGKILL to all of the container's processes."""
        container.phase = Phase.STOPPING
        self._output.append(KillContainer(container.plan.name, container.run))

    def set_grace_timer(self, container: ContainerState, now: Moment) -> None:
        """Sets the timer that fires when the container's grace period ends."""
        left_ns = max(0, container.grace_ends_ns - now.monotonic_ns)
        self._output.append(SetTimer(Timer.GRACE, container.plan.name, container.run, left_ns))

    def finish_pre_stop(self, container: ContainerState, event: PreStopDone, now: Moment) -> None:
        """Continues a graceful stop after the preStop hook has ended."""
        if event.message:
            self._record(container, "Warning", "FailedPreStopHook", f"PreStopHook failed: {event.message}")
        if self.may_stop(container):
            self.send_delayed_signal(container, now)
        else:
            container.phase = Phase.SIGNAL_QUEUED

    def stop_after_failed_probe(self, container: ContainerState, probe: ProbeType, now: Moment) -> None:
        """Stops a container that has failed its startup or liveness probe."""
        probe_grace_ns = container.plan.probes[probe].grace_ns
        grace_ns = self._pod.plan.grace_ns if probe_grace_ns is None else probe_grace_ns
        container.probe_forces_restart = container.plan.restart_policy != "Never"
        subject = "Init container" if container.plan.is_init else "Container"
        suffix = (
            ", will be restarted" if container.probe_forces_restart and not container.plan.is_init else ""
        )
        self.stop(
            container,
            now,
            grace_ns,
            f"{subject} {container.plan.name} failed {probe.value} probe{suffix}",
        )
        self._output.append(ReportStatus())
