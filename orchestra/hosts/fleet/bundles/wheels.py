"""Collects the libraries of a release: the ones installed here if they suit the host, or else wheels."""

import asyncio
import os
import re
import sys
import zipfile
from collections.abc import Iterable, Iterator, Sequence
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
from orchestra.hosts.fleet.bundles.archives import KEPT_MAX, File, Part, pack, short_hash
from orchestra.hosts.fleet.bundles.platform import Platform, dotted
from orchestra.hosts.fleet.bundles.source import Source
from orchestra.images.workplace import Workplace

_PIWHEELS: Final = "https://www.piwheels.org/simple"
# Hosts do not need scripts, bytecode, files for compilers and type checkers, or the installer's records.
_LEFT_OUT: Final = re.compile(
    r"^/|(^|/)\.\./|\.(pyc|pyi|pyx|pxd|pxi|c|cpp|h)$|\.dist-info/(INSTALLER|REQUESTED|direct_url\.json)$"
    # These are 48 MB that no master loads.
    r"|^cel_expr_python/ext/"
)
# Masters need these only for expressions. Their wheels need glibc 2.27, which no environment marker can say.
_ONLY_WITH_GLIBC: Final = frozenset({"cel-expr-python", "google-re2"})


async def libraries(source: Source, platform: Platform, place: Workplace) -> Part:
    """Returns an archive of the libraries that a release needs on a platform.

    Raises: OrchestraError, OSError.
    """
    found, missing = await asyncio.to_thread(_installed, source.requirements, platform)
    if missing:
        settings = sorted(each for each in os.environ.items() if each[0].startswith("PIP_"))
        # The key includes the version, so that a new Orchestra gets the libraries' latest fixes.
        key = source.version, source.requirements, platform, settings, extra_indexes(platform)
        folder = place.cached("wheels", key)
        if not folder.exists():
            place.keep(await _download(source.requirements, platform, place), folder, KEPT_MAX)
        found, missing = _closure(source.requirements, platform, [str(folder)], platform.tags())
        if missing:
            raise OrchestraError(f"{folder} lacks {missing[0]}: remove this folder of the cache")
    content = sorted((each.name, each.version, sorted(map(str, _tags_of(each)))) for each in found)
    name = f"libraries-{short_hash((content, platform.python))}"
    archive = place.cached("libraries", (name, platform.runs_own_bytecode))
    if not archive.exists():
        made = place.new_path()
        await asyncio.to_thread(pack, made, _files(found), platform.runs_own_bytecode)
        place.keep(made, archive, KEPT_MAX)
    return Part(name, archive)


def extra_indexes(platform: Platform) -> list[str]:
    """Returns the package indexes that pip searches besides its own for a platform.

    PyPI has few wheels for 32-bit Arm, so these come from piwheels, as they do on Raspberry Pi OS.
    """
    index = os.environ.get("ORCHESTRA_ARM_INDEX", _PIWHEELS)
    return [index] if index and platform.arch in ("armv6l", "armv7l") and platform.libc == "glibc" else []


def _installed(requirements: Sequence[str], platform: Platform) -> tuple[list[Distribution], list[str]]:
    tags = platform.tags()
    if libc_ver() != (platform.libc, dotted(platform.libc_version)):
        # A wheel that was compiled on this machine does not say which C library it needs.
        tags = frozenset(each for each in tags if not each.platform.startswith("linux_"))
    return _closure(requirements, platform, sys.path, tags)


def _applying(requirements: Iterable[str], platform: Platform, extra: str = "") -> Iterator[Requirement]:
    """Yields the requirements whose environment marker holds on the host, with the marker removed."""
    has_glibc = platform.libc == "glibc" and platform.libc_version >= (2, 27)
    for each in map(Requirement, requirements):
        if each.name in _ONLY_WITH_GLIBC and not has_glibc:
            continue
        if each.marker is None or each.marker.evaluate({**platform.markers(), "extra": extra}):
            each.marker = None
            yield each


