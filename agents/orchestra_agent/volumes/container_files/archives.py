"""Packs and unpacks tar archives inside a container's root, by the rules of `docker cp`.

`TarFile.add` and `extract` are avoided: they look up users, which would load the container's libraries into
this process. Only regular files are opened, because no cgroup keeps this process from a device.
"""

import contextlib
import errno
import os
import posixpath
import shutil
import stat
import sys
import tarfile
from collections.abc import Collection, Iterator
from typing import BinaryIO, Final

from orchestra.objects.pods.lifecycle.copies import CONTENTS, ROOT, FileType, required_type, source_name

_BLOCK_BYTES: Final = 1 << 18
_NO_SURPRISES: Final = os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
# Their files come from the kernel, and some never end.
_KERNEL_DIRECTORIES: Final = ("/proc", "/sys")


class CopyFailure(Exception):
    """The copy cannot be made; str() gives the reason."""


def _is_within(path: str, folders: Collection[str]) -> bool:
    return any(f"{path}/".startswith(f"{folder.rstrip('/')}/") for folder in folders)


class ContainerFiles:
    """The files below `/`. `unavailable` has the paths of the volumes that are not mounted."""

    def __init__(self, unavailable: Collection[str]) -> None:
        self._unavailable = [os.path.realpath(each) for each in unavailable]

    def _check(self, path: str) -> str:
        if _is_within(path, self._unavailable):
            raise CopyFailure(f"{path} is in a volume that is mounted only while the container runs")
        if _is_within(path, _KERNEL_DIRECTORIES):
            raise CopyFailure(f"{path} is not a file of the container, but of the kernel")
        return path

    def pack(self, path: str, out: BinaryIO, *, follows_link: bool, required: str) -> None:
        """Writes an archive whose top entry is the path's `source_name`. Raises: CopyFailure, OSError."""
        name = source_name(path)
        folder, last = posixpath.split(f"/{path}")
        is_resolved = follows_link or name == CONTENTS or not last
        source = (
            os.path.realpath(f"/{path}") if is_resolved else posixpath.join(os.path.realpath(folder), last)
        )
        self._check(source)
        is_directory = stat.S_ISDIR(os.lstat(source).st_mode)
        if not is_directory and (name == CONTENTS or not last):
            raise CopyFailure(f"{path} is not a directory")
        if required == ("file" if is_directory else "directory"):
            raise CopyFailure(_mismatch(path, is_directory=is_directory))
        # By device and inode, the first name of each file with several.
        linked: dict[tuple[int, int], str] = {}
        with tarfile.open(fileobj=out, mode="w|", bufsize=_BLOCK_BYTES, format=tarfile.PAX_FORMAT) as archive:
            for file, archive_name in self._walk(source, name):
                try:
                    _add(archive, file, archive_name, linked)
                except FileNotFoundError:
                    _warn(f"{file} has disappeared: skipped")

    def _walk(self, source: str, name: str) -> Iterator[tuple[str, str]]:
        pending = [(source, name)]
        while pending:
            path, archive_name = pending.pop()
            if _is_within(path, self._unavailable):
                _warn(f"{path} is a volume that is mounted only while the container runs: skipped")
                continue
            yield path, archive_name
            if not os.path.islink(path) and os.path.isdir(path) and path not in _KERNEL_DIRECTORIES:
                names = sorted(os.listdir(path), reverse=True)
                pending += [(posixpath.join(path, each), f"{archive_name}/{each}") for each in names]

    def put(self, path: str, name: str, source: BinaryIO, *, is_directory: bool) -> None:
        """Copies an archive's entry ROOT, which had the name `name`, to a path."""
        target = self._check(os.path.realpath(f"/{path}"))
        found: FileType = (
            "directory" if os.path.isdir(target) else "file" if os.path.lexists(target) else "missing"
        )
        if found == "file" and path.endswith(("/", "/.")):
            raise CopyFailure(f"{path} is not a directory")
        if required_type(path, found) == ("file" if is_directory else "directory"):
            raise CopyFailure(_mismatch(name, is_directory=is_directory))
        if found == "directory" and name != CONTENTS:
            target = posixpath.join(target, name)
        elif not os.path.isdir(posixpath.dirname(target)):
            raise CopyFailure(f"there is no directory {posixpath.dirname(target)}")
        self._unpack(source, ROOT, target, keeps_top=found == "directory" and name == CONTENTS)

    def extract(self, path: str, source: BinaryIO) -> None:
        """Unpacks an archive into a directory."""
        target = self._check(os.path.realpath(f"/{path}"))
        if not os.path.isdir(target):
            raise CopyFailure(f"there is no directory {path}")
        self._unpack(source, "", target, keeps_top=True)

    def _unpack(self, source: BinaryIO, top: str, target: str, *, keeps_top: bool) -> None:
        """Unpacks the entries at and below the name `top`. `keeps_top`: `target` keeps its owner and mode."""

        def place_of(name: str) -> str:
            # Normalizing an absolute path drops each `..` that would lead out.
            relative = posixpath.normpath(f"/{name.lstrip('/')}").removeprefix(f"/{top}").lstrip("/")
            folder, last = posixpath.split(posixpath.join(target, relative) if relative else target)
            return self._check(posixpath.join(os.path.realpath(folder), last))

        directories = []
        with tarfile.open(fileobj=source, mode="r|*", bufsize=_BLOCK_BYTES) as archive:
            for member in archive:
                path = place_of(member.name)
                if member.isdir() and path == target and keeps_top:
                    continue
                os.makedirs(posixpath.dirname(path), exist_ok=True)
                if member.islnk():
                    _make_room(path)
                    os.link(place_of(member.linkname), path, follow_symlinks=False)
                else:
                    _create(archive, member, path)
                if member.isdir():
                    directories.append((path, member.mtime))
        for path, mtime in directories:
            os.utime(path, (mtime, mtime), follow_symlinks=False)


