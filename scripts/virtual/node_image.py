"""Builds the disks of a node that `node_machine.py` boots.

The system's disk is the Debian of `image.py` with the programs that the scenarios need and Orchestra's
libraries, and is built once. A second disk has the checkout's code, and is made for each run. It is read-only,
so its Python files are compiled here, by the guest's own interpreter in a chroot.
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
_LIBRARIES = "/opt/orchestra/libraries"
_PACKAGES = (
    f"{image.PACKAGES},apparmor,drbd-utils,e2fsprogs,fio,iperf3,nbd-client,nfs-common,nfs-kernel-server,"
    "postgresql,sqlite3,wireguard-tools"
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
    """Returns the folder with `disk`, and with the disk's files in `root`."""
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


def make_code_disk(folder: Path, extra_packages: Sequence[str] = ()) -> Path:
    """Makes a disk with this checkout's packages in an empty folder, and returns it.

    `extra_packages` are further folders of the checkout, such as "scripts".
    """
    packages = ("orchestra", "agents/orchestra_agent", *extra_packages)
    # The bytecode stays in the checkout, so that the next run compiles only what has changed.
    script = (
        f'mount --bind "$1" "$2{CODE}" && root=$2 && shift 2 && chroot "$root" python3 -m compileall -q "$@"'
    )
    sources = [f"{CODE}/{package}" for package in packages]
    image.run(
        "unshare", "--mount", "sh", "-c", script, "sh", str(ROOT), str(system_image() / "root"), *sources
    )
    code = folder / "code"
    for package in packages:
        shutil.copytree(ROOT / package, code / Path(package).name)
    image.make_disk(code, folder / "code.disk", "256M")
    return folder / "code.disk"
