"""Works out on which ports the containers of a pod listen, if the pod has an address of its own."""

import itertools

from orchestra.pb import core
from orchestra_agent.pod_model.spec.environment import HostPort, told_port

# A container gets a spare port from here on if another container of the pod has its containerPort.
_SPARE_PORTS_FROM = 20_000


def own_ports(pod: core.Pod, address: str) -> dict[str, list[HostPort]]:
    """Returns the ports on which each container listens, by container name.

    Normally that is the containerPort. But on a node's network two containers of a pod can declare the same
    port, and a program can be told to listen on its hostPort. Such manifests work here too.
    """
    containers = (*pod.spec.containers, *pod.spec.initContainers)
    declared = {
        number for c in containers for port in c.ports for number in (port.containerPort, port.hostPort)
    }
    spare = (number for number in itertools.count(_SPARE_PORTS_FROM) if number not in declared)
    runs_alone = {c.name for c in pod.spec.initContainers if c.restartPolicy != "Always"}
    owners: dict[tuple[str, int], str] = {}
    found: dict[str, list[HostPort]] = {}
    for container in containers:
        ports = found[container.name] = []
        for port in container.ports:
            protocol = port.protocol or "TCP"
            name = container.name
            number = told_port(container, port, port.hostPort) or port.containerPort
            if name not in runs_alone and owners.setdefault((protocol, number), name) != name:
                number = next(spare)
            ports.append(HostPort(port.name, port.containerPort, number, protocol, address))
    return found


def published_ports(pod: core.Pod) -> list[core.ContainerPort]:
    """Returns the ports that have a hostPort, each with the port that really listens as its containerPort."""
    listening = own_ports(pod, "")
    return [
        core.ContainerPort(
            containerPort=own.host_port, hostPort=port.hostPort, hostIP=port.hostIP, protocol=own.protocol
        )
        for container in (*pod.spec.containers, *pod.spec.initContainers)
        for port, own in zip(container.ports, listening[container.name], strict=True)
        if port.hostPort
    ]
