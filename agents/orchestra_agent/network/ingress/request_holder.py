"""Holds HAProxy's requests for Services that sleep, and hands them back once a pod listens.

Each backend of a Service that wakes has a backup server: a Unix socket of the agent. HAProxy connects there
only while the backend has no endpoint, with a request to which it has applied the route's rules. The agent
reads nothing of it. Later it joins the connection to HAProxy's frontend for released requests, which sends it
to a pod like any other. So the agent speaks no HTTP and no TLS, and pods see the proxy's usual address.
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

from orchestra.base.log import get_logger
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.haproxy.backends import HELD, RELEASED, released
from orchestra_agent.network.ingress.haproxy.desired import HostKey, ServicePort, Wanted
from orchestra_agent.network.ingress.haproxy.sockets import short_path
from orchestra_agent.network.scale_to_zero.held_connections import HELD_MAX, ConnectionGate, HeldConnections
from orchestra_agent.network.userspace_proxy.connection import ProxySide
from orchestra_agent.runtime.listening_sockets import BACKLOG

log = get_logger("agent.proxy")

# Held connections, and released ones that are still open.
_CONNECTIONS_MAX: Final = 2 * HELD_MAX
# A HAProxy that is busy or reloads may take no connection for a moment.
_CONNECT_TRIES = 100
_CONNECT_PAUSE_S = 0.02
# Source: HAProxy's "The PROXY protocol", 2.2. It is the command PROXY for TCP over IPv4, with no addresses.
_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n\x21\x11"
_NO_ADDRESSES = bytes(12)
_AUTHORITY = 2


class RequestHolder:
    """The agent's sockets in the folder of one HAProxy. `changed` asks for another call of `prepare`."""

    def __init__(self, folder: Path, room: HeldConnections, changed: Callable[[], None]) -> None:
        self._folder = folder
        self._room = room
        self._changed = changed
        self._gates: dict[ServicePort, ConnectionGate] = {}
        # The gates that were open in the last result of `prepare`.
        self._open: list[ConnectionGate] = []
        # By the key of the backend to which each releases its requests.
        self._servers: dict[str, asyncio.Server] = {}
        # The hosts and the waking ports for which the sockets were made, and the identity of their folder.
        self._made_for: tuple[Mapping[HostKey, routes.Host], frozenset[ServicePort]] = {}, frozenset()
        self._made_in = (0, 0)
        self.passages: set[_Passage] = set()

    def prepare(self, wanted: Wanted, services: Mapping[ServicePort, str], asleep: Collection[str]) -> Wanted:
        """Returns what HAProxy is to serve, in which a woken port has endpoints only once one listens.

        `services` has the NAMESPACE/NAME that each port wakes. Call `listen` before HAProxy gets the result,
        and `release` after it.
        """
        for port in [port for port, gate in self._gates.items() if gate.service != services.get(port)]:
            self._gates.pop(port).close()
        hidden = {}
        for port, service in services.items():
            if port not in self._gates:
                self._gates[port] = ConnectionGate(
                    self._room, service, self._changed, waits_for_half_closed=False
                )
            gate = self._gates[port]
            endpoints = wanted.endpoints.get(port, frozenset())
            gate.update(service in asleep and not endpoints, endpoints, wanted.sources)
            if gate.is_shut:
                hidden[port] = frozenset[tuple[str, int]]()
        self._open = [gate for gate in self._gates.values() if not gate.is_shut]
        return replace(wanted, endpoints={**wanted.endpoints, **hidden}, waking=frozenset(services))

    async def listen(self, wanted: Wanted) -> None:
        """Makes the sockets that HAProxy needs for `wanted`, and removes the others. Raises: OSError."""
        folder = self._folder / HELD
        # HAProxy can enter it through its group, but cannot change it.
        folder.mkdir(mode=0o750, exist_ok=True)
        status = folder.stat()
        if (status.st_dev, status.st_ino) != self._made_in:
            self._close_sockets()
        elif (wanted.hosts, wanted.waking) == self._made_for:
            return
        ports = dict(_backends(wanted))
        for key in self._servers.keys() - ports.keys():
            self._servers.pop(key).close()
        for name in set(os.listdir(folder)) - self._servers.keys():
            (folder / name).unlink()
        self._made_in = status.st_dev, status.st_ino
        for key in ports.keys() - self._servers.keys():
            accept = partial(self._accept, key, ports[key])
            loop = asyncio.get_running_loop()
            self._servers[key] = await loop.create_server(accept, sock=_bound(folder, key), backlog=BACKLOG)
        self._made_for = wanted.hosts, wanted.waking

    def release(self) -> None:
        """Hands back the requests for which HAProxy has got endpoints."""
        for gate in self._open:
            gate.release()

    def close(self) -> None:
        """Ends all connections and closes the sockets. The holder may be used again."""
        self._close_sockets()
        for passage in list(self.passages):
            passage.abort()
        while self._gates:
            self._gates.popitem()[1].close()

    def _close_sockets(self) -> None:
        self._made_for = ({}, frozenset())
        self._made_in = (0, 0)
        while self._servers:
            self._servers.popitem()[1].close()

    def _accept(self, key: str, port: ServicePort) -> asyncio.Protocol:
        return _Passage(self, key, self._gates.get(port)).outer

    async def connect(self, side: ProxySide) -> None:
        """Connects to HAProxy's frontend for released requests. Raises: OSError."""
        made = socket.socket(socket.AF_UNIX)
        try:
            made.setblocking(False)
            for left in reversed(range(_CONNECT_TRIES)):
                try:
                    with short_path(self._folder / "sockets", RELEASED) as path:
                        made.connect(path)
                    break
                except (BlockingIOError, ConnectionRefusedError):
                    if not left:
                        raise
                await asyncio.sleep(_CONNECT_PAUSE_S)
        except BaseException:
            made.close()
            raise
        await asyncio.get_running_loop().create_connection(lambda: side, sock=made)