def _closure(
    requirements: Sequence[str], platform: Platform, path: list[str], tags: frozenset[Tag]
) -> tuple[list[Distribution], list[str]]:
    """Resolves requirements and their dependencies against the libraries in `path`.

    Returns the libraries that were found and suit the platform, and the requirements that are not met.
    """
    found: dict[str, Distribution] = {}
    missing: list[str] = []
    seen: set[Requirement] = set()
    waiting = list(_applying(requirements, platform))
    while waiting:
        if (wanted := waiting.pop()) in seen:
            continue
        seen.add(wanted)
        library = next(iter(distributions(name=wanted.name, path=path)), None)
        if library is None or tags.isdisjoint(_tags_of(library)) or not _suits(library, wanted, platform):
            missing.append(str(wanted))
            continue
        found[canonicalize_name(wanted.name)] = library
        for extra in ("", *wanted.extras):
            waiting += _applying(library.requires or (), platform, extra)
    return list(found.values()), missing


def _tags_of(library: Distribution) -> set[Tag]:
    lines = re.findall(r"^Tag: *(\S+)", library.read_text("WHEEL") or "", re.MULTILINE)
    return {tag for line in lines for tag in parse_tag(line)}


def _suits(library: Distribution, wanted: Requirement, platform: Platform) -> bool:
    metadata = library.metadata
    pythons = SpecifierSet(",".join(metadata.get_all("Requires-Python") or ()))
    # Neither Debian's packages nor editable ones list their files.
    is_editable = re.search(r'"editable":\s*true', library.read_text("direct_url.json") or "")
    return (
        bool(library.read_text("RECORD") and not is_editable)
        and wanted.specifier.contains(metadata["Version"], prereleases=True)
        and pythons.contains(dotted(platform.python))
    )


def _files(found: Iterable[Distribution]) -> Iterator[File]:
    for library in found:
        for file in library.files or ():
            if not _LEFT_OUT.search(str(file)) and not (path := Path(file.locate())).is_dir():
                name = re.sub(r"^[^/]+\.data/(purelib|platlib)/", "", str(file))
                yield File(name, path.read_bytes(), path)


async def _download(requirements: Sequence[str], platform: Platform, place: Workplace) -> Path:
    """Downloads the wheels for a platform, and returns a folder into which they are unpacked."""
    place.say(f"pip downloads the libraries for {platform}")
    wanted = [str(each) for each in _applying(requirements, platform)]
    options = ["--only-binary=:all:", "--implementation=cp", f"--python-version={dotted(platform.python)}"]
    options += [f"--platform={each}" for each in platform.systems()]
    options += [f"--extra-index-url={each}" for each in extra_indexes(platform)]
    wheels = place.new_path()
    folder = place.new_path()
    words = (f"--dest={wheels}", *options, *wanted)
    what = f"a bundle for {platform}"
    if failure := await run_pip("download", *words, needed_by=what, markers=platform.markers()):
        raise OrchestraError(_explained(failure, platform))
    await asyncio.to_thread(_extract, wheels, folder)
    if missing := _closure(requirements, platform, [str(folder)], platform.tags())[1]:
        raise OrchestraError(f"the wheel that pip finds of {missing[0]} does not suit {platform}")
    return folder


def _extract(wheels: Path, folder: Path) -> None:
    for path in wheels.glob("*.whl"):
        try:
            with zipfile.ZipFile(path) as wheel:
                wheel.extractall(folder)
        except zipfile.BadZipFile as error:
            raise OrchestraError(f"{path.name} is damaged: {error}") from error


def _explained(failure: str, platform: Platform) -> str:
    # pip also reports a missing wheel when it cannot reach an index.
    if causes := re.findall(r"connection broken by (.*)", failure):
        return (
            f"pip cannot reach a package index for the libraries of {platform}: connect this machine, or "
            f"name a folder of wheels in PIP_FIND_LINKS and set PIP_NO_INDEX=1\n{causes[-1]}"
        )
    if missing := re.search(r"No matching distribution found for ([^\s;]+)", failure):
        return (
            f"there is no wheel of {missing[1]} for {platform}: build one on such a machine with "
            f"`pip wheel '{missing[1]}'`, copy it here, and name its folder in PIP_FIND_LINKS"
        )
    return f"pip cannot download the libraries for {platform}:\n{failure}"
