"""Checks the code of the dashboard's page, and makes what the repository keeps of it.

check                            its format, its lint and its types
fix                              formats it and applies the automatic fixes, and then checks it
installed wheel|git [ARGUMENTS]  runs its browser tests, or pytest with ARGUMENTS, on an installation of HEAD
pictures                         runs a cluster, and takes the manual's pictures of it
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scripts.installer.programs import PAGE_TOOLS, ROOT, TOOLS, search_path

PAGE = ROOT / "orchestra/features/dashboard/page"
MODULES = TOOLS / "page-tools" / "node_modules"


def _tool(name: str, *words: object, cwd: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [MODULES / ".bin" / name, *map(str, words)],
        cwd=cwd,
        env={**os.environ, "PATH": search_path()},
        capture_output=True,
        text=True,
        check=False,
    )


@contextmanager
def _workplace() -> Iterator[Path]:
    """Yields a folder with a copy of the page, beside the packages that have its libraries' types."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        shutil.copytree(PAGE, folder / "page", ignore=shutil.ignore_patterns("vendor"))
        (folder / "node_modules").symlink_to(MODULES)
        for settings in ("tsconfig.json", "biome.json"):
            shutil.copy(PAGE_TOOLS / settings, folder)
        yield folder


def problems(*, fixes: bool = False) -> str:
    """Returns what the checkers say of the page, or "" if they are content."""
    with _workplace() as folder:
        lint = _tool(
            "biome", "check", "--error-on-warnings", "--colors=off", *["--write"] * fixes, "page", cwd=folder
        )
        if fixes:
            shutil.copytree(folder / "page", PAGE, dirs_exist_ok=True)
        types = _tool("tsc", "--pretty", "false", cwd=folder)
    return "".join(each.stdout + each.stderr for each in (lint, types) if each.returncode)


def main(arguments: list[str]) -> int:
    """Runs one of the words above. Returns the exit code."""
    match arguments:
        case ["check" | "fix" as word]:
            found = problems(fixes=word == "fix")
            print(found or "page: format, lint and types ok")
            return bool(found)
        case ["installed", "wheel" | "git" as source, *words]:
            from scripts.dashboard.installed import run_tests

            return run_tests(source, words or ["tests/integration/features/dashboard"])
        case ["pictures"]:
            from scripts.dashboard.pictures import take_pictures

            take_pictures()
        case _:
            print(__doc__, file=sys.stderr)
            return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
