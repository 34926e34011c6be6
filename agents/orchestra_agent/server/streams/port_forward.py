"""Relays one TCP connection between a master and a port of a pod or of the node.

The relay serves port-forward, the API's proxy subresources, and the masters' own calls to webhooks and
aggregated API servers. The "client" is the program that wants the connection, such as kubectl or the master
itself.

The agent sends `opened` once connected, then `data`, and `data_end` at the end of the output. An incoming
message's `end` means that the client has finished sending.
"""

import asyncio
import contextlib
import os
import socket
from functools import partial
from typing import TYPE_CHECKING

from orchestra.base.errors import OrchestraError
from orchestra.pb import streams_v1_pb2 as streams
from orchestra_agent.server.streams.call import StreamCall
from orchestra_agent.server.streams.descriptors import READ_SIZE_BYTES

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker

_CONNECT_SECONDS = 5.0


async def connect_port(call: StreamCall, request: streams.StreamRequest, worker: "PodWorker") -> None:
    """Relays a connection to a pod until both sides close. Raises: OrchestraError if connecting fails."""
    await _relay(call, await _connect_to_pod(worker, request.port))


async def connect_node_port(call: StreamCall, address: str, port: int) -> None:
    """Like `connect_port`, but for a port at the node's own address."""
    try:
        connection = await _dial(_socket_for(address), (address, port))
    except OSError as error:
        raise OrchestraError(f"cannot connect to port {port} of the node: {_describe_error(error)}") from None
    await _relay(call, connection)


async def _relay(call: StreamCall, connection: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    with connection:
        client_ended = asyncio.Event()

        async def write(message: streams.StreamInput) -> None:
            try:
                if message.data:
                    await loop.sock_sendall(connection, message.data)
                if message.end:
                    connection.shutdown(socket.SHUT_WR)
                    client_ended.set()
            except OSError:
                # The program behind the port has stopped reading. Its output still goes to the client.
                client_ended.set()

        await call.send(opened=True)
        call.receive(write)
        with contextlib.suppress(ConnectionError):
            while data := await loop.sock_recv(connection, READ_SIZE_BYTES):
                await call.send(data=data)
        await call.send(data_end=True)
        await client_ended.wait()


async def _connect_to_pod(worker: "PodWorker", port_request: streams.PortRequest) -> socket.socket:
    """Connects to a container port of a pod, from inside the pod's network namespace.

    In a pod without a network namespace of its own, a container may listen on a port that the node has
    chosen, instead of the declared containerPort.
    """
    network = worker.network
    port = port_request.port
    address = network.addresses[0]
    # `host` and `host_port` are where the container really listens. If `host` is "", it is reached at the
    # pod's IP address.
    declared = [p for ports in network.ports.values() for p in ports if p.container_port == port]
    listening_ip = (declared[0].host or address) if declared else address
    listening_port = declared[0].host_port if declared else port
    addresses = [(listening_ip, listening_port)]
    is_for_proxy_subresource = port_request.HasField("proxy")
    if not is_for_proxy_subresource:
        # As in Kubernetes, port-forward also reaches a server that listens only on the pod's loopback
        # address. A user who may only use `pods/proxy` or `services/proxy` must not reach such a server.
        addresses.append(("127.0.0.1", listening_port))
    why = ""
    for target in addresses:
        try:
            return await _dial(await network.call_in_namespace(partial(_socket_for, target[0])), target)
        except OSError as error:
            why = why or _describe_error(error)
    port_text = f"port {port}" + (
        f" ({listening_port} on the node)" if declared and not network.has_own_namespace else ""
    )
    raise OrchestraError(f"cannot connect to {port_text} of pod {worker.title}: {why}")


def _describe_error(error: OSError) -> str:
    return os.strerror(error.errno).lower() if error.errno else "it does not answer"


def _socket_for(address: str) -> socket.socket:
    return socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)


async def _dial(connection: socket.socket, target: tuple[str, int]) -> socket.socket:
    connection.setblocking(False)
    # With Nagle's algorithm, the end of a request would wait 40 ms for the acknowledgement of its start.
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    try:
        async with asyncio.timeout(_CONNECT_SECONDS):
            await asyncio.get_running_loop().sock_connect(connection, target)
    except BaseException:
        connection.close()
        raise
    return connection
