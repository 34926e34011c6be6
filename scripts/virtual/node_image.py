"""Builds the disks of a node for `./scripts/conformance --vm` and the mesh's scenarios of `./scripts/vm`.

`node_machine.py` boots them as a node.

The system's disk is the Debian of `image.py` with the programs that the scenarios need and Orchestra's
libraries, and is built once. A second disk has the checkout's code, and is made for each run. All Python
files are compiled here, by the guest's own interpreter in a chroot, because an emulated processor would take
minutes for that.
"""

import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from orchestra.hosts.fleet.bundles.source import running_source
from scripts.installer.programs import ROOT
from scripts.virtual import image
from scripts.virtual.supplies import DEBIAN_13

# Where the guest mounts the disk with the code.
CODE = "/opt/orchestra/code"
CODE_DISK_BYTES = 256 << 20
_LIBRARIES = "/opt/orchestra/libraries"
_PACKAGES = (
    f"{image.PACKAGES},apparmor,drbd-utils,e2fsprogs,fio,iperf3,kmod,nfs-common,nfs-kernel-server,postgresql,"
    "sqlite3,wireguard-tools"
)
_HOOKS = (
    *image.HOOKS,
    # A command that needs the NFS server starts it. AppArmor is active without its unit, which only compiles
    # the profiles of some hundred programs that are not installed.
    'chroot "$1" systemctl disable nfs-server nfs-client.target nfs-blkmap rpcbind rpcbind.socket apparmor',
    # PostgreSQL's programs are for pods.
    'chroot "$1" systemctl disable postgresql',
)
_PROGRAM = """#!/usr/bin/python3
from orchestra.cli.entry import main

raise SystemExit(main())
"""
_FILES = {
    "usr/local/bin/orchestra": _PROGRAM,
    "usr/lib/python3/dist-packages/orchestra.pth": f"{CODE}\n{_LIBRARIES}\n",
}


def system_image() -> Path:
    """Returns the folder with `disk`, `kernel` and `initrd`, and with the disk's files in `root`."""
    recipe = (_PACKAGES, _HOOKS, image.FILES, _FILES, running_source().requirements)
    return image.cached("node", recipe, _build)


def _build(work: Path) -> Path:
    root = work / "root"
    image.install_debian(root, _PACKAGES, _HOOKS)
    for name, text in _FILES.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    (root / "usr/local/bin/orchestra").chmod(0o755)
    Path(f"{root}{CODE}").mkdir(parents=True)
    install = [sys.executable, "-m", "pip", "install", "--no-compile", "--only-binary=:all:"]
    platform = ["--python-version=3.13", *(f"--platform={tag}" for tag in DEBIAN_13.platform_tags())]
    image.run(*install, *platform, f"--target={root}{_LIBRARIES}", *running_source().requirements)
    image.run("chroot", str(root), "python3", "-m", "compileall", "-q", _LIBRARIES)
    built = image.make_image(root, work / "image")
    root.rename(built / "root")
    return built


def make_code_disk(system: Path, folder: Path, extra_packages: Sequence[str] = ()) -> Path:
    """Makes a disk with this checkout's packages in an empty folder, and returns it.

    `extra_packages` are further folders of the checkout, such as "scripts".
    """
    code = folder / "code"
    ignored = shutil.ignore_patterns("__pycache__")
    for package in ("orchestra", "agents/orchestra_agent", *extra_packages):
        shutil.copytree(ROOT / package, code / Path(package).name, ignore=ignored)
    root = str(system / "root")
    script = f'mount --bind "$1" "$2{CODE}" && chroot "$2" python3 -m compileall -q {CODE}'
    image.run("unshare", "--mount", "sh", "-c", script, "sh", str(code), root)
    image.make_disk(code, folder / "code.disk", f"{CODE_DISK_BYTES >> 10}k")
    return folder / "code.disk"
