"""The "shape" of a pod: all fields that the scheduler reads, as one immutable, hashable value.

The filter and score plugins take a PodShape instead of a Pod. The replicas of a workload have equal shapes,
so they share one object in memory, and results can be cached by shape. Shapes are themselves cached by the
pod's excerpt (`shape_keys.py`).

Repeated protobuf fields are read through `[:]`, because a slice is faster to iterate than the field itself.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Literal, NamedTuple, TypeAlias

from orchestra.control.scheduling.model.placement_rules import NO_RULES, PlacementRules, rules_of
from orchestra.control.scheduling.model.shape_keys import excerpt_of
from orchestra.objects.nodes.declared_features import features_to_start
from orchestra.objects.pods.images import images_of
from orchestra.objects.pods.isolation import may_name_cdi_devices, runtime_requirements, why_own_network
from orchestra.objects.pods.labels import labels_of
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.resources import amount_of, amounts_of, claimed_resources, pod_amounts
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.pb import core

SCHEDULER_NAME = "default-scheduler"
# The requests that the score plugins assume for a pod without requests, so that such pods spread too.
# Source: Kubernetes' DefaultMilliCPURequest and DefaultMemoryRequest.
DEFAULT_CPU_MILLIS = 100
DEFAULT_MEMORY_BYTES = 200 * 1024 * 1024
# The address of a hostPort without hostIP. It conflicts with every address.
ANY_ADDRESS = "0.0.0.0"
# The shape of a pod with a larger excerpt is not cached, so that the cache's memory stays bounded.
_EXCERPT_BYTES_MAX = 8192
# The cache is large because pods of thousands of templates may arrive interleaved, as after a loss of nodes.
_CACHED_SHAPES_MAX = 8192
# The caches are emptied when they have more shapes than this, plus so many for each pod of the cluster.
_SPARE_SHAPES = 256
_SHAPES_PER_POD = 4
# An invalid namespace name, for `without_inter_pod_rules`. No pod affinity term can list it.
NO_NAMESPACE = " "

# The names of the scores that come from a pod's claims.
ClaimScore: TypeAlias = Literal["VolumeBinding", "DynamicResources"]

_decode_affinity = lru_cache(256)(core.NodeAffinity.FromString)


class Taint(NamedTuple):
    key: str
    value: str
    effect: str


class Toleration(NamedTuple):
    """One toleration of a pod. An empty key tolerates every key, an empty effect every effect."""

    key: str
    # True for the operator Exists, and False for Equal.
    exists: bool
    value: str
    effect: str

    def tolerates(self, taint: Taint) -> bool:
        """Whether this toleration matches the taint. Source: Kubernetes' Toleration.ToleratesTaint."""
        if self.effect and self.effect != taint.effect:
            return False
        if self.key and self.key != taint.key:
            return False
        return self.exists or self.value == taint.value


