"""Extracts from a Pod's spec the settings that the pod's state machine needs.

A plan, in this package, is an immutable set of such settings with the defaults applied. Durations are in
nanoseconds.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import TYPE_CHECKING

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.isolation import RESUMES
from orchestra.objects.pods.resources import has_claims
from orchestra.objects.pods.signals import SIGNALS
from orchestra.objects.pods.static_pods import is_ingress_proxy
from orchestra.pb import core
from orchestra_agent.pod_model.spec.docker_annotation import docker_options_of

if TYPE_CHECKING:
    from orchestra.objects.pods.docker_options import ContainerOptions

_SIGTERM = 15


class ProbeType(Enum):
    """The three types of probe that a container can have."""

    STARTUP = "startup"
    LIVENESS = "liveness"
    READINESS = "readiness"


@dataclass(frozen=True, slots=True)
class ProbePlan:
    """The thresholds of a probe."""

    success_threshold: int
    failure_threshold: int
    # The probe's own terminationGracePeriodSeconds, for a container that fails it. None to use the pod's.
    grace_ns: int | None = None


@dataclass(frozen=True, slots=True)
class RestartRule:
    """An entry of a container's restartPolicyRules, which restart it after certain exit codes."""

    codes: frozenset[int]
    # Whether the rule matches the exit codes that are not in `codes` (the operator NotIn).
    negated: bool = False
    # Whether all containers of the pod restart (the action RestartAllContainers).
    all_containers: bool = False


@dataclass(frozen=True, slots=True)
class ContainerPlan:
    """The settings of one container."""

    name: str
    # The container's own restartPolicy, or else the pod's.
    restart_policy: str
    # Whether it is listed in initContainers. That includes sidecars.
    is_init: bool = False
    # Whether it is an init container with restartPolicy Always.
    is_sidecar: bool = False
    is_ephemeral: bool = False
    # The targetContainerName of an ephemeral container, or "".
    target: str = ""
    restart_rules: tuple[RestartRule, ...] = ()
    probes: Mapping[ProbeType, ProbePlan] = field(default_factory=dict)
    # Whether the container has these lifecycle hooks.
    post_start: bool = False
    pre_stop: bool = False
    # The number of the signal that lifecycle.stopSignal names.
    stop_signal: int = _SIGTERM
    # Whether it has an entry in the pod's annotation with Docker options.
    has_docker_options: bool = False
    # The Docker option `maxRestarts`, which applies to the restart policy OnFailure. 0 means no limit.
    max_restarts: int = 0

    @property
    def is_regular_init(self) -> bool:
        """Whether it is an init container that has to finish before the next container starts."""
        return self.is_init and not self.is_sidecar

    def rule_for(self, code: int) -> RestartRule | None:
        """Returns the first restart rule that matches an exit code, or None."""
        return next((rule for rule in self.restart_rules if (code in rule.codes) is not rule.negated), None)

    def restarts_after(self, code: int) -> bool:
        """Whether the container restarts after an exit code: by its rules, then by its restart policy."""
        if self.rule_for(code) is not None:
            return True
        if self.restart_policy == "Never":
            return False
        return code != 0 or (self.restart_policy == "Always" and not self.is_regular_init)


@dataclass(frozen=True, slots=True)
class PodPlan:
    """The settings of one pod."""

    # The text by which messages refer to the pod: `name_namespace(uid)`, as in the kubelet.
    title: str
    app_containers: tuple[ContainerPlan, ...]
    init_containers: tuple[ContainerPlan, ...] = ()
    ephemeral_containers: tuple[ContainerPlan, ...] = ()
    # terminationGracePeriodSeconds.
    grace_ns: int = 30 * NS_PER_SECOND
    # activeDeadlineSeconds, or 0 for no deadline.
    deadline_ns: int = 0
    # Whether the pod has ResourceClaims (dynamic resource allocation).
    has_resource_claims: bool = False
    # Whether containers that a reboot has ended start again, whatever their restart policy.
    resumes: bool = False
    # The crash-loop back-off: copies of the three fields of BackoffPlan.
    backoff_initial_ns: int = 10 * NS_PER_SECOND
    backoff_max_ns: int = 300 * NS_PER_SECOND
    backoff_reset_ns: int = 600 * NS_PER_SECOND


@dataclass(frozen=True, slots=True)
class BackoffPlan:
    """The delays of the crash-loop back-off, with Kubernetes' defaults."""

    initial_ns: int = 10 * NS_PER_SECOND
    max_ns: int = 300 * NS_PER_SECOND
    # A container that has run for this long restarts without a delay, and its back-off begins again.
    reset_ns: int = 600 * NS_PER_SECOND


