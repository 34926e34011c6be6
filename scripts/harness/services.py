"""Services and client pods for benchmarks and chaos."""

import contextlib
import os
from collections.abc import AsyncIterator, Iterable
from pathlib import Path

from orchestra.client import Client
from orchestra.pb import core, discovery
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL

PORT = 80
TARGET_PORT = 8080


def service(name: str, *, app: str = "", type: str = "ClusterIP") -> core.Service:
    """A Service from PORT to TARGET_PORT. Without an app it has no selector."""
    made = core.Service()
    made.metadata.name = name
    made.metadata.namespace = "default"
    made.spec.type = type
    made.spec.ports.add(port=PORT).targetPort.intVal = TARGET_PORT
    if app:
        made.spec.selector["app"] = app
    return made


def endpoint_slice(name: str, addresses: Iterable[str], port: int = TARGET_PORT) -> discovery.EndpointSlice:
    """The endpoints of a Service without a selector."""
    made = discovery.EndpointSlice(addressType="IPv4")
    made.metadata.name = name
    made.metadata.namespace = "default"
    made.metadata.labels[SERVICE_NAME_LABEL] = name
    made.ports.add(port=port)
    for address in addresses:
        made.endpoints.add(addresses=[address])
    return made


async def output_in(client: Client, pod: str, *words: str) -> str:
    """Runs a command in a pod and returns its output. Raises: ApiError, OSError when it fails."""
    async with client.exec("default", pod, list(words)) as command:
        done = await command.communicate()
    if done.exit_code:
        raise OSError(f"{' '.join(words)} ended with {done.exit_code} in pod {pod}: {done.stderr.decode()}")
    return done.stdout.decode()


@contextlib.asynccontextmanager
async def network_of(client: Client, pod: str) -> AsyncIterator[int]:
    """A descriptor of the network namespace of a pod on this machine. Raises: ApiError, OSError."""
    descriptor = _open_namespace((await output_in(client, pod, "readlink", "/proc/self/ns/net")).strip())
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _open_namespace(name: str) -> int:
    for process in Path("/proc").glob("[0-9]*"):
        # Processes end meanwhile.
        with contextlib.suppress(OSError):
            if os.readlink(process / "ns/net") == name:
                return os.open(process / "ns/net", os.O_RDONLY)
    raise ProcessLookupError(f"no process is in {name}")
