"""The helper process `orchestra-net`, which holds the namespaces of a non-root user's pod network.

The agents of one Unix user and one cluster on a machine share a user namespace and a network namespace. The
first of them starts this program. The program sends the file descriptors of both namespaces to each agent
that connects. It also keeps slirp4netns (the "uplink") running, which connects the network namespace to the
machine's network.

The program exits when the last connection is closed. An agent shares its connected socket with its spawner.
The spawner keeps running while the agent restarts, so the connection stays open and the pods keep their
network.

Arguments: the file descriptor of a listening Unix socket, that of the network namespace, and optionally the
word `tunnel`. With that word, slirp4netns forwards a UDP port of the machine into the namespace: the VXLAN
port, at which pod traffic from other machines arrives.
"""

import contextlib
import os
import select
import socket
import struct
import sys
import time
from typing import Final

from orchestra.base.system.open_files_limit import raise_open_files_limit
from orchestra_agent.network.rootless import uplink
from orchestra_agent.runtime.spawner.linux import process_tags, syscalls

# The pause before slirp4netns is started again.
_RESTART_SECONDS: Final = 1.0
# The message that accompanies the namespaces if slirp4netns is running. Any other message is an error.
READY_MESSAGE: Final = "+"
_UCRED: Final = struct.Struct("iII")


def is_trusted(connection: socket.socket) -> bool:
    """Returns whether the peer of a Unix socket is a process of this user, outside of any container."""
    pid, uid, _gid = _UCRED.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    return uid == os.geteuid() and _pid_namespace_depth(pid) == _pid_namespace_depth("self")


def _pid_namespace_depth(pid: int | str) -> int:
    """Returns the number of nested PID namespaces that a process is in, or 0 if it has exited."""
    try:
        with open(f"/proc/{pid}/status", "rb") as status:
            # This line has the process's id in each of the namespaces.
            return len(status.read().partition(b"\nNSpid:")[2].partition(b"\n")[0].split())
    except OSError:
        return 0


class _NamespaceHolder:
    """The program's main loop, which waits for new agents, closed connections and the exit of slirp4netns."""

    def __init__(self, listener: socket.socket, network_namespace: int, *, with_tunnel: bool) -> None:
        self._with_tunnel = with_tunnel
        self._listener = listener
        self._user_namespace = os.open("/proc/self/ns/user", os.O_RDONLY)
        self._network_namespace = network_namespace
        # This process holds the pipe's write end open until it exits. slirp4netns then reads EOF, and exits.
        self._exit_fd, _ = os.pipe()
        # The connections of agents, by file descriptor.
        self._agents: dict[int, socket.socket] = {}
        self._poll = select.poll()
        self._poll.register(listener, select.POLLIN)
        # The pidfd of slirp4netns, or -1 while it is not running.
        self._uplink_pidfd = -1
        # Why slirp4netns has exited or could not start, or "" while it runs.
        self._uplink_error = ""

    def run(self) -> None:
        """Serves agents until none is connected."""
        self._start_uplink()
        while True:
            for fd, _ in self._poll.poll(_RESTART_SECONDS * 1000 if self._uplink_error else None):
                if fd == self._listener.fileno():
                    self._add_agent(self._listener.accept()[0])
                    continue
                self._poll.unregister(fd)
                if fd == self._uplink_pidfd:
                    os.close(fd)
                    self._uplink_pidfd = -1
                    self._uplink_error = f"slirp4netns has exited with {self._uplink_process.wait()}"
                    time.sleep(_RESTART_SECONDS)
                else:
                    # Agents send nothing, so a readable connection has been closed.
                    self._agents.pop(fd).close()
            if not self._agents:
                return
            if self._uplink_error:
                self._start_uplink()

    def _start_uplink(self) -> None:
        try:
            self._uplink_process = uplink.start(
                self._network_namespace, self._exit_fd, with_tunnel=self._with_tunnel
            )
        except OSError as error:
            self._uplink_error = str(error)
        else:
            self._uplink_pidfd = syscalls.pidfd_open(self._uplink_process.pid)
            self._uplink_error = ""
            self._poll.register(self._uplink_pidfd, select.POLLIN)

    def _add_agent(self, agent: socket.socket) -> None:
        """Sends an agent the namespaces, with READY_MESSAGE or with the reason why slirp4netns is down."""
        if not is_trusted(agent):
            agent.close()
            return
        message = self._uplink_error or READY_MESSAGE
        with contextlib.suppress(ConnectionError):
            socket.send_fds(agent, [message.encode()], [self._user_namespace, self._network_namespace])
        self._agents[agent.fileno()] = agent
        self._poll.register(agent, select.POLLIN)


def main() -> None:
    """Runs the program. It first detaches from the agent that started it, as it serves other agents too."""
    if os.fork():
        os._exit(0)
    # slirp4netns makes connections on behalf of pods, and inherits this tag.
    process_tags.tag_as_relay(is_relay=True)
    # slirp4netns needs a socket for each connection.
    raise_open_files_limit()
    syscalls.set_process_name("orchestra-net")
    listener = socket.socket(fileno=int(sys.argv[1]))
    # SO_PEERCRED shows clients the process that called listen() last. That has to be this process, because
    # the agent that created the socket may exit.
    listener.listen(socket.SOMAXCONN)
    _NamespaceHolder(listener, int(sys.argv[2]), with_tunnel="tunnel" in sys.argv[3:]).run()


if __name__ == "__main__":
    main()
