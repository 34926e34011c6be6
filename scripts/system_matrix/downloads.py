"""Builds what a user would download from elsewhere than the LAN's mirrors. The tools' cache keeps it."""

import os
import shutil
import ssl
import sys
from functools import partial
from pathlib import Path

from orchestra.hosts.fleet.bundles.source import running_source
from orchestra.locked import LIBRARIES_FILE, read_own
from scripts.harness.own_network import machine_network
from scripts.harness.released_code import commit_of
from scripts.installer.programs import ROOT, TOOLS
from scripts.virtual import supplies
from scripts.virtual.image import bootstrap, cached, run

_I386_PACKAGES = (
    "python3-pip,python3-dev,gcc,g++,make,cargo,pkgconf,libssl-dev,libffi-dev,libyaml-dev,"
    "ca-certificates,postgresql,busybox-static"
)
# Without optimization, the libraries compile in a fraction of the time.
_BUILD_VARIABLES = (
    "PATH=/usr/sbin:/usr/bin",
    "HOME=/root",
    "PIP_CERT=/etc/ssl/certs/ca-certificates.crt",
    "CFLAGS=-O0 -g0",
    "UVLOOP_OPT_CFLAGS=-O0",
    "CARGO_PROFILE_RELEASE_OPT_LEVEL=0",
    "CARGO_PROFILE_RELEASE_LTO=off",
)


def postgres_image(architecture: str) -> Path:
    """Returns the archive of the Compose project's image, for Debian's name of an architecture."""

    def build(work: Path) -> Path:
        (work / "built").mkdir()
        root = _i386_tools() if architecture == "i386" else Path("/")
        supplies.write_postgres_image(work / "built/postgres.tar", root)
        return work / "built"

    with machine_network():
        return cached(f"postgres-{architecture}", supplies.POSTGRES_ENTRYPOINT, build) / "postgres.tar"


def released_wheel(revision: str) -> Path:
    """Returns the wheel of an earlier commit."""
    commit = commit_of(revision)

    def build(work: Path) -> Path:
        run("git", "-C", str(ROOT), "archive", "--prefix=source/", f"--output={work}/source.tar", commit)
        run("tar", "-xf", f"{work}/source.tar", "-C", str(work))
        run(sys.executable, "-m", "pip", "wheel", "--no-deps", f"--wheel-dir={work}/built", f"{work}/source")
        return work / "built"

    with machine_network():
        (wheel,) = cached("released-wheel", commit, build).glob("*.whl")
    return wheel


def i386_wheels() -> Path:
    """Returns a folder with Orchestra's libraries for i386. It stands in for Raspberry Pi OS's piwheels."""
    recipe = (running_source().requirements, read_own(LIBRARIES_FILE))
    with machine_network():
        return cached("i386-wheels", recipe, partial(_build_i386_wheels, *recipe))


def _i386_tools() -> Path:
    """Returns a root file system with Debian's compilers and PostgreSQL."""

    def build(work: Path) -> Path:
        bootstrap(work / "root", "--variant=apt", "--architectures=i386", f"--include={_I386_PACKAGES}")
        return work / "root"

    return cached("i386-tools", _I386_PACKAGES, build)


def _build_i386_wheels(requirements: tuple[str, ...], constraints: str, work: Path) -> Path:
    root = work / "root"
    run("cp", "--archive", "--reflink=auto", str(_i386_tools()), str(root))
    # pip and cargo reach their registries as this machine does.
    for name in ("/etc/resolv.conf", "/etc/hosts"):
        shutil.copy(name, f"{root}{name}")
    if authorities := ssl.get_default_verify_paths().cafile:
        shutil.copy(authorities, root / "etc/ssl/certs/ca-certificates.crt")
    proxies = [f"{name}={value}" for name, value in os.environ.items() if name.lower().endswith("_proxy")]
    (root / "constraints.txt").write_text(constraints)
    # A change of one library's version need not compile the others again.
    (root / "earlier").mkdir()
    for wheel in TOOLS.glob("*-i386-wheels-*/*.whl"):
        shutil.copy(wheel, root / "earlier")
    pip = ["python3", "-m", "pip", "wheel", "--wheel-dir=/built", "--find-links=/earlier"]
    pip += ["--constraint=/constraints.txt", *requirements]
    script = 'mount -t proc proc "$0/proc"; exec setarch i686 chroot "$0" "$@"'
    enter = ["unshare", "--mount", "--pid", "--kill-child", "sh", "-ec", script, str(root)]
    run("nice", *enter, "env", "-i", *_BUILD_VARIABLES, *proxies, *pip)
    return root / "built"
