"""Runs the handlers of probes and lifecycle hooks against a container: exec, HTTP, TCP, gRPC, sleep."""

import asyncio
from collections.abc import Sequence

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError
from orchestra.base.addresses import host_port
from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.objects import intstr
from orchestra.pb import core, meta
from orchestra_agent.network.kernel import netns
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pods.probing.http_get import HttpFailure, Url, connect, get
from orchestra_agent.pods.start_errors import explain_start_error
from orchestra_agent.runtime.contract import ExecResult, Runtime, RuntimeFailure

# The names of HealthCheckResponse.status by number.
_HEALTH = ("UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN")


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of a probe. message: the failure, or a warning if it passed.

    errored: the probe could not run, which says nothing about the container.
    """

    passed: bool
    message: str = ""
    errored: bool = False


class HandlerRunner:
    """The handlers of one container. address: the node's. ports: the host ports of its declared ports."""

    def __init__(self, runtime: Runtime, container: str, address: str, ports: Sequence[HostPort]) -> None:
        self._runtime = runtime
        self._container = container
        self.address = address
        self._ports = ports

    def address_of(self, host: str, wanted: meta.IntOrString) -> tuple[str, int]:
        """The address and host port for a port's name or number. An undeclared number is used as it is.

        host: the handler's host field. Raises: ValueError for an undeclared name.
        """
        number = wanted.intVal
        for port in self._ports:
            named = wanted.strVal == port.name and port.name
            if named if intstr.is_string(wanted) else number == port.container_port:
                listening = port.host if port.host not in ("", "0.0.0.0", "::") else self.address
                return host or listening, port.host_port
        if intstr.is_string(wanted):
            if not wanted.strVal.isdigit():
                raise ValueError(f'the container declares no port named "{wanted.strVal}"')
            number = int(wanted.strVal)
        return host or self.address, number

    async def probe(self, handler: core.ProbeHandler, timeout_s: float) -> Outcome:
        """Runs a probe. Bound: `timeout_s`."""
        try:
            async with asyncio.timeout(timeout_s):
                if handler.HasField("exec"):
                    return await self._exec(handler.exec.command, timeout_s)
                if handler.HasField("httpGet"):
                    return await self._http(handler.httpGet)
                if handler.HasField("tcpSocket"):
                    await self._tcp(handler.tcpSocket)
                    return Outcome(passed=True)
                check = self._grpc(handler.grpc, timeout_s)
                if netns.pod_network.is_internal_address(
                    self.address_of("", intstr.of(handler.grpc.port))[0]
                ):
                    # A channel makes its own sockets, so it needs a loop in the pod network's namespace.
                    return await asyncio.to_thread(netns.in_pod_network(asyncio.run), check)
                return await check
        except TimeoutError:
            return _timed_out(handler.exec.command, timeout_s)
        except HttpFailure as failure:
            return Outcome(False, str(failure))
        except (OSError, ValueError, OrchestraError) as error:
            return Outcome(False, str(error) or type(error).__name__, errored=True)

    async def run_hook(self, handler: core.LifecycleHandler, timeout_s: float) -> str:
        """Runs a hook. Returns "" or why it failed, without its output, which may be secret."""
        try:
            async with asyncio.timeout(timeout_s):
                if handler.HasField("exec"):
                    result = await self._execute(handler.exec.command, timeout_s)
                    if result.timed_out:
                        raise TimeoutError
                    return f"exit code {result.code}" if result.code else ""
                if handler.HasField("httpGet"):
                    # Any status code will do, as in Kubernetes.
                    await get(self._url(handler.httpGet), _headers(handler.httpGet))
                elif handler.HasField("tcpSocket"):
                    await self._tcp(handler.tcpSocket)
                elif handler.HasField("sleep"):
                    await asyncio.sleep(handler.sleep.seconds)
                return ""
        except TimeoutError:
            return f"timed out after {timeout_s:g}s"
        except (OSError, ValueError, OrchestraError) as error:
            return str(error) or type(error).__name__

    async def _execute(self, command: Sequence[str], timeout_s: float) -> ExecResult:
        try:
            # The spawner enforces the timeout, because it has to kill the command.
            return await self._runtime.exec_sync(self._container, command, timeout_s * 0.98)
        except RuntimeFailure as error:
            raise OrchestraError(explain_start_error(error, command)) from None

    async def _exec(self, command: Sequence[str], timeout_s: float) -> Outcome:
        result = await self._execute(command, timeout_s)
        if result.timed_out:
            return _timed_out(command, timeout_s)
        if result.code:
            return Outcome(False, result.output.strip() or f"exit code {result.code}")
        return Outcome(passed=True)

    async def _tcp(self, action: core.TCPSocketAction) -> None:
        (await connect(*self.address_of(action.host, action.port))).close()

    def _url(self, action: core.HTTPGetAction) -> Url:
        path = action.path if action.path.startswith("/") else f"/{action.path}"
        scheme = action.scheme.lower() or "http"
        return Url(scheme, *self.address_of(action.host, action.port), path)

    async def _http(self, action: core.HTTPGetAction) -> Outcome:
        code, body = await get(self._url(action), _headers(action))
        if 300 <= code < 400:
            return Outcome(
                True, f"Probe terminated redirects, Response body: {body.decode(errors='replace')}"
            )
        if 200 <= code < 300:
            return Outcome(passed=True)
        return Outcome(False, f"HTTP probe failed with statuscode: {code}")

    async def _grpc(self, action: core.GRPCAction, timeout_s: float) -> Outcome:
        address = host_port(*self.address_of("", intstr.of(action.port)))
        # HealthCheckRequest{service=1} and HealthCheckResponse{status=1}.
        name = action.service.encode()
        request = b"\x0a" + _varint(len(name)) + name if name else b""
        async with open_channel(address) as channel:
            check = channel.unary_unary("/grpc.health.v1.Health/Check")
            try:
                answer = await check(request, timeout=timeout_s)
            except CallError as error:
                return Outcome(False, _grpc_failure(error, address, timeout_s))
        status = answer[1] if len(answer) > 1 and answer[0] == 0x08 else 0
        if status == 1:
            return Outcome(passed=True)
        shown = _HEALTH[status] if status < len(_HEALTH) else str(status)
        return Outcome(False, f'service unhealthy (responded with "{shown}")')


def _timed_out(command: Sequence[str], timeout_s: float) -> Outcome:
    """Returns the outcome of a handler that has timed out.

    Its message is the same whether this process or the spawner notices it, so that events count as one.
    """
    message = f"timed out after {timeout_s:g}s"
    return Outcome(False, f'command timed out: "{" ".join(command)}" {message}' if command else message)


def _headers(action: core.HTTPGetAction) -> list[tuple[str, str]]:
    return [(header.name, header.value) for header in action.httpHeaders]


def _varint(number: int) -> bytes:
    low = number & 0x7F
    high = number >> 7
    return bytes((low | 0x80,)) + _varint(high) if high else bytes((low,))


def _grpc_failure(error: CallError, address: str, timeout_s: float) -> str:
    """The failure of a gRPC health check, in the kubelet's words."""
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
