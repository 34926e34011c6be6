"""Implements `orchestra port-forward`, which forwards local ports to a pod, like `kubectl port-forward`.

Unlike Kubernetes, Orchestra can scale the workload of an idle Service to zero replicas, and calls it "asleep"
then. This command "wakes" such a workload (scales it up), and keeps it awake while the command runs.
"""

import asyncio
from contextlib import AsyncExitStack, suppress
from errno import EADDRINUSE
from functools import partial
from typing import NamedTuple

from orchestra.base.errors import ApiError, Forbidden, OrchestraError, UsageError
from orchestra.base.system.portability import socket_error_message
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import Flag
from orchestra.cli.pods.pod_arguments import object_named, pod_named
from orchestra.cli.resources.from_flags import parse_port_number
from orchestra.cli.session import Session
from orchestra.client.proxy_target import keep_awake
from orchestra.client.waiting.watches import watch_object_until
from orchestra.objects import intstr, names
from orchestra.objects.kinds import POD, SERVICE, ApiObject
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS
from orchestra.pb import core

_LOCALHOST = ("127.0.0.1", "::1")


class _PortMapping(NamedTuple):
    """A local port, and the pod's port that it is forwarded to."""

    # 0 means any free port.
    local: int
    remote: int


def _parse_port(text: str, word: str) -> int:
    """Parses a port number. `word` is the whole argument, such as `8080:80`, for the error message."""
    try:
        return parse_port_number(text)
    except UsageError as error:
        raise UsageError(f'{error}, as [LOCAL:]REMOTE; got "{word[:99]}"') from None


def parse_ports(word: str, pod: core.Pod, target_object: ApiObject) -> _PortMapping:
    """Parses an argument such as `8080:80`, `:80`, `80` or `8080:http`.

    `target_object` is the object that the user has named. If it is a Service, the remote port is one of the
    Service's, and is translated to the pod's port. Raises: UsageError.
    """
    local, colon, remote = word.rpartition(":")
    declared = [
        port for container in (*pod.spec.containers, *pod.spec.initContainers) for port in container.ports
    ]
    pod_port = remote
    default_local_port = remote
    if isinstance(target_object, SERVICE.message):
        service = target_object
        port = next((p for p in service.spec.ports if remote in (p.name, str(p.port))), None)
        if port is None:
            raise UsageError(f"service {service.metadata.name} does not have a port {remote}")
        default_local_port = str(port.port)
        pod_port = str(intstr.value_of(port.targetPort) or port.port)
    number = next((p.containerPort for p in declared if p.name and p.name == pod_port), 0)
    is_port_name = names.port_name(pod_port) is None
    if not number and is_port_name:
        raise UsageError(f'pod {pod.metadata.name} does not have a port named "{pod_port}"')
    number = number or _parse_port(pod_port, word)
    if not colon:
        return _PortMapping(
            _parse_port(default_local_port if default_local_port.isdigit() else str(number), word), number
        )
    return _PortMapping(_parse_port(local, word) if local else 0, number)


async def _port_forward(session: Session) -> int:
    if len(session.arguments) < 2:
        raise UsageError("TYPE/NAME and list of ports are required for port-forward")
    target, *words = session.arguments
    async with AsyncExitStack() as stack:
        kind, target_object = await object_named(session, target)
        if kind is SERVICE:
            await _wake_service(session, target_object, stack)
        return await _forward(session, target, words)


async def _wake_service(session: Session, service: ApiObject, stack: AsyncExitStack) -> None:
    """Wakes a Service's workload if it is asleep, and keeps it awake until `stack` is closed.

    Raises: OrchestraError if no pod becomes ready within HOLD_SECONDS.
    """
    name = service.metadata.name
    try:
        async with asyncio.timeout(HOLD_SECONDS):
            # `keep_awake` needs permission to list the Service's EndpointSlices. If the user lacks it, go on:
            # forwarding to a pod that is already running may still work.
            with suppress(Forbidden):
                await keep_awake(session.client, service.metadata.namespace, name, stack)
    except TimeoutError:
        why = f"none has become ready within {HOLD_SECONDS} s"
        raise OrchestraError(f"the pods of service {name} were woken, and {why}") from None


async def _forward(session: Session, target: str, words: list[str]) -> int:
    """Forwards ports until the pod ends, and then raises OrchestraError. Each word is [LOCAL:]REMOTE."""
    pod, target_object = await pod_named(session, target)
    if pod.status.phase != "Running":
        raise OrchestraError(
            f"unable to forward port because pod is not running. Current status={pod.status.phase}"
        )
    mappings = [parse_ports(word, pod, target_object) for word in words]
    addresses: list[str] = []
    for address in session.options.address:
        addresses += _LOCALHOST if address == "localhost" else (address,)
    async with AsyncExitStack() as stack:
        for ports in mappings:
            await _listen(session, stack, pod, ports, addresses)

        def has_ended(found: core.Pod | None) -> bool:
            return found is None or found.metadata.uid != pod.metadata.uid or found.status.phase in FINISHED

        await watch_object_until(session.client, POD, pod.metadata.namespace, pod.metadata.name, has_ended)
    raise OrchestraError(f"lost connection to pod: {pod.metadata.name} has ended")


async def _listen(
    session: Session, stack: AsyncExitStack, pod: core.Pod, ports: _PortMapping, addresses: list[str]
) -> None:
    """Listens on each address, with the same port on all. Raises: OrchestraError if none is available."""
    local = ports.local
    first_error = ""
    is_listening = False
    for address in addresses:
        forward = session.client.port_forward(
            pod.metadata.namespace, pod.metadata.name, ports.remote, local_port=local, address=address
        )
        try:
            await stack.enter_async_context(forward)
        except OSError as error:
            why = socket_error_message(error)
            message = f"unable to listen on port {local} of {address}: {why}"
            if error.errno == EADDRINUSE:
                # Another program listens there, and would get the connections that are meant for the pod.
                # Other errors, such as a machine without IPv6, matter only if no address works.
                session.warn(message)
            first_error = first_error or message
            continue
        # If any free port was requested, the other addresses use the port that the first one got.
        local = forward.port
        is_listening = True
        forward.on_error = partial(_warn_of_error, session, local, ports.remote)
        forward.on_connection = partial(session.print_line, f"Handling connection for {local}")
        host = f"[{address}]" if ":" in address else address
        session.print_line(f"Forwarding from {host}:{local} -> {ports.remote}")
    if not is_listening:
        raise OrchestraError(first_error)


def _warn_of_error(session: Session, local_port: int, remote_port: int, error: ApiError) -> None:
    lines = format_error(error)
    reason = "; ".join(lines)
    session.warn(f"an error occurred forwarding {local_port} -> {remote_port}: {reason}")


COMMANDS = (
    Command(
        "port-forward",
        "Forward local ports to a pod until the pod ends.",
        "(POD | TYPE/NAME) [LOCAL:]REMOTE [...[LOCAL:]REMOTE]",
        (
            Flag(
                "address",
                "The local addresses to listen on, or localhost.",
                type="list",
                default=["localhost"],
            ),
        ),
        """
        # Local port 8080 to port 80 of the pod
        orchestra port-forward web-5d4f8-x2x9p 8080:80
        # Any free local port to a pod of a deployment
        orchestra port-forward deploy/web :80
        # A service's port by name, also for other machines
        orchestra port-forward --address 0.0.0.0 svc/web 8443:https
        """,
        _port_forward,
    ),
)
