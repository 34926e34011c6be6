"""Installs a program's Python dependencies with pip into a cached folder, to be packed as a layer.

The packages are installed for a `NodeTarget`, which may differ from this machine.
"""

import os
import re
import sys
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.aio.python_programs import LEGACY_MANYLINUX_TAGS, linux_markers, run_pip, wheel_platform_tags
from orchestra.base.system.portability import cpu_architecture, local_libc
from orchestra.features.registry.building.folders import executable_entry
from orchestra.features.registry.building.layers import fingerprint
from orchestra.features.registry.building.nodes import TARGETS_MAX
from orchestra.features.registry.building.requirements import for_pip, inputs_of
from orchestra.features.registry.building.text_files import lines_of
from orchestra.images.oci.platforms import platform_of
from orchestra.images.oci.targets import NodeTarget, version_numbers
from orchestra.images.trees import BuildError
from orchestra.images.workspace import BuildWorkspace

LOCAL_PYTHON: Final = f"{sys.version_info.major}.{sys.version_info.minor}"
# The C library that is assumed if a node's is unknown: that of Debian 11 and Ubuntu 20.04.
_USUAL_LIBC: Final = "glibc-2.31"
# How many sets of locally built wheels the cache keeps.
_WHEEL_SETS_MAX: Final = 2
# The machine names in wheel tags, where they differ from Go's architecture names.
_MACHINES: Final = {"amd64": "x86_64", "arm64": "aarch64", "386": "i686", "loong64": "loongarch64"}
# A console script. The placeholders are its module, the name to import from it, and the function to call.
_SCRIPT: Final = """#!/usr/bin/env python3
import sys
from {} import {}
if __name__ == "__main__":
    sys.exit({}())
"""
# The shebang of an installed script. pip writes the /bin/sh form if Python's path is long, or has a space.
_SHEBANG: Final = re.compile(rb"\A#!(?:[^\n]*python[^\n]*|/bin/sh\n'''exec' [^\n]*\n' ''')\n")


class PipInstallError(BuildError):
    """pip cannot install the requirements for one kind of node."""


class CompiledPackages(NamedTuple):
    """The installed packages that run on only one platform, and what they need there."""

    names: list[str]
    # Whether one of them runs with only one version of Python.
    binds_python: bool
    # The oldest C library with which all of them run, such as "glibc-2.28", or "".
    libc: str


async def install(source: Path, target: NodeTarget, workspace: BuildWorkspace) -> Path:
    """Installs a wheel or a requirements file into a cached folder, and returns that folder.

    Raises: BuildError, OSError.
    """
    source = source.absolute()
    is_wheel = source.suffix == ".whl"
    # `inputs` is part of the cache's key, so that pip runs again when it changes.
    if is_wheel:
        # The wheel's path, size and timestamps. `fingerprint` accepts a file only as an entry of a layer.
        inputs = fingerprint([executable_entry(name="", source=source)])
    else:
        # The requirements file and the local files that it names.
        inputs = list(inputs_of(source, start=source.parent, seen=set()))
    settings = sorted(each for each in os.environ.items() if each[0].startswith("PIP_"))
    options, markers = _options_for(target)
    cached = workspace.cache_path("packages", (inputs, settings, target, options))
    if cached.exists():
        return cached
    workspace.report(f"pip installs {source.name} for {target}")
    install_folder = workspace.new_path()
    install_folder.mkdir()
    requirements = [str(source), "--find-links=."] if is_wheel else ["-r", str(for_pip(source, workspace))]
    arguments = ["install", "--no-compile", f"--target={install_folder}", *options, *requirements]
    failure = await run_pip(*arguments, needed_by=str(source), cwd=source.parent, markers=markers)
    if options and "No matching distribution" in failure:
        # Some packages are published only as source. A wheel that is built here often fits the target too.
        wheels = workspace.cache_path("wheels", (inputs, settings, LOCAL_PYTHON))
        built = workspace.new_path()
        if not wheels.exists() and not await run_pip(
            "wheel", f"--wheel-dir={built}", *requirements, needed_by=str(source), cwd=source.parent
        ):
            workspace.add_to_cache(built, wheels, count_max=_WHEEL_SETS_MAX)
        # If the target has another C library than this machine, only pure Python wheels are usable.
        has_same_libc = (target.libc_name or "glibc") == local_libc().partition("-")[0]
        if usable := sorted(wheels.glob("*.whl" if has_same_libc else "*-any.whl")):
            arguments += [f"--find-links={each}" for each in usable]
            failure = await run_pip(*arguments, needed_by=str(source), cwd=source.parent, markers=markers)
    if failure:
        raise PipInstallError(f"pip cannot install {source} for {target}:\n{failure}")
    _replace_launchers(install_folder)
    _remove_local_paths(install_folder)
    # One image can be built for up to TARGETS_MAX kinds of nodes, so the cache keeps that many installations.
    workspace.add_to_cache(install_folder, cached, count_max=TARGETS_MAX)
    return cached


