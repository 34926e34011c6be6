"""Decides whether the services of a Compose project have started, are still starting, or have failed.

Many states are normal for a moment and a failure if they last: a pod is unschedulable until its volume
exists, and a web server exits until its database is up. So each state has a *patience*, the time after which
it counts as a failure. The module does no I/O.
"""

import math
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.features.compose.commands.projects import Workload, services_of
from orchestra.features.compose.commands.workloads import is_current, is_finished, is_unobserved, wanted_pods
from orchestra.features.compose.containers import ServiceContainer, list_containers
from orchestra.objects.kinds import kind_of
from orchestra.objects.network import published_ports
from orchestra.objects.pods import readiness, start_order
from orchestra.objects.pods.images import PULL_FAILURES
from orchestra.objects.pods.lifecycle import states
from orchestra.objects.pods.lifecycle.requests import listed_containers
from orchestra.objects.pods.phases import FINISHED, RESTARTED_REASON, START_QUEUED, STOPPED_REASON
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.problems.missing_data import BACKUP_UNKNOWN, WAITS
from orchestra.pb import apps, batch, core

# The patience for each kind of state, in seconds.
_CRASH_SECONDS: Final = 10.0
_UNSCHEDULABLE_SECONDS: Final = 10.0
_NO_POD_SECONDS: Final = 10.0
_START_ERROR_SECONDS: Final = 3.0
_PORT_SECONDS: Final = 3.0
# A pod that waited before the command needs a moment to notice that its data is back.
_MISSING_DATA_SECONDS: Final = 2.0
_ROLLING_UPDATE_SECONDS: Final = 600.0
_NO_PROGRESS_SECONDS: Final = 60.0
# A new container counts as started once it has run for a moment, because most mistakes end it at once. On a
# slow machine that takes longer. So the moment is a share of the time until the container ran, within limits.
_SETTLE_SHARE: Final = 1 / 4
_SETTLE_SECONDS_MIN: Final = 0.2
_SETTLE_SECONDS_MAX: Final = 1.0
# A container that has crashed may do so again only after a timeout.
_SETTLE_AFTER_CRASH_SECONDS: Final = 3.0
# The text of a container that only needs a moment.
STARTING: Final = "Starting"
_NORMAL_WAITING: Final = ("", "ContainerCreating", "PodInitializing", STOPPED_REASON)
_REQUESTED_EXITS: Final = (STOPPED_REASON, RESTARTED_REASON)


class Status(NamedTuple):
    """The state of one container, of a service that lacks containers, or of a service's published ports."""

    # Such as "Container web-1".
    subject: str
    # The text for the user. For a pending state, it also serves as the cause of a failure.
    text: str
    # None if the state is what the command waits for. Otherwise how long it may last.
    patience: float | None = None
    container: ServiceContainer | None = None
    # The least time that a state without patience has to last before it counts.
    settle_seconds: float = 0.0
    # Whether the container has exited against expectation, so that its log shows the cause.
    is_crash: bool = False
    # Whether the state may be due to another service. Its patience then runs only while no other is starting.
    may_depend_on_others: bool = False


class Expectations(NamedTuple):
    """The conditions that a project's containers must meet before the command returns."""

    # Whether containers with a health check have to be healthy.
    needs_health: bool = False
    # Whether a container may exit with an error, unless another service waits for it.
    tolerates_crashes: bool = False
    # The IDs of the containers that were running when the command began.
    running_before: Collection[str] = ()


def observe(
    workloads: Sequence[Workload], pods: Sequence[core.Pod], expectations: Expectations, now_seconds: float
) -> list[Status]:
    """Returns the state of each container of these workloads. `now_seconds` is the cluster's Unix time."""
    awaited = _awaited_conditions(pods)
    found: list[Status] = []
    for workload in workloads:
        label = workload.metadata.labels.get(SERVICE_LABEL)
        own = [pod for pod in pods if pod.metadata.labels.get(SERVICE_LABEL) == label]
        current = _current_pods(workload, own)
        conditions = awaited.get((kind_of(workload).kind, workload.metadata.name), set())
        wanted = expectations._replace(
            needs_health=expectations.needs_health or start_order.HEALTHY in conditions,
            tolerates_crashes=expectations.tolerates_crashes and conditions <= {start_order.STARTED},
        )
        for container in list_containers(current):
            status = _status_of(container, workload, wanted, now_seconds)
            if start_order.COMPLETED in conditions and container.is_running and status.patience is None:
                status = status._replace(
                    text="Running, and others wait until it has completed", patience=math.inf
                )
            found.append(status)
        if (len(current) < wanted_pods(workload) and not is_finished(workload)) or is_unobserved(workload):
            found.append(_missing_pods_status(workload, [pod for pod in own if pod not in current]))
    return found


