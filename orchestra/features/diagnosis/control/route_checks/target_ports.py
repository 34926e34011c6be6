"""Explains why a Service's port or its targetPort leads nowhere, and suggests a value that would work.

A pod is "probed" if its node has reported its listening sockets; this has nothing to do with readiness
probes.
"""

import json
from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.control.scheduling.formatting import abbreviated_list
from orchestra.features.diagnosis.control.formatting import command
from orchestra.features.diagnosis.control.permissions import listing
from orchestra.features.diagnosis.control.route_checks.observations import GRACE_NS, Cause, Observation
from orchestra.features.diagnosis.control.route_checks.sockets import PodSockets
from orchestra.objects import intstr, kinds
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.times import ns_of
from orchestra.objects.traffic.peers import canonical_address, named_ports
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

# A suggested targetPort must not be in use by the Service already. To bound the work for a huge Service, only
# this many of its ports are compared with the suggestion.
_PORTS_COMPARED_MAX: Final = 100


class ProbedEndpoint(NamedTuple):
    """A ready endpoint, with the sockets of its pod."""

    pod: core.Pod
    address: str
    # The number to which the targetPort resolves in this pod.
    port: int
    pod_sockets: PodSockets

    @property
    def open_ports(self) -> list[int]:
        """The ports that accept connections at the endpoint's address."""
        accepting = canonical_address(self.address), "::" if ":" in self.address else "0.0.0.0"
        return sorted({each.port for each in self.pod_sockets.sockets if each.address in accepting})

    @property
    def is_starting(self) -> bool:
        """Whether a container had run for under GRACE_NS when probed, and so might not listen yet."""
        statuses = (*self.pod.status.containerStatuses, *self.pod.status.initContainerStatuses)
        started_ns = max((ns_of(each.state.running.startedAt) for each in statuses), default=0)
        return self.pod_sockets.time_ns < started_ns + GRACE_NS


def target_of(port: core.ServicePort) -> int | str:
    """Returns the number or the name of the pods' port."""
    return (intstr.value_of(port.targetPort) if port.HasField("targetPort") else 0) or port.port


def missing_port(wanted: int | str, ports: Sequence[core.ServicePort], protocol: str = "TCP") -> Observation:
    """Returns the fault of a rule that names a port which is not among its Service's ports of a protocol."""
    available = abbreviated_list(
        [f"{each.port} ({each.name})" if each.name else str(each.port) for each in ports]
    )
    text = f"It has no {protocol} port" + (f" {wanted}, only {available}." if available else ".")
    advice = "Name one of its ports in the rule."
    if intended := [each.port for each in ports if target_of(each) == wanted]:
        advice = f"Name the Service's port {intended[0]} in the rule, not its targetPort."
    return Observation(pb.BAD, text, advice=advice)


def is_declared(port: core.ServicePort, pod: core.Pod) -> bool:
    """Whether a port's target is a number, or the name of a port of the pod's containers or sidecars."""
    target = target_of(port)
    return isinstance(target, int) or (port.protocol or "TCP", target) in named_ports(pod)


def unknown_name(service: core.Service, port: core.ServicePort, pod: core.Pod) -> Observation:
    """Returns the fault of a port whose targetPort is a name that no ready pod has. `pod` is one of them."""
    protocol = port.protocol or "TCP"
    names = [name for port_protocol, name in named_ports(pod) if port_protocol == protocol]
    if names:
        known = f"Their {protocol} ports are named {abbreviated_list(names)}."
    else:
        known = "They name no such port."
    text = (
        f'Its port {port.port} has the targetPort "{target_of(port)}", but no container of its pods has a '
        f"{protocol} port of that name. {known}"
    )
    advice, command_line = _suggest_target_port(service, port, names or _declared_ports(pod, protocol))
    permissions = (listing(kinds.POD, service.metadata.namespace),)
    return Observation(pb.BAD, text, permissions, advice, command_line, cause=Cause.TARGET_PORT)


