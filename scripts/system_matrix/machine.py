"""What the story needs of a machine, and one that boots a system's real systemd in namespaces."""

import os
import shlex
import shutil
import stat
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from signal import SIGKILL
from typing import Protocol

from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.linux.syscalls import pidfd_open, pidfd_send_signal
from orchestra_agent.volumes import freezer
from scripts.harness.network import run_with_input
from scripts.harness.tour import Failed, expect
from scripts.installer.programs import ROOT
from scripts.system_matrix import boot, lan
from scripts.system_matrix.roots import System, root_of
from tests.integration.fleet.machines import ENVIRONMENT, within

# The host's ID of an unprivileged container's root, as in Proxmox.
_CONTAINER_ROOT = 100000
_COMMAND_SECONDS = 1800
_POLL_SECONDS = 0.5
_PORT = "machine"


class Machine(Protocol):
    """A running system with systemd, sudo and Python, whose eth0 is on the LAN. Its methods raise Failed."""

    address: str
    # How long something may take that the machine does by itself.
    patience_seconds: float

    def run(self, script: str, stdin: str = "", *, check: bool = True) -> str:
        """Returns what a script prints when root runs it."""

    def copy_in(self, file: Path, folder: str) -> None:
        """Copies a file into a folder of the machine."""

    def reboot(self) -> None:
        """Has systemd reboot, and returns when `run` works again."""

    def shell_command(self) -> str:
        """Returns the command that gives a developer a shell there."""


def eventually(check: Callable[[], object], seconds: float) -> None:
    """Repeats a check until it raises neither Failed nor OSError. Raises: Failed, with the last reason."""
    end = time.monotonic() + seconds
    while True:
        try:
            check()
        except (Failed, OSError) as failure:
            if time.monotonic() > end:
                raise Failed(f"after {seconds:g} s: {failure}") from failure
            time.sleep(_POLL_SECONDS)
        else:
            return


