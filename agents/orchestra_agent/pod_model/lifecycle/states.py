"""The state of a pod and its containers on their node.

The state machines write it, except for the fields about resizing and the network, which the pod's worker
writes. The rest of the agent only reads it.

`checkpoint.py` saves the attributes as JSON under their names. If you rename one, add it with its old name to
`_KEY_BY_ATTRIBUTE` in that module, so that older checkpoints still load. The enums' class names and values
are saved too, and must not change.

A run is one start of a container: the first is number 1, and each restart is the next.
"""

from dataclasses import dataclass
from enum import Enum
from typing import TypeAlias

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.phases import NO_RESTART, STOPPED
from orchestra_agent.pod_model.lifecycle.events import CONFIG_ERROR
from orchestra_agent.pod_model.lifecycle.health import Health, initial_health
from orchestra_agent.pod_model.lifecycle.plans import ContainerPlan, PodPlan, ProbeType

# Why a container waits while a rule RestartAllContainers is carried out.
RESTARTING_ALL_REASON = "RestartingAllContainers"


class Stage(Enum):
    """The stage of a pod's lifecycle. It is more detailed than the phase in the pod's status."""

    OPENING = "opening"  # its volumes and its sandbox are being prepared
    RUNNING = "running"
    DRAINING = "draining"  # it was deleted, but keeps running while all nodes remove it from Services
    STOPPING = "stopping"  # its containers are being stopped
    RESTARTING = "restarting"  # all containers restart, by a RestartAllContainers rule or in a new sandbox
    CLOSING = "closing"  # all containers have exited, and its sandbox is being removed
    CLOSED = "closed"  # it has ended, and is kept until it is deleted


class Phase(Enum):
    """The phase of a container."""

    WAITING = "waiting"  # it waits for the sandbox or for earlier containers, or a user has stopped it
    STARTING = "starting"  # its image is being pulled, or its process is being created
    RUNNING = "running"
    PRE_STOP = "hooked"  # its preStop hook is running
    SIGNAL_QUEUED = "queued"  # a sidecar gets its stop signal once all containers after it have exited
    STOPPING = "stopping"  # it has been sent its stop signal or SIGKILL
    BACKOFF = "backoff"  # it waits for a restart, or for another attempt to start
    DONE = "done"  # it has ended and is not restarted, unless the whole pod restarts


# The resources of a container, as entries such as ("limits", "memory", "64Mi") and ("requests", "cpu", "1").
Amounts: TypeAlias = tuple[tuple[str, str, str], ...]


@dataclass(frozen=True, slots=True)
class Termination:
    """How a run of a container has ended. Checkpoints store the fields in this order."""

    code: int
    # The signal that ended the main process, or 0.
    signal: int
    reason: str
    message: str
    # Both times are by the wall clock.
    started_ns: int
    finished_ns: int
    run: int


