"""`orchestra port-forward` forwards local ports to a pod."""

import asyncio
from contextlib import AsyncExitStack, suppress
from errno import EADDRINUSE
from typing import NamedTuple

from orchestra.base.errors import ApiError, Forbidden, OrchestraError, UsageError
from orchestra.base.system.portability import socket_failure
from orchestra.cli.command import Command
from orchestra.cli.errors import sentences
from orchestra.cli.flags import Flag
from orchestra.cli.pods.pod_arguments import object_named, pod_named
from orchestra.cli.resources.generated import port_number
from orchestra.cli.session import Session
from orchestra.client.proxy_target import keep_awake
from orchestra.client.waiting.watches import until
from orchestra.objects import intstr, names
from orchestra.objects.kinds import POD, SERVICE, ApiObject
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS
from orchestra.pb import core

_LOCALHOST = ("127.0.0.1", "::1")


class _Ports(NamedTuple):
    """A local port, and the pod's port that it is forwarded to."""

    # 0 means any free port.
    local: int
    remote: int


def _number(text: str, word: str) -> int:
    try:
        return port_number(text)
    except UsageError as error:
        raise UsageError(f'{error}, as [LOCAL:]REMOTE; got "{word[:99]}"') from None


def parse_ports(word: str, pod: core.Pod, named: ApiObject) -> _Ports:
    """Parses `8080:80`, `:80`, `80` or `8080:http`. Names and ports of a service are resolved to the pod's.

    Raises: UsageError.
    """
    local, colon, remote = word.rpartition(":")
    declared = [
        port for container in (*pod.spec.containers, *pod.spec.initContainers) for port in container.ports
    ]
    chosen = remote
    shown = remote
    if isinstance(named, SERVICE.message):
        service = named
        port = next((p for p in service.spec.ports if remote in (p.name, str(p.port))), None)
        if port is None:
            raise UsageError(f"service {service.metadata.name} does not have a port {remote}")
        shown = str(port.port)
        chosen = str(intstr.value_of(port.targetPort) or port.port)
    number = next((p.containerPort for p in declared if p.name and p.name == chosen), 0)
    if not number and names.port_name(chosen) is None:
        raise UsageError(f'pod {pod.metadata.name} does not have a port named "{chosen}"')
    number = number or _number(chosen, word)
    if not colon:
        return _Ports(_number(shown if shown.isdigit() else str(number), word), number)
    return _Ports(_number(local, word) if local else 0, number)


async def _port_forward(session: Session) -> int:
    if len(session.words) < 2:
        raise UsageError("TYPE/NAME and list of ports are required for port-forward")
    target, *words = session.words
    async with AsyncExitStack() as stack:
        kind, named = await object_named(session, target)
        if kind is SERVICE:
            await _wake(session, named, stack)
        return await _forward(session, target, words)


async def _wake(session: Session, service: ApiObject, stack: AsyncExitStack) -> None:
    name = service.metadata.name
    try:
        async with asyncio.timeout(HOLD_SECONDS):
            # Without the right to list EndpointSlices, a user still reaches pods that run.
            with suppress(Forbidden):
                await keep_awake(session.client, service.metadata.namespace, name, stack)
    except TimeoutError:
        why = f"none has become ready within {HOLD_SECONDS} s"
        raise OrchestraError(f"the pods of service {name} were woken, and {why}") from None


async def _forward(session: Session, target: str, words: list[str]) -> int:
    pod, named = await pod_named(session, target)
    if pod.status.phase != "Running":
        raise OrchestraError(
            f"unable to forward port because pod is not running. Current status={pod.status.phase}"
        )
    wanted = [parse_ports(word, pod, named) for word in words]
    addresses: list[str] = []
    for address in session.options.address:
        addresses += _LOCALHOST if address == "localhost" else (address,)
    async with AsyncExitStack() as stack:
        for ports in wanted:
            await _listen(session, stack, pod, ports, addresses)

        def is_lost(found: core.Pod | None) -> bool:
            return found is None or found.metadata.uid != pod.metadata.uid or found.status.phase in FINISHED

        await until(session.client, POD, pod.metadata.namespace, pod.metadata.name, is_lost)
    raise OrchestraError(f"lost connection to pod: {pod.metadata.name} has ended")


async def _listen(
    session: Session, stack: AsyncExitStack, pod: core.Pod, ports: _Ports, addresses: list[str]
) -> None:
    """Listens on each address, with the same port on all. Raises: OrchestraError if none is available."""
    local = ports.local
    failed = ""
    heard = False
    for address in addresses:
        forward = session.client.port_forward(
            pod.metadata.namespace, pod.metadata.name, ports.remote, local_port=local, address=address
        )
        try:
            await stack.enter_async_context(forward)
        except OSError as error:
            why = socket_failure(error)
            message = f"unable to listen on port {local} of {address}: {why}"
            if error.errno == EADDRINUSE:
                # Connections to that address reach another program. A missing IPv6 address is harmless.
                session.warn(message)
            failed = failed or message
            continue
        local = forward.port
        heard = True

        def failing(error: ApiError, local: int = local) -> None:
            reason = "; ".join(sentences(error))
            session.warn(f"an error occurred forwarding {local} -> {ports.remote}: {reason}")

        forward.on_error = failing
        forward.on_connection = lambda local=local: session.say(f"Handling connection for {local}")  # type: ignore[misc]
        shown = f"[{address}]" if ":" in address else address
        session.say(f"Forwarding from {shown}:{local} -> {ports.remote}")
    if not heard:
        raise OrchestraError(failed)


COMMANDS = (
    Command(
        "port-forward",
        "Forward local ports to a pod until it ends.",
        "(POD | TYPE/NAME) [LOCAL:]REMOTE [...[LOCAL:]REMOTE]",
        (
            Flag(
                "address",
                "The local addresses to listen on, or localhost.",
                shape="list",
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
