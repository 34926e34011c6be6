"""Packs local files into a tar stream and unpacks one safely, for `cp`."""

import os
import posixpath
import shutil
import stat
import tarfile
from collections.abc import Callable, Iterator
from errno import EACCES, ENXIO, ETXTBSY
from pathlib import Path
from typing import BinaryIO, Final, Protocol

from orchestra.base.errors import OrchestraError, Reported
from orchestra.base.system.files import kind_of_file
from orchestra.base.system.portability import (
    IS_WINDOWS,
    SYSTEM_NAME,
    file_name_for,
    is_executable,
    link_target,
)

BLOCK_BYTES: Final = 1 << 18
# The limit of Linux.
_LINKS_MAX: Final = 40


class Reading(Protocol):
    """A stream to read an archive from."""

    def read(self, size: int) -> bytes:
        """At most `size` bytes, b"" at the end."""
        ...


class Writing(Protocol):
    """A stream to write an archive to."""

    def write(self, data: bytes) -> int:
        """Writes all of `data`."""
        ...


def pack(source: Path, name: str, to: Writing, warn: Callable[[str], None], *, holes: bool = False) -> None:
    """Packs a file, or a directory with its content, under `name`. Symbolic links stay links.

    holes: keeps holes of sparse files, in GNU tar's format. Other programs would unpack the list of holes as
    content.
    Raises: OSError if the source cannot be read. Unreadable files inside it are skipped with a warning.
    """
    with tarfile.open(fileobj=to, mode="w|", bufsize=BLOCK_BYTES, format=tarfile.PAX_FORMAT) as archive:  # type: ignore[call-overload]
        for path, inside in _everything(source, name, warn):
            try:
                member = archive.gettarinfo(str(path), inside)
                if member is None:
                    warn(f"{path} is a socket: skipped")
                    continue
                if IS_WINDOWS:
                    _as_on_linux(member, path)
                if not member.isreg():
                    archive.addfile(member)
                else:
                    with path.open("rb") as file:
                        pieces = _data(file, member.size) if holes else [(0, member.size)]
                        start = _sparse(member, pieces) if pieces != [(0, member.size)] else b""
                        archive.addfile(member, _Exactly(file, start, pieces, path))
            except OSError as error:
                if path == source:
                    raise
                warn(f"{path}: {error.strerror}: skipped")


def _as_on_linux(member: tarfile.TarInfo, path: Path) -> None:
    """Mends the entry of a file on Windows, whose mode would let everybody write and nobody execute."""
    member.mode = 0o644 if member.isreg() and not is_executable(path, member.mode) else 0o755
    if member.issym():
        member.linkname = link_target(path)


def _everything(path: Path, inside: str, warn: Callable[[str], None]) -> Iterator[tuple[Path, str]]:
    yield path, inside
    if path.is_dir() and (not path.is_symlink()):
        try:
            names = sorted(os.listdir(path))
        except OSError as error:
            warn(f"{path}: {error.strerror}: skipped")
            return
        for name in names:
            yield from _everything(path / name, f"{inside}/{name}", warn)


def _data(file: BinaryIO, size: int) -> list[tuple[int, int]]:
    """The (offset, size) of each part that is not a hole."""
    if not hasattr(os, "SEEK_DATA"):
        return [(0, size)]
    found: list[tuple[int, int]] = []
    at = 0
    while at < size:
        try:
            start = os.lseek(file.fileno(), at, os.SEEK_DATA)
        except OSError as error:
            # Only a hole is left, or else the file system knows no holes.
            return found if error.errno == ENXIO else [(0, size)]
        at = min(os.lseek(file.fileno(), start, os.SEEK_HOLE), size)
        found.append((start, at - start))
    return found


def _sparse(member: tarfile.TarInfo, pieces: list[tuple[int, int]]) -> bytes:
    """Marks a member as sparse, and returns the block that precedes its data.

    Source: GNU tar, "PAX Format, Version 1.0" of sparse files.
    """
    member.pax_headers = {
        "GNU.sparse.major": "1",
        "GNU.sparse.minor": "0",
        "GNU.sparse.name": member.name,
        "GNU.sparse.realsize": str(member.size),
    }
    # An empty piece at the end gives the size of the file.
    listed = [*pieces, (member.size, 0)]
    text = "".join(f"{number}\n" for number in (len(listed), *(n for piece in listed for n in piece)))
    start = text.encode()
    start += bytes(-len(start) % tarfile.BLOCKSIZE)
    member.size = len(start) + sum(size for _, size in pieces)
    return start