class ContainerState:
    """The state of one container. Points in time are by the monotonic clock, except for `started_ns`."""

    __slots__ = (
        "allocated",
        "applied",
        "applied_pod_level",
        "backoff_ns",
        "grace_ends_ns",
        "health",
        "image",
        "image_ids",
        "image_signal",
        "initialized",
        "is_frozen",
        "last_termination",
        "message",
        "pause_error",
        "phase",
        "plan",
        "post_start_done",
        "probe_forces_restart",
        "probe_results",
        "pull_backoff_ns",
        "ready",
        "reason",
        "requested_state",
        "restart_requested",
        "retry_at_ns",
        "run",
        "run_began_ns",
        "sent_signal",
        "start_blocked",
        "started_ns",
        "startup_passed",
        "stop_reason",
        "termination",
        "used_restarts",
        "user",
        "wants_freeze",
    )

    def __init__(self, plan: ContainerPlan) -> None:
        self.plan = plan
        self.phase = Phase.WAITING
        # The number of the newest run; 0 before the first.
        self.run = 0
        # When the newest run's program started, by the wall clock, for the status. 0 until it has started.
        self.started_ns = 0
        # When the newest run's program started or, until it has, when its start was requested. The probes'
        # initialDelaySeconds count from here, and so does the running time that resets the restart back-off.
        self.run_began_ns = 0
        # The delay of the next restart. It is 0 before the first restart, which is immediate.
        self.backoff_ns = 0
        # With `plan.max_restarts`: how many of these restarts it has used. A user's restart resets the count.
        self.used_restarts = 0
        # In phase BACKOFF: when the container starts again.
        self.retry_at_ns = 0
        # While the container is stopping: when it gets SIGKILL.
        self.grace_ends_ns = 0
        self.ready = False
        # Whether the postStart hook has finished, or there is none.
        self.post_start_done = False
        # Whether the startup probe has passed, or there is none. It implies `post_start_done`.
        self.startup_passed = False
        # For a sidecar: whether it has ever started successfully, so that later containers may start.
        self.initialized = False
        # Whether it is stopping after a failed liveness or startup probe, and restarts after any exit code.
        self.probe_forces_restart = False
        # Why the container waits, for `state.waiting.message` in its status.
        self.message = ""
        # Whether the last attempt to start failed before anything ran, for lack of an image or configuration.
        self.start_blocked = False
        # The `state.waiting.reason` while `start_blocked` is true. The default is CreateContainerConfigError.
        self.reason = CONFIG_ERROR
        # The delay after the last failed image pull. It is 0 if the last pull has succeeded.
        self.pull_backoff_ns = 0
        # The newest run's image, as the manifest named it.
        self.image = ""
        # The images of the run: ("", image ID) for its own, and (volume name, image ID) for an image volume.
        self.image_ids: tuple[tuple[str, str], ...] = ()
        # The image's STOPSIGNAL, or 0 if it has none or the manifest overrides it.
        self.image_signal = 0
        # The ids with which the newest run has started: uid, gid, then supplementary groups. Empty if
        # unknown.
        self.user: tuple[int, ...] = ()
        # The most recent exit. When the next run has started, it is moved to `last_termination`, and
        # `termination` becomes None.
        self.termination: Termination | None = None
        self.last_termination: Termination | None = None
        # Whether it is being stopped for an immediate restart, as after a change of its image or a resize.
        # The restart policy does not apply then.
        self.restart_requested = False
        # While it is being stopped at a user's request: the `terminated.reason` to report. Otherwise None.
        self.stop_reason: str | None = None
        # The state that the pod's annotation requests for the container, or "" if it is to run.
        self.requested_state = ""
        # Whether the last SetFrozen of this run was to freeze it, and whether it is known to be frozen.
        self.wants_freeze = False
        self.is_frozen = False
        # Why the requested pause has failed, or "".
        self.pause_error = ""
        # The last request for a signal that was carried out, or "".
        self.sent_signal = ""
        # With Docker options, the state of the newest run's health check. It is None until a run begins, and
        # for a run that an agent of an earlier release has started.
        self.health: Health | None = None
        # The resources that the node has granted, and those in force in the cgroup (see `resize.py`). Both
        # are None until the pod's worker is created, and always for an ephemeral container.
        self.allocated: Amounts | None = None
        self.applied: Amounts | None = None
        # During a resize of the pod-level resources: the earlier ones, whose limits its cgroup has inherited.
        self.applied_pod_level: Amounts | None = None
        # For each type of probe: whether it passed last time, and how many times in a row it had that result.
        self.probe_results: dict[ProbeType, tuple[bool, int]] = {}

    def clear_run_state(self) -> None:
        """Resets what held only while the newest run lasted: its readiness, its health and why it stops."""
        self.probe_forces_restart = False
        self.restart_requested = False
        self.stop_reason = None
        self.wants_freeze = self.is_frozen = False
        self.pause_error = ""
        self.ready = False
        self.startup_passed = False
        if self.health is not None:
            self.health = initial_health(self.health.check)

    @property
    def stop_signal(self) -> int:
        """The signal that asks the container to terminate."""
        return self.image_signal or self.plan.stop_signal

    @property
    def is_held(self) -> bool:
        """Whether a user's request keeps the container from starting."""
        return self.requested_state in (STOPPED, NO_RESTART)

    @property
    def is_active(self) -> bool:
        """Whether the container is starting, running or stopping."""
        return self.phase in (Phase.STARTING, Phase.RUNNING) or self.is_stopping

    def grace_left_s(self, monotonic_ns: int) -> float:
        return max(0, self.grace_ends_ns - monotonic_ns) / NS_PER_SECOND

    @property
    def is_stopping(self) -> bool:
        """Whether the container's stop has begun, and it has not exited yet."""
        return self.phase in (Phase.PRE_STOP, Phase.SIGNAL_QUEUED, Phase.STOPPING)

    @property
    def restart_count(self) -> int:
        """The restartCount in the container's status."""
        return max(0, self.run - 1)

    @property
    def never_ran(self) -> bool:
        """Whether no run of the container has started or ended yet."""
        return self.termination is None and self.last_termination is None and not self.is_running

    @property
    def is_running(self) -> bool:
        """Whether the container's program is running, which includes the time while it is stopping."""
        return self.phase is Phase.RUNNING or self.is_stopping

    @property
    def succeeded(self) -> bool:
        """Whether the container has ended permanently, with exit code 0."""
        return self.phase is Phase.DONE and self.termination is not None and self.termination.code == 0

    @property
    def is_init_complete(self) -> bool:
        """Whether the next container may start after this init container."""
        return self.initialized if self.plan.is_sidecar else self.succeeded


