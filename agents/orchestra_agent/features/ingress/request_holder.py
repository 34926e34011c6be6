"""Holds the ingress proxy's requests for Services that are scaled to zero, until a pod listens again.

In HAProxy, each backend of such a Service has a backup server: a Unix socket of the agent. HAProxy connects
there only while the backend has no endpoint, after it has applied the route's rules to the request. The agent
holds that connection without reading from it, and asks the leader to scale the workload up.

Once a pod listens, the agent releases the request: it splices the connection to a HAProxy frontend that
serves only released requests, and sends each to a pod. So the agent needs no HTTP and no TLS, and a released
request reaches the pod from HAProxy's IP address, like any other request.

Each Service port has a `ConnectionGate`, which goes through three states:

1. `gate.is_shut` and `gate.holds`: no pod listens yet. Connections wait.
2. Only `gate.holds`: a pod listens, but HAProxy lacks its endpoint. Connections wait for `gate.release()`.
3. Neither: connections pass.

The gates share one `HeldConnections`, which requests the scaling up and holds at most HELD_MAX connections.

HAProxy runs in a pod, and shares a folder with the agent. The backup sockets are in its subfolder HELD. Each
socket's file name is a *key*, which identifies the HAProxy backend that gets the socket's requests after
their release. RELEASED is the file name of the socket of the frontend for released requests.
"""

import asyncio
import os
import socket
import struct
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.backends import (
    HELD,
    RELEASED,
    RELEASED_STREAMS,
    released_backend,
)
from orchestra_agent.features.ingress.haproxy.desired import DesiredConfig, HostKey, ServicePort, backends_of
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule
from orchestra_agent.features.ingress.haproxy.policies.tls import tls_arguments
from orchestra_agent.features.ingress.haproxy.sockets import short_path
from orchestra_agent.features.ingress.haproxy.spec import STREAM_DIRECTIVES, BackendSpec, section
from orchestra_agent.features.scale_to_zero.held_connections import HELD_MAX, ConnectionGate, HeldConnections
from orchestra_agent.network.userspace_proxy.connection import ProxySide
from orchestra_agent.runtime.listening_sockets import BACKLOG

log = get_logger("agent.proxy")

# The limit on held connections plus released connections that are still open.
_CONNECTIONS_MAX: Final = 2 * HELD_MAX
# A HAProxy that is busy or reloading may accept no connection for a moment.
_CONNECT_TRIES = 100
_CONNECT_PAUSE_S = 0.02
# Source: HAProxy's "The PROXY protocol", section 2.2. These bytes are the signature, the command PROXY, and
# TCP over IPv4. The addresses that follow are all zeros.
_HEADER_PREFIX = b"\r\n\r\n\0\r\nQUIT\n\x21\x11"
_NO_ADDRESSES = bytes(12)
# PP2_TYPE_AUTHORITY, the optional field in which the agent names the backend.
_AUTHORITY = 2