def not_listening(
    service: core.Service, port: core.ServicePort, probed: Sequence[ProbedEndpoint]
) -> Observation | None:
    """Returns a fault if some of the probed pods do not listen on a TCP port's target, and otherwise None."""
    closed = [each for each in probed if each.port not in each.open_ports]
    if not closed:
        return None
    # Prefer a pod that has had time to start.
    first = min(closed, key=lambda each: each.is_starting)
    name = first.pod.metadata.name
    pod_text = f"the pod {name}"
    if len(probed) > 1:
        pod_text += f" ({len(closed)} of the {len(probed)} pods that were checked)"
    target = target_of(port)
    text = f"Its port {port.port} has the targetPort {target}"
    if target != first.port:
        text += f", which is {first.port}"
        text += " on the pod's node" if first.pod_sockets.is_shared else ""
    bound_addresses = [each.address for each in first.pod_sockets.sockets if each.port == first.port]
    command_line = ""
    if bound_addresses:
        wildcard = "::" if ":" in first.address else "0.0.0.0"
        listed = abbreviated_list(bound_addresses)
        text += f", but {pod_text} listens there only on {listed}, and not on its address {first.address}."
        advice = f"Make the application listen on {wildcard}."
    elif first.pod_sockets.is_shared:
        # Do not list the open ports: they include other pods', which the Service's owner must not see.
        text += f", but nothing listens there in {pod_text}, which shares its node's network."
        declared = _declared_ports(first.pod, "TCP")
        if target in declared or isinstance(target, str):
            # Unlike in Kubernetes, the node may assign such a pod other ports than the declared ones. The
            # container finds the first of them in its environment variable PORT.
            advice = "Make the application listen on the port that the node gives it, as in $PORT."
        else:
            advice, command_line = _suggest_target_port(service, port, declared)
    else:
        ports = first.open_ports
        text += f", but nothing listens there in {pod_text}. "
        text += (
            f"That pod listens on {abbreviated_list([*map(str, ports)])}."
            if ports
            else "It has no open TCP port."
        )
        advice, command_line = _suggest_target_port(service, port, ports)
    state = pb.BAD
    if first.is_starting:
        state = pb.BUSY
        text += " The pod has only just started."
    elif _may_redirect(first.pod):
        state = pb.BUSY
        text += " That is no fault if the pod redirects the port with firewall rules of its own."
    permissions = (listing(kinds.POD, service.metadata.namespace),)
    return Observation(
        state,
        text,
        permissions,
        advice,
        command_line,
        is_minor=first.is_starting,
        cause=Cause.TARGET_PORT,
        pod=name,
    )


def _declared_ports(pod: core.Pod, protocol: str) -> list[int]:
    """Returns the containerPorts of the pod's regular containers and sidecars that have this protocol."""
    return [
        port.containerPort for port in long_running_ports(pod.spec) if (port.protocol or "TCP") == protocol
    ]


def _may_redirect(pod: core.Pod) -> bool:
    """Whether a pod has the privileges to redirect ports with firewall rules, as a service mesh does."""
    contexts = (each.securityContext for each in (*pod.spec.initContainers, *pod.spec.containers))
    return any(each.privileged or "NET_ADMIN" in each.capabilities.add for each in contexts)


def _suggest_target_port(
    service: core.Service, port: core.ServicePort, choices: Sequence[int | str]
) -> tuple[str, str]:
    """Returns the advice for a wrong targetPort, and a command if there is exactly one candidate, or ""."""
    taken = {target_of(each) for each in service.spec.ports[:_PORTS_COMPARED_MAX]}
    free = [each for each in choices if each not in taken]
    if SERVICE_LABEL in service.metadata.labels:
        # The next `compose up` would undo a patch.
        target = free[0] if len(free) == 1 else "PORT"
        return (
            f"In the Compose file's `ports`, write `{port.port}:{target}`: the second number is the port on "
            "which the application listens.",
            "",
        )
    if len(free) != 1:
        return "Set the targetPort to a port on which the application listens.", ""
    patch = {"spec": {"ports": [{"port": port.port, "targetPort": free[0]}]}}
    command_line = command("patch", ObjectName.of(service), "-p", json.dumps(patch, separators=(",", ":")))
    return f"Set the targetPort to {free[0]}.", command_line
