"""A master on this machine, and its one node: an agent on an emulated Arm processor."""

import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from scripts.harness.tour import NODE_PORT, Failed, expect
from scripts.virtual.image import make_disk
from scripts.virtual.machine import WAIT_SECONDS

_POLL_SECONDS = 3

_ORCHESTRA = str(Path(sys.executable).with_name("orchestra"))
# qemu's user network leads this address to the loopback of this machine.
_MASTER_FROM_GUEST = "10.0.2.2:7070"
_TRIES = 5


class ArmNode:
    """Both processes, with their files in a folder. All methods raise Failed or SubprocessError.

    It takes fixed ports, so the caller gives it a network namespace. `folder/software` becomes the guest's /opt.
    """

    def __init__(self, image: Path, folder: Path) -> None:
        self.image = image
        self.folder = folder
        self._variables = {**os.environ, "ORCHESTRA_CONFIG": str(folder / "config")}
        self._variables.pop("ORCHESTRA_SERVER", None)
        self._master: subprocess.Popen[bytes] | None = None
        self._qemu: subprocess.Popen[bytes] | None = None

    def start_master(self) -> None:
        """Starts the master, and makes the guest's disks with a join string."""
        # An emulated agent is silent for long when it imports something.
        words = ["master", "--data-dir", str(self.folder / "master"), "--node-eviction-grace=15m"]
        with (self.folder / "master.log").open("wb") as log:
            self._master = subprocess.Popen([_ORCHESTRA, *words], env=self._variables, stdout=log, stderr=log)
        self.until("the master does not answer", lambda: self.orchestra("get", "namespaces", check=False))
        join = self.orchestra("token", "create", "--master", _MASTER_FROM_GUEST)
        (self.folder / "software/join").write_text(join)
        make_disk(self.folder / "software", self.folder / "opt", "1G")
        subprocess.run(["cp", "--sparse=always", self.image / "disk", self.folder], check=True)

    def power_on(self, *parameters: str) -> None:
        """Boots with these parameters for the kernel. Pulls the plug first if the machine runs."""
        _end(self._qemu)
        kernel = " ".join(("console=ttyAMA0 quiet mitigations=off norandmaps panic=-1", *parameters))
        # The processor is that of a Raspberry Pi 5.
        words = [
            "qemu-system-aarch64", "-M", "virt", "-cpu", "cortex-a76", "-m", "1G", "-nodefaults", "-no-reboot",
            "-display", "none", "-serial", "file:console", "-append", kernel,
            "-kernel", str(self.image / "kernel"), "-initrd", str(self.image / "initrd"),
            "-drive", "file=disk,format=raw,if=virtio,cache=unsafe",
            "-drive", "file=opt,format=raw,if=virtio,cache=unsafe",
            "-netdev", f"user,id=net,ipv6=off,hostfwd=tcp:127.0.0.1:{NODE_PORT}-:{NODE_PORT}",
            "-device", "virtio-net-pci,netdev=net,romfile=", "-device", "virtio-rng-pci",
        ]  # fmt: skip
        self._qemu = subprocess.Popen(words, cwd=self.folder, stdin=subprocess.DEVNULL)

    def close(self) -> None:
        """Ends both."""
        _end(self._qemu)
        _end(self._master)

    def orchestra(self, *words: str, stdin: str = "", check: bool = True) -> str:
        """What the command prints. Without `check`, "" if it fails."""
        done = subprocess.run(
            [_ORCHESTRA, *words],
            input=stdin,
            env=self._variables,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
            check=False,
        )
        failure = f"orchestra {' '.join(words)} ended with {done.returncode}: {done.stdout}{done.stderr}"
        expect(not (check and done.returncode), failure)
        return "" if done.returncode else done.stdout.strip()

    def through_agent(self, *words: str, stdin: str = "") -> str:
        """What a command prints that needs the agent's session, and that may be repeated.

        An emulated agent that compiles a module is silent for seconds, so that it loses its session.
        """
        for _ in range(_TRIES - 1):
            try:
                return self.orchestra(*words, stdin=stdin)
            except Failed as failure:
                if "was lost while" not in str(failure) and "is not connected" not in str(failure):
                    raise
                print(f"vm: once more, because {str(failure).strip()}", file=sys.stderr)
                time.sleep(_POLL_SECONDS)
        return self.orchestra(*words, stdin=stdin)

    def until(self, problem: str, holds: Callable[[], object]) -> None:
        """Polls while both run."""
        end = time.monotonic() + WAIT_SECONDS
        while not holds():
            has_ended = any(each and each.poll() is not None for each in (self._master, self._qemu))
            if has_ended or time.monotonic() > end:
                logs = (self.folder / name for name in ("master.log", "console"))
                tails = (path.read_text(errors="replace")[-2000:] for path in logs if path.exists())
                raise Failed("\n".join((f"{problem}. The master's log and the console end with:", *tails)))
            time.sleep(_POLL_SECONDS)


def _end(process: "subprocess.Popen[bytes] | None") -> None:
    if process is not None:
        process.kill()
        process.wait()
