"""Serves `nodes/NAME/proxy/logs/`: the files and directories in the node's log folder.

`dispatcher.py` calls `send_node_log` for each such request. Pods may write to that folder, for example log
shippers that mount it. So, unlike the kubelet, this module follows a symbolic link only if it leads to a
place in the folder, as the links from its subfolder `containers/` to the log files in `pods/` do.

A `StreamCall` is the streaming gRPC call that carries the response. Its `send` sends one message with the
given fields. READ_SIZE_BYTES is the most data in one message.
"""

import asyncio
import html
import os
import stat
from itertools import islice
from pathlib import Path
from typing import Final
from urllib.parse import quote

from orchestra.base.errors import OrchestraError
from orchestra.pb import streams_v1_pb2 as streams
from orchestra_agent.server.streams.call import StreamCall
from orchestra_agent.server.streams.descriptors import READ_SIZE_BYTES

DIRECTORY_ENTRIES_MAX: Final = 50_000


async def send_node_log(call: StreamCall, folder: Path | None, path: bytes) -> None:
    """Sends the file or the directory listing at `path` in the log folder.

    `folder` is None on a node without a log folder, which then appears as empty. The first message, marked by
    `opened=True`, only says in `entry` what is at the path: FILE, DIRECTORY, MISSING or FORBIDDEN. Any
    content follows in messages with `data`.

    Raises: OrchestraError if reading fails.
    """
    if folder is None:
        is_top = not path.strip(b"/")
        await call.send(opened=True, entry=streams.DIRECTORY if is_top else streams.MISSING)
        if is_top:
            await call.send(data=listing([]))
        return
    try:
        fd = open_inside(folder, path)
    except PermissionError:
        await call.send(opened=True, entry=streams.FORBIDDEN)
        return
    except (OSError, ValueError):
        await call.send(opened=True, entry=streams.MISSING)
        return
    try:
        status = os.fstat(fd)
        if stat.S_ISDIR(status.st_mode):
            await _send_directory(call, fd)
        else:
            await _send_file(call, fd, status.st_size)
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


async def _send_directory(call: StreamCall, fd: int) -> None:
    page = await asyncio.to_thread(_listing_of, fd)
    await call.send(opened=True, entry=streams.DIRECTORY)
    for start in range(0, len(page), READ_SIZE_BYTES):
        await call.send(data=page[start : start + READ_SIZE_BYTES])


async def _send_file(call: StreamCall, fd: int, size: int) -> None:
    """Sends at most the file's initial `size`, because the file may grow faster than the client reads."""
    await call.send(opened=True, entry=streams.FILE)
    while data := os.read(fd, min(READ_SIZE_BYTES, size)):
        size -= len(data)
        await call.send(data=data)
        # Lets other tasks run while a large file is read.
        await asyncio.sleep(0)
