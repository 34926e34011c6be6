"""Sets up a user namespace and a pod network for an agent that runs as an ordinary user, if possible.

`enter_namespaces` must run before anything else. The agent enters the user namespace, but stays in the
machine's network. Its pod network is in a separate network namespace, which it may share with other agents of
the same user (see `_network_id`).

A helper process, the holder (`namespace_holder.py`), keeps both namespaces alive and passes them to each
agent over an abstract Unix socket. An agent that finds no holder starts one.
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
from dataclasses import dataclass
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.addresses import host_port, is_loopback
from orchestra.base.log import get_logger
from orchestra.base.system import rootless
from orchestra.objects.pods.network import HOST
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.rootless import uplink, user_namespace
from orchestra_agent.network.rootless.namespace_holder import READY_MESSAGE, is_trusted
from orchestra_agent.node import user_ids
from orchestra_agent.node.data_dir import FILES_UMASK, NETWORK_FILE, locked
from orchestra_agent.runtime import launcher
from orchestra_agent.settings import AgentSettings

log = get_logger("agent.network")

# The id of the one pod network that has a VXLAN tunnel to other machines (see `_network_id`).
_TUNNEL: Final = "tunnel"
# The maximum length of a network's id.
_NETWORK_ID_CHARS: Final = 8
# Connecting to the holder is attempted this many times, with this pause in between.
_CONNECT_ATTEMPTS = 20
_CONNECT_PAUSE_SECONDS = 0.05
# How long the holder may take to reply, which includes the start of slirp4netns.
_REPLY_TIMEOUT_SECONDS: Final = 60.0
# The pause after a failure to restart the holder.
_RESTART_PAUSE_SECONDS: Final = 5.0


@dataclass
class _HolderLink:
    """Identifies the holder that this agent uses, and has the connection to it."""

    # The user's id on the machine. Inside the user namespace, the process has the id 0.
    uid: int = 0
    # Which of the user's pod networks this is; see `_network_id`.
    network_id: str = ""
    # None until the agent has received the namespaces. The holder exits once all connections are closed.
    connection: socket.socket | None = None

    @property
    def socket_name(self) -> str:
        """The abstract name of the holder's socket."""
        return f"\0orchestra-network-{self.uid}-{self.network_id}"


_holder: Final = _HolderLink()


def enter_namespaces(settings: AgentSettings) -> None:
    """Enters the user namespace, and opens the network namespace. The process must have only one thread.

    The outcome is recorded in `user_ids.agent_namespace` for the user namespace, and in `netns.pod_network`
    for the network namespace. If a namespace is unavailable, the reason is recorded there too, and the agent
    runs without it.

    Raises: OrchestraError if the data directory cannot be used.
    """
    if settings.runtime == "host":
        # Containers are then plain processes, without namespaces.
        user_ids.agent_namespace.why_not = "the agent runs with --runtime=host"
        return
    netns.pod_network.unavailable_reason = rootless.why_no_network()
    if netns.pod_network.unavailable_reason or settings.network == HOST:
        # Without a pod network, no holder is needed. With --network=host, pods use the machine's network.
        user_namespace.enter_for(settings.data_dir)
        return
    _holder.uid = user_ids.host_uid()
    _holder.network_id = _network_id(settings)
    # This file remembers the network's id for the next run of this agent.
    id_file = settings.data_dir / NETWORK_FILE
    try:
        # If a spawner from an earlier run of this agent is still alive, join its user namespace.
        if not _is_in_user_namespace():
            namespace = user_namespace.open_spawner_namespace(settings.data_dir)
            if namespace is not None:
                user_namespace.enter(namespace)
                os.close(namespace)
        if _is_in_user_namespace():
            # Running pods must stay in their network, even if the masters have other addresses now.
            with contextlib.suppress(FileNotFoundError):
                saved_id = id_file.read_text(errors="replace")[:_NETWORK_ID_CHARS]
                _holder.network_id = saved_id or _holder.network_id
        elif why := rootless.why_no_ids():
            # The user has no subordinate ids in /etc/subuid, or lacks the programs that map them.
            raise user_namespace.UserNamespaceUnavailable(why)
        os.umask(FILES_UMASK)
        with locked(settings.data_dir):
            id_file.write_text(_holder.network_id)
        _connect_to_holder()
    except user_namespace.UserNamespaceUnavailable as error:
        user_ids.agent_namespace.why_not = str(error)
    except OSError as error:
        netns.pod_network.unavailable_reason = str(error)
        user_namespace.enter_for(settings.data_dir)


def _network_id(settings: AgentSettings) -> str:
    """Returns the id of the pod network that this agent shares with the user's other agents.

    If the node's address is a loopback address, the cluster is confined to this machine, and gets a network
    of its own. So does the cluster of a node without a configured address, if all masters have loopback
    addresses. All other clusters share the network _TUNNEL, because the machine's UDP port for VXLAN can be
    forwarded into only one namespace.
    """
    # `is_loopback` expects an address with a port, so the node's address gets an arbitrary port.
    addresses = [host_port(settings.address, 1)] if settings.address else settings.masters
    cluster_hash = zlib.crc32(",".join(sorted(settings.masters)).encode())
    return f"{cluster_hash:08x}" if all(map(is_loopback, addresses)) else _TUNNEL


