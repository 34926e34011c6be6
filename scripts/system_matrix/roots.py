"""Builds the root file systems of the rows from this machine's apt mirror, once."""

from functools import partial
from pathlib import Path
from typing import NamedTuple

from scripts.harness.own_network import machine_network
from scripts.system_matrix import lan
from scripts.virtual.image import SUITE, bootstrap, cached

_PACKAGES = "systemd-sysv,dbus,passwd,sudo,python3,python3-venv,nftables,iproute2,procps"
# These units would act on the host's kernel, or start at random times.
_MASKED = (
    "systemd-udevd.service systemd-modules-load.service modprobe@.service systemd-binfmt.service "
    "proc-sys-fs-binfmt_misc.automount systemd-journald-audit.socket systemd-remount-fs.service "
    "systemd-pstore.service systemd-timesyncd.service sys-kernel-config.mount sys-kernel-debug.mount "
    "sys-kernel-tracing.mount dev-hugepages.mount getty.target console-getty.service timers.target"
)
_HOOKS = (f'chroot "$1" systemctl mask {_MASKED}', 'chroot "$1" systemctl enable systemd-networkd')
_FILES = {
    "etc/hostname": "server\n",
    "etc/hosts": "127.0.0.1 localhost\n127.0.1.1 server\n",
    "etc/resolv.conf": f"nameserver {lan.ROUTER}\n",
    "etc/systemd/network/eth0.network": (
        f"[Match]\nName=eth0\n[Network]\nAddress={lan.MACHINE}/{lan.PREFIX_LENGTH}\nGateway={lan.ROUTER}\n"
    ),
    # The machine's disk ends with the row, so a package need not wait for it.
    "etc/dpkg/dpkg.cfg.d/unsafe-io": "force-unsafe-io\n",
}


class System(NamedTuple):
    """A release of Debian, with Debian's name of an architecture."""

    suite: str = SUITE
    architecture: str = "amd64"

    @property
    def packages(self) -> str:
        """The packages to install, separated by commas."""
        # In sid, systemd only recommends mount, although its mount units need it.
        return f"{_PACKAGES},mount" if self.suite == "sid" else _PACKAGES


def root_of(system: System) -> Path:
    """Returns the folder with the system's files, which must not be changed."""
    recipe = (system.packages, _HOOKS, _FILES)
    with machine_network():
        return cached(f"root-{system.architecture}", recipe, partial(_build, system), system.suite)


def _build(system: System, work: Path) -> Path:
    root = work / "root"
    options = ["--variant=apt", f"--architectures={system.architecture}", f"--include={system.packages}"]
    options += [f"--customize-hook={hook}" for hook in _HOOKS]
    bootstrap(root, *options, suite=system.suite)
    for name, text in _FILES.items():
        (root / name).unlink(missing_ok=True)
        (root / name).write_text(text)
    return root
