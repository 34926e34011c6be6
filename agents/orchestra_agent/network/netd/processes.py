"""Starts, finds and ends a node's netd processes. It imports little, so that a new netd is found at once."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Collection
from pathlib import Path
from typing import Final

from orchestra_agent.runtime.spawner.linux import process_tags, syscalls

# Tells a netd that it has a successor. It ends one that is still starting.
RETIRE: Final = signal.SIGUSR1
_STOP_SECONDS: Final = 4.0
# A netd that has crashed closes its link first, and then writes its traceback.
_EXIT_SECONDS: Final = 3.0
_POLL_SECONDS: Final = 0.005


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
            [sys.executable, "-P", "-X", "utf8", "-m", "orchestra_agent.daemon.netd", *arguments],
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


def retire(pids: Collection[int], node_tag: int) -> None:
    for pid in pids:
        process_tags.kill(pid, node_tag, RETIRE)
        process_tags.kill(pid, node_tag, signal.SIGCONT)


def expects_netd(spawner: int) -> bool:
    """Whether a spawner runs, and with the code of a release that has netd.

    After a rollback, an agent of 0.7.0 replaces that code, and then serves netd's sockets itself.
    """
    try:
        return b"netd" in Path(f"/proc/{spawner}/cmdline").read_bytes().split(b"\0")
    except (FileNotFoundError, ProcessLookupError):
        return False


def reap(child: int) -> bool:
    """Returns whether a netd from `start` has exited. Its pid is then free."""
    return os.waitpid(child, os.WNOHANG)[0] != 0


def end_child(pid: int) -> str:
    """Gives a netd from `start` a moment to exit, then kills it. Returns how it has ended. Blocks."""
    _wait_for_exit([pid], _EXIT_SECONDS)
    os.kill(pid, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    return f"exit code {code}" if code >= 0 else f"the signal {signal.strsignal(-code)}"


def stop_all(node_tag: int, children: Collection[int]) -> None:
    """Ends the node's netd processes, and gives their connections a moment to finish. Blocks.

    `children` are those from `start` that are not reaped yet. They may be too young to be found by their tag.
    """
    for pid in children:
        os.kill(pid, signal.SIGTERM)
    pids = process_tags.netds(node_tag)
    for number in (signal.SIGTERM, signal.SIGKILL):
        for pid in pids:
            process_tags.kill(pid, node_tag, number)
        _wait_for_exit(pids, _STOP_SECONDS)
    for pid in children:
        end_child(pid)


def _wait_for_exit(pids: Collection[int], seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while any(map(process_tags.is_alive, pids)) and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
