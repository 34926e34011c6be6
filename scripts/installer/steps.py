"""Helpers for the steps of `./scripts/install`: running a command, skipping finished work, and conda-forge.

A tool's *stamp* is a file in the cache with a digest of the sources from which the tool was made.
"""

import asyncio
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable
from pathlib import Path

from scripts.installer.programs import CONDA, PINNED, ROOT, TOOLS, digest_of, is_made_of

_CHANNEL = os.environ.get("ORCHESTRA_CONDA_CHANNEL") or "https://conda.anaconda.org/conda-forge"
# A machine that has just started may be looking for its updates.
APT = ("apt-get", "-qq", "-o", "DPkg::Lock::Timeout=300", "-o", "Acquire::Retries=5")


class NotInstalled(Exception):
    """A program could not be installed. The message says why."""


def say(text: str) -> None:
    """Prints a message on standard error."""
    print(f"install: {text}", file=sys.stderr, flush=True)


def run(*words: object, **options: object) -> str:
    """Runs a program and returns its output, which is shown only if it fails."""
    command = [str(word) for word in words]
    done = subprocess.run(
        command,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
        **options,
    )
    if done.returncode:
        raise NotInstalled(f"`{' '.join(command)}` failed:\n{done.stdout.rstrip()}")
    return done.stdout


def provide(program: str) -> None:
    """Brings a program from conda-forge into the cache, unless PATH has a version that will do."""
    package, argument, oldest = CONDA[program]
    if shutil.which(program):
        said = subprocess.run([program, argument], capture_output=True, text=True, check=False).stdout
        version = re.search(r"(\d+)\.(\d+)", said)
        if version and tuple(map(int, version.groups())) >= oldest:
            return
    _from_conda(program, package)


def provide_pinned(program: str) -> None:
    """Brings a program from conda-forge into the cache, unless the cache has that very version."""
    stamp = TOOLS / "conda" / program / "package"
    if not (stamp.exists() and stamp.read_text() == PINNED[program]):
        _from_conda(program, PINNED[program])
        stamp.write_text(PINNED[program])


def _from_conda(program: str, package: str) -> None:
    say(f"fetching {package} from conda-forge into {TOOLS} (once)")
    # It is a process of its own because py-rattler's threads crash a Python that shuts down.
    code = "import sys; from scripts.installer.steps import fetch; fetch(*sys.argv[1:])"
    run(ROOT / "scripts/setup")
    try:
        run(ROOT / ".venv/bin/python", "-c", code, package, TOOLS / "conda" / program)
    except BaseException:
        shutil.rmtree(TOOLS / "conda" / program, ignore_errors=True)
        raise


def fetch(package: str, folder: str) -> None:
    """Installs a package of conda-forge with its dependencies into a folder, and ends the process."""
    import rattler

    async def install() -> None:
        cache = TOOLS / "conda" / "cache"
        gateway = rattler.Gateway(cache_dir=cache / "index")
        system = rattler.VirtualPackage.detect()
        records = await rattler.solve([_CHANNEL], [package], gateway=gateway, virtual_packages=system)
        await rattler.install(records, folder, cache_dir=cache / "packages", show_progress=False)

    sys.tracebacklimit = 0
    asyncio.run(install())
    os._exit(0)


def make_once(name: str, sources: Iterable[Path], make: Callable[[], None]) -> None:
    """Calls `make`, unless the cache has `name` and made it of the same sources."""
    sources = list(sources)
    if not is_made_of(name, sources):
        digest = digest_of(sources)
        make()
        (TOOLS / f"{name}.stamp").write_text(digest)
    # With this list, a test run notices an edited source without starting the installer.
    (TOOLS / f"{name}.sources").write_text("".join(f"{path.relative_to(ROOT)}\n" for path in sources))
