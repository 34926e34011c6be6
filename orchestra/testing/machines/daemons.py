"""Starts the masters and agents of a test cluster, each on its machine."""

import asyncio
import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from orchestra.client import Credentials
from orchestra.hosts.local.addresses import DEFAULT_PORT, PEER_PORT, AddressBlock
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.process import LocalProcess
from orchestra.testing.access import write_secret
from orchestra.testing.errors import ClusterError
from orchestra.testing.machines.isolated import IsolatedMachine
from orchestra.testing.machines.machine import Machine
from orchestra.testing.machines.switch import PREFIX, Switch
from orchestra_agent.node.tree_removal import remove_tree

_JOIN_FILE: Final = "join-string"


class Daemons(LocalCluster):
    """A LocalCluster that restarts nothing. With a switch, each master and agent gets an isolated machine.

    `variables` are added to the environment of every process.
    """

    def __init__(
        self,
        *,
        nodes: int,
        masters: int,
        data_dir: Path,
        master_flags: Sequence[str],
        agent_flags: Sequence[str],
        variables: Mapping[str, str],
        switch: Switch | None,
        report: Callable[[str], None],
    ) -> None:
        super().__init__(
            nodes, masters=masters, data_dir=data_dir, port=0, master_flags=master_flags,
            agent_flags=agent_flags, keep=False, balanced=switch is None, report=report,
        )  # fmt: skip
        self._variables = variables
        self._switch = switch
        # The secret of the first masters, and later the join string of the next one.
        self._masters_token = os.urandom(16).hex()
        self._joining_flags: Sequence[str] = ()
        self.machines: dict[str, Machine] = {}

    def _reserve_addresses(self) -> tuple[AddressBlock, dict[str, str]]:
        if self._switch is None:
            return super()._reserve_addresses()
        # No other cluster shares the switch, so the lock need not be bound.
        block = AddressBlock(0, socket.socket(socket.AF_UNIX), PREFIX)
        numbers = range(1, self._master_count + 1)
        return block, {f"m{number}": f"{block.master_address(number)}:{DEFAULT_PORT}" for number in numbers}

    async def _start_member(self, member: LocalProcess) -> None:
        if member is not self.balancer and not member.restarts:
            await self._provide_machine(member)
        member.stopping = False
        await super()._start_member(member)

    async def _provide_machine(self, member: LocalProcess) -> None:
        """Boots the machine of a new master or agent, and completes the daemon's flags."""
        name = member.name
        address = self.address(name) if name in self.agents else self.servers[name].rpartition(":")[0]
        variables = dict(self._variables)
        if {"--initial-cluster", "--join"}.intersection(member.arguments):
            # Other users could read a flag.
            variables["ORCHESTRA_MASTER_TOKEN"] = self._masters_token
        if self._switch is None:
            machine = Machine(member, address, variables)
        else:
            machine = IsolatedMachine(member, address, variables, self._switch)
        self.machines[name] = machine
        await machine.power_on()
        member.launch = machine.launch
        # As on a real machine, pods outlive their agent. The cleaner ends them.
        arguments = [word for word in member.arguments if word != "--stop-pods"]
        if "--join" in arguments:
            arguments += self._joining_flags
        elif name in self.masters and "--initial-cluster" not in arguments:
            # A lone master needs this address to be joined.
            assert self._block is not None
            arguments += ["--peer-listen", f"{self._block.master_address(1)}:{PEER_PORT}"]
        elif name in self.agents and self._switch is not None:
            member.module = "orchestra.testing.machines.early_agent"
            arguments.insert(0, str(self.data_dir / _JOIN_FILE))
        member.arguments = arguments

    async def bootstrap(self) -> Credentials:
        """Waits for the masters, lets the agents join, and returns an administrator. Raises: ClusterError."""
        command = [sys.executable, "-P", "-m", "orchestra.testing.machines.bootstrap", self.servers["m1"]]
        with tempfile.TemporaryFile(dir=self.data_dir) as output:
            process = await self.machines["m1"].launch(command, os.environ, subprocess.DEVNULL, output)
            code = await process.wait()
            output.seek(0)
            text = output.read().decode(errors="replace")
        if code:
            raise ClusterError(f"the cluster's administrator cannot be created: {text.strip()}")
        secrets = json.loads(text.splitlines()[-1])
        write_secret(self.data_dir / f"{_JOIN_FILE}.new", secrets["join_string"])
        os.rename(self.data_dir / f"{_JOIN_FILE}.new", self.data_dir / _JOIN_FILE)
        return Credentials(secrets["authorities"].encode(), token=secrets["token"])

    async def add_master(self, name: str, join_string: str, flags: Sequence[str]) -> None:
        """Starts a master on a new machine."""
        self._masters_token = join_string
        self._joining_flags = flags
        await self.join_master(name)

    async def discard_master(self, name: str) -> None:
        machine = self.machines[name]
        await machine.power_off()
        await machine.kill_daemon()
        del self.machines[name], self.masters[name]
        await asyncio.to_thread(remove_tree, machine.data_dir)

    async def stop(self) -> None:
        """Kills the masters and agents at once. The cleaner removes what they leave."""
        for machine in self.machines.values():
            await (machine.halt() if isinstance(machine, IsolatedMachine) else machine.kill_daemon())
        await super().stop()

    async def _stop_orphaned_pods(self) -> None:
        """Leaves them to the cleaner."""