class RequestHolder:
    """Listens on the backup sockets in HAProxy's folder.

    It calls `changed` when a pod has begun to listen. `prepare` must then be called again.
    """

    def __init__(self, folder: Path, held_connections: HeldConnections, changed: Callable[[], None]) -> None:
        self._folder = folder
        self._held_connections = held_connections
        self._changed = changed
        self._gates: dict[ServicePort, ConnectionGate] = {}
        # The gates that were not shut in the last call of `prepare`. `release` releases these.
        self._open_gates: list[ConnectionGate] = []
        # The listening sockets, each by the key of the HAProxy backend to which it releases its requests.
        self._servers: dict[str, asyncio.Server] = {}
        # The host names with their routing rules, and the Service ports, for which the sockets were created.
        self._sockets_made_for: tuple[Mapping[HostKey, routes.Host], frozenset[ServicePort]] = {}, frozenset()
        # The device and inode of the sockets' folder, which changes when the proxy's pod is replaced.
        self._folder_identity = (0, 0)
        # The held requests, and the released ones whose connections are still open.
        self.requests: set[_HeldRequest] = set()

    def prepare(
        self, desired: DesiredConfig, services: Mapping[ServicePort, str], asleep: Collection[str]
    ) -> DesiredConfig:
        """Returns the configuration for HAProxy, without the endpoints of pods that do not listen yet.

        services: the Service, as NAMESPACE/NAME, of each port that can scale to zero.
        asleep: those Services that are scaled to zero now.
        Call `listen` before HAProxy gets the result, and `release` afterwards.
        """
        for port in [port for port, gate in self._gates.items() if gate.service != services.get(port)]:
            self._gates.pop(port).close()
        emptied_endpoints = {}
        for port, service in services.items():
            if port not in self._gates:
                self._gates[port] = ConnectionGate(
                    self._held_connections, service, self._changed, waits_for_half_closed=False
                )
            gate = self._gates[port]
            endpoints = desired.endpoints.get(port, frozenset())
            is_asleep = service in asleep and not endpoints
            # The gate connects to the endpoints to find out whether they listen. It uses the same source IP
            # addresses as HAProxy, `desired.sources`.
            gate.update(is_asleep, endpoints, desired.sources)
            if gate.is_shut:
                emptied_endpoints[port] = frozenset[tuple[str, int]]()
        self._open_gates = [gate for gate in self._gates.values() if not gate.is_shut]
        return replace(
            desired,
            endpoints={**desired.endpoints, **emptied_endpoints},
            scale_to_zero_ports=frozenset(services),
        )

    async def listen(self, desired: DesiredConfig) -> None:
        """Creates the sockets that the configuration needs, and removes the others. Raises: OSError."""
        folder = self._folder / HELD
        # The folder's group, to which HAProxy belongs, can enter the folder but cannot change it.
        folder.mkdir(mode=0o750, exist_ok=True)
        status = folder.stat()
        if (status.st_dev, status.st_ino) != self._folder_identity:
            self._close_sockets()
        elif (desired.hosts, desired.scale_to_zero_ports) == self._sockets_made_for:
            return
        backends = {backend.key: backend for backend in _released_backends(desired)}
        for key in self._servers.keys() - backends.keys():
            self._servers.pop(key).close()
        for name in set(os.listdir(folder)) - self._servers.keys():
            (folder / name).unlink()
        self._folder_identity = status.st_dev, status.st_ino
        for key in backends.keys() - self._servers.keys():
            accept = partial(self._accept, backends[key])
            loop = asyncio.get_running_loop()
            self._servers[key] = await loop.create_server(
                accept, sock=_bind_socket(folder, key), backlog=BACKLOG
            )
        self._sockets_made_for = desired.hosts, desired.scale_to_zero_ports

    def release(self) -> None:
        """Releases the held requests of the ports for which HAProxy now has endpoints."""
        for gate in self._open_gates:
            gate.release()

    def close(self) -> None:
        """Ends all connections and closes the sockets. The holder may be used again."""
        self._close_sockets()
        for request in list(self.requests):
            request.abort()
        while self._gates:
            self._gates.popitem()[1].close()

    def _close_sockets(self) -> None:
        self._sockets_made_for = ({}, frozenset())
        self._folder_identity = (0, 0)
        while self._servers:
            self._servers.popitem()[1].close()

    def _accept(self, backend: BackendSpec) -> asyncio.Protocol:
        gate = self._gates.get(backend.service) if backend.service else None
        return _HeldRequest(self, backend, gate).accepted_side

    async def connect(self, side: ProxySide, frontend: str) -> None:
        """Connects to one of HAProxy's frontends for released requests. Raises: OSError."""
        unix_socket = socket.socket(socket.AF_UNIX)
        try:
            unix_socket.setblocking(False)
            for tries_left in reversed(range(_CONNECT_TRIES)):
                try:
                    with short_path(self._folder / "sockets", frontend) as path:
                        unix_socket.connect(path)
                    break
                except (BlockingIOError, ConnectionRefusedError):
                    if not tries_left:
                        raise
                await asyncio.sleep(_CONNECT_PAUSE_S)
        except BaseException:
            unix_socket.close()
            raise
        await asyncio.get_running_loop().create_connection(lambda: side, sock=unix_socket)


