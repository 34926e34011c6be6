"""The state of a pod and its containers, written by the state machines and read by the rest of the agent."""

from enum import Enum
from typing import TypeAlias

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_MS
from orchestra_agent.pod_model.lifecycle.events import CONFIG_ERROR
from orchestra_agent.pod_model.lifecycle.plans import NS, ContainerPlan, PodPlan, Probe


class Stage(Enum):
    """The stage of a pod's life. A CLOSED pod has ended, and waits to be deleted."""

    OPENING = "opening"
    RUNNING = "running"
    DRAINING = "draining"
    STOPPING = "stopping"
    RESTARTING = "restarting"  # all containers are killed, to start again with the first
    CLOSING = "closing"
    CLOSED = "closed"


class Phase(Enum):
    """The phase of a container."""

    WAITING = "waiting"  # for its turn to start
    STARTING = "starting"
    RUNNING = "running"
    HOOKED = "hooked"  # its preStop hook runs
    QUEUED = "queued"  # a sidecar that stops after the containers that need it
    STOPPING = "stopping"  # has its stop signal
    BACKOFF = "backoff"  # waits to restart
    DONE = "done"  # ended for good


# (`limits` or `requests`, resource, quantity) of each resource of a container.
Amounts: TypeAlias = tuple[tuple[str, str, str], ...]


@dataclass(frozen=True, slots=True)
class Termination:
    """How a run ended."""

    code: int
    signal: int
    reason: str
    message: str
    started_ns: int
    finished_ns: int
    run: int


class ContainerState:
    """What is known of one container. Checkpoints store the fields under their names."""

    __slots__ = (
        "allocated",
        "anew",
        "applied",
        "attempt_ns",
        "backoff_ns",
        "config_refused",
        "current",
        "image",
        "image_ids",
        "image_signal",
        "initialized",
        "last",
        "message",
        "must_restart",
        "phase",
        "plan",
        "post_started",
        "pull_backoff_ns",
        "ready",
        "reason",
        "results",
        "retry_at_ns",
        "run",
        "started_ns",
        "started_up",
        "stop_at_ns",
        "user",
    )

    def __init__(self, plan: ContainerPlan) -> None:
        self.plan = plan
        self.phase = Phase.WAITING
        # The number of the newest run, from 1. restartCount is run - 1.
        self.run = 0
        # Wall time, for the status. The other times are monotonic.
        self.started_ns = 0
        self.attempt_ns = 0
        self.backoff_ns = 0
        self.retry_at_ns = 0
        self.stop_at_ns = 0
        self.ready = False
        # The postStart hook has run, and then the startup probe has passed, where there are any.
        self.post_started = False
        self.started_up = False
        # Of a sidecar: it has started up once. A restart of it does not hold up other containers.
        self.initialized = False
        # A probe has failed: the container restarts whatever its exit code.
        self.must_restart = False
        self.message = ""
        # The last start failed because of its configuration or its image, and nothing ran.
        self.config_refused = False
        self.reason = CONFIG_ERROR
        self.pull_backoff_ns = 0
        # Of the newest run: its image as the manifest named it, (volume or "", id) of each image that it
        # uses, and its image's stop signal if that counts.
        self.image = ""
        self.image_ids: tuple[tuple[str, str], ...] = ()
        self.image_signal = 0
        # The ids with which the newest run has started: uid, gid, then its other groups. Empty if unknown.
        self.user: tuple[int, ...] = ()
        self.current: Termination | None = None
        self.last: Termination | None = None
        # It stops in order to restart, whatever its restart policy.
        self.anew = False
        # The resources that the node has allocated, and the limits in force (see `resize`). None at first.
        self.allocated: Amounts | None = None
        self.applied: Amounts | None = None
        # probe -> (the last result, how often in a row)
        self.results: dict[Probe, tuple[bool, int]] = {}

    @property
    def stop_signal(self) -> int:
        """The signal that asks it to end."""
        return self.image_signal or self.plan.stop_signal

    @property
    def live(self) -> bool:
        """Whether it has a process, or is starting one."""
        return self.phase in (Phase.STARTING, Phase.RUNNING) or self.stopping

    @property
    def stopping(self) -> bool:
        """Whether it runs and is stopping."""
        return self.phase in (Phase.HOOKED, Phase.QUEUED, Phase.STOPPING)

    @property
    def restarts(self) -> int:
        """The restartCount."""
        return max(0, self.run - 1)

    @property
    def never_ran(self) -> bool:
        """Whether it has never run."""
        return self.current is None and self.last is None and not self.runs

    @property
    def runs(self) -> bool:
        """Whether its program runs."""
        return self.phase is Phase.RUNNING or self.stopping

    @property
    def succeeded(self) -> bool:
        """Whether it has ended for good with exit code 0."""
        return self.phase is Phase.DONE and self.current is not None and self.current.code == 0

    @property
    def passed(self) -> bool:
        """Whether the next container may start after this init container."""
        return self.initialized if self.plan.sidecar else self.succeeded


