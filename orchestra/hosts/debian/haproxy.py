"""Packs Debian's HAProxy with its libraries and its dynamic loader, so that it runs on any distribution.

Nodes need HAProxy to serve Ingresses and Gateways. `orchestra fleet`, which installs a cluster over SSH,
sends the resulting .tar.gz file to nodes that lack it. `orchestra up`, which runs a cluster on the local
machine, unpacks the file into the user's cache.

In this module, `arch` is Linux's name of an architecture, such as "aarch64". `workspace` provides a download
cache, a scratch folder, and a callback for messages to the user. A `DebianArchive` is a package repository.
"""

import asyncio
import hashlib
import io
import re
import tarfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.base.system.haproxy import BUNDLE_EXECUTABLE_PATH
from orchestra.hosts.debian.archive import DebianArchive, download
from orchestra.hosts.debian.packages import files_of
from orchestra.images.workspace import BuildWorkspace

# The name of every packed HAProxy begins with this.
HAPROXY_NAME_PREFIX: Final = "haproxy-"
# Maps Linux's name of each supported architecture to Debian's.
ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "armhf"}
# For this long after a check for a newer version, the cached HAProxy is used without another check.
_UPDATE_CHECK_SECONDS: Final = 24 * 3600
# base-files has the licence texts to which the other packages' copyright files refer.
_PACKAGES: Final = ("haproxy", "base-files")
# The first file in the .tar.gz. It lists the name, version and hash of each Debian package that was packed.
_PACKAGE_LIST_PATH: Final = "licenses/packages.txt"
# Maps a pattern for paths in Debian's packages to the path in the .tar.gz. Other files are left out.
# HAProxy is started through the dynamic loader (ld-*.so), so `top` and `ss` show the loader's file name as
# the process name. The loader is therefore packed as lib/haproxy.
_TARGET_PATHS: Final = {
    r"usr/sbin/haproxy": "libexec/haproxy",
    r"usr/lib/[\w-]+-linux-\w+/ld-[\w.-]+": "lib/haproxy",
    r"usr/lib/[\w-]+-linux-\w+/(lib[\w.+-]+\.so[\d.]*)": r"lib/\1",
    r"usr/share/doc/(\w[\w.+-]*)/copyright": r"licenses/\1",
    r"usr/share/common-licenses/(\w[\w.-]*\d|Artistic|BSD)": r"licenses/common/\1",
}
# The executable of a packed HAProxy, stored at BUNDLE_EXECUTABLE_PATH. It runs the real program through the
# packed loader. At a reload, HAProxy's main process executes its argv[0], this script, and so becomes a shell
# whose children are the running workers. The script therefore uses only shell builtins: while waiting for a
# subprocess, the shell could also reap a worker, and HAProxy would never learn that the worker has exited.
_LAUNCHER_SCRIPT: Final = b"""#!/bin/sh
cd -P "${0%/*}/.." || exit
own=$PWD
cd "$OLDPWD" 2>/dev/null
OPENSSL_CONF=/dev/null exec "$own/lib/haproxy" --inhibit-cache --library-path "$own/lib" --argv0 "$0" \\
    "$own/libexec/haproxy" "$@"
"""


class PackedHAProxy(NamedTuple):
    """A .tar.gz file with HAProxy, and the name of the folder to unpack it into.

    The name contains a hash, so equal names mean equal content.
    """

    name: str
    archive: Path


def cached_haproxy(arch: str, workspace: BuildWorkspace, debian: DebianArchive) -> PackedHAProxy | None:
    """Returns the most recently packed HAProxy for an architecture, however old it is. Raises: OSError."""
    path = _cache_path(arch, workspace, debian)
    try:
        with tarfile.open(path, "r|gz") as tar:
            first = tar.next()
            package_list = tar.extractfile(first) if first else None
            return PackedHAProxy(_packed_name(package_list.read()), path) if package_list else None
    except (FileNotFoundError, tarfile.TarError):
        return None