def _mismatch(source: str, *, is_directory: bool) -> str:
    if is_directory:
        return f"{source} is a directory, and cannot be copied onto a file"
    return f"{source} is a file, and the directory to copy it into does not exist"


def _warn(text: str) -> None:
    print(text, file=sys.stderr)


def _open_regular(path: str, flags: int) -> int:
    fd = os.open(path, flags | _NO_SURPRISES, 0o600)
    if not stat.S_ISREG(os.fstat(fd).st_mode):
        os.close(fd)
        raise CopyFailure(f"{path} is not a regular file")
    return fd


def _add(archive: tarfile.TarFile, path: str, name: str, linked: dict[tuple[int, int], str]) -> None:
    status = os.lstat(path)
    member = tarfile.TarInfo(name)
    member.mode = stat.S_IMODE(status.st_mode)
    member.uid = status.st_uid
    member.gid = status.st_gid
    member.mtime = int(status.st_mtime)
    if stat.S_ISDIR(status.st_mode):
        member.type = tarfile.DIRTYPE
    elif stat.S_ISLNK(status.st_mode):
        member.type = tarfile.SYMTYPE
        member.linkname = os.readlink(path)
    elif not stat.S_ISREG(status.st_mode):
        _warn(f"{path} is not a file, directory or link: skipped")
        return
    elif status.st_nlink > 1 and linked.setdefault((status.st_dev, status.st_ino), name) != name:
        member.type = tarfile.LNKTYPE
        member.linkname = linked[status.st_dev, status.st_ino]
    else:
        with open(_open_regular(path, os.O_RDONLY), "rb") as file:
            member.size = os.fstat(file.fileno()).st_size
            archive.addfile(member, file)
        return
    archive.addfile(member)


def _make_room(path: str) -> bool:
    """Removes the file or link at a path. Returns False if it is a mount point, which has to stay."""
    try:
        os.unlink(path)
    except FileNotFoundError:
        pass
    except OSError as error:
        # A file that is mounted writable may be in a read-only directory.
        if error.errno not in (errno.EBUSY, errno.EROFS):
            raise
        return False
    return True


def _create(archive: tarfile.TarFile, member: tarfile.TarInfo, path: str) -> None:
    if member.isdir():
        if os.path.islink(path) or not os.path.isdir(path):
            os.mkdir(path, 0o700)
        fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    elif member.issym():
        _make_room(path)
        os.symlink(member.linkname, path)
        return
    elif member.isreg():
        fd = _open_regular(path, os.O_WRONLY | os.O_CREAT | (os.O_EXCL if _make_room(path) else 0))
        content = archive.extractfile(member)
        assert content is not None
        with open(fd, "wb", closefd=False) as file:
            file.truncate()
            shutil.copyfileobj(content, file, _BLOCK_BYTES)
    else:
        _warn(f"{member.name} is not a file, directory or link: skipped")
        return
    # A rootless node lacks most ids, and a file server may refuse them. The file then belongs to root.
    with contextlib.suppress(OSError, OverflowError):
        os.fchown(fd, member.uid, member.gid)
    os.fchmod(fd, member.mode & 0o7777)
    os.utime(fd, (member.mtime, member.mtime))
    os.close(fd)
