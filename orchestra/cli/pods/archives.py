"""Packs local files into a tar stream, and unpacks a tar stream safely, for `orchestra cp`.

The stream to unpack comes from a container and is not trusted, so its names and links must not lead out of
the target directory. Sparse files keep their holes.
"""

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
# How many symbolic links are followed in one path, as in Linux.
_LINKS_MAX: Final = 40


class ReadableStream(Protocol):
    """A stream to read an archive from."""

    def read(self, size: int) -> bytes:
        """At most `size` bytes, b"" at the end."""
        ...


class WritableStream(Protocol):
    """A stream to write an archive to."""

    def write(self, data: bytes) -> int:
        """Writes all of `data`."""
        ...


def pack(
    source: Path, name: str, to: WritableStream, warn: Callable[[str], None], *, holes: bool = False
) -> None:
    """Packs a file, or a directory with its content, under `name`. Symbolic links stay links.

    With `holes`, sparse files are packed in GNU tar's sparse format. Use it only for a receiver that knows
    the format: one that does not would unpack a corrupt file.
    Raises: OSError if the source cannot be read. Unreadable files inside it are skipped with a warning.
    """
    with tarfile.open(fileobj=to, mode="w|", bufsize=BLOCK_BYTES, format=tarfile.PAX_FORMAT) as archive:  # type: ignore[call-overload]
        for path, archive_name in _walk(source, name, warn):
            try:
                member = archive.gettarinfo(str(path), archive_name)
                if member is None:
                    warn(f"{path} is a socket: skipped")
                    continue
                if IS_WINDOWS:
                    _fix_windows_entry(member, path)
                if not member.isreg():
                    archive.addfile(member)
                else:
                    with path.open("rb") as file:
                        pieces = _data_ranges(file, member.size) if holes else [(0, member.size)]
                        sparse_map = _mark_sparse(member, pieces) if pieces != [(0, member.size)] else b""
                        archive.addfile(member, _FixedSizeReader(file, sparse_map, pieces, path))
            except OSError as error:
                if path == source:
                    raise
                warn(f"{path}: {error.strerror}: skipped")


def _fix_windows_entry(member: tarfile.TarInfo, path: Path) -> None:
    """Fixes the entry of a Windows file, whose mode would be world-writable and not executable.

    The new mode is executable if the file begins like a script or a Linux program. In a symlink's target,
    backslashes become forward slashes.
    """
    member.mode = 0o644 if member.isreg() and not is_executable(path, member.mode) else 0o755
    if member.issym():
        member.linkname = link_target(path)


def _walk(path: Path, archive_name: str, warn: Callable[[str], None]) -> Iterator[tuple[Path, str]]:
    """Yields the path and everything below it, each with its name in the archive. Follows no links."""
    yield path, archive_name
    if path.is_dir() and (not path.is_symlink()):
        try:
            names = sorted(os.listdir(path))
        except OSError as error:
            warn(f"{path}: {error.strerror}: skipped")
            return
        for name in names:
            yield from _walk(path / name, f"{archive_name}/{name}", warn)


def _data_ranges(file: BinaryIO, size: int) -> list[tuple[int, int]]:
    """Returns the (offset, size) of each piece of the file that is not a hole."""
    if not hasattr(os, "SEEK_DATA"):
        return [(0, size)]
    found: list[tuple[int, int]] = []
    offset = 0
    while offset < size:
        try:
            start = os.lseek(file.fileno(), offset, os.SEEK_DATA)
        except OSError as error:
            # ENXIO means that only a hole is left. Any other error means that the file system does not report
            # holes.
            return found if error.errno == ENXIO else [(0, size)]
        offset = min(os.lseek(file.fileno(), start, os.SEEK_HOLE), size)
        found.append((start, offset - start))
    return found