class _Exactly:
    """Reads the pieces of a file with the sizes of its header, even if the file grows meanwhile."""

    def __init__(self, file: BinaryIO, start: bytes, pieces: list[tuple[int, int]], path: Path) -> None:
        self._file = file
        self._start = start
        self._pieces = pieces[::-1]
        self._path = path

    def read(self, size: int) -> bytes:
        """At most `size` bytes. Raises: OrchestraError if the file was truncated."""
        # tarfile takes a short read for the end of the file.
        parts, self._start = [self._start[:size]], self._start[size:]
        size -= len(parts[0])
        while size and self._pieces:
            at, left = self._pieces.pop()
            self._file.seek(at)
            data = self._file.read(min(size, left))
            if not data and left:
                raise OrchestraError(f"{self._path} was truncated while it was copied")
            if len(data) < left:
                self._pieces.append((at + len(data), left - len(data)))
            size -= len(data)
            parts.append(data)
        return b"".join(parts)


def unpack(stream: Reading, base: str, target: Path, warn: Callable[[str], None]) -> int:
    """Unpacks the archive's entries below `base` to `target`. Returns their number.

    Nothing is written outside of `target`: links that lead out of it are skipped. Holes stay holes.
    Raises: OrchestraError for a name that would leave `target`; Reported, after all other entries are
    unpacked, for existing files that must not be replaced.
    """
    unpacking = _Unpacking(base, target, warn)
    count = 0
    with tarfile.open(fileobj=stream, mode="r|", bufsize=BLOCK_BYTES) as archive:  # type: ignore[call-overload]
        for member in archive:
            unpacking.take(archive, member)
            count += 1
    if unpacking.refused:
        raise Reported([f"error: {line}" for line in unpacking.refused])
    return count


def _within(path: Path, root: Path) -> bool:
    return Path(os.path.realpath(path)).is_relative_to(os.path.realpath(root))


class _Unpacking:
    """Unpacks one archive. refused: a line for each entry that was not written."""

    def __init__(self, base: str, target: Path, warn: Callable[[str], None]) -> None:
        self._base = base
        self._target = target
        self._warn = warn
        self.refused: list[str] = []
        self._closed: set[str] = set()
        # The first spelling of each unpacked path. Paths are kept as text, because Windows' ignore case.
        self._spellings: dict[str, str] = {}

    def _place(self, name: str) -> Path:
        parts = posixpath.normpath(name).split("/")
        wanted = posixpath.normpath(self._base).split("/") if self._base not in ("", ".") else []
        if name.startswith("/") or ".." in name.split("/") or parts[: len(wanted)] != wanted:
            raise OrchestraError(
                f'refused: the container\'s tar names "{name}", which is not in "{self._base}"'
            )
        rest = [part for part in parts[len(wanted) :] if part != "."]
        # On Windows a backslash or a drive in a name would lead elsewhere.
        return self._target.joinpath(*map(file_name_for, rest))

    def take(self, archive: tarfile.TarFile, member: tarfile.TarInfo) -> None:
        """Unpacks one entry. Raises: OSError, OrchestraError."""
        place = self._place(member.name)
        if self._closed.intersection(map(str, place.parents)):
            return
        if place == self._target and member.isdir():
            _directory(place, member)
        elif place == self._target and member.isreg():
            # The user named this path, so links and devices are written to.
            write_into(archive, member, place)
        # An earlier entry may be a link that leads out of the target.
        elif place != self._target and not _within(place.parent, self._target):
            raise OrchestraError(f'refused: "{member.name}" would be written outside of {self._target}')
        elif self._stays(place, member):
            self._closed.add(str(place))
        else:
            if place != self._target and place.name != posixpath.basename(posixpath.normpath(member.name)):
                self._warn(f'{SYSTEM_NAME} has no file named like "{member.name}": it is {place}')
            self._make(archive, member, place)

    def _stays(self, place: Path, member: tarfile.TarInfo) -> bool:
        """Whether there is something that must not be replaced, which is added to `refused`."""
        first = self._spellings.setdefault(str(place).casefold(), str(place))
        try:
            status = place.lstat()
        except FileNotFoundError:
            return False
        if first != str(place) and place.name not in os.listdir(place.parent):
            self.refused.append(
                f"{place}: is the same as {first} on this disk, which ignores case: not copied"
            )
            return True
        mode = status.st_mode
        if stat.S_ISREG(mode) or (stat.S_ISDIR(mode) and member.isdir()):
            return False
        found = kind_of_file(mode)
        if stat.S_ISLNK(mode):
            # Unpacking makes only links that stay inside, so any other one belongs to the user.
            if _within(place, self._target) or (member.issym() and os.readlink(place) == member.linkname):
                return False
            found = f"a link that leads out of {self._target}"
        self.refused.append(f"{place}: is {found}: not replaced")
        return True

    def _make(self, archive: tarfile.TarFile, member: tarfile.TarInfo, place: Path) -> None:
        """Creates an entry.

        An existing file is removed first: writing to it would change its hard links too.
        """
        if member.issym() and (
            member.linkname.startswith("/") or not _within(place.parent / member.linkname, self._target)
        ):
            self._warn(f'{place}: a link to "{member.linkname}", outside of the copied files: skipped')
            return
        if not (member.isdir() or member.isreg() or member.issym() or member.islnk()):
            self._warn(f"{place}: not a file, directory or link: skipped")
            return
        if place.is_symlink() or place.is_file():
            place.unlink()
        if member.isdir():
            _directory(place, member)
        elif member.issym():
            try:
                place.symlink_to(member.linkname.replace("/", os.sep))
            except OSError as error:
                if not IS_WINDOWS:
                    raise
                # Links need an administrator or the developer mode there.
                self._warn(f'{place}: a link to "{member.linkname}": {error.strerror}: skipped')
        elif member.islnk():
            place.hardlink_to(self._place(member.linkname))
        else:
            write_into(archive, member, place)


