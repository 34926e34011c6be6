"""Serves /logs/ of the kubelet's API: the files and directories in the node's log folder.

Pods may write to that folder, for example log shippers that mount it. So, unlike the kubelet, this module
follows a symbolic link only if it leads to a place in the folder, as the links from its subfolder
`containers/` to the log files in `pods/` do.
"""

import asyncio
import html
import os
import stat
from collections.abc import AsyncGenerator
from itertools import islice
from pathlib import Path
from typing import Final
from urllib.parse import quote

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import OrchestraError
from orchestra_agent.server.http.messages import PLAIN_TEXT, Response, text_response
from orchestra_agent.server.streams.descriptors import READ_SIZE_BYTES

DIRECTORY_ENTRIES_MAX: Final = 50_000
_HTML: Final = "text/html; charset=utf-8"
_MISSING: Final = text_response(404, "the node's log folder has no such file\n")
# A file with a NUL among this many bytes at its start counts as binary.
_SNIFFED_BYTES: Final = 512


async def node_log(folder: Path | None, url_path: str) -> Response:
    """Answers with the file or the directory listing at a decoded path that begins with /logs.

    `folder` is None on a node without a log folder, which then appears as empty.
    Raises: OrchestraError if reading fails.
    """
    path = os.fsencode(url_path.removeprefix("/logs"))
    if folder is None:
        return _MISSING if path.strip(b"/") else Response(200, listing([]), _HTML)
    try:
        fd = open_inside(folder, path)
    except PermissionError:
        return text_response(403, "only readable files and directories within the log folder are served\n")
    except (OSError, ValueError):
        return _MISSING
    try:
        status = os.fstat(fd)
        if not stat.S_ISDIR(status.st_mode):
            # Pods control the content of their logs, so a file is never served as HTML.
            is_binary = b"\0" in os.pread(fd, _SNIFFED_BYTES, 0)
            pieces = _read_file(os.dup(fd), status.st_size)
            # Starting the generator makes its `aclose` close the file.
            await anext(pieces)
            return Response(200, pieces, "application/octet-stream" if is_binary else PLAIN_TEXT)
        if not path.endswith(b"/"):
            # The links in a listing are relative.
            return Response(301, b"", headers={"Location": quote(b"/logs" + path + b"/")})
        return Response(200, await in_thread(_listing_of, fd), _HTML)
    except OSError as error:
        raise OrchestraError(f"cannot read the node's log: {error.strerror}") from None
    finally:
        os.close(fd)


def open_inside(folder: Path, path: bytes) -> int:
    """Opens a regular file or a directory in a folder for reading.

    Raises: PermissionError for any other file type or a path that leaves the folder; OSError; ValueError for
    a NUL in the path.
    """
    top = os.path.realpath(os.fsencode(folder))
    # O_PATH gives a descriptor without opening the file, which might be a device or a pipe. The checks are
    # made on that descriptor, so a pod cannot bypass them by changing a symbolic link meanwhile.
    handle = os.open(top + os.path.normpath(b"/" + path.lstrip(b"/")), os.O_PATH | os.O_CLOEXEC)
    try:
        proc_link = f"/proc/self/fd/{handle}".encode()
        status = os.fstat(handle)
        resolved = os.readlink(proc_link)
        # Comparing paths is not enough. A link to /proc/PID/root/var/log/x opens a file in the mount
        # namespace of that process, yet `resolved` is /var/log/x. So also check that it is the same inode.
        is_inside = os.path.commonpath([top, os.path.join(b"/", resolved)]) == top and os.path.samestat(
            status, os.lstat(resolved)
        )
        if not is_inside or not (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)):
            raise PermissionError("not a file or a directory in the log folder")
        return os.open(proc_link, os.O_RDONLY | os.O_CLOEXEC)
    finally:
        os.close(handle)


def listing(names: list[bytes]) -> bytes:
    """Returns a page with a link for each name, in the form of Go's file server, which the kubelet uses."""
    links = "".join(
        f'<a href="{quote(name)}">{html.escape(name.decode(errors="replace"))}</a>\n'
        for name in sorted(names)
    )
    head = '<!doctype html>\n<meta name="viewport" content="width=device-width">\n'
    return f"{head}<pre>\n{links}</pre>\n".encode()


def _listing_of(fd: int) -> bytes:
    with os.scandir(fd) as entries:
        names = [
            os.fsencode(entry.name) + (b"/" if entry.is_dir(follow_symlinks=False) else b"")
            for entry in islice(entries, DIRECTORY_ENTRIES_MAX + 1)
        ]
    if len(names) > DIRECTORY_ENTRIES_MAX:
        raise OrchestraError(
            f"the directory has more than {DIRECTORY_ENTRIES_MAX} entries: name a file in it"
        )
    return listing(names)


async def _read_file(fd: int, size: int) -> AsyncGenerator[bytes, None]:
    """Yields b"", and then at most `size` bytes, since a file may grow faster than the client reads."""
    try:
        yield b""
        while data := os.read(fd, min(READ_SIZE_BYTES, size)):
            size -= len(data)
            yield data
            # Lets other tasks run while a large file is read.
            await asyncio.sleep(0)
    except OSError as error:
        raise OrchestraError(f"cannot read the node's log: {error.strerror}") from None
    finally:
        os.close(fd)
