"""Describes the pods of Compose projects as Docker's containers. It does no I/O."""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from orchestra.features.compose.containers import ServiceContainer
from orchestra.features.compose.conversion.docker_api.details import Details, details_of, labels_in
from orchestra.features.compose.conversion.labels import containers_of, label_value
from orchestra.features.compose.networks.pods import service_of
from orchestra.objects.network import published_ports
from orchestra.objects.pods import readiness
from orchestra.objects.pods.dns import DEFAULT_DOMAIN, hostname_of
from orchestra.objects.pods.start_order import CONFIG_HASH_LABEL, PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.volumes import backups
from orchestra.pb import core
from orchestra.pb import docker_socket_v1_pb2 as pb

_COMPOSE: Final = "com.docker.compose"
_RESTART_POLICIES: Final = {"Always": "always", "OnFailure": "on-failure"}


def container_id(pod: core.Pod, name: str) -> str:
    return hashlib.sha256(f"{pod.metadata.uid}/{name}".encode()).hexdigest()


def workload_key(labels: Mapping[str, str]) -> tuple[str, str]:
    """Returns the project and the service in a pod's labels, or in a Service's selector."""
    return labels.get(PROJECT_LABEL, ""), service_of(labels)


def describe(
    container: ServiceContainer, services: Sequence[core.Service], secret: core.Secret | None = None
) -> pb.Container | None:
    """Returns a container without the details of its image. `services` publish its pod's ports.

    `secret` is the one that the pod's details name. Without its labels the result is None, since a proxy
    would serve the container without a middleware that they configure.
    """
    pod = container.pod
    spec = container.spec
    details = details_of(pod)
    private = labels_in(secret or core.Secret(), spec.name) if details.secret else {}
    if private is None:
        return None
    described = pb.Container(
        id=container_id(pod, spec.name),
        name=_name(container, details),
        namespace=pod.metadata.namespace,
        pod_uid=pod.metadata.uid,
        name_in_pod=spec.name,
        service=container.service,
        hostname=pod.spec.nodeName if pod.spec.hostNetwork else hostname_of(pod, DEFAULT_DOMAIN),
        labels=private | _labels(container, details),
        image_name=container.image,
        image_id=container.status.imageID,
        state=container.state,
        health=_health(container),
        created=pod.metadata.creationTimestamp.seconds,
        started=container.status.state.running.startedAt.seconds,
        restart_count=container.status.restartCount,
        restart_policy=_RESTART_POLICIES.get(spec.restartPolicy or pod.spec.restartPolicy, "no"),
        tty=spec.tty,
    )
    if (last_exit := container.last_exit) is not None:
        described.finished = last_exit.finishedAt.seconds
        if not container.is_running:
            described.started = last_exit.startedAt.seconds
            described.exit_code = last_exit.exitCode
            described.is_oom_killed = last_exit.reason == "OOMKilled"
    _add_network(described, container, details, services)
    return described


def _name(container: ServiceContainer, details: Details) -> str:
    pod_name = container.pod.metadata.name
    if container.is_one_off:
        is_generated = pod_name.startswith(f"{container.spec.name}-run-")
        return f"{details.project}-{pod_name}" if is_generated else pod_name
    return details.names.get(container.spec.name) or f"{details.project}-{container.title}"


def _labels(container: ServiceContainer, details: Details) -> dict[str, str]:
    labels = dict(details.labels.get(container.spec.name, {}))
    # It is a command line.
    labels.pop(backups.COMMAND, None)
    labels[f"{_COMPOSE}.project"] = details.project
    labels[f"{_COMPOSE}.service"] = container.service
    labels[f"{_COMPOSE}.oneoff"] = str(container.is_one_off)
    # Docker Compose ignores a container without this label. The real hash would let a client guess passwords.
    labels[f"{_COMPOSE}.config-hash"] = container_id(container.pod, CONFIG_HASH_LABEL)
    if not container.is_one_off:
        labels[f"{_COMPOSE}.container-number"] = str(container.number)
    return labels


def _health(container: ServiceContainer) -> str:
    pod = container.pod
    # The status of a pod on a lost node still says that it runs. A proxy must stop sending requests there.
    if container.is_running and readiness.is_marked_node_lost(pod) and not readiness.is_marked_cut_off(pod):
        return "unhealthy"
    return container.health


def _add_network(
    described: pb.Container, container: ServiceContainer, details: Details, services: Sequence[core.Service]
) -> None:
    pod = container.pod
    workload = pod.metadata.labels.get(SERVICE_LABEL)
    leaders = (name for name, origin in containers_of(pod).items() if label_value(origin.service) == workload)
    leader = next(leaders, container.spec.name)
    if leader != container.spec.name:
        described.network_mode = f"container:{container_id(pod, leader)}"
        return
    if pod.spec.hostNetwork or not details.networks:
        described.network_mode = "host" if pod.spec.hostNetwork else "none"
        described.networks.append(described.network_mode)
        return
    described.network_mode = details.networks[0]
    described.networks.extend(details.networks)
    if container.is_running:
        described.addresses.extend(each.ip for each in pod.status.podIPs)
    described.ports.extend(_ports(container, services))


def _ports(container: ServiceContainer, services: Iterable[core.Service]) -> Iterator[pb.Port]:
    for declared in container.spec.ports:
        yield pb.Port(
            number=declared.containerPort,
            protocol=declared.protocol.lower(),
            host_port=declared.hostPort,
            host_ip=declared.hostIP,
        )
    for service in services:
        host_ip = service.metadata.annotations.get(published_ports.HOST_IP, "")
        for port in service.spec.ports:
            yield pb.Port(
                number=port.targetPort.intVal,
                protocol=port.protocol.lower(),
                host_port=port.port,
                host_ip=host_ip,
            )
