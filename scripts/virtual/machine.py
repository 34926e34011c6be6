"""Runs a disk of `image.py` under User-Mode Linux: a kernel that is an ordinary process, and needs no KVM.

A machine computes at nearly native speed, but its system calls and page faults are slow. Its one network
device is connected to the bridge `lan` of the calling thread's network namespace.
"""

import base64
import itertools
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

from orchestra_agent.network.kernel import netns
from scripts.harness.network import run_with_input
from scripts.harness.own_network import own_network
from scripts.harness.tour import Failed, expect
from scripts.installer.programs import KERNEL

HOST = "debian"
# The first three bytes of the addresses of `lan`.
LAN = "192.168.77"
WAIT_SECONDS = 1800
# Below the tests' time limit, so that a failure shows the console.
_UNTIL_SECONDS = 600
POLL_SECONDS = 0.5
# Linux 7.2 panics when it opens a tap device, so the guest gets a raw socket on the far end of a veth pair. That
# socket takes no packets above the MTU, and this machine itself must stay silent there.
_CABLE = """link add name {port} up master lan gso_max_segs 1 type veth peer name {port}-end
link set dev {port}-end arp off addrgenmode none
link set dev {port}-end up"""
_CORES = itertools.cycle(sorted(os.sched_getaffinity(0)))
# The signal for a parent's death comes when the thread that has started the child ends.
_LASTING_THREAD = ThreadPoolExecutor(1)


