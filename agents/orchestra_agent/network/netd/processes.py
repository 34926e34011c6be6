"""Starts, finds and ends a node's netd processes. It imports little, so that a new netd is found at once.

The signals are all that two releases must agree on.
"""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from orchestra_agent.runtime.spawner.linux import process_tags, syscalls

# A successor has begun to serve. It ends a netd that is still starting.
RETIRE: Final = signal.SIGUSR1
_STOP_SECONDS: Final = 4.0
_STOP_POLL_SECONDS: Final = 0.005


def start(node: str, node_tag: int, link: socket.socket, pod_network_fd: int, log_file: Path) -> int:
    """Returns the pid of a new netd, which is this process's child. Blocks. Raises: OSError.

    `pod_network_fd` is as in `PodNetworkNamespace`. `log_file` gets what netd cannot pass to the agent.
    """
    arguments = (node, str(node_tag), str(link.fileno()), str(pod_network_fd))
    with contextlib.ExitStack() as files:
        output: int = subprocess.DEVNULL
        # A full or failed disk is no reason to go without DNS.
        with contextlib.suppress(OSError):
            output = files.enter_context(log_file.open("ab")).fileno()
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", "orchestra_agent.daemon.netd", *arguments],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd="/",
            pass_fds=[fd for fd in (link.fileno(), pod_network_fd) if fd >= 0],
            start_new_session=True,
        )
    # Keeps subprocess from warning that netd outlives this object.
    process.returncode = 0
    return process.pid


def become_netd(node_tag: int) -> list[int]:
    """Marks this process as the node's newest netd, and returns the pids of its predecessors."""
    predecessors = process_tags.netds(node_tag)
    process_tags.mark_netd(node_tag)
    syscalls.set_process_name("orchestra-netd")
    return predecessors


def send(pids: Iterable[int], node_tag: int, signal_number: int) -> None:
    for pid in pids:
        process_tags.kill(pid, node_tag, signal_number)


def kill_child(pid: int) -> str:
    """Kills a netd from `start` unless it has ended, and returns how it has ended. Blocks."""
    os.kill(pid, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    return f"exit code {code}" if code >= 0 else signal.Signals(-code).name


def stop_all(node_tag: int, child: int) -> None:
    """Ends the node's netd processes, and gives their connections a moment to finish. Blocks.

    `child` is the last result of `start`, or 0. That one may be too young to be found by its tag.
    """
    pids = process_tags.netds(node_tag)
    send(pids, node_tag, signal.SIGTERM)
    deadline = time.monotonic() + _STOP_SECONDS
    while any(map(process_tags.is_alive, pids)) and time.monotonic() < deadline:
        time.sleep(_STOP_POLL_SECONDS)
    send(pids, node_tag, signal.SIGKILL)
    with contextlib.suppress(ChildProcessError):
        if child and not os.waitpid(child, os.WNOHANG)[0]:
            kill_child(child)