class _HeldRequest:
    """A connection from HAProxy with a held request, and after its release the connection back to HAProxy."""

    def __init__(self, holder: RequestHolder, backend: BackendSpec, gate: ConnectionGate | None) -> None:
        self._holder = holder
        self._key = backend.key
        self._frontend = RELEASED_STREAMS if backend.is_stream else RELEASED
        self._gate = gate
        self.accepted_side = _AcceptedSide(self)
        self._release_side = ProxySide(connection=self)
        # Unused here, but `ProxySide` assigns to this attribute of its `connection`.
        self.sender: ProxySide | None = None
        self._task: asyncio.Task[None] | None = None

    def accepted(self, transport: asyncio.Transport) -> None:
        if len(self._holder.requests) >= _CONNECTIONS_MAX:
            transport.abort()
        else:
            self._holder.requests.add(self)
            self._task = spawn(self._hold_and_release(transport), "held request", on_failure=transport.abort)

    async def _hold_and_release(self, transport: asyncio.Transport) -> None:
        """Holds the connection if the gate requires it, and then splices it to HAProxy's frontend."""
        gate = self._gate
        # `hold` returns False if the request is refused, for example because it has waited too long.
        passes = gate is None or not gate.holds or await gate.hold(transport)
        try:
            await self._holder.connect(self._release_side, self._frontend)
        except OSError as error:
            log.warning("cannot hand a held request back to HAProxy", why=error)
        if self._release_side.transport is None:
            transport.abort()
            return
        # No backend has the key "none", so HAProxy answers a refused request with 503.
        self._release_side.transport.write(_header(self._key if passes else "none"))
        self._release_side.join(self.accepted_side)
        # `gate.hold` has paused reading from this connection.
        self.accepted_side.read_again()
        self.accepted_side.join(self._release_side)

    def lost(self, side: ProxySide) -> None:
        """`ProxySide` calls this when its connection has ended."""
        if side is self.accepted_side:
            self._holder.requests.discard(self)
            if self._task is not None:
                self._task.cancel()

    def abort(self) -> None:
        for side in (self.accepted_side, self._release_side):
            if side.transport is not None:
                side.transport.abort()


class _AcceptedSide(ProxySide):
    """The agent's side of the connection that HAProxy has opened."""

    def __init__(self, request: _HeldRequest) -> None:
        super().__init__(request)
        self._request = request

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self.transport is not None:
            self._request.accepted(self.transport)


def _released_backends(desired: DesiredConfig) -> Iterator[BackendSpec]:
    """Yields each HAProxy backend for released requests and connections."""
    if not desired.scale_to_zero_ports:
        return
    for host in desired.hosts.values():
        references = [(backend, False) for rule in host.rules for backend in backends_of(rule)]
        references += ((backend, True) for backend in host.stream.backends)
        for backend, is_stream in references:
            port = (backend.namespace, backend.service, backend.port)
            if port not in desired.scale_to_zero_ports:
                continue
            try:
                arguments = tls_arguments(backend, resources=set(), is_http=not is_stream)
            except UnservableRule:
                # The proxy refuses this rule, and reports why. So it has no requests to hold.
                continue
            directives = section([*STREAM_DIRECTIVES]) if is_stream else ""
            protocol = routes.Backend.HTTP if is_stream else backend.protocol
            yield released_backend(BackendSpec(directives, port, protocol, tls_arguments=arguments))


def _header(key: str) -> bytes:
    """Returns a PROXY protocol header that tells HAProxy which backend to use."""
    rest = _NO_ADDRESSES + struct.pack("!BH", _AUTHORITY, len(key)) + key.encode()
    return _HEADER_PREFIX + struct.pack("!H", len(rest)) + rest


def _bind_socket(folder: Path, name: str) -> socket.socket:
    """Binds a Unix socket in a folder, and lets the folder's group connect to it. Raises: OSError."""
    unix_socket = socket.socket(socket.AF_UNIX)
    try:
        with short_path(folder, name) as path:
            unix_socket.bind(path)
            os.chmod(path, 0o660)
    except OSError:
        unix_socket.close()
        raise
    return unix_socket
