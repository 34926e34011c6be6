"""A FUSE file system with only an empty directory, whose server can be stopped.

After that, each access blocks until its process is killed, as with a hard NFS mount.

Source: fuse(4), and the kernel's include/uapi/linux/fuse.h.
"""

import contextlib
import errno
import os
import select
import stat
import struct
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

from orchestra_agent.runtime.spawner.linux import syscalls

_GETATTR = 3
_INIT = 26
_REQUEST_BYTES_MAX = 1 << 20
_POLL_SECONDS = 0.05
_RESPONSES = {
    # The protocol's version is 7.31.
    _INIT: struct.pack("=II56x", 7, 31),
    # The inode's number, mode and link count. The kernel may not cache them.
    _GETATTR: struct.pack("=16xQ52xII20x", 1, stat.S_IFDIR | 0o777, 2),
}


@contextlib.contextmanager
def served_at(folder: Path) -> Iterator[Callable[[], None]]:
    """Mounts the file system, and yields the function that stops its server."""
    fd = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
    options = f"fd={fd},rootmode=40000,user_id=0,group_id=0,allow_other"
    syscalls.mount("server", str(folder), "fuse", 0, options)
    stopped = threading.Event()
    server = threading.Thread(target=_serve, args=(fd, stopped))
    server.start()

    def stop() -> None:
        stopped.set()
        server.join()

    try:
        yield stop
    finally:
        stop()
        os.close(fd)
        syscalls.unmount(str(folder))


def _serve(fd: int, stopped: threading.Event) -> None:
    while not stopped.is_set():
        select.select([fd], [], [], _POLL_SECONDS)
        with contextlib.suppress(BlockingIOError):
            _, opcode, request_id = struct.unpack_from("=IIQ", os.read(fd, _REQUEST_BYTES_MAX))
            body = _RESPONSES.get(opcode, b"")
            error = 0 if body else -errno.ENOSYS
            os.write(fd, struct.pack("=IiQ", 16 + len(body), error, request_id) + body)
