"""The part of a container's state machine that starts its probes, and derives its readiness from the results.

A Docker health check is handled like a readiness probe.
"""

from orchestra_agent.pod_model.lifecycle.events import HealthCheckResult, Moment, ProbeResult
from orchestra_agent.pod_model.lifecycle.instructions import (
    Instruction,
    RecordEvent,
    ReportStatus,
    StartProbes,
)
from orchestra_agent.pod_model.lifecycle.plans import ProbeType
from orchestra_agent.pod_model.lifecycle.states import ContainerState, PodState, Stage


class ContainerProbes:
    """Handles the probes of all containers of one pod. Its methods append their instructions to `output`."""

    def __init__(self, pod: PodState, output: list[Instruction]) -> None:
        self._pod = pod
        self._output = output

    def _record(self, container: ContainerState, event_type: str, reason: str, message: str) -> None:
        self._output.append(RecordEvent(event_type, reason, message, container.plan.name))

    @staticmethod
    def set_initial_readiness(container: ContainerState) -> None:
        """Sets the initial readiness of a container that has passed its startup probe, or that has none."""
        container.ready = (
            ProbeType.READINESS not in container.plan.probes
            and not container.plan.is_regular_init
            and (container.health is None or container.health.is_ready)
        )
        # Once a sidecar is initialized, the containers after it may start.
        container.initialized = container.initialized or container.plan.is_sidecar

    def start(self, container: ContainerState, now: Moment) -> None:
        """Starts the startup probe or, once that has passed, the liveness and readiness probes."""
        has_health_check = container.health is not None and container.health.check is not None
        checks_health = has_health_check and container.startup_passed and not container.is_stopping
        if container.plan.probes or has_health_check:
            # The time since the run began counts towards the probes' initialDelaySeconds.
            age_ns = max(0, now.monotonic_ns - container.run_began_ns)
            self._output.append(
                StartProbes(
                    container.plan.name,
                    container.run,
                    startup_passed=container.startup_passed,
                    age_ns=age_ns,
                    only_readiness=container.is_stopping,
                    health=container.health if checks_health else None,
                )
            )

    def keeps_readiness(self, container: ContainerState) -> bool:
        """Whether a stopping container stays ready until it exits or fails its readiness probe.

        This is the case while its pod is being deleted, as with the kubelet. The pod then stays `serving` in
        EndpointSlices, so a Service that has no other ready pod can still send connections to it.
        """
        pod = self._pod
        return (
            pod.deleted
            and pod.failure is None
            and container.startup_passed
            and not (container.probe_forces_restart or container.restart_requested)
        )

    def count_health_check_result(self, container: ContainerState, event: HealthCheckResult) -> None:
        """Updates the health and the readiness of a container with Docker options."""
        before = container.health
        if before is None:
            return
        if not event.passed and before.counts_failure(event.age_ns):
            self._record(container, "Warning", "Unhealthy", f"Health check failed: {event.output}")
        elif not event.passed:
            message = f"Health check failed during the start period: {event.output}"
            self._record(container, "Normal", "NotYetHealthy", message)
        container.health = before.after(event.passed, event.output, event.age_ns)
        if container.health.status != before.status:
            container.ready = container.health.is_ready
            self._output.append(ReportStatus())

    def count_probe_result(self, container: ContainerState, event: ProbeResult, now: Moment) -> bool:
        """Counts a probe's result, and acts when the success or failure threshold is reached.

        Returns whether a startup or liveness probe has failed so often that the container has to stop.
        """
        if container.is_stopping:
            if event.probe is not ProbeType.READINESS or not self.keeps_readiness(container):
                return False
        elif self._pod.stage not in (Stage.RUNNING, Stage.DRAINING):
            return False
        probe_name = event.probe.value.capitalize()
        if event.errored:
            # The probe could not be executed, which counts neither as a success nor as a failure.
            message = f"{probe_name} probe errored and resulted in unknown state: {event.message}"
            self._record(container, "Warning", "Unhealthy", message)
            return False
        probe_plan = container.plan.probes[event.probe]
        passed_before, times_in_a_row = container.probe_results.get(event.probe, (event.passed, 0))
        times_in_a_row = times_in_a_row + 1 if passed_before == event.passed else 1
        container.probe_results[event.probe] = (event.passed, times_in_a_row)
        if not event.passed:
            self._record(container, "Warning", "Unhealthy", f"{probe_name} probe failed: {event.message}")
        elif event.message:
            self._record(container, "Warning", "ProbeWarning", f"{probe_name} probe warning: {event.message}")
        if times_in_a_row < (probe_plan.success_threshold if event.passed else probe_plan.failure_threshold):
            return False
        if event.probe is ProbeType.READINESS:
            if container.ready != event.passed:
                container.ready = event.passed
                self._output.append(ReportStatus())
        elif event.passed:
            if event.probe is ProbeType.STARTUP and not container.startup_passed:
                container.startup_passed = True
                self.start(container, now)
                self.set_initial_readiness(container)
                self._output.append(ReportStatus())
        else:
            return self._pod.stage is Stage.RUNNING
        return False
