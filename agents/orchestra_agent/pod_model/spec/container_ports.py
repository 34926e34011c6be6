"""Computes the ports on which containers listen in a pod that has its own network namespace and IP address.

Orchestra tells a program which port to listen on through the environment variables PORT and PORT_<NAME>, so
the listening port can differ from the declared containerPort. Despite its name, `HostPort.host_port` is here
the listening port at the pod's address, and not Kubernetes' hostPort.
"""

import itertools

from orchestra.pb import core
from orchestra_agent.pod_model.spec.environment import HostPort, port_if_set_in_env

# If another container of the pod already listens on a port, a container gets a spare port from this number
# up.
_SPARE_PORTS_FROM = 20_000


def listening_ports(pod: core.Pod, address: str) -> dict[str, list[HostPort]]:
    """Returns the ports on which each container listens, by container name. `address` is the pod's IP.

    Normally that is the containerPort. There are two exceptions:

    - If a container's `env` sets the port's variable (PORT or PORT_<NAME>) to the hostPort, it listens there.
    - If two containers that run at the same time would listen on the same port, the second gets a spare one.

    Both keep manifests working that were written for nodes on which pods get no IP addresses of their own.
    There, a container listens directly on its hostPort, or else on a free port that is picked for it.
    """
    containers = (*pod.spec.containers, *pod.spec.initContainers)
    declared = {
        number for c in containers for port in c.ports for number in (port.containerPort, port.hostPort)
    }
    spare = (number for number in itertools.count(_SPARE_PORTS_FROM) if number not in declared)
    # Init containers other than sidecars run one at a time, so their ports cannot conflict.
    runs_alone = {c.name for c in pod.spec.initContainers if c.restartPolicy != "Always"}
    # The name of the container that listens on each (protocol, port).
    owners: dict[tuple[str, int], str] = {}
    ports_by_container: dict[str, list[HostPort]] = {}
    for container in containers:
        ports = ports_by_container[container.name] = []
        for port in container.ports:
            protocol = port.protocol or "TCP"
            name = container.name
            number = port_if_set_in_env(container, port, port.hostPort) or port.containerPort
            if name not in runs_alone and owners.setdefault((protocol, number), name) != name:
                number = next(spare)
            ports.append(HostPort(port.name, port.containerPort, number, protocol, address))
    return ports_by_container


def published_ports(pod: core.Pod) -> list[core.ContainerPort]:
    """Returns the ports that have a hostPort, with each containerPort replaced by the listening port.

    The node forwards each hostPort to that port at the pod's address.
    """
    listening = listening_ports(pod, address="")
    return [
        core.ContainerPort(
            containerPort=actual.host_port,
            hostPort=port.hostPort,
            hostIP=port.hostIP,
            protocol=actual.protocol,
        )
        for container in (*pod.spec.containers, *pod.spec.initContainers)
        for port, actual in zip(container.ports, listening[container.name], strict=True)
        if port.hostPort
    ]


def ports_in_manifest(pod: core.Pod) -> set[tuple[str, int]]:
    """Returns the protocol and number of each port that a pod declares, or that its probes connect to."""
    ports: set[tuple[str, int]] = set()
    for container in (*pod.spec.containers, *pod.spec.initContainers):
        ports.update((port.protocol or "TCP", port.containerPort) for port in container.ports)
        for probe in (container.startupProbe, container.readinessProbe, container.livenessProbe):
            handler = probe.handler
            # A probe with a `host` may be for another machine. A port's name leaves `intVal` at 0.
            numbers = [each.port.intVal for each in (handler.httpGet, handler.tcpSocket) if not each.host]
            ports.update(("TCP", number) for number in (*numbers, handler.grpc.port) if number)
    return ports
