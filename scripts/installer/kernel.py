"""Builds User-Mode Linux, the kernel of `scripts/virtual`, from Debian's unmodified source package.

Debian keeps no old versions, so none is pinned. A cache keeps its kernel until `kernel.options` changes.
"""

import os
import re
import shutil
import tempfile
from pathlib import Path

from scripts.installer.programs import KERNEL, TOOLS
from scripts.installer.steps import APT, NotInstalled, make_once, run, say
from scripts.installer.suites import apt_options

_OPTIONS = Path(__file__).resolve().with_suffix(".options")
# The first suite with a kernel that is new enough is used.
_SUITES = ("stable", "testing")
# Older versions trace each system call with ptrace, which is much slower.
_OLDEST = (6, 16)


def install() -> None:
    """Makes the program KERNEL."""

    def make() -> None:
        if not shutil.which("apt-get"):
            raise NotInstalled("the kernel is built from Debian's source package, and apt-get is missing")
        with tempfile.TemporaryDirectory(dir=TOOLS) as work:
            source = _unpack(_download(Path(work)))
            say(f"building User-Mode Linux from Debian's {source.name} (once, in about ten minutes)")
            _configure(source)
            run("make", "ARCH=um", f"--jobs={len(os.sched_getaffinity(0))}", "linux", cwd=source)
            KERNEL.parent.mkdir(exist_ok=True)
            (source / "linux").replace(KERNEL)

    make_once(KERNEL.parent.name, [_OPTIONS], make)


def _download(work: Path) -> Path:
    for suite in _SUITES:
        folder = work / suite
        folder.mkdir()
        options = apt_options([suite], folder)
        names = run("apt-cache", *options, "pkgnames", "linux-source-")
        versions = [(int(major), int(minor)) for major, minor in re.findall(r"-(\d+)\.(\d+)$", names, re.M)]
        newest = max(versions, default=(0, 0))
        if newest >= _OLDEST:
            run(*APT, *options, "download", f"linux-source-{newest[0]}.{newest[1]}", cwd=folder)
            return next(folder.glob("*.deb"))
    raise NotInstalled("no suite of Debian has the source of a recent kernel")


def _unpack(package: Path) -> Path:
    run("dpkg-deb", "--extract", package, package.parent)
    (archive,) = package.parent.glob("usr/src/linux-source-*.tar.xz")
    run("tar", "--extract", "--file", archive, cwd=package.parent)
    return package.parent / archive.name.removesuffix(".tar.xz")


def _configure(source: Path) -> None:
    run("make", "ARCH=um", f"KCONFIG_ALLCONFIG={_OPTIONS}", "alldefconfig", cwd=source)
    wanted = {line for line in _OPTIONS.read_text().splitlines() if line.startswith("CONFIG_")}
    # Kconfig silently drops an option that a version has renamed, or whose dependencies have changed.
    if dropped := wanted - set((source / ".config").read_text().splitlines()):
        say(f"{source.name} ignores these lines of {_OPTIONS.name}: {' '.join(sorted(dropped))}")
