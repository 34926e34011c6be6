"""Collects Orchestra's own files, which `orchestra fleet` installs on hosts.

They come from the Orchestra that runs this code, from a wheel, or from a checkout. Together they form a
release, which is named by Orchestra's version and a hash of the files.
"""

import asyncio
import email
import hashlib
import importlib.metadata
import importlib.util
import zipfile
import zlib
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from orchestra import __version__
from orchestra.aio.python_programs import run_pip
from orchestra.base.errors import OrchestraError
from orchestra.base.examples import FOLDER_NAME, example_files
from orchestra.hosts.fleet.bundles.archives import PackedFile, short_hash
from orchestra.images.workspace import BuildWorkspace

_DISTRIBUTION: Final = "orchestra-cluster"
_PACKAGES: Final = ("orchestra", "orchestra_agent")
# Files with these endings are not packed: hosts need neither type stubs nor .proto files, and editors leave
# files in a checkout.
_EXCLUDED_SUFFIXES: Final = (".pyi", ".proto", ".pyc", ".swp", ".orig", "~")


@dataclass(frozen=True)
class ReleaseSource:
    """Orchestra's own code, which is the same on all platforms. The libraries are packed separately."""

    version: str
    # The libraries that it depends on (PEP 508), without optional ones.
    requirements: tuple[str, ...]
    # The files of Orchestra's packages, and a METADATA file. With it, the Orchestra on a host can look up its
    # own requirements, as `running_source` does, and so can install itself on further hosts.
    files: tuple[PackedFile, ...]

    @cached_property
    def release(self) -> str:
        """The release's name: VERSION-HASH."""
        digests = sorted((each.name, hashlib.sha256(each.content).digest()) for each in self.files)
        return f"{self.version}-{short_hash(digests)}"

    def text_of(self, name: str) -> str:
        """Returns the content of one of the files, or "" if the release has no such file."""
        return next((each.content.decode() for each in self.files if each.name == name), "")


async def read_source(source: str, workspace: BuildWorkspace) -> ReleaseSource:
    """Reads Orchestra's files from a wheel or a checkout, or with `running_source` if `source` is empty.

    Raises: OrchestraError, OSError.
    """
    path = Path(source).resolve()
    if not source or path == _package_parents()["orchestra"]:
        return await asyncio.to_thread(running_source)
    if not path.exists():
        raise OrchestraError(f"{source} does not exist: name a wheel or a checkout of Orchestra")
    return await asyncio.to_thread(
        _read_wheel, await _build_wheel(path, workspace) if path.is_dir() else path
    )


def running_source() -> ReleaseSource:
    """Collects the files of the Orchestra that runs this code. Raises: OrchestraError, OSError."""
    try:
        requirements = importlib.metadata.requires(_DISTRIBUTION) or ()
    except importlib.metadata.PackageNotFoundError:
        raise OrchestraError(
            "this Orchestra is not installed: install it with pip, or name a wheel"
        ) from None
    files = []
    for package, parent in _package_parents().items():
        for path in sorted((parent / package).rglob("*")):
            name = path.relative_to(parent).as_posix()
            if _is_shipped(name) and path.is_file():
                files.append(PackedFile(name, path.read_bytes(), local_copy=path))
    # A checkout has its examples outside of the package, where a wheel has them inside.
    packed = {each.name for each in files}
    for relative, path in example_files().items():
        name = f"orchestra/{FOLDER_NAME}/{relative}"
        if name not in packed and _is_shipped(name):
            files.append(PackedFile(name, path.read_bytes(), local_copy=path))
    return _with_metadata(__version__, requirements, files)


def _package_parents() -> dict[str, Path]:
    """Returns each package's parent folder. In a checkout, the two packages have different parents."""
    parents = {}
    for package in _PACKAGES:
        spec = importlib.util.find_spec(package)
        if spec is None or spec.origin is None:
            raise OrchestraError(f"this Orchestra lacks its package {package}: install it again")
        parents[package] = Path(spec.origin).resolve().parents[1]
    return parents


def _is_shipped(name: str) -> bool:
    """Whether the file with this relative path belongs in a release."""
    package, *rest = name.split("/")
    is_hidden = any(each.startswith(".") or each in ("", "__pycache__") for each in rest)
    return package in _PACKAGES and not is_hidden and not name.endswith(_EXCLUDED_SUFFIXES)


def _with_metadata(version: str, requirements: Iterable[str], files: Iterable[PackedFile]) -> ReleaseSource:
    """Returns the release of these files, with a generated METADATA file added."""
    needed = sorted(str(each) for each in map(Requirement, requirements) if "extra" not in str(each.marker))
    lines = ["Metadata-Version: 2.1", f"Name: {_DISTRIBUTION}", f"Version: {version}"]
    lines += [*(f"Requires-Dist: {each}" for each in needed), ""]
    metadata = PackedFile(f"orchestra_cluster-{version}.dist-info/METADATA", "\n".join(lines).encode())
    return ReleaseSource(version, tuple(needed), (*files, metadata))


def _read_wheel(path: Path) -> ReleaseSource:
    parents = _package_parents()
    try:
        with zipfile.ZipFile(path) as wheel:
            names = sorted(wheel.namelist())
            found = (wheel.read(each) for each in names if each.endswith(".dist-info/METADATA"))
            metadata = email.message_from_bytes(next(found, b""))
            if canonicalize_name(metadata.get("Name", "")) != _DISTRIBUTION:
                raise OrchestraError(f"{path} is not a wheel of {_DISTRIBUTION}")
            files = (
                PackedFile(name, wheel.read(name), local_copy=parents[name.partition("/")[0]] / name)
                for name in filter(_is_shipped, names)
            )
            version = Version(metadata.get("Version", ""))
            return _with_metadata(str(version), metadata.get_all("Requires-Dist", ()), files)
    except (zipfile.BadZipFile, zlib.error, EOFError, ValueError) as error:
        raise OrchestraError(f"{path} is not a wheel, or is damaged: {error}") from error


async def _build_wheel(checkout: Path, workspace: BuildWorkspace) -> Path:
    """Builds a wheel of a checkout with pip, and returns the wheel's path."""
    if not all((checkout / name).exists() for name in ("pyproject.toml", "orchestra/__init__.py")):
        raise OrchestraError(f"{checkout} is not a checkout of Orchestra")
    workspace.report(f"pip builds a wheel of {checkout}")
    folder = workspace.new_path()
    arguments = "--no-deps", f"--wheel-dir={folder}", str(checkout)
    if failure := await run_pip("wheel", *arguments, needed_by=str(checkout)):
        raise OrchestraError(f"pip cannot build a wheel of {checkout}:\n{failure}")
    (wheel,) = folder.glob("*.whl")
    return wheel
