"""Machines with a real sshd, in namespaces: `with Machines(folder, 3) as machines`.

Each has its own network, processes, host name, control groups, /var, /run and /dev. Its other files are an
overlay of the real root, so it has the same programs and this checkout, and changes none of them. It has no
systemd. The user pi has sudo without a password (/etc/sudoers.d/pi), and root may log in with the same key.
"""

import itertools
import os
import re
import shlex
import shutil
import subprocess
import sys
import threading
import uuid
from contextlib import ExitStack, suppress
from pathlib import Path
from signal import SIGKILL
from typing import NamedTuple, Protocol, Self

from orchestra_agent.network.kernel import netns
from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.linux.syscalls import pidfd_open, pidfd_send_signal
from orchestra_agent.volumes import freezer
from tests.integration.fleet import machine_boot, machine_files
from tests.needs import require

ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}
_NAMESPACES = ("--mount", "--pid", "--uts", "--ipc", "--cgroup")
# The clock and the kernel's modules belong to the real machine.
_CONFINED = ("setpriv", "--bounding-set=-sys_time,-sys_module", "--inh-caps=-all")
_LANS = itertools.cycle(range(100, 250))
_OF_LOGINS = ("/run/sshd", "/run/sudo", "/var/lib/sudo", "/var/log/sshd.log", "/var/log/sudo.log")
_LIVE_TRACES = r"""
find /run /dev/shm -xdev -mindepth 1
find /sys/fs/cgroup -mindepth 1 -type d -printf 'cgroup %p\n'
ip -brief link | sed 's/[@ ].*//; s/^/link /'
ip -4 route | sed 's/ linkdown//; s/ *$//; s/^/route /'
nft list tables | sed 's/^/nft /'
sed 's/^[^ ]* \([^ ]*\).*/mount \1/' /proc/mounts
"""


def _ip(*lines: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)


def _plug(switch: int, port: str, device: str, lan: int, number: int) -> None:
    """Connects this thread's network to the switch."""
    far_end = f"peer name {port} netns /proc/{os.getpid()}/fd/{switch}"
    _ip(
        f"link add {device} address 02:00:00:00:{lan:02x}:{number:02x} type veth {far_end}",
        f"address add 192.168.{lan}.{number}/24 dev {device}",
        f"link set {device} up",
    )
    with netns.entered(switch):
        _ip(f"link set {port} master switch up")


def within(groups: list[str]) -> list[str]:
    """The words before a command that is to run in these control groups."""
    joins = "".join(f"echo 0 >{shlex.quote(group)}/cgroup.procs; " for group in groups)
    return ["sh", "-ec", f'{joins}exec "$@"', "sh", *_CONFINED]


class Cable(Protocol):
    def plug(self) -> None:
        """Gives this thread's network the device eth0, an address and a default route."""

    def unplug(self) -> None:
        """Deletes that device."""


class _LanCable(NamedTuple):
    switch: int
    port: str
    lan: int
    number: int

    def plug(self) -> None:
        _plug(self.switch, self.port, "eth0", self.lan, self.number)
        _ip(f"route add default via 192.168.{self.lan}.1")

    def unplug(self) -> None:
        with netns.entered(self.switch):
            _ip(f"link delete {self.port}")