async def newest_haproxy(arch: str, workspace: BuildWorkspace, debian: DebianArchive) -> PackedHAProxy:
    """Returns Debian's newest HAProxy for an architecture. It checks for updates at most once a day.

    Raises: OrchestraError, for example for an unsupported architecture; OSError.
    """
    if arch not in ARCHITECTURES:
        raise OrchestraError(f"Orchestra brings none for {arch}")
    cached = cached_haproxy(arch, workspace, debian)
    path = _cache_path(arch, workspace, debian)
    if cached and 0 <= time.time() - path.stat().st_mtime < _UPDATE_CHECK_SECONDS:
        return cached
    if not cached:
        workspace.report(f"downloading HAProxy for {arch} from Debian's archive (20 MB)")
    # The result includes the libraries that these packages depend on.
    packages = await debian.find(_PACKAGES, ARCHITECTURES[arch], workspace)
    lines = [f"{each.name} {each.version} {each.sha256}\n" for each in packages]
    package_list = "".join(
        ["These packages of Debian 13 have their sources at sources.debian.org.\n", *lines]
    )
    name = _packed_name(package_list.encode())
    if cached and cached.name == name:
        path.touch()
        return cached
    debs = {each.name: await download([each.url], each.size, each.sha256, workspace) for each in packages}
    scratch_file = workspace.new_path()
    await asyncio.to_thread(_pack, package_list.encode(), debs, scratch_file)
    path.parent.mkdir(parents=True, exist_ok=True)
    scratch_file.replace(path)
    return PackedHAProxy(name, path)


def unpack(packed: PackedHAProxy, folder: Path) -> None:
    """Writes the files of a packed HAProxy into a folder. Raises: OSError."""
    with tarfile.open(packed.archive, "r|gz") as tar:
        for entry in tar:
            if file := tar.extractfile(entry):
                (folder / entry.name).parent.mkdir(parents=True, exist_ok=True)
                (folder / entry.name).write_bytes(file.read())
                (folder / entry.name).chmod(entry.mode)
    # HAProxy may run as another user, who has to be able to enter the folders.
    for each in (folder, *filter(Path.is_dir, folder.rglob("*"))):
        each.chmod(0o755)


def _cache_path(arch: str, workspace: BuildWorkspace, debian: DebianArchive) -> Path:
    """Returns the path of an architecture's packed HAProxy in the cache."""
    # `workspace.cache_path` touches the path that it returns, to mark it as recently used. The packed file is
    # one level below that path, because its own modification time must record the last check for updates.
    return (
        workspace.cache_path("haproxies", (arch, debian.url, _LAUNCHER_SCRIPT, _TARGET_PATHS))
        / "haproxy.tar.gz"
    )


def _packed_name(package_list: bytes) -> str:
    """Returns the name of a packed HAProxy, with a hash of its package list, launcher and path patterns."""
    return (
        HAPROXY_NAME_PREFIX
        + hashlib.sha256(package_list + _LAUNCHER_SCRIPT + ascii(_TARGET_PATHS).encode()).hexdigest()[:12]
    )


def _pack(package_list: bytes, debs: Mapping[str, bytes], archive: Path) -> None:
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        for name, content in (
            (_PACKAGE_LIST_PATH, package_list),
            (BUNDLE_EXECUTABLE_PATH, _LAUNCHER_SCRIPT),
            *_files_to_pack(debs),
        ):
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            entry.mtime = 1
            entry.mode = 0o644 if name.startswith("licenses/") else 0o755
            tar.addfile(entry, io.BytesIO(content))


def _files_to_pack(debs: Mapping[str, bytes]) -> Iterator[tuple[str, bytes]]:
    """Yields the target path and content of each file to pack. `debs` has the .deb files by package name."""
    for name, deb in debs.items():
        try:
            # `files_of` leaves out the files for which `_target_path` returns "".
            yield from ((_target_path(path), content) for path, content in files_of(deb, _target_path))
        except (ValueError, tarfile.TarError) as error:
            raise OrchestraError(f"Debian's package {name} cannot be read: {error}") from error


def _target_path(path: str) -> str:
    """Returns where a file of a Debian package goes in the .tar.gz, or "" if it is left out."""
    for pattern, target in _TARGET_PATHS.items():
        if match := re.fullmatch(pattern, path):
            return match.expand(target)
    return ""
