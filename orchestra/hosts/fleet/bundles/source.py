"""Collects Orchestra's own files for a release, from the running program, a wheel or a checkout."""

import asyncio
import email
import hashlib
import importlib.metadata
import importlib.util
import zipfile
import zlib
from collections.abc import Iterable
from functools import cached_property
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from orchestra import __version__
from orchestra.aio.python_programs import run_pip
from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.hosts.fleet.bundles.archives import File, short_hash
from orchestra.images.workplace import Workplace

_DISTRIBUTION: Final = "orchestra-cluster"
_PACKAGES: Final = ("orchestra", "orchestra_agent")
# Files with these endings are not packed: hosts need no type stubs, and editors leave files in a checkout.
_LEFT_OUT: Final = (".pyi", ".pyc", ".swp", ".orig", "~")


@dataclass(frozen=True)
class Source:
    """The part of a release that is the same on all platforms."""

    version: str
    requirements: tuple[str, ...]
    # The files of Orchestra's packages, and its metadata, with which a host can pass its release on to
    # further hosts.
    files: tuple[File, ...]

    @cached_property
    def release(self) -> str:
        digests = sorted((each.name, hashlib.sha256(each.content).digest()) for each in self.files)
        return f"{self.version}-{short_hash(digests)}"


async def read_source(source: str, place: Workplace) -> Source:
    """Reads Orchestra's files from a wheel or a checkout, or from the running program if `source` is empty.

    Raises: OrchestraError, OSError.
    """
    path = Path(source).resolve()
    if not source or path == _homes()["orchestra"]:
        return await asyncio.to_thread(running_source)
    if not path.exists():
        raise OrchestraError(f"{source} does not exist: name a wheel or a checkout of Orchestra")
    return await asyncio.to_thread(_of_wheel, await _build(path, place) if path.is_dir() else path)


def running_source() -> Source:
    try:
        requirements = importlib.metadata.requires(_DISTRIBUTION) or ()
    except importlib.metadata.PackageNotFoundError:
        raise OrchestraError(
            "this Orchestra is not installed: install it with pip, or name a wheel"
        ) from None
    files = (
        File(name, path.read_bytes(), path)
        for package, home in _homes().items()
        for path in sorted((home / package).rglob("*"))
        if _travels(name := path.relative_to(home).as_posix()) and path.is_file()
    )
    return _source(__version__, requirements, files)


def _homes() -> dict[str, Path]:
    """Returns the folder that contains each of Orchestra's packages. In a checkout these differ."""
    homes = {}
    for package in _PACKAGES:
        spec = importlib.util.find_spec(package)
        if spec is None or spec.origin is None:
            raise OrchestraError(f"this Orchestra lacks its package {package}: install it again")
        homes[package] = Path(spec.origin).resolve().parents[1]
    return homes


def _travels(name: str) -> bool:
    package, *rest = name.split("/")
    is_hidden = any(each.startswith(".") or each in ("", "__pycache__") for each in rest)
    return package in _PACKAGES and not is_hidden and not name.endswith(_LEFT_OUT)


def _source(version: str, requirements: Iterable[str], files: Iterable[File]) -> Source:
    needed = sorted(str(each) for each in map(Requirement, requirements) if "extra" not in str(each.marker))
    lines = ["Metadata-Version: 2.1", f"Name: {_DISTRIBUTION}", f"Version: {version}"]
    lines += [*(f"Requires-Dist: {each}" for each in needed), ""]
    metadata = File(f"orchestra_cluster-{version}.dist-info/METADATA", "\n".join(lines).encode())
    return Source(version, tuple(needed), (*files, metadata))


def _of_wheel(path: Path) -> Source:
    homes = _homes()
    try:
        with zipfile.ZipFile(path) as wheel:
            names = sorted(wheel.namelist())
            found = (wheel.read(each) for each in names if each.endswith(".dist-info/METADATA"))
            metadata = email.message_from_bytes(next(found, b""))
            if canonicalize_name(metadata.get("Name", "")) != _DISTRIBUTION:
                raise OrchestraError(f"{path} is not a wheel of {_DISTRIBUTION}")
            files = (
                File(name, wheel.read(name), homes[name.partition("/")[0]] / name)
                for name in filter(_travels, names)
            )
            version = Version(metadata.get("Version", ""))
            return _source(str(version), metadata.get_all("Requires-Dist", ()), files)
    except (zipfile.BadZipFile, zlib.error, EOFError, ValueError) as error:
        raise OrchestraError(f"{path} is not a wheel, or is damaged: {error}") from error


async def _build(checkout: Path, place: Workplace) -> Path:
    if not all((checkout / name).exists() for name in ("pyproject.toml", "orchestra/__init__.py")):
        raise OrchestraError(f"{checkout} is not a checkout of Orchestra")
    place.say(f"pip builds a wheel of {checkout}")
    folder = place.new_path()
    words = "--no-deps", f"--wheel-dir={folder}", str(checkout)
    if failure := await run_pip("wheel", *words, needed_by=str(checkout)):
        raise OrchestraError(f"pip cannot build a wheel of {checkout}:\n{failure}")
    (wheel,) = folder.glob("*.whl")
    return wheel