def compiled_packages(folder: Path, target: NodeTarget) -> CompiledPackages:
    """Finds the compiled packages in a folder that was installed for `target`, by their wheels' tags."""
    names = []
    binds_python = False
    libcs = []
    for file in sorted(folder.glob("*.dist-info/WHEEL")):
        tags = [line[4:].strip() for line in lines_of(file) if line.startswith("Tag:")]
        if not any(tag.endswith("-any") for tag in tags):
            names.append(file.parent.name.partition("-")[0])
            if not any("-abi3-" in tag or re.match(r"(py\d\.)?py3-none-", tag) for tag in tags):
                binds_python = True
            # A statically linked wheel has tags for both glibc and musl. Only the target's library counts.
            # If no tag names that library, the wheel counts as needing it in any version.
            own = [libc for libc in map(_libc_of, tags) if libc.startswith(target.libc_name or "glibc")]
            libcs.append(min(own, key=version_numbers, default=target.libc_name))
    return CompiledPackages(names, binds_python, max(libcs, key=version_numbers, default=""))


def _libc_of(tag: str) -> str:
    """Returns the oldest C library with which a wheel of this tag runs; "" if the tag names none."""
    # For example, manylinux2014 is the old name of manylinux_2_17.
    for glibc_minor, name in LEGACY_MANYLINUX_TAGS.items():
        tag = tag.replace(f"{name}_", f"manylinux_2_{glibc_minor}_")
    if not (found := re.search(r"(many|musl)linux_(\d)_(\d+)_", tag)):
        return ""
    return f"{'musl' if found[1] == 'musl' else 'glibc'}-{found[2]}.{found[3]}"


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


def _options_for(target: NodeTarget) -> tuple[list[str], dict[str, str]]:
    """Returns pip's options and environment markers for installing for a kind of node.

    pip can compile only for the machine that it runs on, so any other target is limited to wheels.
    """
    platform = target.platform
    local = NodeTarget(platform_of(cpu_architecture()), LOCAL_PYTHON, local_libc())
    # No options are needed if the target's Python and C library can run what is built for this machine.
    if sys.platform == "linux" and platform == local.platform and target.satisfies(local):
        return [], {}
    machine = _MACHINES.get(platform.architecture, platform.architecture)
    if machine == "arm":
        machine = f"arm{min(platform.variant, 'v7')}l"
    if version_numbers(target.libc):
        libc = target.libc
    elif target.libc == "musl":
        libc = "musl-1.2"
    else:
        libc = _USUAL_LIBC
    systems = [
        f"--platform={each}"
        for each in wheel_platform_tags(machine, libc.partition("-")[0], version_numbers(libc))
    ]
    options = ["--only-binary=:all:", f"--python-version={target.python}", *systems]
    return options, linux_markers(machine, target.python)


def _replace_launchers(folder: Path) -> None:
    """Writes scripts in place of the .exe files that pip makes of entry points on Windows."""
    from importlib.metadata import distributions

    launchers = {each.stem: each for each in folder.glob("bin/*.exe")}
    if not launchers:
        return
    for package in distributions(path=[str(folder)]):
        for point in package.entry_points:
            if point.group in ("console_scripts", "gui_scripts") and point.name in launchers:
                launchers.pop(point.name).unlink()
                script = _SCRIPT.format(point.module, point.attr.partition(".")[0], point.attr)
                (folder / "bin" / point.name).write_bytes(script.encode())


def _remove_local_paths(folder: Path) -> None:
    """Removes the paths of this Python and of local wheels, which pip records in the installed files."""
    for script in filter(Path.is_file, folder.glob("bin/*")):
        script.write_bytes(_SHEBANG.sub(b"#!/usr/bin/env python3\n", script.read_bytes()))
    for record in folder.glob("*.dist-info/RECORD"):
        record.with_name("direct_url.json").unlink(missing_ok=True)
        # Also drop RECORD's lines for that file, and for the scripts (../../bin/NAME), whose hashes depend on
        # the original shebang.
        lines = record.read_bytes().splitlines(keepends=True)
        record.write_bytes(
            b"".join(each for each in lines if not re.match(rb"\.\./|.*/direct_url\.json,", each))
        )