# The back-off of a container with Docker options. Source: moby's restartmanager.
DOCKER_BACKOFF = BackoffPlan(
    initial_ns=NS_PER_SECOND // 10, max_ns=60 * NS_PER_SECOND, reset_ns=10 * NS_PER_SECOND
)
# The proxy's static pods have to recover quickly. These settings replace the back-off and the probes of those
# pods, which are probed once a second.
_PROXY_BACKOFF = BackoffPlan(
    initial_ns=NS_PER_SECOND // 10, max_ns=5 * NS_PER_SECOND, reset_ns=10 * NS_PER_SECOND
)
_PROXY_PROBES = {
    ProbeType.READINESS: ProbePlan(success_threshold=1, failure_threshold=2),
    ProbeType.LIVENESS: ProbePlan(success_threshold=1, failure_threshold=5, grace_ns=0),
}


def _probe_plan(probe: core.Probe) -> ProbePlan:
    has_grace = probe.HasField("terminationGracePeriodSeconds")
    return ProbePlan(
        max(1, probe.successThreshold),
        probe.failureThreshold if probe.HasField("failureThreshold") else 3,
        probe.terminationGracePeriodSeconds * NS_PER_SECOND if has_grace else None,
    )


def _restart_rule(rule: core.ContainerRestartRule) -> RestartRule:
    codes = frozenset(rule.exitCodes.values)
    return RestartRule(codes, rule.exitCodes.operator == "NotIn", rule.action == "RestartAllContainers")


def ephemeral_plan(container: core.EphemeralContainer) -> ContainerPlan:
    """Returns the plan of an ephemeral container, which runs once and has no probes."""
    name = container.ephemeralContainerCommon.name
    target = container.targetContainerName
    return ContainerPlan(name, "Never", is_ephemeral=True, target=target)


def container_of(pod: core.Pod, name: str) -> core.Container:
    """Returns the spec of an app, init or ephemeral container by its name. Raises: KeyError."""
    for container in (*pod.spec.containers, *pod.spec.initContainers):
        if container.name == name:
            return container
    for ephemeral in pod.spec.ephemeralContainers:
        common = ephemeral.ephemeralContainerCommon
        if common.name == name:
            # Both messages have the same fields with the same numbers.
            return core.Container.FromString(common.SerializeToString())
    raise KeyError(f"the pod has no container {name}")


def with_new_image(old: core.Pod, new: core.Pod) -> tuple[str, ...]:
    """Returns the names of the app and init containers whose image an update changes."""
    before = {each.name: each.image for each in (*old.spec.containers, *old.spec.initContainers)}
    containers = (*new.spec.containers, *new.spec.initContainers)
    return tuple(each.name for each in containers if each.image != before.get(each.name))


def _container_plan(
    container: core.Container,
    pod_policy: str,
    docker_options: Mapping[str, "ContainerOptions"],
    *,
    init: bool,
) -> ContainerPlan:
    probes = {
        probe_type: _probe_plan(getattr(container, f"{probe_type.value}Probe"))
        for probe_type in ProbeType
        if container.HasField(f"{probe_type.value}Probe")  # type: ignore[arg-type]
    }
    sidecar = init and container.restartPolicy == "Always"
    policy = "Always" if sidecar else (container.restartPolicy or pod_policy)
    options = docker_options.get(container.name)
    return ContainerPlan(
        container.name,
        policy,
        is_init=init,
        is_sidecar=sidecar,
        probes=probes if sidecar or not init else {},
        post_start=container.lifecycle.HasField("postStart"),
        pre_stop=container.lifecycle.HasField("preStop"),
        stop_signal=SIGNALS.get(container.lifecycle.stopSignal, _SIGTERM),
        restart_rules=tuple(_restart_rule(rule) for rule in container.restartPolicyRules),
        has_docker_options=options is not None,
        max_restarts=options.get("maxRestarts", 0) if options and policy == "OnFailure" else 0,
    )


def plan_of(pod: core.Pod, backoff: BackoffPlan) -> PodPlan:
    """Builds the plan of a pod from its spec and from the node's back-off settings."""
    spec = pod.spec
    policy = spec.restartPolicy or "Always"
    has_grace = spec.HasField("terminationGracePeriodSeconds")
    docker_options = docker_options_of(pod)
    app_containers = tuple(_container_plan(c, policy, docker_options, init=False) for c in spec.containers)
    if is_ingress_proxy(pod):
        backoff = _PROXY_BACKOFF
        app_containers = tuple(replace(each, probes=_PROXY_PROBES) for each in app_containers)
    return PodPlan(
        f"{pod.metadata.name}_{pod.metadata.namespace}({pod.metadata.uid})",
        app_containers,
        tuple(_container_plan(c, policy, docker_options, init=True) for c in spec.initContainers),
        tuple(ephemeral_plan(c) for c in spec.ephemeralContainers),
        grace_ns=spec.terminationGracePeriodSeconds * NS_PER_SECOND if has_grace else 30 * NS_PER_SECOND,
        deadline_ns=spec.activeDeadlineSeconds * NS_PER_SECOND,
        has_resource_claims=has_claims(pod),
        resumes=pod.metadata.annotations.get(RESUMES) == "true",
        backoff_initial_ns=backoff.initial_ns,
        backoff_max_ns=backoff.max_ns,
        backoff_reset_ns=backoff.reset_ns,
    )