class _Passage:
    """One connection from HAProxy, and after its release the connection back."""

    def __init__(self, holder: RequestHolder, key: str, gate: ConnectionGate | None) -> None:
        self._holder = holder
        self._key = key
        self._gate = gate
        self.outer, self._inner = _Outer(self), ProxySide(self)
        self.sender: ProxySide | None = None
        self._task: asyncio.Task[None] | None = None

    def accepted(self, transport: asyncio.Transport) -> None:
        if len(self._holder.passages) >= _CONNECTIONS_MAX:
            transport.abort()
        else:
            self._holder.passages.add(self)
            self._task = asyncio.create_task(self._pass(transport))

    async def _pass(self, transport: asyncio.Transport) -> None:
        gate = self._gate
        passes = gate is None or not gate.holds or await gate.hold(transport)
        try:
            await self._holder.connect(self._inner)
        except OSError as error:
            log.warning("cannot hand a held request back to HAProxy", why=error)
        if self._inner.transport is None:
            transport.abort()
            return
        # Without a backend's key HAProxy answers 503, in the request's own protocol.
        self._inner.transport.write(_header(self._key if passes else "none"))
        self._inner.join(self.outer)
        self.outer.read_again()
        self.outer.join(self._inner)

    def lost(self, side: ProxySide) -> None:
        if side is self.outer:
            self._holder.passages.discard(self)
            if self._task is not None:
                self._task.cancel()

    def abort(self) -> None:
        for side in (self.outer, self._inner):
            if side.transport is not None:
                side.transport.abort()


class _Outer(ProxySide):
    """The end that HAProxy has opened."""

    def __init__(self, passage: _Passage) -> None:
        super().__init__(passage)
        self._passage = passage

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self.transport is not None:
            self._passage.accepted(self.transport)


def _backends(wanted: Wanted) -> Iterator[tuple[str, ServicePort]]:
    """Yields the key and the port of each backend for released requests."""
    for host in wanted.hosts.values() if wanted.waking else ():
        for rule in host.rules:
            for backend in rule.backends:
                if (port := (backend.namespace, backend.service, backend.port)) in wanted.waking:
                    yield released(port, backend.protocol).key, port


def _header(key: str) -> bytes:
    """Returns the header of the PROXY protocol that names a backend to HAProxy."""
    rest = _NO_ADDRESSES + struct.pack("!BH", _AUTHORITY, len(key)) + key.encode()
    return _SIGNATURE + struct.pack("!H", len(rest)) + rest


def _bound(folder: Path, name: str) -> socket.socket:
    """Returns a Unix socket in a folder, to which the folder's group may connect. Raises: OSError."""
    made = socket.socket(socket.AF_UNIX)
    try:
        with short_path(folder, name) as path:
            made.bind(path)
            os.chmod(path, 0o660)
    except OSError:
        made.close()
        raise
    return made
