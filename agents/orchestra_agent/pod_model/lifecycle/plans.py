"""Plans: the parts of a Pod's spec that its state machine works with. Durations are nanoseconds."""

from collections.abc import Mapping
from dataclasses import field, replace
from enum import Enum

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.signals import SIGNALS
from orchestra.objects.pods.static_pods import is_proxy
from orchestra.pb import core

NS = NS_PER_SECOND


class Probe(Enum):
    """The kinds of probes."""

    STARTUP = "startup"
    LIVENESS = "liveness"
    READINESS = "readiness"


@dataclass(frozen=True, slots=True)
class ProbePlan:
    """A probe's thresholds. grace_ns: its own termination grace period, or None for the pod's."""

    success_threshold: int
    failure_threshold: int
    grace_ns: int | None = None


@dataclass(frozen=True, slots=True)
class RestartRule:
    """Restarts the container, or all, after an exit code in `codes`; with `negated`, after any other."""

    codes: frozenset[int]
    negated: bool = False
    all_containers: bool = False


@dataclass(frozen=True, slots=True)
class ContainerPlan:
    """One container. policy: its own restart policy, or the pod's.

    target: the container whose processes an ephemeral container sees, or "".
    """

    name: str
    policy: str
    init: bool = False
    sidecar: bool = False
    ephemeral: bool = False
    target: str = ""
    rules: tuple[RestartRule, ...] = ()
    probes: Mapping[Probe, ProbePlan] = field(default_factory=dict)
    post_start: bool = False
    pre_stop: bool = False
    stop_signal: int = 15

    @property
    def init_only(self) -> bool:
        """Whether it has to end before the next container starts."""
        return self.init and not self.sidecar

    def rule_for(self, code: int) -> RestartRule | None:
        """The first restart rule that matches an exit code."""
        return next((rule for rule in self.rules if (code in rule.codes) is not rule.negated), None)

    def restarts_after(self, code: int) -> bool:
        """Whether the container restarts after an exit code: by its rules, then by its restart policy."""
        if self.rule_for(code) is not None:
            return True
        if self.policy == "Never":
            return False
        return code != 0 or (self.policy == "Always" and not self.init_only)


@dataclass(frozen=True, slots=True)
class PodPlan:
    """One pod. title: `name_namespace(uid)`, for messages."""

    title: str
    mains: tuple[ContainerPlan, ...]
    inits: tuple[ContainerPlan, ...] = ()
    ephemerals: tuple[ContainerPlan, ...] = ()
    grace_ns: int = 30 * NS
    deadline_ns: int = 0
    backoff_initial_ns: int = 10 * NS
    backoff_max_ns: int = 300 * NS
    backoff_reset_ns: int = 600 * NS


@dataclass(frozen=True, slots=True)
class BackoffPlan:
    """Crash-loop back-off, with Kubernetes' defaults."""

    initial_ns: int = 10 * NS
    max_ns: int = 300 * NS
    reset_ns: int = 600 * NS


# A node's proxy is back within moments. Its agent probes it once a second, and kills one that hangs.
_PROXY_BACKOFF = BackoffPlan(NS // 10, 5 * NS, 10 * NS)
_PROXY_PROBES = {Probe.READINESS: ProbePlan(1, 2), Probe.LIVENESS: ProbePlan(1, 5, grace_ns=0)}


def _probe(probe: core.Probe) -> ProbePlan:
    has_grace = probe.HasField("terminationGracePeriodSeconds")
    return ProbePlan(
        max(1, probe.successThreshold),
        probe.failureThreshold if probe.HasField("failureThreshold") else 3,
        probe.terminationGracePeriodSeconds * NS if has_grace else None,
    )


def _rule(rule: core.ContainerRestartRule) -> RestartRule:
    codes = frozenset(rule.exitCodes.values)
    return RestartRule(codes, rule.exitCodes.operator == "NotIn", rule.action == "RestartAllContainers")


def ephemeral_plan(container: core.EphemeralContainer) -> ContainerPlan:
    """An ephemeral container runs once, without probes."""
    name = container.ephemeralContainerCommon.name
    target = container.targetContainerName
    return ContainerPlan(name, "Never", ephemeral=True, target=target)


def container_of(pod: core.Pod, name: str) -> core.Container:
    """The manifest of a container of any kind. Raises: KeyError."""
    for container in (*pod.spec.containers, *pod.spec.initContainers):
        if container.name == name:
            return container
    for ephemeral in pod.spec.ephemeralContainers:
        common = ephemeral.ephemeralContainerCommon
        if common.name == name:
            # Both messages have the same fields with the same numbers.
            return core.Container.FromString(common.SerializeToString())
    raise KeyError(f"the pod has no container {name}")


def _container(container: core.Container, policy: str, *, init: bool) -> ContainerPlan:
    probes = {
        kind: _probe(getattr(container, f"{kind.value}Probe"))
        for kind in Probe
        if container.HasField(f"{kind.value}Probe")  # type: ignore[arg-type]
    }
    sidecar = init and container.restartPolicy == "Always"
    return ContainerPlan(
        container.name,
        "Always" if sidecar else (container.restartPolicy or policy),
        init=init,
        sidecar=sidecar,
        probes=probes if sidecar or not init else {},
        post_start=container.lifecycle.HasField("postStart"),
        pre_stop=container.lifecycle.HasField("preStop"),
        stop_signal=SIGNALS.get(container.lifecycle.stopSignal, 15),
        rules=tuple(_rule(rule) for rule in container.restartPolicyRules),
    )


def plan_of(pod: core.Pod, backoff: BackoffPlan) -> PodPlan:
    """The plan of a pod, from its spec."""
    spec = pod.spec
    policy = spec.restartPolicy or "Always"
    has_grace = spec.HasField("terminationGracePeriodSeconds")
    mains = tuple(_container(c, policy, init=False) for c in spec.containers)
    if is_proxy(pod):
        backoff = _PROXY_BACKOFF
        mains = tuple(replace(each, probes=_PROXY_PROBES) for each in mains)
    return PodPlan(
        f"{pod.metadata.name}_{pod.metadata.namespace}({pod.metadata.uid})",
        mains,
        tuple(_container(c, policy, init=True) for c in spec.initContainers),
        tuple(ephemeral_plan(c) for c in spec.ephemeralContainers),
        grace_ns=spec.terminationGracePeriodSeconds * NS if has_grace else 30 * NS,
        deadline_ns=spec.activeDeadlineSeconds * NS,
        backoff_initial_ns=backoff.initial_ns,
        backoff_max_ns=backoff.max_ns,
        backoff_reset_ns=backoff.reset_ns,
    )