@dataclass(frozen=True, slots=True)
class PodShape:
    """Everything about a pod that scheduling depends on. Pods of one template have equal shapes."""

    # (resource, amount): cpu in millicores, everything else in bytes or as a count.
    requests: tuple[tuple[str, int], ...] = ()
    # The requests that the score plugins use, with a default for pods without requests.
    scored_cpu_millis: int = DEFAULT_CPU_MILLIS
    scored_memory_bytes: int = DEFAULT_MEMORY_BYTES
    node_selector: tuple[tuple[str, str], ...] = ()
    tolerations: tuple[Toleration, ...] = ()
    # (protocol, address, port)
    host_ports: tuple[tuple[str, str, int], ...] = ()
    host_network: bool = False
    # The uid of the pod's controller, or "". By default, the scheduler spreads the pods of one controller.
    owner: str = ""
    # The features that the pod needs from the node's container runtime, such as "privileged".
    isolation: tuple[str, ...] = ()
    # The devices that its Docker options name, sorted.
    cdi_devices: tuple[str, ...] = ()
    # The features that its node must declare, sorted.
    features: tuple[str, ...] = ()
    # Why the pod needs a network namespace of its own, such as "net.* sysctls", or "". Such a pod must avoid
    # the nodes that, unlike in Kubernetes, run all their pods in the host's network.
    needs_pod_network: str = ""
    # The name of a NetworkPolicy that selects the pod, or "". It keeps the pod off nodes that cannot enforce
    # NetworkPolicies. It may be left empty for a pod that already has a node.
    policy: str = ""
    # The container images. Nodes that already have them score higher.
    images: tuple[str, ...] = ()
    # The constraints from the pod's PersistentVolumeClaims and ResourceClaims, and from `control/home`,
    # each as (names of the allowed nodes, rejection reason for all other nodes). The caller fills it in.
    claim_constraints: tuple[tuple[frozenset[str], str], ...] = ()
    # If the pod stays at home, the nodes that it may use. Only these form domains for its topology spread.
    home_nodes: frozenset[str] | None = None
    # How well the nodes suit these claims, each as (score's name, node, score). The caller fills it in too.
    claim_scores: tuple[tuple[ClaimScore, str, int], ...] = ()
    # The `requests` that a DeviceClass provides on a node that has none of them. The caller fills it in too.
    class_resources: tuple[str, ...] = ()
    # The node affinity, serialized so that it can be hashed.
    affinity_bytes: bytes = b""
    namespace: str = ""
    labels: tuple[tuple[str, str], ...] = ()
    # The pod's inter-pod affinity, anti-affinity and topology spread constraints.
    rules: PlacementRules = NO_RULES
    # The pod is being deleted. It still uses its resources, but no longer counts for topology spread.
    is_terminating: bool = False
    priority: int = 0

    @property
    def affinity(self) -> core.NodeAffinity | None:
        """The node affinity, or None if it is absent or empty. The caller must not change it."""
        return _decode_affinity(self.affinity_bytes) if self.affinity_bytes else None

    def requests_from(self, allocatable: Mapping[str, int]) -> Sequence[tuple[str, int]]:
        """Returns the requests that a node with these resources has to satisfy itself."""
        if not self.class_resources:
            return self.requests
        return [
            each for each in self.requests if each[0] not in self.class_resources or allocatable.get(each[0])
        ]

    def tolerates(self, taint: Taint) -> bool:
        return any(toleration.tolerates(taint) for toleration in self.tolerations)


# Pods that request or limit resources tolerate memory pressure. Source: Kubernetes, "Taints and Tolerations".
_MEMORY_PRESSURE = Toleration(
    "node.kubernetes.io/memory-pressure", exists=True, value="", effect="NoSchedule"
)


def requests_of(pod: core.Pod) -> dict[str, int]:
    """Returns the pod's effective requests by resource, including init containers and the pod's overhead.

    During a resize, the pod and each container count with the larger of the old and the new request.
    If the resize is infeasible, only the old request counts. Source: Kubernetes' PodRequests.
    """
    status = pod.status
    if not status.containerStatuses:
        return pod_amounts(pod.spec)
    is_infeasible = any(
        c.type == "PodResizePending" and c.reason == "Infeasible" for c in status.conditions[:]
    )
    statuses = {each.name: each for each in status.containerStatuses[:] + status.initContainerStatuses[:]}
    spec = core.PodSpec()
    spec.CopyFrom(pod.spec)
    for container in spec.initContainers[:] + spec.containers[:]:
        container_status = statuses.get(container.name)
        if container_status is None or not (
            container_status.allocatedResources or container_status.HasField("resources")
        ):
            continue
        requests = container.resources.requests
        if is_infeasible:
            requests.clear()
        for granted in (container_status.allocatedResources, container_status.resources.requests):
            for name in granted:
                if amount_of(name, granted[name].string) >= amount_of(name, requests[name].string or "0"):
                    requests[name].string = granted[name].string
    total = pod_amounts(spec)
    if spec.resources.requests and status.allocatedResources:
        # The pod's status has totals, which include the overhead.
        allocated = amounts_of(status.allocatedResources)
        applied = amounts_of(status.resources.requests)
        for name in spec.resources.requests:
            desired = 0 if is_infeasible else total[name]
            total[name] = max(desired, allocated.get(name, 0), applied.get(name, 0))
    return total


# The cache lets pods share equal tolerations in memory.
_toleration = lru_cache(256)(Toleration)


def shape_of(pod: core.Pod, policy: str = "") -> PodShape:
    """Returns the shape of a pod. `policy` is the name of a NetworkPolicy that selects the pod, or ""."""
    excerpt = excerpt_of(pod)
    return _cached_shape(excerpt, policy) if len(excerpt) <= _EXCERPT_BYTES_MAX else read_shape(pod, policy)


@lru_cache(_CACHED_SHAPES_MAX)
def _cached_shape(excerpt: bytes, policy: str) -> PodShape:
    return _interned(read_shape(core.Pod.FromString(excerpt), policy))


