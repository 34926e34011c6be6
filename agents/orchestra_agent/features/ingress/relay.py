"""Configures the relay: a second HAProxy that forwards connections to the ingress proxy on a rootless node.

If the agent is not root, it runs the pods inside a separate network namespace. A process without root cannot
both listen in the machine's namespace and connect to pods. So the proxy runs in the namespace that contains
the pods, and the relay listens on the machine's ports. The two are connected by one Unix socket for each
front, on which the PROXY protocol carries the client's address.
"""

import hashlib
import os
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from orchestra.base.addresses import host_port
from orchestra_agent.features.ingress.haproxy.desired import (
    Address,
    DesiredConfig,
    FrontListener,
    RequestCounters,
)
from orchestra_agent.features.ingress.haproxy.files import CONFIGURATION, STAMP_KEY
from orchestra_agent.features.ingress.haproxy.frontends.forwarded import connection_rules
from orchestra_agent.features.ingress.haproxy.global_sections import ADMIN_SOCKET, Version
from orchestra_agent.features.ingress.haproxy.proxy import command_line
from orchestra_agent.features.ingress.haproxy.sockets import ProxyError, RuntimeApiClient
from orchestra_agent.features.ingress.haproxy.spec import front_id, section
from orchestra_agent.features.ingress.manifest import RELAY_SOCKETS_PATH


class RelayController:
    """Configures the relay, for which only the listeners of a `DesiredConfig` matter.

    It implements `HAProxyConfigurator`. `program` is the command that runs HAProxy.
    """

    def __init__(self, folder: Path, program: Sequence[str], version: Version) -> None:
        self._config_dir = folder / "current"
        self._program = program
        self._runtime_api = RuntimeApiClient(folder, version)

    def command(self) -> list[str]:
        return command_line(self._program, self._config_dir)

    async def apply(self, desired: DesiredConfig) -> dict[str, str]:
        """Writes the files, and reloads a running HAProxy if they have changed. Raises: ProxyError, OSError.

        Returns the reason for each routing rule or certificate that was left out. The relay has neither, so
        the result is always empty.
        """
        text = "".join(_configuration(desired))
        # The stamp identifies the configuration. It is the only entry of the HAProxy map file routes.map, so
        # the runtime API can tell which configuration a running HAProxy has loaded.
        stamp = hashlib.sha256(text.encode()).hexdigest()[:16]
        self._config_dir.mkdir(mode=0o750, exist_ok=True)
        for name, content in ((CONFIGURATION, text), ("routes.map", f"{STAMP_KEY} {stamp}\n")):
            (self._config_dir / "unfinished").write_text(content)
            os.replace(self._config_dir / "unfinished", self._config_dir / name)
        # This is None if the relay is not running.
        loaded_stamp = await self._runtime_api.stamp()
        if loaded_stamp not in (None, stamp):
            await self._runtime_api.reload()
        return {}

    async def serves(self) -> bool:
        """Returns whether the relay is running and answers on its runtime API. Raises: OSError."""
        try:
            return await self._runtime_api.stamp() is not None
        except ProxyError:
            return False

    async def is_using(self, endpoints: frozenset[Address]) -> bool:
        """Whether a request to one of these pod addresses is in progress. The relay never contacts pods."""
        return False

    async def counters(self) -> RequestCounters | None:
        """Returns None in place of the counts of HTTP requests, since the relay only forwards TCP."""
        return None


def config_behind_relay(desired: DesiredConfig) -> DesiredConfig:
    """Returns the proxy's configuration behind a relay, in which it listens on the relay's Unix sockets."""
    listeners = {
        name: FrontListener(each.front, (_socket(name),)) for name, each in desired.listeners.items()
    }
    return replace(desired, listeners=listeners)


def _socket(front: str) -> Address:
    """Returns a front's Unix socket as an `Address`, a (host, port) pair. The port 0 has no meaning."""
    return f"unix@{RELAY_SOCKETS_PATH}/{front_id(front)}", 0


def _configuration(desired: DesiredConfig) -> Iterator[str]:
    admin = f"stats socket {ADMIN_SOCKET} mode 600 level admin expose-fd listeners"
    yield "global\n" + section([admin, "noreuseport", "maxconn 8000", "no strict-limits"])
    # The timeouts are long, because the proxy closes idle connections. The retries cover a restart of the
    # proxy.
    timeouts = ["connect 1s", "client 25h", "server 25h", "client-fin 30s", "server-fin 30s"]
    yield "defaults\n" + section(["mode tcp", "retries 3", *(f"timeout {each}" for each in timeouts)])
    # This backend gets no traffic. It exists because HAProxy loads only a map that a rule uses.
    yield "backend stamp\n" + section(["tcp-request content set-var(txn.stamp) str(),map(routes.map)"])
    for name, listener in sorted(desired.listeners.items()):
        binds = [
            f"bind {host_port(host, port)}{' v6only' if ':' in host else ''}"
            for host, port in listener.addresses
        ]
        server = f"server proxy {host_port(*_socket(name))} send-proxy-v2"
        yield f"listen {front_id(name)}\n" + section(
            [*binds, *connection_rules(listener.front.options), server]
        )
