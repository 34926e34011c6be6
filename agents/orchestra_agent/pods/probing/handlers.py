"""Runs one probe or lifecycle hook against a container, by its handler: exec, HTTP, TCP, gRPC or sleep.

Most messages copy the kubelet's. Unlike in Kubernetes, a program may listen on another port than its declared
containerPort, as on a node without a pod network. Handlers then connect to that port, the
`HostPort.host_port`.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError
from orchestra.base.addresses import host_port
from orchestra.base.errors import OrchestraError
from orchestra.objects import intstr
from orchestra.pb import core, meta
from orchestra_agent.network.kernel import netns
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pods.probing.http_get import (
    HttpFailure,
    ProbeUrl,
    SocketOpener,
    connect,
    get,
    open_node_socket,
)
from orchestra_agent.pods.start_errors import explain_start_error
from orchestra_agent.runtime.contract import ExecResult, Runtime, RuntimeFailure

# The names of HealthCheckResponse.status by number.
_GRPC_HEALTH_STATUSES = ("UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN")
# If the agent notices a probe's timeout this much too late, then the agent or its machine has been stalled.
_STALL_SECONDS = 1.0


@dataclass(frozen=True, slots=True)
class ProbeOutcome:
    """The outcome of one execution of a probe."""

    passed: bool
    # Why the probe has failed, or a warning if it has passed.
    message: str = ""
    # Whether the probe could not be executed. Such an outcome counts neither as a success nor as a failure.
    errored: bool = False


class HandlerRunner:
    """Runs the probes and hooks of one container.

    container: the container runtime's name for it.
    address: the pod's IP address, or the node's if the pod has none of its own.
    ports: the container's declared ports.
    open_socket: opens the sockets of HTTP and TCP handlers.
    """

    def __init__(
        self,
        runtime: Runtime,
        container: str,
        address: str,
        ports: Sequence[HostPort],
        open_socket: SocketOpener = open_node_socket,
    ) -> None:
        self._open_socket = open_socket
        self._runtime = runtime
        self._container = container
        self.address = address
        # Handlers connect by TCP, so a TCP port has to match before a UDP port with the same number.
        self._ports = sorted(ports, key=lambda port: port.protocol != "TCP")

    def address_of(self, host: str, handler_port: meta.IntOrString) -> tuple[str, int]:
        """Returns the address and port to connect to, given a handler's `host` and `port` fields.

        A port number that the container does not declare is used as it is.
        Raises: ValueError for a port name that it does not declare.
        """
        number = handler_port.intVal
        for port in self._ports:
            if intstr.is_string(handler_port):
                matches = bool(port.name) and handler_port.strVal == port.name
            else:
                matches = number == port.container_port
            if matches:
                listening = port.host if port.host not in ("", "0.0.0.0", "::") else self.address
                return host or listening, port.host_port
        if intstr.is_string(handler_port):
            if not handler_port.strVal.isdigit():
                raise ValueError(f'the container declares no port named "{handler_port.strVal}"')
            number = int(handler_port.strVal)
        return host or self.address, number

    async def probe(self, handler: core.ProbeHandler, timeout_s: float) -> ProbeOutcome:
        """Runs a probe, for at most `timeout_s` seconds."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        try:
            async with asyncio.timeout_at(deadline):
                if handler.HasField("exec"):
                    return await self._probe_exec(handler.exec.command, timeout_s)
                if handler.HasField("httpGet"):
                    return await self._probe_http(handler.httpGet)
                if handler.HasField("tcpSocket"):
                    await self._connect_tcp(handler.tcpSocket)
                    return ProbeOutcome(passed=True)
                check = self._probe_grpc(handler.grpc, timeout_s)
                address, _ = self.address_of(host="", handler_port=intstr.of(handler.grpc.port))
                if netns.pod_network.is_internal_address(address):
                    # The agent runs without root, and this address can be reached only from the separate
                    # network namespace in which it keeps the pod network. gRPC opens its own sockets, so run
                    # the whole check in that namespace, in a thread with its own event loop.
                    run_in_namespace = netns.in_pod_network(asyncio.run)
                    return await asyncio.to_thread(run_in_namespace, check)
                return await check
        except TimeoutError:
            if handler.HasField("exec"):
                # The spawner may be stalled, and not the command.
                await self._runtime.ping()
            if loop.time() - deadline > _STALL_SECONDS:
                # The container may have answered in time, and must not be restarted for the node's stall.
                return ProbeOutcome(False, "the node was stalled during the probe", errored=True)
            return _timed_out(handler.exec.command, timeout_s)
        except HttpFailure as failure:
            return ProbeOutcome(passed=False, message=str(failure))
        except (OSError, ValueError, OrchestraError) as error:
            return ProbeOutcome(False, str(error) or type(error).__name__, errored=True)

    async def run_hook(self, handler: core.LifecycleHandler, timeout_s: float, user: str = "") -> str:
        """Runs a hook. Returns why it has failed, or "". Its output is omitted, because it may be secret."""
        try:
            async with asyncio.timeout(timeout_s):
                if handler.HasField("exec"):
                    result = await self._execute(handler.exec.command, timeout_s, user)
                    if result.timed_out:
                        raise TimeoutError
                    return f"exit code {result.code}" if result.code else ""
                if handler.HasField("httpGet"):
                    # Any status code will do, as in Kubernetes.
                    await get(self._url(handler.httpGet), _headers(handler.httpGet), self._open_socket)
                elif handler.HasField("tcpSocket"):
                    await self._connect_tcp(handler.tcpSocket)
                elif handler.HasField("sleep"):
                    await asyncio.sleep(handler.sleep.seconds)
                return ""
        except TimeoutError:
            return f"timed out after {timeout_s:g}s"
        except (OSError, ValueError, OrchestraError) as error:
            return str(error) or type(error).__name__

    async def _execute(self, command: Sequence[str], timeout_s: float, user: str = "") -> ExecResult:
        try:
            # The runtime gets a slightly shorter timeout, so that it kills the command before ours expires.
            with OPERATIONS.runtime("exec_sync"):
                return await self._runtime.exec_sync(self._container, command, timeout_s * 0.98, user)
        except RuntimeFailure as error:
            # The runtime could not start the command, as when the program does not exist.
            raise OrchestraError(explain_start_error(error, command)) from None

    async def _probe_exec(self, command: Sequence[str], timeout_s: float) -> ProbeOutcome:
        result = await self._execute(command, timeout_s)
        if result.timed_out:
            return _timed_out(command, timeout_s)
        if result.code:
            return ProbeOutcome(False, result.output.strip() or f"exit code {result.code}")
        return ProbeOutcome(passed=True)

    async def _connect_tcp(self, action: core.TCPSocketAction) -> None:
        connection = await connect(*self.address_of(action.host, action.port), self._open_socket)
        connection.close()

    def _url(self, action: core.HTTPGetAction) -> ProbeUrl:
        path = action.path if action.path.startswith("/") else f"/{action.path}"
        scheme = action.scheme.lower() or "http"
        return ProbeUrl(scheme, *self.address_of(action.host, action.port), path)

    async def _probe_http(self, action: core.HTTPGetAction) -> ProbeOutcome:
        code, body = await get(self._url(action), _headers(action), self._open_socket)
        if 300 <= code < 400:
            # As in the kubelet, a redirect that was not followed counts as a success with a warning.
            return ProbeOutcome(
                True, f"Probe terminated redirects, Response body: {body.decode(errors='replace')}"
            )
        if 200 <= code < 300:
            return ProbeOutcome(passed=True)
        return ProbeOutcome(False, f"HTTP probe failed with statuscode: {code}")

    async def _probe_grpc(self, action: core.GRPCAction, timeout_s: float) -> ProbeOutcome:
        address = host_port(*self.address_of(host="", handler_port=intstr.of(action.port)))
        # The messages are encoded by hand. 0x0a is the protobuf tag of HealthCheckRequest.service, and 0x08
        # is that of HealthCheckResponse.status, where 1 means SERVING.
        name = action.service.encode()
        request = b"\x0a" + _varint(len(name)) + name if name else b""
        async with open_channel(address) as channel:
            check = channel.unary_unary("/grpc.health.v1.Health/Check")
            try:
                response = await check(request, timeout=timeout_s)
            except CallError as error:
                return ProbeOutcome(False, _grpc_failure(error, address, timeout_s))
        status = response[1] if len(response) > 1 and response[0] == 0x08 else 0
        if status == 1:
            return ProbeOutcome(passed=True)
        status_name = _GRPC_HEALTH_STATUSES[status] if status < len(_GRPC_HEALTH_STATUSES) else str(status)
        return ProbeOutcome(passed=False, message=f'service unhealthy (responded with "{status_name}")')