class PodState:
    """The state of one pod. Points in time are by the monotonic clock, except for `start_time_ns`."""

    def __init__(self, plan: PodPlan) -> None:
        self.plan = plan
        self.stage = Stage.OPENING
        self.init_containers = [ContainerState(container) for container in plan.init_containers]
        self.app_containers = [ContainerState(container) for container in plan.app_containers]
        self.ephemeral_containers = [ContainerState(container) for container in plan.ephemeral_containers]
        # When the pod started: by the wall clock for its status, and by the monotonic clock for
        # activeDeadlineSeconds.
        self.start_time_ns = 0
        self.start_monotonic_ns = 0
        self.deleted = False
        # The termination grace period: the manifest's, or that of the deletion once the pod is deleted.
        self.grace_ns = plan.grace_ns
        # The grace period that an annotation sets for requested stops and restarts, or None.
        self.stop_timeout_ns: int | None = None
        # When the grace period ends, once the pod is stopping.
        self.grace_ends_ns = 0
        # (reason, message) if the pod as a whole has failed, for example because it was evicted.
        self.failure: tuple[str, str] | None = None
        # Why the sandbox cannot be created yet, or "".
        self.sandbox_error = ""
        # When a pod in stage RESTARTING may start its containers again.
        self.restart_at_ns = 0
        # (type, reason, message) of the PodResizePending condition, while the node has no room for a resize.
        self.resize_condition: tuple[str, str, str] | None = None
        # The pod-level resources, as for a container. Both are None until the pod's worker is created.
        self.allocated: Amounts | None = None
        self.applied: Amounts | None = None
        # For a resize in progress: the pod's generation that requested it, and why its last attempt failed.
        self.resize_generation = 0
        self.resize_error = ""
        # While an in-place resize is unfinished: the current (CPU request, CPU limit, memory limit) of the
        # pod's cgroup. Otherwise None. CPU is in millicores, memory is in bytes, and 0 means no limit.
        self.pod_limits: tuple[int, int, int] | None = None
        # The pod's own IP addresses. Empty if it runs in the node's network namespace: with `hostNetwork`, or
        # because Orchestra gives it no namespace of its own, as on a node without a pod network.
        self.addresses: tuple[str, ...] = ()
        # Whether the pod has `hostNetwork`, and runs in the network namespace that a node of `orchestra up`
        # has for such pods, instead of the machine's.
        self.in_host_namespace = False
        # Whether a NetworkPolicy selected the pod when the node admitted it. Such a pod is rejected unless it
        # gets a network namespace of its own, in which the policy can be enforced.
        self.selected_by_policy = False
        # Whether the pod's sandbox has a port guard.
        self.has_port_guard = False
        # Whether a pod in stage RESTARTING moves from the node's network to a new sandbox in the pod network.
        self.replaces_sandbox = False
        # Whether a release without any pod network has started the pod, which may thus rely on the node's.
        self.predates_pod_network = False

    @property
    def containers(self) -> list[ContainerState]:
        """All containers: first init containers, then app containers, then ephemeral containers."""
        return [*self.init_containers, *self.app_containers, *self.ephemeral_containers]

    def container(self, name: str) -> ContainerState | None:
        return next((container for container in self.containers if container.plan.name == name), None)

    @property
    def requested_grace_ns(self) -> int:
        """The grace period of the stops and restarts that a user requests."""
        return self.plan.grace_ns if self.stop_timeout_ns is None else self.stop_timeout_ns

    @property
    def is_held(self) -> bool:
        """Whether all app containers and sidecars are held, so that no init container needs to run."""
        containers = (*self.app_containers, *self.init_containers)
        return all(each.is_held or each.plan.is_regular_init for each in containers)

    @property
    def init_failed(self) -> bool:
        """Whether an init container has failed permanently, so that the app containers never start."""
        return any(
            container.phase is Phase.DONE and not container.is_init_complete
            for container in self.init_containers
        )

    @property
    def is_complete(self) -> bool:
        """Whether every app container has ended permanently, or can never start."""
        if self.stage is Stage.RESTARTING:
            return False
        return all(container.phase is Phase.DONE for container in self.app_containers) or self.init_failed
