"""Finds the reasons why an application would not survive the loss of a node, each with its remedy."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from orchestra.features.chaos.engine.applications import (
    DAEMON_SET,
    POD,
    Application,
    Inventory,
    applications_of,
)
from orchestra.objects import volumes
from orchestra.objects.pods.placement import selects_node
from orchestra.objects.pods.readiness import HEALTH_CONDITION_PREFIX, NO_HEALTH_CHECK
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.selectors import selector_from_map
from orchestra.objects.volumes.failover_readiness import REPLICA_STATE
from orchestra.objects.volumes.host_paths import host_path_of, path_of_volume, writable_targets
from orchestra.objects.volumes.matching import is_reachable
from orchestra.pb import core, storage

NO_CONTROLLER: Final = "no-controller"
LOCAL_VOLUME: Final = "local-volume"
PINNED: Final = "pinned-to-node"
ONE_REPLICA: Final = "one-replica"
SAME_NODE: Final = "replicas-on-one-node"
NO_READINESS_PROBE: Final = "no-readiness-probe"

_SCALABLE_KINDS: Final = ("deployment", "statefulset", "replicaset", "replicationcontroller")


@dataclass(frozen=True, slots=True)
class Weakness:
    """One weakness of one application. `problem` and `remedy` are short sentences."""

    # NAMESPACE/KIND/NAME, such as "default/deployment/web".
    application: str
    code: str
    problem: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.application}: {self.problem} {self.remedy}"


class _Finding(NamedTuple):
    code: str
    problem: str
    remedy: str


def weaknesses_of(inventory: Inventory) -> list[Weakness]:
    """Returns the weaknesses by application, each application's worst first."""
    return [
        Weakness(application.key, *finding)
        for application in applications_of(inventory)
        if application.originals
        for finding in _findings(application, inventory)
    ]


def services_of(application: Application, inventory: Inventory) -> list[core.Service]:
    """Returns the Services that select one of an application's pods."""
    return [
        service
        for service in inventory.services
        if service.metadata.namespace == application.namespace
        and service.spec.selector
        and any(selector_from_map(service.spec.selector).matches(p.metadata.labels) for p in application.pods)
    ]


def can_fail_over(volume: storage.PersistentVolume) -> bool:
    """Whether a volume is mirrored or replicated."""
    return volumes.is_mirrored(volume) or REPLICA_STATE in volume.metadata.annotations


def _findings(application: Application, inventory: Inventory) -> Iterator[_Finding]:
    pods = application.originals
    is_compose = SERVICE_LABEL in pods[0].metadata.labels
    if application.kind == POD:
        yield _Finding(
            NO_CONTROLLER,
            "It is a pod without a controller, so nothing replaces it.",
            "Run it as a Deployment.",
        )
    # Replicas on several nodes survive the loss of one, whatever ties each to its own.
    if len(application.nodes) == 1:
        yield from _single_node_findings(application, inventory, is_compose)
    if services_of(application, inventory) and not any(map(_has_readiness_check, pods)):
        yield _Finding(
            NO_READINESS_PROBE,
            "It has no readiness probe, so a new pod gets requests before it can answer.",
            "Set `healthcheck` in the Compose file."
            if is_compose
            else "Set the container's `readinessProbe`.",
        )


def _single_node_findings(
    application: Application, inventory: Inventory, is_compose: bool
) -> Iterator[_Finding]:
    (node,) = application.nodes
    pods = [pod for pod in application.originals if pod.spec.nodeName]
    local_data = next((each for pod in pods for each in _local_data(pod, inventory, is_compose)), None)
    if local_data is not None:
        yield local_data
    elif application.kind != POD and _is_pinned(application, inventory):
        constraint = (
            "Remove `x-orchestra.node`, or widen `deploy.placement`, in the Compose file."
            if is_compose
            else "Widen its `nodeSelector` or node affinity, and set no `nodeName`."
        )
        yield _Finding(PINNED, f"It can run only on node {node}.", constraint)
    if local_data is not None or application.kind in (POD, DAEMON_SET):
        # Further replicas would need the same data, or cannot be had by scaling.
        return
    if application.desired == 1:
        problem = "It has only one replica."
        if any(can_fail_over(volume) for pod in pods for volume in inventory.volumes_of(pod)):
            problem += " That is down until its claim has failed over."
        yield _Finding(ONE_REPLICA, problem, _scaling(application, inventory, is_compose))
    elif len(pods) > 1:
        if len(inventory.nodes) == 1:
            remedy = "Add a node."
        elif is_compose:
            remedy = "Set `deploy.placement.max_replicas_per_node: 1` in the Compose file."
        else:
            remedy = (
                "Run `orchestra rebalance`, or set `topologySpreadConstraints` on kubernetes.io/hostname."
            )
        yield _Finding(SAME_NODE, f"All {len(pods)} replicas are on node {node}.", remedy)


