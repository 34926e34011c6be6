"""The second HAProxy of an ordinary user's node, which passes connections from the machine to the proxy.

Such a node's pod network is apart from the machine's, and no process of the user can make sockets in both. So
the proxy runs in the pod network, and the relay listens on the machine's ports. They meet at a Unix socket
for each front, where the PROXY protocol carries the client's address.
"""

import hashlib
import os
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from orchestra.base.addresses import host_port
from orchestra_agent.network.ingress.haproxy.backends import section
from orchestra_agent.network.ingress.haproxy.desired import Address, Counters, Listener, Wanted
from orchestra_agent.network.ingress.haproxy.files import ADMIN_SOCKET, CONFIGURATION, STAMP_KEY, Version
from orchestra_agent.network.ingress.haproxy.hosts import front_id
from orchestra_agent.network.ingress.haproxy.proxy import command_line
from orchestra_agent.network.ingress.haproxy.sockets import ProxyError, Sockets
from orchestra_agent.network.ingress.manifest import SOCKETS


class Relay:
    """The relay's HAProxy and its folder, with the methods of the proxy's. It heeds only Wanted.listeners."""

    def __init__(self, folder: Path, program: Sequence[str], version: Version) -> None:
        self._current = folder / "current"
        self._program = program
        self._sockets = Sockets(folder, version)

    def command(self) -> list[str]:
        """Returns the command line."""
        return command_line(self._program, self._current)

    async def apply(self, wanted: Wanted) -> dict[str, str]:
        """Writes the folder, and reloads a HAProxy that has other ports. Raises: ProxyError, OSError."""
        text = "".join(_configuration(wanted))
        stamp = hashlib.sha256(text.encode()).hexdigest()[:16]
        self._current.mkdir(mode=0o750, exist_ok=True)
        for name, content in ((CONFIGURATION, text), ("routes.map", f"{STAMP_KEY} {stamp}\n")):
            (self._current / "unfinished").write_text(content)
            os.replace(self._current / "unfinished", self._current / name)
        if await self._sockets.stamp() not in (None, stamp):
            await self._sockets.reload()
        return {}

    async def serves(self) -> bool:
        """Returns whether a HAProxy runs from the folder. Raises: OSError."""
        try:
            return await self._sockets.stamp() is not None
        except ProxyError:
            return False

    async def is_using(self, endpoints: frozenset[Address]) -> bool:
        """Returns False, since the relay has no endpoints."""
        return False

    async def counters(self) -> Counters | None:
        """Returns None, since the relay sees no requests."""
        return None


def behind(wanted: Wanted) -> Wanted:
    """Returns what a proxy has to serve so that the relay can listen as `wanted` says."""
    listeners = {name: Listener(each.front, (_socket(name),)) for name, each in wanted.listeners.items()}
    return replace(wanted, listeners=listeners)


def _socket(front: str) -> Address:
    return f"unix@{SOCKETS}/{front_id(front)}", 0


def _configuration(wanted: Wanted) -> Iterator[str]:
    admin = f"stats socket {ADMIN_SOCKET} mode 600 level admin expose-fd listeners"
    yield "global\n" + section([admin, "noreuseport", "maxconn 8000", "no strict-limits"])
    # The proxy ends idle connections. The retries bridge its restart.
    timeouts = ["connect 1s", "client 25h", "server 25h", "client-fin 30s", "server-fin 30s"]
    yield "defaults\n" + section(["mode tcp", "retries 3", *(f"timeout {each}" for each in timeouts)])
    # HAProxy loads only a map that a rule uses.
    yield "backend stamp\n" + section(["tcp-request content set-var(txn.stamp) str(),map(routes.map)"])
    for name, listener in sorted(wanted.listeners.items()):
        binds = [f"bind {host_port(*each)}{' v6only' * (':' in each[0])}" for each in listener.addresses]
        server = f"server proxy {host_port(*_socket(name))} send-proxy-v2"
        yield f"listen {front_id(name)}\n" + section([*binds, server])