def start_child(
    words: Sequence[str], folder: Path, output: IO[bytes] | None = None
) -> subprocess.Popen[bytes]:
    """Starts a program that dies with this process. It outlives a Ctrl-C, so that logs can still be fetched."""
    command = ["setpriv", "--pdeathsig", "KILL", *words]
    return _LASTING_THREAD.submit(
        lambda: subprocess.Popen(
            command,
            cwd=folder,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    ).result()


def start_kernel(
    folder: Path,
    memory: str,
    options: Sequence[str],
    console: IO[bytes] | None = None,
    through: Sequence[str] = (),
) -> subprocess.Popen[bytes]:
    """Boots the kernel, with its console on standard output by default. `through` is a command that runs it."""
    # `image.WAKE_DISKS` reads this disk.
    (folder / "idle").write_bytes(b"\n" * 4096)
    # Each system call of the guest wakes the kernel's process, which is cheapest on the same core.
    words = [
        *through, "taskset", "--cpu-list", str(next(_CORES)), str(KERNEL), "ncpus=1", f"mem={memory}", "seccomp=on",
        f"uml_dir={folder}", "con=null", "ssl=null", "con0=null,fd:1", "quiet",
        "dummy.numdummies=0", "ifb.numifbs=0", f"ubd2r={folder}/idle", *options,
    ]  # fmt: skip
    kernel = start_child(words, folder, console)
    # Linux shares the processors among sessions. Outside, each master, agent and container has its own, so the
    # machine gets the weight of about ten. Source: sched(7).
    with suppress(FileNotFoundError, PermissionError):
        Path(f"/proc/{kernel.pid}/autogroup").write_text("-10")
    return kernel


@contextmanager
def lan() -> Iterator[None]:
    """Moves this thread into a new network namespace with the bridge, which has no way out."""
    expect(os.geteuid() == 0, "only root can make the network of the machines")
    with own_network():
        bridge = f"link add lan address 02:00:00:00:77:01 up type bridge\naddress add {LAN}.1/24 dev lan"
        run_with_input(["ip", "-batch", "-"], bridge)
        yield


class Machine:
    """A machine that is switched off at first. All methods raise Failed or SubprocessError.

    Args:
        image: The folder with the system's disk, which the machine does not change.
        folder: A new folder for the machine's files. Its port of the bridge gets the same name.
        address: The machine's IP address in a /24 network, whose first address is the router.
        disk: A further disk, which the guest can only read, as /dev/ubdb.
    """

    # Further words for the kernel's command line.
    kernel_options: Sequence[str] = ()

    def __init__(
        self, image: Path, folder: Path, address: str, disk: Path | None = None, memory: str = "2G"
    ) -> None:
        self.folder = folder
        # A change takes effect at the next `start`.
        self.address = address
        # With this file, ssh reaches HOST from any network namespace.
        self.ssh_config = folder / "ssh_config"
        self._image = image
        self._disk = disk
        self._memory = memory
        self._mac_address = f"52:54:00:77:00:{int(address.rpartition('.')[2]):02x}"
        # These words run a command in the bridge's network namespace.
        self.enter_network = ["nsenter", f"--net=/proc/{os.getpid()}/fd/{netns.open_current()}"]
        self._kernel: subprocess.Popen[bytes] | None = None
        folder.mkdir()
        run_with_input(["ip", "-batch", "-"], _CABLE.format(port=folder.name))
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key"], check=True)

    @property
    def router(self) -> str:
        """The IP address of the bridge."""
        return f"{self.address.rpartition('.')[0]}.1"

    def reinstall(self) -> None:
        """Discards all that a machine has written to its disk. It must be switched off."""
        (self.folder / "changes").unlink()

    def power_on(self) -> None:
        """Returns when root can log in."""
        self.start()
        self.until("sshd does not answer", self.boot_id)

    def start(self) -> None:
        """Starts the kernel, and returns at once. The file `console` has the console's output of all boots."""
        self.ssh_config.write_text(
            f"Host {HOST}\nProxyCommand {' '.join(self.enter_network)} busybox nc {self.address} 22\nUser root\n"
            f'IdentitiesOnly yes\nIdentityFile "{self.folder}/key"\nUserKnownHostsFile "{self.folder}/known_hosts"\n'
            "StrictHostKeyChecking accept-new\nConnectTimeout 60\nLogLevel ERROR\nKexAlgorithms curve25519-sha256\n"
            "ServerAliveInterval 5\nServerAliveCountMax 24\n"
        )
        # Source: systemd.system-credentials(7).
        key = base64.b64encode((self.folder / "key.pub").read_bytes()).decode()
        options = [
            f"ubd0={self.folder}/changes,{self._image}/disk",
            *([f"ubd1r={self._disk}"] if self._disk else []),
            "root=/dev/ubda",
            "rw",
            f"vec0:transport=raw,ifname={self.folder.name}-end,mac={self._mac_address}",
            f"ip={self.address}::{self.router}:255.255.255.0::vec0:off",
            f"systemd.set_credential_binary=ssh.authorized_keys.root:{key}",
            *self.kernel_options,
        ]
        with (self.folder / "console").open("ab") as console:
            self._kernel = start_kernel(self.folder, self._memory, options, console, self.enter_network)

    def reboot(self) -> None:
        """Returns when root can log in again."""
        before = self.boot_id()
        # The connection may end before the answer.
        self.run("systemctl reboot", check=False)
        self.until("the machine has not rebooted", lambda: self.boot_id() not in ("", before))

    def shut_down(self) -> None:
        """Returns when the guest has switched itself off."""
        assert self._kernel is not None
        self.run("systemctl poweroff", check=False)
        self._kernel.wait(WAIT_SECONDS)

    def close(self) -> None:
        """Pulls the plug. The guest's page cache is lost, but the disk keeps each write that it has been sent."""
        if self._kernel is not None and self._kernel.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self._kernel.pid, signal.SIGKILL)
            self._kernel.wait()

    def shell_command(self) -> str:
        """Returns the command with which a person logs in."""
        return f"ssh -F {self.ssh_config} {HOST}"

    def run(self, script: str, stdin: str = "", *, check: bool = True) -> str:
        """What a script prints when root runs it."""
        words = ["ssh", "-F", str(self.ssh_config), "-oBatchMode=yes", HOST, script]
        done = subprocess.run(
            words, input=stdin, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False
        )
        expect(
            not (check and done.returncode),
            f"{script} ended with {done.returncode}: {done.stdout}{done.stderr}",
        )
        return done.stdout.strip()

    def copy_in(self, file: Path, folder: str) -> None:
        """Copies a file into a folder of the guest."""
        words = ["scp", "-q", "-F", str(self.ssh_config), "-oBatchMode=yes", str(file), f"{HOST}:{folder}"]
        subprocess.run(words, timeout=WAIT_SECONDS, check=True)

    def boot_id(self) -> str:
        """Empty while the machine does not answer."""
        return self.run("cat /proc/sys/kernel/random/boot_id", check=False)

    def until(self, problem: str, holds: Callable[[], object]) -> None:
        """Polls, since no connection outlasts a reboot."""
        end = time.monotonic() + _UNTIL_SECONDS
        while not holds():
            expect(self._kernel and self._kernel.poll() is None, f"{problem}: the kernel has ended")
            if time.monotonic() > end:
                console = (self.folder / "console").read_text(errors="replace")[-1000:]
                raise Failed(f"{problem} after {_UNTIL_SECONDS} s. The console:\n{console}")
            time.sleep(POLL_SECONDS)