class NamespaceMachine:
    """Runs the system in `folder/root` on this machine's kernel. `first_id` is the host's ID of its root."""

    address = lan.MACHINE
    patience_seconds = 240.0

    def __init__(self, folder: Path, first_id: int) -> None:
        self._folder = folder
        self._first_id = first_id
        self._running = ExitStack()

    def power_on(self) -> None:
        """Returns when systemd answers."""
        boot_id = uuid.uuid4()
        (self._folder / "boot_id").write_text(f"{boot_id}\n")
        self._make_groups(f"system-{boot_id}")
        command = [*within([self._unified, *self._v1_groups.values()]), "unshare", "--mount"]
        command += [sys.executable, "-P", "-m", boot.__name__, str(self._folder), str(self._first_id)]
        command += map("=".join, self._v1_groups.items())
        with (self._folder / "console").open("a") as console:
            # In a session of its own, the machine outlives a Ctrl-C, and gets its share of the processors.
            self._process = subprocess.Popen(
                command,
                env={**ENVIRONMENT, "PYTHONPATH": str(ROOT)},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=console,
                start_new_session=True,
            )
        self._running.enter_context(self._process)
        self._running.callback(self._process.kill)
        assert self._process.stdin
        assert self._process.stdout
        line = self._process.stdout.readline()
        expect(line, f"the machine does not start: {self._console()}")
        self._init = int(line)
        self._running.callback(self._cut_power, pidfd_open(self._init))
        # An open namespace keeps its end of the cable until that is deleted.
        self._running.callback(os.close, os.open(f"/proc/{self._init}/ns/net", os.O_RDONLY))
        cable = f"{_PORT} up master {lan.BRIDGE} type veth peer name eth0 address 02:00:00:00:77:11"
        run_with_input(["ip", "-batch", "-"], f"link add {cable} netns {self._init}")
        self._running.callback(run_with_input, ["ip", "link", "delete", _PORT], "")
        self._process.stdin.write(b"\n")
        self._process.stdin.flush()
        eventually(self._expect_systemd, self.patience_seconds)

    def _console(self) -> str:
        return (self._folder / "console").read_text(errors="replace")[-2000:]

    def _expect_systemd(self) -> None:
        if self._process.poll() is not None:
            raise subprocess.SubprocessError(f"the machine has stopped: {self._console()}")
        # Until it has run systemd, process 1 may still have the host's files, on which no command must run.
        expect(self._group_of_init().endswith("/init.scope"), f"systemd does not start: {self._console()}")
        self.run("systemctl show --property Version")

    def _make_groups(self, name: str) -> None:
        own = cgroupfs.own_groups("/proc/self")
        expect("" in own, "this machine has no cgroup2 file system mounted, which systemd needs")
        self._unified_mount, _ = own.pop("")
        # In version 2, a group that has processes cannot give controllers to a child.
        self._unified = f"{self._unified_mount}/{name}"
        self._v1_groups = {point: f"{group}/{name}" for point, group in own.values()}
        for group in (self._unified, *self._v1_groups.values()):
            cgroupfs.make(group)
            self._running.callback(cgroupfs.remove, group, 30)
            for path in (Path(group), *Path(group).iterdir()):
                os.chown(path, self._first_id, self._first_id)

    def _group_of_init(self) -> str:
        return self._unified_mount + cgroupfs.cgroup_paths(f"/proc/{self._init}")[""]

    def _cut_power(self, init: int) -> None:
        # A machine that has shut itself down has no process left.
        with suppress(ProcessLookupError):
            pidfd_send_signal(init, SIGKILL)
        os.close(init)
        # With cgroup v1, a frozen process dies only once it is thawed.
        for group in self._v1_groups.values():
            freezer.thaw(map(str, Path(group).rglob("freezer.state")))
        self._process.wait()

    def power_off(self) -> None:
        """Pulls the plug."""
        self._running.close()

    def reboot(self) -> None:
        # The shutdown may kill the command.
        self.run("systemctl reboot", check=False)
        self._process.wait(self.patience_seconds)
        self.power_off()
        self.power_on()

    def _entering(self) -> list[str]:
        """Returns the words before a command that is to run in the machine."""
        groups = [f"{self._unified}/init.scope", *self._v1_groups.values()]
        return [*within(groups), "nsenter", f"--target={self._init}", "--all"]

    def run(self, script: str, stdin: str = "", *, check: bool = True) -> str:
        done = subprocess.run(
            [*self._entering(), "sh", "-c", script],
            env={**ENVIRONMENT, "LANG": "C.UTF-8"},
            input=stdin,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_COMMAND_SECONDS,
            umask=0o022,
            start_new_session=True,
            check=False,
        )
        said = (done.stdout + done.stderr)[-4000:]
        expect(not (check and done.returncode), f"{script} ended with {done.returncode}: {said}")
        return done.stdout.strip()

    def copy_in(self, file: Path, folder: str) -> None:
        copy = shutil.copy(file, f"{self._folder}/root{folder}")
        os.chown(copy, self._first_id, self._first_id)
        os.chmod(copy, 0o644)

    def shell_command(self) -> str:
        return shlex.join([*self._entering(), "su", "-"])


def _shift_owners(root: Path, first_id: int) -> None:
    for path in (root, *root.rglob("*")):
        before = path.lstat()
        # A file with several names is shifted once.
        if before.st_uid < first_id:
            os.lchown(path, before.st_uid + first_id, before.st_gid + first_id)
            # A change of owner clears these bits.
            if before.st_mode & (stat.S_ISUID | stat.S_ISGID):
                path.chmod(before.st_mode)


@contextmanager
def in_namespaces(system: System, folder: Path, *, is_unprivileged: bool = False) -> Iterator[Machine]:
    """Boots a copy of a system on the LAN, in whose network namespace this thread must be."""
    # No overlay: it could hold neither the writable layers of pods, nor those of Docker.
    subprocess.run(["cp", "--archive", "--reflink=auto", root_of(system), folder / "root"], check=True)
    first_id = _CONTAINER_ROOT if is_unprivileged else 0
    if is_unprivileged:
        _shift_owners(folder / "root", first_id)
    machine = NamespaceMachine(folder, first_id)
    try:
        machine.power_on()
        yield machine
    finally:
        machine.power_off()