def _awaited_conditions(pods: Sequence[core.Pod]) -> dict[tuple[str, str], set[str]]:
    """Returns what waiting pods require of each workload, by its kind and name."""
    awaited: dict[tuple[str, str], set[str]] = {}
    for pod in filter(start_order.waits_for_start_order, pods):
        for each in dependencies_of(pod):
            if each.required:
                awaited.setdefault((each.kind, each.name), set()).add(each.condition)
    return awaited


def dependencies_of(pod: core.Pod | core.PodTemplateSpec) -> list[start_order.Dependency]:
    """Returns the workloads that a pod waits for. The API server has validated the annotation."""
    return start_order.parse_dependencies(pod.metadata.annotations.get(start_order.DEPENDS_ON, "[]"))


def _current_pods(workload: Workload, pods: Sequence[core.Pod]) -> list[core.Pod]:
    """Returns the pods that have the workload's present template, and count as its replicas."""
    current = [pod for pod in pods if is_current(pod, workload)]
    if not isinstance(workload, batch.Job):
        return [pod for pod in current if pod.status.phase not in FINISHED]
    current = [
        pod
        for pod in current
        if any(each.uid == workload.metadata.uid for each in pod.metadata.ownerReferences)
    ]
    failed = [pod for pod in current if pod.status.phase == "Failed"]
    others = [pod for pod in current if pod.status.phase != "Failed"]
    # A failed pod counts until it is replaced. One that a reboot has interrupted is not in `status.failed`.
    count = min(workload.status.failed, max(0, wanted_pods(workload) - len(others)))
    return others + sorted(failed, key=lambda pod: -pod.metadata.creationTimestamp.seconds)[:count]


def _missing_pods_status(workload: Workload, other_pods: Sequence[core.Pod]) -> Status:
    subject = f"Service {', '.join(services_of(workload))}"
    old = [pod for pod in other_pods if pod.status.phase not in FINISHED]
    if any(pod.metadata.HasField("deletionTimestamp") for pod in old):
        grace = max(pod.spec.terminationGracePeriodSeconds for pod in old)
        return Status(subject, "Waiting for the old container to stop", grace + _NO_PROGRESS_SECONDS)
    if old:
        # A rolling update goes on once the new containers are healthy, and those have states of their own.
        return Status(subject, f"Updating: {len(old)} old containers are left", _ROLLING_UPDATE_SECONDS)
    return Status(subject, "Has no pod yet", _NO_POD_SECONDS)


def _status_of(
    container: ServiceContainer, workload: Workload, expectations: Expectations, now_seconds: float
) -> Status:
    status = Status(f"Container {container.title}", "", container=container)
    pod = container.pod
    last_exit = container.last_exit
    if container.is_held and not start_order.has_start_order_gate(pod):
        if container.spec.name not in listed_containers(pod.metadata.annotations, START_QUEUED):
            return status._replace(text="Stopped")
        text = f"Waiting for {', '.join(each.name for each in dependencies_of(pod))}"
        return status._replace(text=text, patience=_NO_PROGRESS_SECONDS, may_depend_on_others=True)
    if states.is_starting_on_request(pod, container.status):
        return _unstarted_status(status, container)
    if container.state == "paused":
        return status._replace(text="Paused", patience=_UNSCHEDULABLE_SECONDS)
    if container.state == "running":
        if readiness.is_marked_node_lost(pod):
            return status._replace(
                text=f"Its node {pod.spec.nodeName} is not ready", patience=_UNSCHEDULABLE_SECONDS
            )
        is_updating = (
            isinstance(workload, apps.Deployment) and workload.status.updatedReplicas < workload.spec.replicas
        )
        return _running_status(status, container, expectations, now_seconds, is_updating=is_updating)
    if container.status.state.waiting.message.startswith(WAITS):
        return _waiting_status(status, container)
    if container.state == "exited" and last_exit is not None and last_exit.exitCode == 0:
        return status._replace(text="Exited (0)")
    if container.state == "exited" or (container.state == "restarting" and last_exit is not None):
        is_final = container.state == "exited" and (is_finished(workload) or pod.status.phase not in FINISHED)
        return _crash_status(status, container, expectations, is_final=is_final)
    return _unstarted_status(status, container)


