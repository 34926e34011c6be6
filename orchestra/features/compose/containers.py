"""Presents the pods of a Compose project as Docker presents containers: by service, number and state.

It does no I/O.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final, Literal, NamedTuple

from orchestra.features.compose.conversion.labels import containers_of
from orchestra.features.compose.networks.pods import replica_position
from orchestra.objects.pods import readiness
from orchestra.objects.pods.lifecycle import states
from orchestra.objects.pods.phases import FINISHED, NO_RESTART, STOPPED, requested_state
from orchestra.pb import core

# On the pods of `compose run`.
ONE_OFF_LABEL: Final = "orchestra.dev/compose-one-off"


class ServiceContainer(NamedTuple):
    """One container of a service."""

    service: str
    # The number of the replica, from 1.
    number: int
    pod: core.Pod
    spec: core.Container
    # Empty until the node has reported on the container.
    status: core.ContainerStatus
    # The image's name in the Compose file.
    image: str

    @property
    def title(self) -> str:
        """The name in logs and messages, such as web-1."""
        return self.pod.metadata.name if self.is_one_off else f"{self.service}-{self.number}"

    @property
    def is_one_off(self) -> bool:
        return ONE_OFF_LABEL in self.pod.metadata.labels

    @property
    def is_running(self) -> bool:
        return self.status.state.HasField("running") and self.pod.status.phase not in FINISHED

    @property
    def is_held(self) -> bool:
        """Whether it does not run because it has been stopped, or only created."""
        return not self.is_running and requested_state(self.pod, self.spec.name) in (STOPPED, NO_RESTART)

    @property
    def last_exit(self) -> core.ContainerStateTerminated | None:
        """How the container's last finished run has ended, or None if no run has."""
        return states.last_exit_of(self.status)

    @property
    def exit_count(self) -> int:
        """How many of the container's runs have ended."""
        last_exit = self.last_exit
        # While a run is starting, the last exit is that of the run before.
        is_over = (
            not self.is_running and last_exit is not None and last_exit.containerID == self.status.containerID
        )
        return self.status.restartCount + int(is_over)

    @property
    def state(self) -> states.State:
        return states.state_of(self.pod, self.spec)

    @property
    def health(self) -> Literal["", "starting", "healthy", "unhealthy"]:
        """The result of the health check. It is "" if the container has none, or does not run."""
        condition = readiness.health_condition(self.pod, self.spec.name)
        if condition is None or not self.is_running or condition.reason == readiness.NO_HEALTH_CHECK:
            return ""
        if condition.reason == readiness.HEALTHY:
            return "healthy"
        return "unhealthy" if condition.reason == readiness.UNHEALTHY else "starting"


def list_containers(pods: Iterable[core.Pod]) -> list[ServiceContainer]:
    """Returns the containers that run a project's services, sorted by service and number."""
    found = []
    # A pod that is being removed is counted apart, so that its replacement gets the same number.
    counts = Counter[tuple[str, bool]]()
    for pod in sorted(pods, key=_replica_order):
        origins = containers_of(pod)
        statuses = {
            each.name: each for each in (*pod.status.initContainerStatuses, *pod.status.containerStatuses)
        }
        for spec in (*pod.spec.initContainers, *pod.spec.containers):
            origin = origins.get(spec.name)
            if origin is None:
                continue
            key = (origin.service, pod.metadata.HasField("deletionTimestamp"))
            counts[key] += 1
            status = statuses.get(spec.name, core.ContainerStatus())
            found.append(ServiceContainer(origin.service, counts[key], pod, spec, status, origin.image))
    return sorted(found, key=lambda each: (each.service, each.number))


def _replica_order(pod: core.Pod) -> tuple[bool, bool, int, str]:
    metadata = pod.metadata
    return (
        ONE_OFF_LABEL in metadata.labels,
        pod.status.phase == "Failed",
        replica_position(pod),
        metadata.name,
    )