def _directory(place: Path, member: tarfile.TarInfo) -> None:
    if not place.is_dir():
        place.mkdir()
        # The owner must be able to write into it.
        place.chmod(stat.S_IMODE(member.mode) & 0o777 | 0o700)


def write_into(archive: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> None:
    """Writes an entry's content to a path, as `cp -f` does.

    It follows links, and writes to devices, pipes and /dev/stdout. A file also gets the mode and the time.
    Raises: OSError with the path.
    """
    stream = _own_stream(path)
    try:
        if stream is not None:
            with os.fdopen(os.dup(stream), "wb") as out:
                _copy(archive, member, out)
        elif path.exists() and not path.is_file():
            with path.open("wb") as out:
                _copy(archive, member, out)
        else:
            _write_file(archive, member, Path(os.path.realpath(path)))
    except BrokenPipeError:
        raise
    except OSError as error:
        raise OSError(error.errno, error.strerror, str(path)) from error


def _copy(archive: tarfile.TarFile, member: tarfile.TarInfo, out: BinaryIO) -> None:
    """Writes all bytes, with zeros for holes, since a stream cannot seek."""
    source = archive.extractfile(member)
    assert source is not None
    shutil.copyfileobj(source, out, BLOCK_BYTES)


def _write_file(archive: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> None:
    try:
        archive.makefile(member, str(path))
    except OSError as error:
        # A file that is read-only or being executed can still be replaced.
        if error.errno not in (EACCES, ETXTBSY) or not path.exists():
            raise
        path.unlink()
        archive.makefile(member, str(path))
    try:
        path.chmod(stat.S_IMODE(member.mode) & 0o777)
        os.utime(path, (member.mtime, member.mtime))
    except PermissionError:
        # Only the owner may set mode and time.
        return


def _own_stream(path: Path) -> int | None:
    """The descriptor that /dev/stdout and the like stand for.

    Opening the path would fail for a socket, and truncate a file that the shell appends to.
    """
    for _ in range(_LINKS_MAX):
        if os.path.realpath(path.parent) in (f"/proc/{os.getpid()}/fd", "/dev/fd") and path.name.isdecimal():
            return int(path.name)
        if not path.is_symlink():
            return None
        path = path.parent / os.readlink(path)
    return None