class PodState:
    """What is known of one pod. Checkpoints store the fields under their names."""

    def __init__(self, plan: PodPlan) -> None:
        self.plan = plan
        self.stage = Stage.OPENING
        self.inits = [ContainerState(c) for c in plan.inits]
        self.mains = [ContainerState(c) for c in plan.mains]
        self.ephemerals = [ContainerState(c) for c in plan.ephemerals]
        # When the pod began: wall time for its status, monotonic time for its deadline.
        self.begun_ns = 0
        self.begun_monotonic_ns = 0
        self.deleted = False
        self.grace_ns = plan.grace_ns
        # When the grace period ends, once the pod is stopping.
        self.stop_at_ns = 0
        # (reason, message) of a failure of the pod as a whole: a deadline, an eviction, a refusal.
        self.failed: tuple[str, str] | None = None
        # Why the sandbox cannot be opened yet.
        self.opening_message = ""
        # When a pod in stage RESTARTING may start its containers again.
        self.again_at_ns = 0
        # The condition of a resize for which the node has no room: (type, reason, message). In checkpoints of
        # 0.5.0 it may also be that of a resize in progress.
        self.resize: tuple[str, str, str] | None = None
        # Of a resize in progress: the pod's generation that asked for it, and why its last attempt failed.
        self.resize_generation = 0
        self.resize_error = ""
        # The (CPU request, CPU limit, memory limit) of the pod's control group during a resize, else None.
        self.pod_limits: tuple[int, int, int] | None = None
        # The pod's own addresses; none if it shares the node's network.
        self.addresses: tuple[str, ...] = ()
        # Whether a NetworkPolicy selected the pod when it was admitted.
        self.was_selected = False

    @property
    def containers(self) -> list[ContainerState]:
        """Init containers first, ephemeral ones last."""
        return [*self.inits, *self.mains, *self.ephemerals]

    def container(self, name: str) -> ContainerState | None:
        """The container of that name."""
        return next((c for c in self.containers if c.plan.name == name), None)

    @property
    def init_failed(self) -> bool:
        """Whether an init container has failed for good, so that the main containers never start."""
        return any(c.phase is Phase.DONE and not c.passed for c in self.inits)

    @property
    def complete(self) -> bool:
        """Whether every main container has ended for good."""
        if self.stage is Stage.RESTARTING:
            return False
        return all(c.phase is Phase.DONE for c in self.mains) or self.init_failed


def duration(ns: int) -> str:
    """A duration in Go's format: `10s`, `1m20s`, `500ms`."""
    if ns < NS:
        return f"{ns // NS_PER_MS}ms"
    minutes, seconds = divmod(ns // NS, 60)
    return f"{minutes}m{seconds}s" if minutes else f"{seconds}s"