def _scaling(application: Application, inventory: Inventory, is_compose: bool) -> str:
    """Returns the remedy for a single replica."""
    if any(inventory.volumes_of(pod) for pod in application.pods):
        return "Run a second replica, if the program can replicate or share its data."
    if is_compose:
        return "Set `deploy.replicas: 2` and `restart: always` in the Compose file."
    name = f"{application.kind}/{application.name}"
    if application.kind not in _SCALABLE_KINDS:
        return f"Ask for a second replica in {name}."
    return f"Run `orchestra scale {name} --replicas=2{_namespace_flag(application.namespace)}`."


def _namespace_flag(namespace: str) -> str:
    return "" if namespace == "default" else f" -n {namespace}"


def _local_data(pod: core.Pod, inventory: Inventory, is_compose: bool) -> Iterator[_Finding]:
    """Finds the data of a pod that only its node has."""
    node = pod.spec.nodeName
    claim_remedy = "Keep the data in a claim with `storageClassName: mirrored`."
    if is_compose:
        claim_remedy = "Keep the data in a named volume with `x-orchestra: {class: mirrored}`."
    scratch = {volumes.claim_name(pod, v) for v in pod.spec.volumes if v.volumeSource.HasField("ephemeral")}
    for volume in inventory.volumes_of(pod):
        claim = volume.spec.claimRef.name
        if claim in scratch or can_fail_over(volume):
            continue
        problem = f"Its claim {claim} is a local volume on node {node}."
        if volumes.is_provisioned(volume):
            command = f"orchestra volume convert {claim}{_namespace_flag(pod.metadata.namespace)}"
            yield _Finding(LOCAL_VOLUME, problem, f"Mirror it: `{command}`.")
        elif path_of_volume(volume) or _is_on_one_node(volume, inventory):
            yield _Finding(LOCAL_VOLUME, problem, claim_remedy)
    for each in pod.spec.volumes:
        path = host_path_of(each.volumeSource.hostPath) if each.volumeSource.HasField("hostPath") else ""
        if path and writable_targets(pod.spec, each.name):
            yield _Finding(LOCAL_VOLUME, f"It writes to the folder {path} of node {node}.", claim_remedy)


def _is_on_one_node(volume: storage.PersistentVolume, inventory: Inventory) -> bool:
    return sum(is_reachable(volume, node.metadata) for node in inventory.nodes) == 1 < len(inventory.nodes)


def _is_pinned(application: Application, inventory: Inventory) -> bool:
    """Whether the pod template admits only one of several nodes."""
    spec = core.PodSpec()
    if application.template is None:
        spec.CopyFrom(application.pods[0].spec)
        spec.ClearField("nodeName")
    else:
        spec.CopyFrom(application.template)
    return sum(selects_node(spec, node) for node in inventory.nodes) == 1 < len(inventory.nodes)


def _has_readiness_check(pod: core.Pod) -> bool:
    """Whether a probe, a readiness gate or a Docker health check delays the pod's readiness."""
    containers = (*pod.spec.containers, *pod.spec.initContainers)
    return (
        any(each.HasField("readinessProbe") or each.HasField("startupProbe") for each in containers)
        or bool(pod.spec.readinessGates)
        or any(
            each.type.startswith(HEALTH_CONDITION_PREFIX) and each.reason != NO_HEALTH_CHECK
            for each in pod.status.conditions
        )
    )
