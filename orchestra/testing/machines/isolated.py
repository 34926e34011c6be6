"""A test cluster's machine with its own network, processes, mounts, host name and boot id."""

import asyncio
import os
import subprocess
import sys
import uuid
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from pathlib import Path
from typing import BinaryIO, Final

from orchestra.aio.waiting import in_thread
from orchestra.hosts.local.process import ChildProcess, LocalProcess, descendants
from orchestra.testing.errors import ClusterError
from orchestra.testing.machines.frozen_pods import thaw_cgroups
from orchestra.testing.machines.machine import Machine
from orchestra.testing.machines.switch import GATEWAY, Switch
from orchestra_agent.network.kernel import netns
from orchestra_agent.runtime.spawner.linux import syscalls

# The namespaces besides the network's, by their names in /proc/PID/ns.
_NAMESPACES: Final = {
    "uts": syscalls.CLONE_NEWUTS,
    "ipc": syscalls.CLONE_NEWIPC,
    "pid": syscalls.CLONE_NEWPID,
    "mnt": syscalls.CLONE_NEWNS,
}


class _Child:
    """A `ChildProcess` that was started by another thread than the loop's."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process
        self.pid = process.pid
        self.terminate = process.terminate
        self.kill = process.kill
        self._ended = asyncio.Event()
        # A PID namespace ends only when all of its processes are reaped, so this does not wait for `wait`.
        self._pidfd = syscalls.pidfd_open(process.pid)
        asyncio.get_running_loop().add_reader(self._pidfd, self._reap)

    def _reap(self) -> None:
        asyncio.get_running_loop().remove_reader(self._pidfd)
        os.close(self._pidfd)
        self._process.wait()
        self._ended.set()

    @property
    def returncode(self) -> int | None:
        return self._process.returncode

    async def wait(self) -> int:
        await self._ended.wait()
        return self._process.wait()


def _in_new_thread(start: Callable[[], subprocess.Popen[bytes]]) -> subprocess.Popen[bytes]:
    """Calls a function that permanently changes its thread's namespaces."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(start).result()


class IsolatedMachine(Machine):
    """Its files are the host's. So a power cut loses no write that has reached the kernel."""

    def __init__(
        self, daemon: LocalProcess, address: str, variables: Mapping[str, str], switch: Switch
    ) -> None:
        super().__init__(daemon, address, variables)
        self._switch = switch
        # While the machine is on: its network namespace, its first process, and that one's standard input.
        self._network = -1
        self._init: _Child | None = None
        self._lifeline = -1

    def pids(self) -> list[int]:
        roots = [self.pid] if self.pid else []
        # Orphans become children of the first process.
        orphans = descendants(self._init.pid) if self._init else []
        return [*roots, *(pid for root in roots for pid in descendants(root)), *orphans]

    def network(self) -> AbstractContextManager[None]:
        if not self.is_on:
            raise ClusterError(f"{self.name} is powered off")
        return netns.entered(self._network)

    async def launch(
        self, command: Sequence[str], environment: Mapping[str, str], stdin: int, output: BinaryIO
    ) -> ChildProcess:
        if self._init is None:
            raise ClusterError(f"{self.name} is powered off")
        folder = f"/proc/{self._init.pid}/ns"

        def start() -> subprocess.Popen[bytes]:
            # A thread that shares its working directory with others cannot change its mount namespace.
            syscalls.unshare(syscalls.CLONE_FS)
            syscalls.setns(self._network, syscalls.CLONE_NEWNET)
            for name, kind in _NAMESPACES.items():
                with open(f"{folder}/{name}", "rb") as namespace:
                    syscalls.setns(namespace.fileno(), kind)
            return subprocess.Popen(
                command, stdin=stdin, stdout=output, stderr=output, cwd=self.data_dir.parent,
                env=self._environment(environment), start_new_session=True,
            )  # fmt: skip

        return _Child(_in_new_thread(start))

    async def power_on(self) -> None:
        self._network = self._switch.plug_in(self.name, self.address)
        command = [sys.executable, "-I", "-S", str(Path(__file__).with_name("init.py")), self.name]
        command += self._write_own_files()
        read_end, self._lifeline = os.pipe()

        def start() -> subprocess.Popen[bytes]:
            syscalls.setns(self._network, syscalls.CLONE_NEWNET)
            syscalls.unshare(sum(_NAMESPACES.values()))
            return subprocess.Popen(
                command, stdin=read_end, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, cwd="/",
                env=self._environment(os.environ), start_new_session=True,
            )  # fmt: skip

        try:
            process = _in_new_thread(start)
        finally:
            os.close(read_end)
        self._init = _Child(process)
        self.is_on = True
        assert process.stdout is not None
        with process.stdout:
            answer = await asyncio.to_thread(process.stdout.readline)
        if answer != b"ready\n":
            raise ClusterError(f"{self.name} does not boot: {answer.decode(errors='replace').strip()}")

    def _write_own_files(self) -> list[str]:
        """Writes the files that differ from the host's. Returns pairs of paths for `init.py`."""
        folder = self.data_dir.with_suffix(".etc")
        folder.mkdir(exist_ok=True)
        try:
            host_lines = Path("/etc/resolv.conf").read_text(errors="replace").splitlines()
        except FileNotFoundError:
            host_lines = []
        settings = [line for line in host_lines if line.startswith(("search", "options"))]
        texts = {
            "/etc/resolv.conf": "\n".join([f"nameserver {GATEWAY}", *settings]),
            "/etc/machine-id": uuid.uuid5(uuid.NAMESPACE_URL, folder.as_uri()).hex,
            "/proc/sys/kernel/random/boot_id": str(uuid.uuid4()),
        }
        arguments = []
        for target, text in texts.items():
            source = folder / os.path.basename(target)
            source.write_text(f"{text}\n")
            source.chmod(0o644)
            arguments += [str(source), target]
        return arguments

    async def power_off(self) -> None:
        if self._init is not None:
            await in_thread(self._switch.unplug, self.name)
        await self.halt()

    async def halt(self) -> None:
        """Kills all of its processes, and frees its namespaces."""
        self.is_on = False
        self.daemon.stopping = True
        if self._init is not None:
            self._init.kill()
            await in_thread(thaw_cgroups, self.data_dir)
            await self._init.wait()
            self._init = None
        await self.kill_daemon()
        for descriptor in (self._network, self._lifeline):
            if descriptor >= 0:
                os.close(descriptor)
        self._network = self._lifeline = -1
