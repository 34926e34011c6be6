"""Builds the archive with the Python libraries that Orchestra needs on a host.

If the copies that are installed on the user's computer have the locked versions and suit the host's platform,
those are packed. Otherwise pip downloads wheels for that platform.
"""

import asyncio
import os
import re
import sys
import zipfile
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from importlib.metadata import Distribution, distributions
from pathlib import Path
from platform import libc_ver
from typing import Final

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.tags import Tag, parse_tag
from packaging.utils import canonicalize_name

from orchestra.aio.python_programs import run_pip
from orchestra.base.errors import OrchestraError
from orchestra.base.url_logins import HOW_TO_ESCAPE, has_unclear_host
from orchestra.hosts.fleet.bundles.archives import (
    CACHED_ARCHIVES_MAX,
    BundlePart,
    PackedFile,
    pack,
    short_hash,
)
from orchestra.hosts.fleet.bundles.platform import HostPlatform, format_version
from orchestra.hosts.fleet.bundles.source import ReleaseSource
from orchestra.images.workspace import BuildWorkspace
from orchestra.locked import LIBRARIES_FILE, RE2, has_binary_builds, rows
from orchestra.objects.problems.problem import abbreviate_names

_PIWHEELS: Final = "https://www.piwheels.org/simple"
# The requirements, by name, that have wheels only if `has_binary_builds`. The second is 0.7.0's.
_NATIVE_LIBRARIES: Final = {RE2: RE2, "cel-expr-python": "cel-expr-python; python_version < '3.15'"}
# Files that are not packed: those outside site-packages (scripts), bytecode, files for compilers and type
# checkers, and the files in which pip notes how a library was installed.
_EXCLUDED: Final = re.compile(
    r"^/|(^|/)\.\./|\.(pyc|pyi|pyx|pxd|pxi|c|cpp|h)$|\.dist-info/(INSTALLER|REQUESTED|direct_url\.json)$"
)


class _UnreachableIndex(OrchestraError):
    """pip cannot connect to a package index."""


async def pack_libraries(
    source: ReleaseSource, platform: HostPlatform, workspace: BuildWorkspace
) -> tuple[BundlePart, bool]:
    """Returns an archive of the libraries that a release needs on a platform, and whether all are locked.

    Raises: OrchestraError, OSError.
    """
    pins = {row[0] for row in rows(source.text_of(LIBRARIES_FILE))}
    found = await _find_libraries(_with_native_libraries(source, pins, platform), pins, platform, workspace)
    content = sorted((each.name, each.version, sorted(map(str, _tags_of(each)))) for each in found)
    name = f"libraries-{short_hash((content, platform.python))}"
    archive = workspace.cache_path("libraries", (name, platform.runs_local_bytecode))
    if not archive.exists():
        scratch_file = workspace.new_path()
        await asyncio.to_thread(pack, scratch_file, _files(found), platform.runs_local_bytecode)
        workspace.add_to_cache(scratch_file, archive, CACHED_ARCHIVES_MAX)
    return BundlePart(name, archive), not _unlocked(found, pins)


def _with_native_libraries(
    source: ReleaseSource, pins: Collection[str], platform: HostPlatform
) -> ReleaseSource:
    """Requires _NATIVE_LIBRARIES as the host allows. A release has them as the machine that built it did."""
    requirements = [each for each in source.requirements if Requirement(each).name not in _NATIVE_LIBRARIES]
    if has_binary_builds(platform.arch, platform.libc, platform.libc_version):
        locked = {pin.partition("==")[0] for pin in pins}
        requirements += [each for name, each in _NATIVE_LIBRARIES.items() if name in locked]
    return replace(source, requirements=tuple(requirements))


async def _find_libraries(
    source: ReleaseSource, pins: Collection[str], platform: HostPlatform, workspace: BuildWorkspace
) -> list[Distribution]:
    """Returns the locked versions if they can be had, and otherwise any that the release allows."""
    installed, missing = await asyncio.to_thread(_resolve_installed, source.requirements, platform)
    if not missing and not (pins and _unlocked(installed, pins)):
        return installed
    if not pins:
        return await _downloaded(source, platform, (), workspace)
    try:
        return await _downloaded(source, platform, sorted(pins), workspace, is_optional=not missing)
    except OrchestraError as error:
        why = "no package index answers" if isinstance(error, _UnreachableIndex) else "pip finds no others"
    found = await _downloaded(source, platform, (), workspace) if missing else installed
    if unlocked := _unlocked(found, pins):
        workspace.report(f"note: using untested versions of {abbreviate_names(unlocked)}, because {why}")
    return found