def observe_one_off(container: ServiceContainer) -> Status | None:
    """Returns why the container of `compose run` has not started, or None once it has."""
    if container.state != "created":
        return None
    return _unstarted_status(Status(f"Container {container.title}", "", container=container), container)


def _unstarted_status(status: Status, container: ServiceContainer) -> Status:
    pod = container.pod
    if start_order.has_start_order_gate(pod):
        return status._replace(
            text=_capitalized(unscheduled_message(pod) or "waiting"),
            patience=_NO_PROGRESS_SECONDS,
            may_depend_on_others=True,
        )
    if unscheduled_message(pod):
        text = f"Cannot be scheduled: {unscheduled_message(pod)}"
        patience = _MISSING_DATA_SECONDS if WAITS in text else _UNSCHEDULABLE_SECONDS
        return status._replace(text=text, patience=patience)
    return _waiting_status(status, container)


def _running_status(
    status: Status,
    container: ServiceContainer,
    expectations: Expectations,
    now_seconds: float,
    *,
    is_updating: bool,
) -> Status:
    health = container.health
    if health == "unhealthy":
        condition = readiness.health_condition(container.pod, container.spec.name)
        output = " ".join(condition.message.split()) if condition else ""
        is_failure = expectations.needs_health or is_updating
        return status._replace(text=f"Unhealthy: {output}".rstrip(": "), patience=0 if is_failure else None)
    if health == "starting" and expectations.needs_health:
        # The check's own `retries` and `start_period` limit this wait.
        return status._replace(text="Waiting for its health check", patience=math.inf)
    last_exit = container.last_exit
    has_crashed = last_exit is not None and last_exit.reason not in _REQUESTED_EXITS
    usual_seconds = _SETTLE_SECONDS_MAX if expectations.needs_health else _SETTLE_SECONDS_MIN
    settle_seconds = _SETTLE_AFTER_CRASH_SECONDS if has_crashed else usual_seconds
    is_old = not has_crashed and container.status.containerID in expectations.running_before
    # The timestamp has whole seconds, so the container has run for at least this long.
    age = now_seconds - container.status.state.running.startedAt.seconds - 1
    if health == "healthy" or is_old or age > max(settle_seconds, _SETTLE_SECONDS_MAX):
        return status._replace(text="Healthy" if health == "healthy" else "Running")
    return status._replace(text="Running", settle_seconds=settle_seconds)


def _crash_status(
    status: Status, container: ServiceContainer, expectations: Expectations, *, is_final: bool
) -> Status:
    text = describe_exit(container)
    if container.state == "restarting":
        text += ", and is restarted again and again"
    if expectations.tolerates_crashes:
        return status._replace(text=text)
    return status._replace(
        text=text,
        patience=0 if is_final else _CRASH_SECONDS,
        is_crash=True,
        may_depend_on_others=not is_final,
    )


def describe_exit(container: ServiceContainer) -> str:
    """Returns how a container has ended, such as "Exited (137): OOMKilled"."""
    last_exit = container.last_exit
    if last_exit is None:
        return ": ".join(filter(None, ("Failed", container.pod.status.reason, container.pod.status.message)))
    reason = "" if last_exit.reason in ("Error", "Completed", "StartError") else last_exit.reason
    return ": ".join(
        filter(None, (f"Exited ({last_exit.exitCode})", reason, " ".join(last_exit.message.split())))
    )