def _connect_to_holder() -> None:
    """Connects to the holder, after starting it if none runs, and adopts its namespaces.

    Raises: UserNamespaceUnavailable, OSError.
    """
    for _ in range(_CONNECT_ATTEMPTS):
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_REPLY_TIMEOUT_SECONDS)
            try:
                if connection.connect_ex(_holder.socket_name) != 0:
                    _start_holder(connection)
                elif not is_trusted(connection):
                    # The process at the other end belongs to another user, or runs in a container.
                    raise PermissionError("another user's program has the socket of the pod network")
                message, namespaces, _, _ = socket.recv_fds(connection, bufsize=1024, maxfds=2)
                if message:
                    _adopt_namespaces(message.decode(errors="replace"), *namespaces)
                    _holder.connection = connection.dup()
                    # A new spawner inherits the file descriptors in this list. Its copy of the connection
                    # keeps the holder running for the pods after the agent has exited.
                    launcher.HELD_BY_SPAWNER[:] = [_holder.connection.fileno()]
                    return
            except OSError as error:
                # Retry if another agent is just starting a holder, or if the last holder is just exiting.
                if error.errno not in (errno.EADDRINUSE, errno.ECONNRESET):
                    raise
        time.sleep(_CONNECT_PAUSE_SECONDS)
    raise OSError("the process that holds the pod network does not start")


def _start_holder(connection: socket.socket) -> None:
    """Starts the holder, and connects `connection` to it. Creates the namespaces if they do not exist."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(_holder.socket_name)
        listener.listen(socket.SOMAXCONN)
        # The connection is queued before the holder starts, so the holder always has a first client.
        connection.connect(_holder.socket_name)
        if not _is_in_user_namespace():
            with open(user_namespace.create(), "rb", buffering=0) as namespace:
                user_namespace.enter(namespace.fileno())
        # An agent that is restarting its holder has the network namespace open already (`is_rootless`).
        network_fd = os.dup(netns.pod_network.fd) if netns.pod_network.is_rootless else netns.create()
        try:
            fds = (listener.fileno(), network_fd)
            argv = [sys.executable, "-P", "-m", "orchestra_agent.network.rootless.namespace_holder"]
            argv += map(str, fds)
            if _holder.network_id == _TUNNEL:
                # This argument makes the holder forward the machine's UDP port for VXLAN into the namespace.
                argv.append(_TUNNEL)
            null = subprocess.DEVNULL
            # The holder outlives this agent, so it must not inherit the agent's stdout and stderr. The call
            # returns as soon as the holder has forked.
            subprocess.call(argv, stdin=null, stdout=null, stderr=null, pass_fds=fds, start_new_session=True)
        finally:
            os.close(network_fd)


def _is_in_user_namespace() -> bool:
    # This is the number of ids that the namespace maps, which is 0 until the process has entered it.
    return user_ids.agent_namespace.count > 0


def _adopt_namespaces(message: str, user_fd: int, network_fd: int) -> None:
    """Makes the agent use the namespaces that the holder has sent, and closes these two file descriptors.

    The holder's `message` is READY_MESSAGE, or else the text of its error.
    """
    with open(user_fd, "rb", buffering=0), open(network_fd, "rb", buffering=0):
        if not _is_in_user_namespace():
            user_namespace.enter(user_fd)
        pod_network = netns.pod_network
        # An agent cannot switch to other namespaces, because its pods are in the old ones.
        if not user_namespace.is_current(user_fd) or (
            pod_network.is_rootless and not os.path.sameopenfile(network_fd, pod_network.fd)
        ):
            raise OSError("other agents have made a new pod network: run this agent once with --stop-pods")
        if message != READY_MESSAGE:
            raise OSError(message)
        if not pod_network.is_rootless:
            pod_network.fd = os.dup(network_fd)
            # Outgoing VXLAN packets leave the namespace through the tap device of slirp4netns, which has this
            # address.
            pod_network.tunnel_source = uplink.ADDRESS if _holder.network_id == _TUNNEL else None


async def supervise_holder() -> None:
    """Starts a new holder for the same namespaces whenever the holder exits. Runs until it is cancelled."""
    while (connection := _holder.connection) is not None:
        connection.setblocking(False)
        try:
            # The holder sends nothing more, so this read ends only when the holder exits.
            await asyncio.get_running_loop().sock_recv(connection, 1)
            log.warning("the process that holds the pod network has exited: starting another")
            await in_thread(_connect_to_holder)
        except OSError as error:
            log.warning("pods cannot reach anything outside the pod network", why=error)
            await asyncio.sleep(_RESTART_PAUSE_SECONDS)
        else:
            connection.close()