def _unlocked(libraries: Iterable[Distribution], pins: Collection[str]) -> list[str]:
    """Returns the names of the libraries that are not among the pins, which have the form NAME==VERSION."""
    versions = {canonicalize_name(each.name): each.version for each in libraries}
    return sorted(name for name, version in versions.items() if f"{name}=={version}" not in pins)


async def _downloaded(
    source: ReleaseSource,
    platform: HostPlatform,
    pins: Sequence[str],
    workspace: BuildWorkspace,
    *,
    is_optional: bool = False,
) -> list[Distribution]:
    """Returns the libraries from the cache, after a download if needed. An optional one gives up soon."""
    # The cache key has pip's environment variables, because they select the package index. It also has
    # Orchestra's version, so that a new Orchestra gets the latest fixes of libraries without pins.
    pip_variables = sorted((name, value) for name, value in os.environ.items() if name.startswith("PIP_"))
    key = source.version, source.requirements, pins, platform, pip_variables, extra_indexes(platform)
    folder = workspace.cache_path("wheels", key)
    if not folder.exists():
        constraints = workspace.new_path()
        constraints.write_text("\n".join(pins))
        options = [f"--constraint={constraints}", *(["--retries=1"] if is_optional else [])]
        unpacked = await _download(source.requirements, platform, options, workspace)
        workspace.add_to_cache(unpacked, folder, CACHED_ARCHIVES_MAX)
    found, missing = _resolve(source.requirements, platform, [str(folder)], platform.tags())
    if missing:
        raise OrchestraError(f"{folder} lacks {missing[0]}: remove this folder of the cache")
    return found


def extra_indexes(platform: HostPlatform) -> list[str]:
    """Returns the package indexes that pip should search for a platform, besides its configured ones.

    PyPI has few wheels for 32-bit Arm, so these come from piwheels, as they do on Raspberry Pi OS.
    """
    index = os.environ.get("ORCHESTRA_ARM_INDEX", _PIWHEELS)
    if not index.startswith(("file:", "/")) and has_unclear_host(index):
        raise OrchestraError(f"the host of ORCHESTRA_ARM_INDEX is unclear: {HOW_TO_ESCAPE}")
    return [index] if index and platform.arch in ("armv6l", "armv7l") and platform.libc == "glibc" else []


def _resolve_installed(
    requirements: Sequence[str], platform: HostPlatform
) -> tuple[list[Distribution], list[str]]:
    """Resolves requirements against the libraries on this computer. Returns the suitable, and the missing."""
    tags = platform.tags()
    if libc_ver() != (platform.libc, format_version(platform.libc_version)):
        # A wheel with a plain linux_* tag was compiled locally, and may need this computer's C library.
        tags = frozenset(each for each in tags if not each.platform.startswith("linux_"))
    return _resolve(requirements, platform, sys.path, tags)


def _applicable(
    requirements: Iterable[str], platform: HostPlatform, extra: str = ""
) -> Iterator[Requirement]:
    """Yields the requirements whose environment marker holds on the host, with the marker removed."""
    for each in map(Requirement, requirements):
        if each.marker is None or each.marker.evaluate({**platform.markers(), "extra": extra}):
            each.marker = None
            yield each


def _resolve(
    requirements: Sequence[str], platform: HostPlatform, path: list[str], tags: frozenset[Tag]
) -> tuple[list[Distribution], list[str]]:
    """Resolves requirements and their dependencies against the libraries in `path`.

    Returns the libraries that were found and suit the platform, and the requirements that are not met.
    """
    found: dict[str, Distribution] = {}
    missing: list[str] = []
    seen: set[Requirement] = set()
    pending = list(_applicable(requirements, platform))
    while pending:
        wanted = pending.pop()
        if wanted in seen:
            continue
        seen.add(wanted)
        library = next(iter(distributions(name=wanted.name, path=path)), None)
        if (
            library is None
            or tags.isdisjoint(_tags_of(library))
            or not _is_suitable(library, wanted, platform)
        ):
            missing.append(str(wanted))
            continue
        found[canonicalize_name(wanted.name)] = library
        for extra in ("", *wanted.extras):
            pending += _applicable(library.requires or (), platform, extra)
    return list(found.values()), missing