def _mark_sparse(member: tarfile.TarInfo, pieces: list[tuple[int, int]]) -> bytes:
    """Marks a member as sparse, and returns the list of `pieces`, encoded to precede the member's data.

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
    sparse_map = text.encode()
    sparse_map += bytes(-len(sparse_map) % tarfile.BLOCKSIZE)
    member.size = len(sparse_map) + sum(size for _, size in pieces)
    return sparse_map


class _FixedSizeReader:
    """Reads `prefix` and then the given (offset, size) pieces of a file.

    It returns exactly as many bytes as the tar header announces, even if the file grows meanwhile.
    """

    def __init__(self, file: BinaryIO, prefix: bytes, pieces: list[tuple[int, int]], path: Path) -> None:
        self._file = file
        self._prefix = prefix
        self._pieces = pieces[::-1]
        self._path = path

    def read(self, size: int) -> bytes:
        """At most `size` bytes. Raises: OrchestraError if the file was truncated."""
        # Fill the request completely, because tarfile treats a short read as the end of the file.
        parts = [self._prefix[:size]]
        self._prefix = self._prefix[size:]
        size -= len(parts[0])
        while size and self._pieces:
            offset, remaining = self._pieces.pop()
            self._file.seek(offset)
            data = self._file.read(min(size, remaining))
            if not data and remaining:
                raise OrchestraError(f"{self._path} was truncated while it was copied")
            if len(data) < remaining:
                self._pieces.append((offset + len(data), remaining - len(data)))
            size -= len(data)
            parts.append(data)
        return b"".join(parts)


def unpack(stream: ReadableStream, base: str, target: Path, warn: Callable[[str], None]) -> int:
    """Unpacks the file or directory named `base` in the archive to `target`. Returns the number of entries.

    Nothing is written outside of `target`: links that lead out of it are skipped. Existing regular files are
    replaced. An entry is refused if its path already has a device, a pipe, a socket, a symlink that points
    out of `target`, or a directory (unless the entry is a directory too).

    Raises: OrchestraError for a name that would leave `target`. If entries were refused, it unpacks the
    others and then raises `Reported`, an OrchestraError with one line for each refused entry.
    """
    unpacker = _Unpacker(base, target, warn)
    count = 0
    with tarfile.open(fileobj=stream, mode="r|", bufsize=BLOCK_BYTES) as archive:  # type: ignore[call-overload]
        for member in archive:
            unpacker.unpack_entry(archive, member)
            count += 1
    if unpacker.refused:
        raise Reported([f"error: {line}" for line in unpacker.refused])
    return count


def _is_within(path: Path, root: Path) -> bool:
    return Path(os.path.realpath(path)).is_relative_to(os.path.realpath(root))


class _Unpacker:
    """Unpacks the entries of one archive."""

    def __init__(self, base: str, target: Path, warn: Callable[[str], None]) -> None:
        self._base = base
        self._target = target
        self._warn = warn
        # A message for each entry that was not written because an existing file is in its way.
        self.refused: list[str] = []
        # The local paths of those entries. Entries below them are skipped too.
        self._refused_paths: set[str] = set()
        # Maps each case-folded path to the first path seen with it, as in {"out/readme": "out/README"}. This
        # detects collisions on a case-insensitive disk. Paths are text, as Windows' Path ignores case.
        self._spellings: dict[str, str] = {}

    def _local_path(self, name: str) -> Path:
        """Returns the local path for a name in the archive. Raises: OrchestraError for an unsafe name."""
        parts = posixpath.normpath(name).split("/")
        wanted = posixpath.normpath(self._base).split("/") if self._base not in ("", ".") else []
        if name.startswith("/") or ".." in name.split("/") or parts[: len(wanted)] != wanted:
            raise OrchestraError(
                f'refused: the container\'s tar names "{name}", which is not in "{self._base}"'
            )
        rest = [part for part in parts[len(wanted) :] if part != "."]
        # On Windows a backslash or a drive in a name would lead elsewhere, so `file_name_for` escapes them.
        return self._target.joinpath(*map(file_name_for, rest))

    def unpack_entry(self, archive: tarfile.TarFile, member: tarfile.TarInfo) -> None:
        """Unpacks one entry. Raises: OSError, OrchestraError."""
        local_path = self._local_path(member.name)
        if self._refused_paths.intersection(map(str, local_path.parents)):
            return
        if local_path == self._target and member.isdir():
            _make_directory(local_path, member)
        elif local_path == self._target and member.isreg():
            # The user has named this path. If it is a symlink or a device, write into it as `cp` does.
            write_into(archive, member, local_path)
        # An earlier entry may be a link that leads out of the target.
        elif local_path != self._target and not _is_within(local_path.parent, self._target):
            raise OrchestraError(f'refused: "{member.name}" would be written outside of {self._target}')
        elif self._refuses_to_replace(local_path, member):
            self._refused_paths.add(str(local_path))
        else:
            if local_path != self._target and local_path.name != posixpath.basename(
                posixpath.normpath(member.name)
            ):
                # `file_name_for` has changed a name that this operating system does not allow.
                self._warn(f'{SYSTEM_NAME} has no file named like "{member.name}": it is {local_path}')
            self._create(archive, member, local_path)

    def _refuses_to_replace(self, local_path: Path, member: tarfile.TarInfo) -> bool:
        """Whether the path has a file that must not be replaced. If so, adds a message to `refused`."""
        first_spelling = self._spellings.setdefault(str(local_path).casefold(), str(local_path))
        try:
            status = local_path.lstat()
        except FileNotFoundError:
            return False
        if first_spelling != str(local_path) and local_path.name not in os.listdir(local_path.parent):
            self.refused.append(
                f"{local_path}: is the same as {first_spelling} on this disk, which ignores case: not copied"
            )
            return True
        mode = status.st_mode
        if stat.S_ISREG(mode) or (stat.S_ISDIR(mode) and member.isdir()):
            return False
        description = kind_of_file(mode)
        if stat.S_ISLNK(mode):
            # A link that points out of the target is the user's own, since `_create` never makes one. It is
            # kept and reported, unless the entry is the very same link.
            if _is_within(local_path, self._target) or (
                member.issym() and os.readlink(local_path) == member.linkname
            ):
                return False
            description = f"a link that leads out of {self._target}"
        self.refused.append(f"{local_path}: is {description}: not replaced")
        return True

    def _create(self, archive: tarfile.TarFile, member: tarfile.TarInfo, local_path: Path) -> None:
        """Creates an entry.

        An existing file is unlinked instead of overwritten, so that other hard links to it keep their data.
        """
        if member.issym() and (
            member.linkname.startswith("/")
            or not _is_within(local_path.parent / member.linkname, self._target)
        ):
            self._warn(f'{local_path}: a link to "{member.linkname}", outside of the copied files: skipped')
            return
        if not (member.isdir() or member.isreg() or member.issym() or member.islnk()):
            self._warn(f"{local_path}: not a file, directory or link: skipped")
            return
        if local_path.is_symlink() or local_path.is_file():
            local_path.unlink()
        if member.isdir():
            _make_directory(local_path, member)
        elif member.issym():
            try:
                local_path.symlink_to(member.linkname.replace("/", os.sep))
            except OSError as error:
                if not IS_WINDOWS:
                    raise
                # On Windows, creating a symlink needs administrator rights or Developer Mode.
                self._warn(f'{local_path}: a link to "{member.linkname}": {error.strerror}: skipped')
        elif member.islnk():
            local_path.hardlink_to(self._local_path(member.linkname))
        else:
            write_into(archive, member, local_path)


def _make_directory(local_path: Path, member: tarfile.TarInfo) -> None:
    if not local_path.is_dir():
        local_path.mkdir()
        # The owner must be able to write into it.
        local_path.chmod(stat.S_IMODE(member.mode) & 0o777 | 0o700)


def write_into(archive: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> None:
    """Writes an entry's content to a path, as `cp -f` does.

    It follows links, and writes to devices, pipes and /dev/stdout. A file also gets the mode and the mtime.
    Raises: OSError with the path.
    """
    descriptor = _descriptor_for(path)
    try:
        if descriptor is not None:
            with os.fdopen(os.dup(descriptor), "wb") as out:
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


def _descriptor_for(path: Path) -> int | None:
    """Returns the file descriptor that a path such as /dev/stdout stands for, or None for other paths.

    The caller writes to that descriptor. Opening /dev/stdout again would fail if it is a socket, and would
    truncate the file after a `>>` redirection.
    """
    for _ in range(_LINKS_MAX):
        if os.path.realpath(path.parent) in (f"/proc/{os.getpid()}/fd", "/dev/fd") and path.name.isdecimal():
            return int(path.name)
        if not path.is_symlink():
            return None
        path = path.parent / os.readlink(path)
    return None
