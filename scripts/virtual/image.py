"""Builds a minimal Debian 13 from this machine's apt mirror, once, as the disk of a machine."""

import fcntl
import hashlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from scripts.harness.tour import expect
from scripts.installer.programs import TOOLS

SUITE = "trixie"
# The kernel configures the network and has no modules, so the system needs no udev and no network manager.
PACKAGES = "systemd-sysv,dbus,openssh-server,python3,nftables,iproute2,procps,kmod"
# Linux 7.2 can lose the interrupt that all disks share when others arrive at the same time. A disk with a full
# queue then hangs, until any disk completes a request. So this script of bash reads an idle disk each second.
WAKE_DISKS = "exec 3<> <(:); while :; do read -n 1 </dev/ubdc; read -t 1 -u 3; done"
_WAKE_DISKS_UNIT = f"""[Unit]
DefaultDependencies=no
[Service]
ExecStart=bash -c '{WAKE_DISKS}'
"""
FILES = {
    "etc/systemd/system/wake-disks.service": _WAKE_DISKS_UNIT,
    "etc/hostname": "debian\n",
    "etc/hosts": "127.0.0.1 localhost\n127.0.1.1 debian\n",
    "etc/resolv.conf": "",
}
HOOKS = (
    'cd "$1/etc/systemd/system" && mkdir -p sysinit.target.wants && ln -s ../wake-disks.service sysinit.target.wants',
    'chroot "$1" systemctl mask timers.target getty.target modprobe@.service',
    'cd "$1/usr/lib/systemd/system-generators" && rm ./*',
)
BUILD_SECONDS = 1800


def image() -> Path:
    """The folder that holds `disk`."""
    return cached("amd64", (PACKAGES, FILES, HOOKS), _build)


def cached(name: str, recipe: object, build: Callable[[Path], Path], suite: str = SUITE) -> Path:
    """The folder that `build` makes in an empty one. It is built again when the recipe changes."""
    folder = TOOLS / f"{suite}-{name}-{hashlib.sha256(repr(recipe).encode()).hexdigest()[:12]}"
    TOOLS.mkdir(parents=True, exist_ok=True)
    with (TOOLS / f"{folder.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            expect(os.geteuid() == 0, "only root can build the image of Debian")
            print(f"building {folder} (once)", file=sys.stderr)
            with tempfile.TemporaryDirectory(dir=TOOLS) as work:
                build(Path(work)).rename(folder)
    return folder


def bootstrap(root: Path, *options: str, suite: str = SUITE) -> None:
    """Has mmdebstrap fill a new folder. It keeps apt's state there, so this machine's stays as it is."""
    # What reaches the mirror from this machine, such as a proxy, is needed for the image too.
    settings = run("apt-config", "dump", "Acquire").splitlines()
    proxies = [f"--aptopt={line}" for line in settings if _is_about_mirror(line)]
    # In a namespace of its own, a build that is interrupted leaves no mount in the folder that is then removed.
    run("nice", "unshare", "--mount", "mmdebstrap", *options, *proxies, suite, str(root), mirror())


def make_disk(folder: Path, disk: Path, size: str) -> None:
    """Makes a file with a file system that has the folder's files."""
    run("nice", "mke2fs", "-q", "-t", "ext4", "-d", str(folder), str(disk), size)


def install_debian(root: Path, packages: str = PACKAGES, commands: Sequence[str] = HOOKS) -> None:
    """Fills a new folder with a system that can boot. The shell `commands` get that folder as $1."""
    hooks = [f"--customize-hook={command}" for command in commands]
    bootstrap(root, "--variant=apt", "--architectures=amd64", f"--include={packages}", *hooks)
    for name, text in FILES.items():
        (root / name).unlink(missing_ok=True)
        (root / name).write_text(text)


def make_image(root: Path, built: Path) -> Path:
    """Makes the folder `built` with the disk of a system, and returns it."""
    built.mkdir()
    make_disk(root, built / "disk", "16G")
    return built


def _build(work: Path) -> Path:
    install_debian(work / "root")
    return make_image(work / "root", work / "image")


def _is_about_mirror(option: str) -> bool:
    return option.startswith(("Acquire::http::", "Acquire::https::", "Acquire::Check-"))


def mirror() -> str:
    """The URL of the mirror of Debian that this machine's apt uses."""
    mirrors = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
    expect(mirrors, "apt knows no mirror of Debian: run this on Debian, after apt-get update")
    return mirrors[0]


def run(*words: str) -> str:
    """What a program prints. Raises: Failed."""
    done = subprocess.run(words, capture_output=True, text=True, timeout=BUILD_SECONDS, check=False)
    expect(done.returncode == 0, f"{' '.join(words)} ended with {done.returncode}:\n{done.stderr[-3000:]}")
    return done.stdout