def _tags_of(library: Distribution) -> set[Tag]:
    lines = re.findall(r"^Tag: *(\S+)", library.read_text("WHEEL") or "", re.MULTILINE)
    return {tag for line in lines for tag in parse_tag(line)}


def _is_suitable(library: Distribution, wanted: Requirement, platform: HostPlatform) -> bool:
    """Whether a library can be packed, has a matching version, and supports the platform's Python."""
    metadata = library.metadata
    pythons = SpecifierSet(",".join(metadata.get_all("Requires-Python") or ()))
    # Packing needs the list of files in RECORD. Debian's packages lack it, and editable installs omit the
    # code.
    is_editable = re.search(r'"editable":\s*true', library.read_text("direct_url.json") or "")
    return (
        bool(library.read_text("RECORD") and not is_editable)
        and wanted.specifier.contains(metadata["Version"], prereleases=True)
        and pythons.contains(format_version(platform.python))
    )


def _files(found: Iterable[Distribution]) -> Iterator[PackedFile]:
    for library in found:
        for file in library.files or ():
            if _EXCLUDED.search(str(file)):
                continue
            path = Path(file.locate())
            if not path.is_dir():
                # These folders of an unpacked wheel belong directly in site-packages.
                name = re.sub(r"^[^/]+\.data/(purelib|platlib)/", "", str(file))
                yield PackedFile(name, path.read_bytes(), local_copy=path)


async def _download(
    requirements: Sequence[str], platform: HostPlatform, pip_options: Sequence[str], workspace: BuildWorkspace
) -> Path:
    """Downloads the wheels for a platform, and returns a folder into which they are unpacked."""
    workspace.report(f"pip downloads the libraries for {platform}")
    wanted = [str(each) for each in _applicable(requirements, platform)]
    options = [*pip_options, *platform.pip_options()]
    options += [f"--extra-index-url={each}" for each in extra_indexes(platform)]
    wheels = workspace.new_path()
    folder = workspace.new_path()
    arguments = (f"--dest={wheels}", *options, *wanted)
    needed_by = f"a bundle for {platform}"
    if failure := await run_pip("download", *arguments, needed_by=needed_by, markers=platform.markers()):
        raise _explain_failure(failure, platform)
    await asyncio.to_thread(_extract, wheels, folder)
    _, missing = _resolve(requirements, platform, [str(folder)], platform.tags())
    if missing:
        raise OrchestraError(f"the wheel that pip finds of {missing[0]} does not suit {platform}")
    return folder


def _extract(wheels: Path, folder: Path) -> None:
    for path in wheels.glob("*.whl"):
        try:
            with zipfile.ZipFile(path) as wheel:
                wheel.extractall(folder)
        except zipfile.BadZipFile as error:
            raise OrchestraError(f"{path.name} is damaged: {error}") from error


def _explain_failure(failure: str, platform: HostPlatform) -> OrchestraError:
    """Turns the output of a failed `pip download` into an error with a remedy."""
    # This case comes first, because pip also reports a missing wheel when it cannot reach an index.
    if causes := re.findall(r"connection broken by (.*)", failure):
        return _UnreachableIndex(
            f"pip cannot reach a package index for the libraries of {platform}: connect this machine, or "
            f"name a folder of wheels in PIP_FIND_LINKS and set PIP_NO_INDEX=1\n{causes[-1]}"
        )
    if missing := re.search(r"No matching distribution found for ([^\s;]+)", failure):
        return OrchestraError(
            f"there is no wheel of {missing[1]} for {platform}: build one on such a machine with "
            f"`pip wheel '{missing[1]}'`, copy it here, and name its folder in PIP_FIND_LINKS"
        )
    return OrchestraError(f"pip cannot download the libraries for {platform}:\n{failure}")