def _waiting_status(status: Status, container: ServiceContainer) -> Status:
    """Returns the state of a container that has a node, and has never run."""
    pod = container.pod
    for spec, step in zip(pod.spec.initContainers, pod.status.initContainerStatuses, strict=False):
        earlier = container._replace(spec=spec, status=step)
        if spec.name == container.spec.name or step.ready or earlier.state == "exited":
            continue
        if earlier.last_exit is not None and earlier.last_exit.exitCode:
            text = f"Its step {spec.name} has failed: {describe_exit(earlier)}"
            return Status(status.subject, text, _CRASH_SECONDS, earlier, is_crash=True)
        if earlier.is_running:
            return status._replace(text=f"Waiting for {spec.name}", patience=math.inf)
        container = earlier
        break
    waiting = container.status.state.waiting
    if waiting.message.startswith(WAITS):
        patience = _NO_PROGRESS_SECONDS if BACKUP_UNKNOWN in waiting.message else _MISSING_DATA_SECONDS
        return status._replace(text=_capitalized(waiting.message), patience=patience)
    if waiting.reason in _NORMAL_WAITING:
        # The message has the progress of a pull.
        return status._replace(text=_capitalized(waiting.message) or STARTING, patience=_NO_PROGRESS_SECONDS)
    patience = 0 if waiting.reason in PULL_FAILURES else _START_ERROR_SECONDS
    return status._replace(text=f"{waiting.reason}: {waiting.message}".rstrip(": "), patience=patience)


def _capitalized(text: str) -> str:
    return text[:1].upper() + text[1:]


def observe_ports(services: Sequence[core.Service], labels: Collection[str]) -> Iterator[Status]:
    """Yields a state for each Service, of the services with these labels, whose ports are not published."""
    for service in filter(published_ports.publishes_ports, services):
        label = service.metadata.labels.get(SERVICE_LABEL, "")
        condition = published_ports.ports_condition(service)
        if published_ports.is_suspended(service):
            continue
        if label not in labels or (condition is not None and condition.status == "True"):
            continue
        if condition is not None and condition.status == "False":
            yield Status(f"Ports of {label}", _capitalized(condition.message), _PORT_SECONDS)
        else:
            yield Status(f"Ports of {label}", "Waiting for the nodes to publish them", _NO_PROGRESS_SECONDS)


class Verdict(NamedTuple):
    """The states of one observation, sorted by what they mean."""

    reached: list[Status]
    pending: list[Status]
    failed: list[Status]


def _is_making_progress(status: Status) -> bool:
    """Whether a container is on its way up, so that others may still lack it."""
    container = status.container
    if container is not None and container.status.restartCount and status.patience != math.inf:
        # Otherwise two containers that keep crashing would excuse each other forever.
        return False
    is_pending = status.patience is not None and not status.may_depend_on_others
    return is_pending or (container is not None and container.health == "starting")


class StartupTracker:
    """Remembers since when each state lasts, and so tells a failure from a normal delay."""

    def __init__(self, began: float = 0.0) -> None:
        """`began` is the monotonic time in seconds at which the command started."""
        self._began = began
        # By subject: the present state, and since when it lasts.
        self._states: dict[str, tuple[object, float]] = {}
        # By subject: when the container has first crashed, unless it has run steadily since.
        self._crashing_since: dict[str, float] = {}

    def evaluate(self, statuses: Sequence[Status], now: float) -> Verdict:
        """Sorts the states of an observation. `now` is a monotonic time in seconds."""
        verdict = Verdict([], [], [])
        before = self._states
        self._states = {}
        starting = {status.subject for status in statuses if _is_making_progress(status)}
        for status in statuses:
            container = status.container
            state = (
                status.text,
                container and container.pod.metadata.uid,
                container and container.exit_count,
            )
            earlier_state, since = before.get(status.subject, (None, now))
            is_excused = status.may_depend_on_others and bool(starting - {status.subject})
            if state != earlier_state or is_excused:
                since = now
            if is_excused:
                self._crashing_since.pop(status.subject, None)
            self._states[status.subject] = (state, since)
            if status.is_crash:
                # The restarts in between do not end this state.
                since = self._crashing_since.setdefault(status.subject, now)
            if status.patience is not None:
                (verdict.failed if now - since >= status.patience else verdict.pending).append(status)
            elif now - since >= self._settle_seconds(status, since):
                self._crashing_since.pop(status.subject, None)
                verdict.reached.append(status)
            else:
                verdict.pending.append(status._replace(text=STARTING))
        return verdict

    def _settle_seconds(self, status: Status, since: float) -> float:
        if not status.settle_seconds:
            return 0.0
        return max(status.settle_seconds, min(_SETTLE_SECONDS_MAX, (since - self._began) * _SETTLE_SHARE))
