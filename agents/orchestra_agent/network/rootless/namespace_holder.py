"""The process that keeps the namespaces which one user's agents of a cluster share, and their way out.

It hands the user namespace and the network namespace to each agent that connects. It ends with the last
connection, and each spawner inherits its agent's connection: so pods keep their network while agents restart.
Its arguments are the descriptors of a listening socket and of the network namespace, and perhaps `tunnel`.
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

_RESTART_S: Final = 1.0


def is_trusted(peer: socket.socket) -> bool:
    """Returns whether the other end is a program of this user, outside of any container."""
    pid, user, _ = struct.unpack("iII", peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return user == os.geteuid() and _depth(pid) == _depth("self")


def _depth(pid: int | str) -> int:
    """Returns in how many PID namespaces a process is; 0 if it has ended."""
    try:
        with open(f"/proc/{pid}/status", "rb") as status:
            return len(status.read().partition(b"\nNSpid:")[2].partition(b"\n")[0].split())
    except OSError:
        return 0


class _Keeper:
    def __init__(self, listener: socket.socket, network: int, *, with_tunnel: bool) -> None:
        self._with_tunnel = with_tunnel
        self._listener = listener
        self._namespaces = [os.open("/proc/self/ns/user", os.O_RDONLY), network]
        # The other end stays open until this process ends.
        self._alive, _ = os.pipe()
        self._agents: dict[int, socket.socket] = {}
        self._poll = select.poll()
        self._poll.register(listener, select.POLLIN)
        # A descriptor of the running slirp4netns, or else why it does not run.
        self._uplink = -1
        self._error = ""

    def run(self) -> None:
        self._start_uplink()
        while True:
            for fd, _ in self._poll.poll(_RESTART_S * 1000 if self._error else None):
                if fd == self._listener.fileno():
                    self._greet(self._listener.accept()[0])
                    continue
                self._poll.unregister(fd)
                if fd == self._uplink:
                    os.close(fd)
                    self._uplink, self._error = -1, f"slirp4netns has exited with {self._process.wait()}"
                    time.sleep(_RESTART_S)
                else:
                    self._agents.pop(fd).close()
            if not self._agents:
                return
            if self._error:
                self._start_uplink()

    def _start_uplink(self) -> None:
        try:
            self._process = uplink.start(self._namespaces[1], self._alive, with_tunnel=self._with_tunnel)
        except OSError as error:
            self._error = str(error)
        else:
            self._uplink = syscalls.pidfd_open(self._process.pid)
            self._error = ""
            self._poll.register(self._uplink, select.POLLIN)

    def _greet(self, agent: socket.socket) -> None:
        """Sends the namespaces with `+`, or with the reason why the network has no way out."""
        if not is_trusted(agent):
            agent.close()
            return
        with contextlib.suppress(ConnectionError):
            socket.send_fds(agent, [self._error.encode() or b"+"], self._namespaces)
        self._agents[agent.fileno()] = agent
        self._poll.register(agent, select.POLLIN)


def main() -> None:
    """Runs the keeper. It leaves its agent's process tree, because it serves other agents too."""
    if os.fork():
        os._exit(0)
    # slirp4netns inherits the tag: masters must not take pods' connections for the user's own.
    process_tags.tag_as_relay(True)
    # slirp4netns has a socket for each connection.
    raise_open_files_limit()
    syscalls.set_process_name("orchestra-net")
    listener = socket.socket(fileno=int(sys.argv[1]))
    # Agents see the process that has called listen() last.
    listener.listen(socket.SOMAXCONN)
    _Keeper(listener, int(sys.argv[2]), with_tunnel="tunnel" in sys.argv[3:]).run()


if __name__ == "__main__":
    main()
