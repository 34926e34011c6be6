"""Takes over the running cluster of an `orchestra up` of 0.6.0, from the state that it saved before an exec.

An exec keeps the process id, the children and the open descriptors, and loses all Python objects.
"""

import asyncio
import os
import signal
import socket
from collections.abc import Callable
from pathlib import Path
from typing import TypedDict

from orchestra.hosts.local.addresses import AddressBlock
from orchestra.hosts.local.cluster import AGENT_RESTART_MS, MASTER_RESTART_MS, LocalCluster
from orchestra.hosts.local.process import LocalProcess

_ADOPTED_POLL_SECONDS = 0.02


class ProcessState(TypedDict):
    """A running LocalProcess, as 0.6.0 saves it."""

    name: str
    arguments: list[str]
    module: str
    log_path: str
    pid: int
    stdin: int
    started_at: float


class ClusterState(TypedDict):
    """A running LocalCluster, as 0.6.0 saves it."""

    data_dir: str
    is_temporary: bool
    keeps_volumes: bool
    servers: dict[str, str]
    # The descriptor that locks the data directory.
    lock: int
    # The number of the AddressBlock, and the descriptor of the socket that reserves it.
    block: int
    block_lock: int
    masters: list[ProcessState]
    agents: list[ProcessState]
    balancer: ProcessState | None


class AdoptedProcess:
    """A child that this process started before an exec. It replaces asyncio's lost Process object."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        # The exit code, or the negative number of the signal that ended it. `wait` sets it.
        self.returncode: int | None = None

    async def wait(self) -> int:
        """Returns `returncode` once the process has ended."""
        # It polls, because the event loop owns SIGCHLD, and not every Python has `os.pidfd_open`.
        while self.returncode is None:
            exited, status = os.waitpid(self.pid, os.WNOHANG)  # noqa: ASYNC222 - it does not block
            if exited:
                self.returncode = os.waitstatus_to_exitcode(status)
            else:
                await asyncio.sleep(_ADOPTED_POLL_SECONDS)
        return self.returncode

    def terminate(self) -> None:
        """Sends SIGTERM, unless the process has ended."""
        if self.returncode is None:
            os.kill(self.pid, signal.SIGTERM)

    def kill(self) -> None:
        """Sends SIGKILL, unless the process has ended."""
        if self.returncode is None:
            os.kill(self.pid, signal.SIGKILL)


def _adopt(state: ProcessState, restart_ms: tuple[int, int]) -> LocalProcess:
    member = LocalProcess(
        state["name"], state["arguments"], Path(state["log_path"]), restart_ms, state["module"]
    )
    member.process = AdoptedProcess(state["pid"])
    member.stdin = state["stdin"]
    member.started_at = state["started_at"]
    member.started.set()
    return member


class ResumedCluster(LocalCluster):
    """A cluster whose processes run already. The state lacks the options that `join_master` would need."""

    def __init__(self, state: ClusterState, report: Callable[[str], None]) -> None:
        data_dir = Path(state["data_dir"])
        given_dir = None if state["is_temporary"] else data_dir
        super().__init__(data_dir=given_dir, keeps_volumes=state["keeps_volumes"], report=report)
        self.data_dir = data_dir
        self.servers = state["servers"]
        self.server = ",".join(self.servers.values())
        self._lock = state["lock"]
        self._block = AddressBlock(state["block"], socket.socket(fileno=state["block_lock"]))
        self.masters = {each["name"]: _adopt(each, MASTER_RESTART_MS) for each in state["masters"]}
        self.agents = {each["name"]: _adopt(each, AGENT_RESTART_MS) for each in state["agents"]}
        if balancer := state["balancer"]:
            self.balancer = _adopt(balancer, MASTER_RESTART_MS)
        # A restarted child must not inherit the locks, or the pipes to the other children.
        for descriptor in (state["lock"], state["block_lock"], *(each.stdin for each in self.members())):
            os.set_inheritable(descriptor, False)

    async def start(self) -> None:
        """Watches the processes, to restart those that exit."""
        for member in self.members():
            self._start_watching(member)
