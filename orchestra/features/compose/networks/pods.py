"""Reads from a pod what every node has to know about it if it belongs to a Compose project."""

from collections.abc import Iterable, Mapping
from typing import Final

from orchestra.objects.pods.dns import short_hostname
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.lifecycle.states import is_stopped
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.start_order import PROJECT_LABEL, SERVICE_LABEL
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core

# The prefix of a pod's label for each of its networks. The rest stands for the network's name in Docker.
NETWORK_LABEL_PREFIX: Final = "compose-network.orchestra.dev/"
# On a pod that has only internal networks. It resolves no names outside the cluster.
INTERNAL_LABEL: Final = "orchestra.dev/compose-internal"
# On a pod of `compose run`, and on the objects that are only for that pod: a random id.
RUN_LABEL: Final = "orchestra.dev/compose-run"
RUN_PREFIX: Final = "run/"
# Docker's default network, on which containers know each other only through links.
BRIDGE: Final = "bridge"
# The ordinals that a StatefulSet and an indexed Job give their pods.
_ORDINAL_LABELS: Final = ("apps.kubernetes.io/pod-index", "batch.kubernetes.io/job-completion-index")


def is_compose_pod(pod: core.Pod) -> bool:
    return PROJECT_LABEL in pod.metadata.labels and DOCKER_OPTIONS in pod.metadata.annotations


def networks_in(label_keys: Iterable[str]) -> list[str]:
    """Returns the networks that a pod's labels name, sorted."""
    keys = (key for key in label_keys if key.startswith(NETWORK_LABEL_PREFIX))
    return sorted(key.removeprefix(NETWORK_LABEL_PREFIX) for key in keys)


def service_of(labels: Mapping[str, str]) -> str:
    """Returns the text that a pod has in common with the headless Service that gives it names."""
    return labels.get(SERVICE_LABEL) or RUN_PREFIX + labels.get(RUN_LABEL, "")


def replica_position(pod: core.Pod) -> int:
    """Returns the number by which a service's replicas are sorted: an ordinal, or else the creation time."""
    metadata = pod.metadata
    ordinals = (metadata.labels.get(key, "") for key in _ORDINAL_LABELS)
    # A label's value may be too large for the field `position`.
    valid = (int(each) for each in ordinals if each.isdecimal() and len(each) <= 10)
    return next(valid, metadata.creationTimestamp.seconds)


def compose_pod_of(pod: core.Pod) -> wire.ComposePod:
    metadata = pod.metadata
    status = pod.status
    summary = wire.ComposePod(
        uid=metadata.uid,
        namespace=metadata.namespace,
        name=metadata.name,
        node=pod.spec.nodeName,
        project=metadata.labels.get(PROJECT_LABEL, ""),
        service=service_of(metadata.labels),
        networks=networks_in(metadata.labels),
        hostname=pod.spec.hostnameOverride or short_hostname(pod),
        has_failed=status.phase == "Failed",
        position=replica_position(pod),
        is_terminating=metadata.HasField("deletionTimestamp"),
        is_stopped=is_stopped(pod),
    )
    if status.podIP and status.phase not in FINISHED:
        summary.addresses.extend([each.ip for each in status.podIPs] or [status.podIP])
        summary.shares_node_address = pod.spec.hostNetwork or status.podIP == status.hostIP
    return summary
