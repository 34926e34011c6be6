"""Installs Python packages with pip, into a folder of the cache."""

import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from orchestra.aio.python_programs import linux_markers, pip
from orchestra.base.systems import processor
from orchestra.images.building.folders import entries_of, executable, lines_of
from orchestra.images.building.images import BuildError
from orchestra.images.building.layers import fingerprint
from orchestra.images.oci.platforms import Platform, platform_of
from orchestra.images.workplace import Workplace

OWN_PYTHON: Final = f"{sys.version_info.major}.{sys.version_info.minor}"
_KEPT_MAX: Final = 8
_MACHINES: Final = {"amd64": "x86_64", "arm64": "aarch64", "arm": "armv7l", "386": "i686"}
_SCRIPT: Final = """#!/usr/bin/env python3
import sys
from {} import {}
if __name__ == "__main__":
    sys.exit({}())
"""
# pip writes the second form if the path of Python is long, or has a space.
_SHEBANG: Final = re.compile(rb"\A#!(?:[^\n]*python[^\n]*|/bin/sh\n'''exec' [^\n]*\n' ''')\n")


async def installed(source: Path, platform: Platform, python: str, place: Workplace) -> Path:
    """Installs a wheel or a requirements file into a cached folder, and returns that folder.

    Raises: BuildError, OSError.
    """
    source = source.absolute()
    is_wheel = source.suffix == ".whl"
    inputs = (
        fingerprint([executable("", source)]) if is_wheel else list(_inputs(source, source.parent, set()))
    )
    settings = sorted(each for each in os.environ.items() if each[0].startswith("PIP_"))
    cached = place.cached("packages", (inputs, settings, platform, _target(platform, python), python))
    if not cached.exists():
        place.say(f"pip installs {source.name} for Python {python} on {platform}")
        made = place.new_path()
        made.mkdir()
        what = [str(source), "--find-links=."] if is_wheel else ["-r", str(source)]
        options, markers = _target(platform, python)
        words = "install", "--no-compile", f"--target={made}", *options, *what
        if failure := await pip(*words, needed_by=str(source), cwd=source.parent, markers=markers):
            raise BuildError(f"pip cannot install {source}:\n{failure}")
        _replace_launchers(made)
        _forget_this_machine(made)
        place.keep(made, cached, _KEPT_MAX)
    return cached


def compiled_packages(folder: Path) -> list[str]:
    """Returns the names of the packages in a folder that run on only one platform."""
    return sorted(
        file.parent.name.partition("-")[0]
        for file in folder.glob("*.dist-info/WHEEL")
        if not any(line.startswith("Tag:") and line.strip().endswith("-any") for line in lines_of(file))
    )


def command_of_wheel(wheel: Path, folder: Path) -> list[str]:
    """Returns the command that starts a wheel installed in `folder`, or an empty list if that is unclear.

    It is the wheel's only console script, or else the script with the wheel's name, or else its __main__.
    """
    from importlib.metadata import distributions

    name = wheel.name.partition("-")[0].lower()
    scripts = [
        point.name
        for each in distributions(name=name, path=[str(folder)])
        for point in each.entry_points.select(group="console_scripts")
    ]
    fitting = [each for each in scripts if len(scripts) == 1 or each.replace("-", "_") == name]
    return fitting[:1] or (["python3", "-m", name] if (folder / name / "__main__.py").exists() else [])


def _inputs(file: Path, start: Path, seen: set[Path]) -> Iterator[object]:
    """Yields what a cached installation depends on: a requirements file and the local files that it names.

    `start` is the folder in which pip runs.
    """
    if (real := file.resolve()) in seen:
        return
    seen.add(real)
    for line in lines_of(file):
        yield os.path.expandvars(line)
        found = re.match(r"\s*(--[\w-]+|-\w)?[\s=]*(?:\S+\s*@\s*)?(?:file:(?://)?)?([^\s;#\[]+)", line)
        if not found:
            continue
        option, word = found.groups()
        path = (file.parent if option else start) / word
        is_project = (
            not option and ("/" in word or os.sep in word or word.startswith(".")) and os.path.isdir(path)
        )
        if option in ("-e", "--editable") or is_project:
            raise BuildError(
                f"{file}: `{line.strip()}` installs from a folder; name a wheel of it (`pip wheel` makes one)"
            )
        if option in ("-r", "--requirement", "-c", "--constraint") and os.path.isfile(path):
            yield from _inputs(path, start, seen)
        elif option in ("-f", "--find-links") and os.path.isdir(path):
            found_there = entries_of(path, "", ignores=False)
            yield fingerprint([each for each in found_there if each.name.endswith((".whl", ".gz", ".zip"))])
        elif os.path.isfile(path):
            yield fingerprint([executable("", path)])


def _target(platform: Platform, python: str) -> tuple[list[str], dict[str, str]]:
    """Returns pip's options and environment markers for installing for a platform and a version of Python.

    pip can compile only for the machine that it runs on, so any other target is limited to wheels.
    """
    if (sys.platform, platform_of(processor()), OWN_PYTHON) == ("linux", platform, python):
        return [], {}
    machine = _MACHINES.get(platform.architecture, platform.architecture)
    systems = [*(f"manylinux_2_{minor}" for minor in range(31, 16, -1)), "manylinux2014", "linux"]
    platforms = (f"--platform={each}_{machine}" for each in systems)
    return ["--only-binary=:all:", f"--python-version={python}", *platforms], linux_markers(machine, python)


def _replace_launchers(folder: Path) -> None:
    """Writes scripts in place of the .exe files that pip makes of entry points on Windows."""
    from importlib.metadata import distributions

    launchers = {each.stem: each for each in folder.glob("bin/*.exe")}
    for package in distributions(path=[str(folder)]) if launchers else ():
        for point in package.entry_points:
            if point.group in ("console_scripts", "gui_scripts") and point.name in launchers:
                launchers.pop(point.name).unlink()
                script = _SCRIPT.format(point.module, point.attr.partition(".")[0], point.attr)
                (folder / "bin" / point.name).write_bytes(script.encode())


def _forget_this_machine(folder: Path) -> None:
    """Removes the paths of this Python and of local wheels, which pip records in the installed files."""
    for script in filter(Path.is_file, folder.glob("bin/*")):
        script.write_bytes(_SHEBANG.sub(b"#!/usr/bin/env python3\n", script.read_bytes()))
    for record in folder.glob("*.dist-info/RECORD"):
        record.with_name("direct_url.json").unlink(missing_ok=True)
        lines = record.read_bytes().splitlines(keepends=True)
        record.write_bytes(
            b"".join(each for each in lines if not re.match(rb"\.\./|.*/direct_url\.json,", each))
        )