def _timed_out(command: Sequence[str], timeout_s: float) -> ProbeOutcome:
    """Returns the outcome of a handler that has timed out.

    The message is the same whether the agent or the runtime notices the timeout, so that repeated timeouts
    are counted in one Kubernetes Event.
    """
    message = f"timed out after {timeout_s:g}s"
    return ProbeOutcome(False, f'command timed out: "{" ".join(command)}" {message}' if command else message)


def _headers(action: core.HTTPGetAction) -> list[tuple[str, str]]:
    return [(header.name, header.value) for header in action.httpHeaders]


def _varint(number: int) -> bytes:
    """Encodes a number as a protobuf varint."""
    low = number & 0x7F
    high = number >> 7
    return bytes((low | 0x80,)) + _varint(high) if high else bytes((low,))


def _grpc_failure(error: CallError, address: str, timeout_s: float) -> str:
    """Returns the kubelet's message for a failed gRPC health check."""
    code = error.code.name
    details = error.details
    if code == "UNIMPLEMENTED":
        protocol = "the grpc health protocol (grpc.health.v1.Health)"
        return f"error: this server does not implement {protocol}: {details}"
    if code == "DEADLINE_EXCEEDED":
        return f"timeout: health rpc did not complete within {timeout_s:g}s"
    if code == "UNAVAILABLE":
        return f'timeout: failed to connect service "{address}" within {timeout_s:g}s'
    return f"error: health rpc probe failed: {details}"
