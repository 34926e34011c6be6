"""Reads other suites of Debian than the machine's. The machine's own lists of packages do not change."""

from collections.abc import Sequence
from pathlib import Path

from scripts.installer.steps import APT, run

_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


def apt_options(suites: Sequence[str], work: Path) -> list[str]:
    """Fetches the suites' lists into an empty folder. Returns the options with which apt sees only them."""
    mirrors = run(*APT, "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
    mirror = mirrors[0] if mirrors else "http://deb.debian.org/debian"
    (work / "sources").write_text(
        "".join(f"deb [signed-by={_KEYRING}] {mirror} {it} main\n" for it in suites)
    )
    for folder in ("lists", "archives"):
        (work / folder / "partial").mkdir(parents=True)
    settings = {
        "Dir::Etc::sourcelist": work / "sources",
        "Dir::Etc::sourceparts": "-",
        "Dir::State::lists": work / "lists",
        "Dir::State::status": "/dev/null",
        "Dir::Cache": work,
        "Debug::NoLocking": 1,
        "Acquire::Languages": "none",
        "Acquire::IndexTargets::deb::DEP-11::DefaultEnabled": "false",
    }
    options = [f"-o{key}={value}" for key, value in settings.items()]
    run(*APT, *options, "update")
    return options
