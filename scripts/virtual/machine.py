"""Runs the image in qemu. The guest reaches nothing; two of its ports are forwarded from loopback."""

import base64
import os
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from scripts.harness.tour import NODE_PORT, Failed, expect

HOST = "debian"
# An emulated processor is some twenty times slower than a real one.
WAIT_SECONDS = 1800
POLL_SECONDS = 3


def has_kvm() -> bool:
    """Whether the processor can run the guest itself. The device alone does not say so."""
    flags = set(Path("/proc/cpuinfo").read_text().split())
    return bool(flags & {"vmx", "svm"}) and os.access("/dev/kvm", os.R_OK | os.W_OK)


class Machine:
    """A copy of the image in a folder. All methods raise Failed or SubprocessError.

    `devices` are further arguments for qemu.
    """

    # Further words for the kernel's command line.
    kernel_options = ""
    # The time limit of `run`.
    command_seconds = WAIT_SECONDS

    def __init__(self, image: Path, folder: Path, devices: Sequence[str] = (), memory: str = "2G") -> None:
        self._memory = memory
        self._devices = devices
        self.folder = folder
        self.ssh_config = folder / "ssh_config"
        self._image = image
        self._qemu: subprocess.Popen[bytes] | None = None
        with socket.create_server(("127.0.0.1", 0)) as ssh, socket.create_server(("127.0.0.1", 0)) as web:
            self._ssh_port = ssh.getsockname()[1]
            self.web_port = web.getsockname()[1]
        self._make_files()
        self.ssh_config.write_text(
            f"Host {HOST}\nHostName 127.0.0.1\nPort {self._ssh_port}\nUser root\nIdentitiesOnly yes\n"
            f'IdentityFile "{folder}/key"\nUserKnownHostsFile "{folder}/known_hosts"\n'
            "StrictHostKeyChecking accept-new\nConnectTimeout 30\nServerAliveInterval 30\nLogLevel ERROR\n"
        )

    def _make_files(self) -> None:
        """Creates the machine's disk and root's SSH key in its folder."""
        self.reinstall()
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.folder / "key"], check=True)

    def reinstall(self) -> None:
        """Gives a machine that is switched off a fresh copy of the image's disk."""
        subprocess.run(["cp", "--sparse=always", self._image / "disk", self.folder], check=True)

    def _system_disk(self) -> str:
        """Returns qemu's options for the disk. It keeps each write that the guest has sent, flushed or not."""
        return "file=disk,cache=unsafe"

    def power_on(self) -> None:
        """Returns when root can log in."""
        self.start()
        self.until("sshd does not answer", self.boot_id)

    def start(self) -> None:
        """Starts qemu, and returns at once. The file `console` has the console's output of all boots."""
        # Source: systemd.system-credentials(7).
        key = base64.b64encode((self.folder / "key.pub").read_bytes()).decode()
        # With the same addresses in each process, qemu translates a library only once.
        kernel = f"root=/dev/vda rw console=ttyS0 quiet mitigations=off norandmaps {self.kernel_options}"
        kernel += f" systemd.set_credential_binary=ssh.authorized_keys.root:{key}"
        forwards = (
            f"hostfwd=tcp:127.0.0.1:{self._ssh_port}-:22,hostfwd=tcp:127.0.0.1:{self.web_port}-:{NODE_PORT}"
        )
        processor = ["-accel", "kvm", "-cpu", "host", "-smp", "2"] if has_kvm() else ["-accel", "tcg"]
        words = [
            "qemu-system-x86_64", *processor, "-m", self._memory, "-nodefaults", "-display", "none",
            "-kernel", str(self._image / "kernel"), "-initrd", str(self._image / "initrd"), "-append", kernel,
            "-drive", f"{self._system_disk()},format=raw,if=virtio",
            "-chardev", "file,id=console,path=console,append=on", "-serial", "chardev:console",
            "-netdev", f"user,id=net,restrict=on,{forwards}", "-device", "virtio-net-pci,netdev=net,romfile=",
            *self._devices,
        ]  # fmt: skip
        # In a session of its own, qemu outlives a Ctrl-C, so that the caller can still fetch logs. Linux also
        # shares the processors among sessions, so each machine gets its own share.
        self._qemu = subprocess.Popen(
            words, cwd=self.folder, stdin=subprocess.DEVNULL, start_new_session=True
        )

    def shut_down(self) -> None:
        """Returns when the guest has switched itself off."""
        assert self._qemu is not None
        # The connection may end before the answer.
        self.run("systemctl poweroff", check=False)
        self._qemu.wait(WAIT_SECONDS)

    def close(self) -> None:
        """Pulls the plug."""
        if self._qemu is not None:
            self._qemu.kill()
            self._qemu.wait()

    def run(self, script: str, stdin: str = "", *, check: bool = True) -> str:
        """What a script prints when root runs it."""
        words = ["ssh", "-F", str(self.ssh_config), "-oBatchMode=yes", HOST, script]
        done = subprocess.run(
            words, input=stdin, capture_output=True, text=True, timeout=self.command_seconds, check=False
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
        end = time.monotonic() + WAIT_SECONDS
        while not holds():
            expect(self._qemu and self._qemu.poll() is None, f"{problem}: qemu has ended")
            if time.monotonic() > end:
                console = (self.folder / "console").read_text(errors="replace")[-1000:]
                raise Failed(f"{problem} after {WAIT_SECONDS} s. The console:\n{console}")
            time.sleep(POLL_SECONDS)