def read_shape(pod: core.Pod, policy: str = "") -> PodShape:
    """Computes a pod's shape without the cache. It must read only fields that an excerpt includes."""
    requests = requests_of(pod)
    claimed = claimed_resources(pod)
    spec = pod.spec
    metadata = pod.metadata
    owners = [reference.uid for reference in metadata.ownerReferences[:] if reference.controller]
    tolerations = [_toleration(t.key, t.operator == "Exists", t.value, t.effect) for t in spec.tolerations[:]]
    if pod.status.qosClass not in ("", "BestEffort"):
        tolerations.append(_MEMORY_PRESSURE)
    ports = [port for port in long_running_ports(spec) if port.hostPort]
    has_affinity = spec.HasField("affinity") and spec.affinity.HasField("nodeAffinity")
    # No placement rule sees such a pod. It keeps its resources, because its node may return.
    is_hidden = is_silent_original(pod)
    return PodShape(
        requests=tuple(sorted([each for each in requests.items() if each[1] and each[0] not in claimed])),
        scored_cpu_millis=requests.get("cpu") or DEFAULT_CPU_MILLIS,
        scored_memory_bytes=requests.get("memory") or DEFAULT_MEMORY_BYTES,
        node_selector=tuple(sorted(spec.nodeSelector.items())) if spec.nodeSelector else (),
        tolerations=tuple(tolerations),
        host_ports=tuple(
            [(port.protocol or "TCP", port.hostIP or ANY_ADDRESS, port.hostPort) for port in ports]
        ),
        host_network=spec.hostNetwork,
        owner=owners[0] if owners else "",
        isolation=runtime_requirements(pod),
        cdi_devices=_cdi_devices(pod),
        features=features_to_start(spec),
        needs_pod_network=why_own_network(pod),
        policy=policy,
        images=tuple(images_of(spec)),
        affinity_bytes=spec.affinity.nodeAffinity.SerializeToString(deterministic=True)
        if has_affinity
        else b"",
        namespace=metadata.namespace,
        labels=() if is_hidden else labels_of(pod),
        rules=NO_RULES if is_hidden else rules_of(pod),
        priority=spec.priority,
        is_terminating=is_hidden or metadata.HasField("deletionTimestamp"),
    )


def as_placed(shape: PodShape) -> PodShape:
    """Returns the shape to store once a pod has a node, which is the shape without node affinity.

    The pods of a DaemonSet differ only in their node affinity, so without it they share one shape.
    """
    return _interned_placed(replace(shape, affinity_bytes=b"")) if shape.affinity_bytes else shape


@lru_cache(_CACHED_SHAPES_MAX)
def _interned(shape: PodShape) -> PodShape:
    """Returns one shared instance for equal shapes. The cache keeps thousands, so pass no large shapes."""
    return shape


# `_interned` with a smaller cache. `as_placed` may pass very large shapes, so fewer of them are kept.
_interned_placed = lru_cache(1024)(_interned.__wrapped__)


def trim_shape_caches(pod_count: int) -> bool:
    """Empties the caches if most of their shapes must be those of deleted pods. Returns whether it did.

    Each run of a CronJob adds shapes, so even a tiny cluster would otherwise fill the caches, to about 16 MB.
    """
    if _cached_shape.cache_info().currsize <= _SPARE_SHAPES + _SHAPES_PER_POD * pod_count:
        return False
    for cache in (_cached_shape, _interned, _interned_placed):
        cache.cache_clear()
    return True


def without_inter_pod_rules(shape: PodShape) -> PodShape:
    """Returns a shape with the same requests and node constraints, that no inter-pod rule applies to.

    Callers use it to test whether a pod would fit if pod affinity and topology spread did not count.
    """
    return replace(shape, namespace=NO_NAMESPACE, labels=(), rules=NO_RULES, owner="", images=(), priority=0)


def is_for_this_scheduler(spec: core.PodSpec) -> bool:
    """Whether this scheduler should place the pod now: it names no other scheduler and has no gates."""
    return spec.schedulerName in ("", SCHEDULER_NAME) and not spec.schedulingGates


def _cdi_devices(pod: core.Pod) -> tuple[str, ...]:
    if not may_name_cdi_devices(pod):
        return ()
    from orchestra.objects.pods.docker_options import InvalidOptions, options_of

    try:
        options = options_of(pod).values()
    except InvalidOptions:
        # A master of an earlier release has admitted the pod. Its node will report the problem.
        return ()
    return tuple(sorted({name for each in options for name in each.get("cdiDevices", ())}))
