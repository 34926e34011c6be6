"""Makes and enters network namespaces. A socket stays in the namespace in which it was made."""

import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager

from orchestra_agent.runtime.spawner import syscalls

# Source: netdevice(7).
_SIOCSIFFLAGS, _IFF_UP = 0x8914, 1


def current() -> int:
    """Opens this thread's network namespace. The caller must close the descriptor."""
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


@contextmanager
def entered(namespace: int | None) -> Iterator[None]:
    """Moves this thread into a network namespace for the length of a `with` block.

    If `namespace` is None, it makes a new one, with its loopback device up. A coroutine must not await inside
    the block, because other tasks would then run in that namespace. Raises: OSError.
    """
    home = current()
    try:
        if namespace is None:
            syscalls.unshare(syscalls.CLONE_NEWNET)
        else:
            syscalls.setns(namespace, syscalls.CLONE_NEWNET)
        try:
            if namespace is None:
                with socket.socket(type=socket.SOCK_DGRAM) as control:
                    fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
            yield
        finally:
            syscalls.setns(home, syscalls.CLONE_NEWNET)
    finally:
        os.close(home)