class Machine:
    def __init__(self, folder: Path, cable: Cable) -> None:
        self._folder = folder
        self._cable = cable
        self._power = threading.RLock()
        # Undoes the boot. None while the machine is off.
        self._running: ExitStack | None = None
        # What the machine has after its first boot. The boot makes a mount point for a checkout below /var.
        self._bare_files: set = set()
        self._bare_state: set[str] = set()

    def power_on(self) -> None:
        with self._power, ExitStack() as undo:
            if self._running is not None:
                return
            process = self._boot(undo)
            self._running = undo.pop_all()
            if not self._bare_state:
                self._bare_files, self._bare_state = set(machine_files.written(self._folder)), self._state()
            threading.Thread(target=self._watch, args=(process, self._running), daemon=True).start()

    def power_off(self) -> None:
        with self._power:
            running, self._running = self._running, None
            if running is not None:
                running.close()

    def _watch(self, process: subprocess.Popen, boot: ExitStack) -> None:
        code = process.wait()
        with self._power:
            if self._running is boot:
                self.power_off()
                if code == machine_files.REBOOT:
                    self.power_on()

    def _boot(self, undo: ExitStack) -> subprocess.Popen:
        folder, boot_id = self._folder, uuid.uuid4()
        (folder / "boot_id").write_text(f"{boot_id}\n")
        (folder / "work").mkdir()
        undo.callback(shutil.rmtree, folder / "work")
        self._make_groups(f"machine-{boot_id}", undo)
        command = [
            *within([*self._groups.values()]),
            "unshare",
            *_NAMESPACES,
            "--kill-child",
            sys.executable,
        ]
        command += ["-P", machine_boot.__file__, str(folder), *map("=".join, self._groups.items())]
        with netns.entered(None), (folder / "console.log").open("a") as console:
            undo.callback(os.close, netns.open_current())
            self._cable.plug()
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": console}
            process = subprocess.Popen(command, env=ENVIRONMENT, text=True, start_new_session=True, **pipes)
        undo.enter_context(process)
        pid = process.stdout.readline()
        assert process.stdout.readline() == "up\n", (folder / "console.log").read_text()
        self._pid = int(pid)
        undo.callback(self._cut_power, pidfd_open(self._pid))
        return process

    def _make_groups(self, name: str, undo: ExitStack) -> None:
        own = cgroupfs.own_groups("/proc/self")
        self._unified = own[""][0] if "" in own else ""
        # In version 2, a group that has processes cannot give controllers to a child.
        self._groups = {point: f"{group if key else point}/{name}" for key, (point, group) in own.items()}
        for group in self._groups.values():
            cgroupfs.make(group)
            undo.callback(cgroupfs.remove, group, 30)

    def _cut_power(self, init: int) -> None:
        # The cable first: a machine that loses power closes no connection.
        self._cable.unplug()
        # A machine that has shut itself down has no process left.
        with suppress(ProcessLookupError):
            pidfd_send_signal(init, SIGKILL)
        os.close(init)
        # With cgroup v1, a frozen process dies only once it is thawed.
        for group in self._groups.values():
            freezer.thaw(f"{it}/freezer.state" for it, _, files in os.walk(group) if "freezer.state" in files)

    def run(self, script: str) -> str:
        with self._power:
            assert self._running is not None, f"{self._folder.name} is switched off"
            groups, pid = dict(self._groups), self._pid
            if self._unified:
                # An agent may have moved all processes into a leaf.
                path = cgroupfs.read(f"/proc/{pid}/cgroup").rpartition("0::")[2].strip()
                if path:
                    groups[self._unified] = self._unified + path
        command = [*within([*groups.values()]), "nsenter", f"--target={pid}", "--net", *_NAMESPACES]
        options = {"env": ENVIRONMENT, "input": "", "text": True, "timeout": 300, "umask": 0o022}
        done = subprocess.run([*command, "sh", "-c", script], capture_output=True, check=False, **options)
        if done.returncode:
            error = subprocess.CalledProcessError(done.returncode, script, done.stdout, done.stderr)
            error.add_note(done.stdout + done.stderr)
            raise error
        return done.stdout

    def traces(self) -> set[str]:
        files = {path for path, _ in set(machine_files.written(self._folder)) - self._bare_files}
        return {
            each for each in files | (self._state() - self._bare_state) if not each.startswith(_OF_LOGINS)
        }

    def _state(self) -> set[str]:
        found = set(self.run(_LIVE_TRACES).splitlines())
        proc = f"/proc/{self._pid}/root/proc"
        for pid in filter(str.isdecimal, os.listdir(proc)):
            with suppress(FileNotFoundError, ProcessLookupError):
                words = Path(proc, pid, "cmdline").read_text(errors="replace").replace("\0", " ").strip()
                is_login = words.startswith(("sshd", "/usr/sbin/sshd")) or "$0-ready" in words
                if words not in ("", "cat", "/bin/sh /usr/sbin/init") and not is_login:
                    found.add(f"process {words}")
        return found


