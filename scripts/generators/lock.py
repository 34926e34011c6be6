"""Writes the lists of `orchestra.locked`, with the newest versions that Orchestra allows."""

import argparse
import asyncio
import json
import os
import sys
import tempfile
from pathlib import Path

from packaging.utils import canonicalize_name

from orchestra.aio.python_programs import run_pip
from orchestra.base.system.host_programs import RESTIC_VERSION
from orchestra.hosts.fleet.bundles.platform import HostPlatform, format_version
from orchestra.hosts.fleet.bundles.pythons import OLDEST_PYTHON
from orchestra.hosts.fleet.bundles.source import running_source
from orchestra.locked import LIBRARIES_FILE, PYTHON_FILE, RESTIC_FILE
from orchestra.locked.conda import CHANNEL_VARIABLE, DEFAULT_CHANNEL

_ROOT = Path(__file__).parents[2]
_PYTHON = (3, 13)
# The oldest glibc for which all locked libraries must have wheels. RHEL 8 has it.
_GLIBC = (2, 28)
_SUBDIRS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
# Python depends on these packages, but Orchestra uses nothing of them. The executable has libpython linked in.
_UNUSED = frozenset(
    "_openmp_mutex icu ld_impl_linux-64 ld_impl_linux-aarch64 libgomp libpython libsqlite libstdcxx ncurses "  # noqa: SIM905
    "python_abi readline tk tzdata zstd".split()
)
_HEAD = "# Written by ./scripts/lock.\n"


async def _conda_rows(specification: str, arch: str, scratch: Path) -> list[str]:
    import rattler

    # conda's "virtual packages" describe the host to the solver.
    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in (("__glibc", "2.27"), ("__linux", "4.18"), ("__unix", "0"))
    ]
    records = await rattler.solve(
        [os.environ.get(CHANNEL_VARIABLE) or DEFAULT_CHANNEL],
        [specification],
        gateway=rattler.Gateway(cache_dir=scratch / "index"),
        platforms=[rattler.Subdir(_SUBDIRS[arch]), "noarch"],
        virtual_packages=system,
    )
    return sorted(
        f"{arch} {each.subdir}/{each.file_name} {(each.sha256 or b'').hex()}\n"
        for each in records
        if each.name.normalized not in _UNUSED and not each.noarch.python
    )


async def _restic_rows(arch: str, scratch: Path) -> list[str]:
    from rattler.exceptions import SolverError

    try:
        rows = await _conda_rows(f"restic {RESTIC_VERSION}.*", arch, scratch)
    except SolverError:
        print(f"lock: the channel has no restic {RESTIC_VERSION} for {arch}, which gets Debian's")
        return []
    return [row for row in rows if "/restic-" in row]


async def _add_library_pins(platform: HostPlatform, pins: Path) -> None:
    """Resolves the libraries for a platform within the pins so far, and adds the result to these."""
    report = pins.with_name("report.json")
    options = ["--dry-run", "--ignore-installed", f"--target={pins.with_name('unused')}"]
    options += [*platform.pip_options(), f"--constraint={pins}", f"--report={report}"]
    requirements = running_source().requirements
    if failure := await run_pip(
        "install", *options, *requirements, needed_by="the lock", markers=platform.markers()
    ):
        sys.exit(f"lock: the libraries do not resolve for {platform}:\n{failure}")
    chosen = (each["metadata"] for each in json.loads(report.read_text())["install"])
    lines = {f"{canonicalize_name(each['name'])}=={each['version']}\n" for each in chosen}
    pins.write_text("".join(sorted(lines | set(pins.read_text().splitlines(keepends=True)))))


async def _write_lists(scratch: Path) -> None:
    pins = scratch / "pins.txt"
    pins.touch()
    # One version of each library serves all of these. The oldest Python has the fewest to choose from.
    await _add_library_pins(HostPlatform("x86_64", "glibc", _GLIBC, OLDEST_PYTHON), pins)
    python_rows = []
    restic_rows = []
    # The build string excludes Python's build without the GIL, which is `*_cp313t`.
    python = f"python {format_version(_PYTHON)}.* *_cp{_PYTHON[0]}{_PYTHON[1]}"
    for arch in _SUBDIRS:
        await _add_library_pins(HostPlatform(arch, "glibc", _GLIBC, _PYTHON), pins)
        python_rows += await _conda_rows(python, arch, scratch)
        restic_rows += await _restic_rows(arch, scratch)
    (_ROOT / LIBRARIES_FILE).write_text(_HEAD + pins.read_text())
    (_ROOT / PYTHON_FILE).write_text(_HEAD + "".join(python_rows))
    (_ROOT / RESTIC_FILE).write_text(_HEAD + "".join(restic_rows))


if __name__ == "__main__":
    argparse.ArgumentParser(prog="./scripts/lock", description=__doc__).parse_args()
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(_write_lists(Path(folder)))
    print(f"lock: wrote {PYTHON_FILE}, {RESTIC_FILE} and {LIBRARIES_FILE}", flush=True)
    # py-rattler's threads crash a Python that shuts down.
    os._exit(0)
