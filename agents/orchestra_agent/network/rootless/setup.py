"""Gives the agent of an ordinary user its user namespace and its pod network, as far as the machine allows.

The agent itself stays in the machine's network. Its pod network is in a network namespace that it shares with
the user's other agents of the same cluster, as root's agents share the machine's. They meet at an abstract
Unix socket, at which the first of them starts the keeper.
"""

import asyncio
import contextlib
import errno
import os
import socket
import subprocess
import sys
import time
import zlib
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.addresses import host_port, is_loopback
from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.base.system import rootless
from orchestra.objects.pods.network import HOST
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.rootless import uplink, user_namespace
from orchestra_agent.network.rootless.namespace_holder import is_trusted
from orchestra_agent.node import user_ids
from orchestra_agent.node.data_dir import FILES_UMASK, NETWORK_FILE, locked
from orchestra_agent.runtime import launcher
from orchestra_agent.settings import AgentSettings

log = get_logger("agent.network")

_TUNNEL: Final = "tunnel"
_NAME_CHARS: Final = 8
_TRIES = 20
_PAUSE_S = 0.05
_ANSWER_S: Final = 60.0
_AGAIN_S: Final = 5.0


@dataclass
class _Membership:
    # The user's id on the machine, and which of the user's networks the agent is in.
    user: int = 0
    network: str = ""
    connection: socket.socket | None = None

    @property
    def name(self) -> str:
        """The name of the keeper's socket."""
        return f"\0orchestra-network-{self.user}-{self.network}"


_membership: Final = _Membership()


def enter_namespaces(settings: AgentSettings) -> None:
    """Enters the namespaces. `ids.own` and `netns.pod_network` tell the outcome. It needs a single thread.

    Raises: OrchestraError if the data directory cannot be used.
    """
    if settings.runtime == "host":
        user_ids.own.why_not = "the agent runs with --runtime=host"
        return
    netns.pod_network.unavailable_reason = rootless.why_no_network()
    if netns.pod_network.unavailable_reason or settings.network == HOST:
        user_namespace.enter_for(settings.data_dir)
        return
    _membership.user, _membership.network = os.geteuid(), _network_of(settings)
    kept = settings.data_dir / NETWORK_FILE
    try:
        if (namespace := user_namespace.open_spawner_namespace(settings.data_dir)) is not None:
            user_namespace.enter(namespace)
            os.close(namespace)
            # Running pods stay in their network, also if the masters have other addresses now.
            with contextlib.suppress(FileNotFoundError):
                _membership.network = kept.read_text(errors="replace")[:_NAME_CHARS] or _membership.network
        elif why := rootless.why_no_ids():
            raise user_namespace.UserNamespaceUnavailable(why)
        os.umask(FILES_UMASK)
        with locked(settings.data_dir):
            kept.write_text(_membership.network)
        _meet()
    except user_namespace.UserNamespaceUnavailable as error:
        user_ids.own.why_not = str(error)
    except OSError as error:
        netns.pod_network.unavailable_reason = str(error)
        user_namespace.enter_for(settings.data_dir)


def _network_of(settings: AgentSettings) -> str:
    """Each cluster on loopback has a network. The others share one, since the tunnel has only one port."""
    places = [host_port(settings.address, 1)] if settings.address else settings.masters
    cluster = zlib.crc32(",".join(sorted(settings.masters)).encode())
    return f"{cluster:08x}" if all(map(is_loopback, places)) else _TUNNEL


def _meet() -> None:
    """Connects to the keeper, after starting it if there is none. Raises: Unavailable, OSError."""
    for _ in range(_TRIES):
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_ANSWER_S)
            try:
                if connection.connect_ex(_membership.name):
                    _start_keeper(connection)
                elif not is_trusted(connection):
                    raise PermissionError("another user's program has the socket of the pod network")
                said, namespaces, _, _ = socket.recv_fds(connection, 1024, 2)
                if said:
                    _take(said.decode(errors="replace"), *namespaces)
                    _membership.connection = connection.dup()
                    launcher.HELD_BY_SPAWNER[:] = [_membership.connection.fileno()]
                    return
            except OSError as error:
                # Another agent is starting a keeper, or the last one is just ending.
                if error.errno not in (errno.EADDRINUSE, errno.ECONNRESET):
                    raise
        time.sleep(_PAUSE_S)
    raise OSError("the process that keeps the pod network does not start")


def _start_keeper(connection: socket.socket) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(_membership.name)
        listener.listen(socket.SOMAXCONN)
        connection.connect(_membership.name)
        if not user_ids.own.count:
            with open(user_namespace.create(), "rb", buffering=0) as namespace:
                user_namespace.enter(namespace.fileno())
        network = os.dup(netns.pod_network.fd) if netns.pod_network.is_rootless else netns.create()
        try:
            given = (listener.fileno(), network)
            words = [
                sys.executable,
                "-P",
                "-m",
                "orchestra_agent.network.rootless.namespace_holder",
                *map(str, given),
            ]
            words += [_TUNNEL] * (_membership.network == _TUNNEL)
            quiet = subprocess.DEVNULL
            # It outlives this agent, and must not keep the agent's output open.
            subprocess.call(
                words, stdin=quiet, stdout=quiet, stderr=quiet, pass_fds=given, start_new_session=True
            )
        finally:
            os.close(network)


def _take(said: str, user: int, network: int) -> None:
    with open(user, "rb", buffering=0), open(network, "rb", buffering=0):
        if not user_ids.own.count:
            user_namespace.enter(user)
        node = netns.pod_network
        if not user_namespace.is_current(user) or (
            node.is_rootless and not os.path.sameopenfile(network, node.fd)
        ):
            raise OSError("other agents have made a new pod network: run this one once with --stop-pods")
        if said != "+":
            raise OSError(said)
        if not node.is_rootless:
            node.fd = os.dup(network)
            node.tunnel_source = uplink.ADDRESS if _membership.network == _TUNNEL else None


async def supervise_holder() -> None:
    """Starts a new keeper for the same namespaces whenever the old one ends, until it is cancelled."""
    while (connection := _membership.connection) is not None:
        connection.setblocking(False)
        try:
            await asyncio.get_running_loop().sock_recv(connection, 1)
            log.warning("the process that keeps the pod network has ended: starting another")
            await in_thread(_meet)
        except OSError as error:
            log.warning("pods have no way out of their network", why=error)
            await asyncio.sleep(_AGAIN_S)
        else:
            connection.close()