class Machines:
    """pi1, pi2 and so on, on a LAN with the calling thread, which needs a network namespace of its own.

    ssh_config: for `ssh -F`. own_address: where the machines reach the test process.
    """

    def __init__(self, folder: Path, count: int) -> None:
        self._folder = folder.resolve() / "machines"
        self._lan = next(_LANS)
        self._numbers = {f"pi{number}": 10 + number for number in range(1, count + 1)}
        self._machines: dict[str, Machine] = {}
        self.names = list(self._numbers)
        self.ssh_config = self._folder / "ssh_config"
        self.own_address = f"192.168.{self._lan}.1"

    def __enter__(self) -> Self:
        require("ip", "nft", "ssh", "sshd", "sudo", "tcsh")
        self._folder.mkdir(0o700, parents=True)
        self._install()
        with ExitStack() as undo:
            # Apart from the test's network, whose nftables rules would see what crosses a bridge.
            with netns.entered(None):
                switch = netns.open_current()
                undo.callback(os.close, switch)
                _ip("link add switch up type bridge")
            _plug(switch, "test", f"lan{self._lan}", self._lan, 1)
            undo.callback(_ip, f"link delete lan{self._lan}")
            for name, number in self._numbers.items():
                machine = self._machines[name] = Machine(
                    self._folder / name, _LanCable(switch, name, self._lan, number)
                )
                undo.callback(machine.power_off)
                machine.power_on()
            self._undo = undo.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._undo.close()

    def _install(self) -> None:
        folder, addresses = self._folder, {name: self.address(name) for name in self.names}
        authorized = machine_files.make_key(folder / "key")
        known = config = ""
        for name in self.names:
            address, port = self._destination(name)
            host = address if port == 22 else f"[{address}]:{port}"
            known += f"{host} {machine_files.install(folder / name, name, addresses, authorized)}\n"
            config += f"Host {name}\n  HostName {address}\n  Port {port}\n"
        (folder / "known_hosts").write_text(known)
        self.ssh_config.write_text(
            f'{config}Host *\n  User pi\n  IdentityFile "{folder}/key"\n  IdentityAgent none\n'
            f'  UserKnownHostsFile "{folder}/known_hosts"\n  GlobalKnownHostsFile /dev/null\n'
        )

    def _destination(self, name: str) -> tuple[str, int]:
        """The address and the port that ssh dials."""
        return self.address(name), 22

    def address(self, name: str) -> str:
        return f"192.168.{self._lan}.{self._numbers[name]}"

    def run(self, name: str, script: str) -> str:
        """The output of a script that runs as root, without ssh. Raises: CalledProcessError."""
        return self._machines[name].run(script)

    def power_off(self, name: str) -> None:
        """Pulls the plug: no process is warned, and no peer is told."""
        self._machines[name].power_off()

    def power_on(self, name: str) -> None:
        """Boots with a new boot id, starts the @reboot lines of /etc/cron.d, and returns when sshd listens."""
        self._machines[name].power_on()

    def readdress(self, name: str, number: int) -> str:
        """Gives a running machine another address, as a router would. Its name in ssh follows."""
        old, self._numbers[name] = self.address(name), number
        new = self.address(name)
        self.run(name, f"ip address flush dev eth0 scope global && ip address add {new}/24 dev eth0")
        _ip(f"neighbour flush dev lan{self._lan}")
        for each in self.names:
            self.run(each, "ip neighbour flush dev eth0")
        for path in (self.ssh_config, self._folder / "known_hosts"):
            path.write_text(re.sub(rf"{re.escape(old)}\b", new, path.read_text()))
        return new

    def require_password(self, name: str, password: str) -> None:
        """Makes sudo ask pi for this password."""
        account = shlex.quote(f"pi:{password}")
        # The default hash is slow on purpose, and sudo computes it for every script.
        self.run(name, f"printf '%s\\n' {account} | chpasswd --crypt-method SHA256 --sha-rounds 1000")
        self.run(name, "echo 'pi ALL=(ALL) ALL' >/etc/sudoers.d/pi")

    def traces(self, name: str) -> set[str]:
        """What a bare machine lacks: paths, and lines like "process ...", "link ..." or "nft table ..."."""
        return self._machines[name].traces()
