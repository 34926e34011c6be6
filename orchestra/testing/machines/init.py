"""The first process of an isolated machine. When it ends, the kernel kills all others, and frees the mounts.

Its arguments are the host name, and then pairs of a file and the path at which the machine sees it. It prints
a line when the machine is ready, and ends with its standard input. It runs as a script, without `site`.
"""

import ctypes
import os
import signal
import sys

# Source: linux/mount.h.
_MS_NOSUID_NODEV_NOEXEC = 0xE
_MS_BIND = 0x1000
_MS_REC = 0x4000
_MS_SLAVE = 0x80000
_MS_SHARED = 0x100000


def main(name: str, files: list[str]) -> None:
    libc = ctypes.CDLL(None, use_errno=True)

    def mount(source: str, target: str, filesystem: bytes | None, flags: int) -> None:
        if libc.mount(os.fsencode(source), os.fsencode(target), filesystem, ctypes.c_ulong(flags), None):
            sys.exit(f"cannot mount {target}: {os.strerror(ctypes.get_errno())}")

    # No mount reaches the host. Within the machine, mounts propagate as under systemd.
    mount("", "/", None, _MS_REC | _MS_SLAVE)
    mount("", "/", None, _MS_REC | _MS_SHARED)
    mount("proc", "/proc", b"proc", _MS_NOSUID_NODEV_NOEXEC)
    for source, target in zip(files[::2], files[1::2], strict=True):
        if os.path.exists(target):
            mount(source, target, None, _MS_BIND)
    libc.sethostname(name.encode(), len(name))
    # The kernel then reaps the orphans.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    print("ready", flush=True)
    sys.stdin.buffer.read()


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])
