"""Makes the stdin, stdout and stderr of containers and commands: pipes, or a terminal."""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import struct
import sys

from orchestra_agent.runtime.spawner import syscalls
from orchestra_agent.runtime.spawner.descriptors import close_all

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# A large pipe needs fewer reads. An ordinary user may not get this size; see pipe(7), "Pipe capacity".
_PIPE_BYTES = 1 << 18
_F_SETPIPE_SZ = 1031
# Source: ioctl_tty(2); the device number of every /dev/ptmx.
_TIOCSCTTY = 0x540E
_TIOCSWINSZ = 0x5414
_TIOCSPTLCK = 0x40045431
_TIOCGPTPEER = 0x5441
_PTMX = os.makedev(5, 2)


class Stdio:
    """Both ends of the standard streams of one process."""

    __slots__ = ("inner", "outer")

    def __init__(self, inner: tuple[int, int, int], outer: list[int]) -> None:
        # The process's stdin (-1 for /dev/null), stdout and stderr.
        self.inner = inner
        # The other ends. For pipes they are stdin (if there is one), stdout and stderr. For a terminal there
        # is only its master side.
        self.outer = outer
        for fd in outer:
            os.set_blocking(fd, False)

    def close_inner(self) -> None:
        """Closes the process's ends in the spawner, after fork."""
        close_all({fd for fd in self.inner if fd >= 0})

    def close_outer(self) -> None:
        """Closes the other ends, when the process could not be started."""
        close_all(self.outer)

    def split(self) -> tuple[int, list[int]]:
        """(descriptor to write to the process or -1, descriptors to read its output from), all different."""
        if len(self.outer) == 1:
            return os.dup(self.outer[0]), self.outer
        return (self.outer[0] if self.inner[0] >= 0 else -1), self.outer[-2:]


def _one_pipe() -> Stdio:
    """One pipe for stdout and stderr. Raises: OSError."""
    read, write = os.pipe2(os.O_CLOEXEC)
    return Stdio((-1, write, write), [read])


def _pipes(*, stdin: bool, large: bool = False) -> Stdio:
    """A pipe for each. Raises: OSError."""
    made: list[int] = []
    try:
        for _ in range(3 if stdin else 2):
            made += os.pipe2(os.O_CLOEXEC)
    except OSError:
        close_all(made)
        raise
    if large:
        for fd in made[::2]:
            with contextlib.suppress(OSError):
                fcntl.fcntl(fd, _F_SETPIPE_SZ, _PIPE_BYTES)
    out_r, out_w, err_r, err_w, *stdin_ends = made
    return Stdio((stdin_ends[0] if stdin else -1, out_w, err_w), [*stdin_ends[1:], out_r, err_r])


def _terminal(rows: int, columns: int, root: str) -> Stdio:
    """A terminal. rows, columns: 0 if not known. root: the container's root directory. Raises: OSError."""
    try:
        master, slave = _terminal_in(root)
    except OSError:
        # The container has no devpts of its own.
        master, slave = os.openpty()
    if rows and columns:
        fcntl.ioctl(slave, _TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))
    return Stdio((slave, slave, slave), [master])


def _terminal_in(root: str) -> tuple[int, int]:
    """(master, slave) of a new terminal in the container's own /dev/pts. Raises: OSError."""
    found = os.open(f"{root}/dev/pts/ptmx", os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        # The container may have replaced the file by anything; opening that could block or do harm.
        if os.fstat(found).st_rdev != _PTMX:
            raise FileNotFoundError(2, "no terminals there")
        master = os.open(f"/proc/self/fd/{found}", os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC)
    finally:
        os.close(found)
    try:
        fcntl.ioctl(master, _TIOCSPTLCK, bytes(4))
        return master, fcntl.ioctl(master, _TIOCGPTPEER, os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC)
    except OSError:
        os.close(master)
        raise


def for_command(request: dict[str, Any], root: str) -> Stdio:
    """Makes the standard streams of a command in a container whose root directory is `root`.

    Without `streams` in the request the spawner keeps the command's output. Raises: OSError.
    """
    asked = request.get("streams")
    if asked is None:
        return _one_pipe()
    if asked["tty"]:
        request["env"] = {"TERM": "xterm", **request["env"]}
        if (request["security"] or {}).get("of_image"):
            # containerd sets it over the container's own, which is often "dumb".
            request["env"]["TERM"] = "xterm"
        return _terminal(asked["rows"], asked["columns"], root)
    return _pipes(stdin=asked["stdin"], large=True)


def for_container(request: dict[str, Any], *, own_terminal: bool) -> Stdio:
    """Makes the standard streams of a container, as its manifest says (tty, stdin). Raises: OSError.

    own_terminal: a terminal is to be one of the container's own /dev/pts, which does not exist yet. Until
    `use_own_terminal` the streams are then a socket.
    """
    if not request.get("tty"):
        return _pipes(stdin=request.get("stdin", False))
    request["env"] = {"TERM": "xterm", **request["env"]}
    if not own_terminal:
        return _terminal(0, 0, "")
    request["own_terminal"] = True
    ours, its = (each.detach() for each in socket.socketpair())
    return Stdio((its, its, its), [ours])


def use(stdin: int, stdout: int, stderr: int) -> None:
    """Makes these descriptors the standard streams of this process. stdin: -1 for /dev/null."""
    os.dup2(stdin if stdin >= 0 else os.open("/dev/null", os.O_RDONLY), 0)
    os.dup2(stdout, 1)
    os.dup2(stderr, 2)
    if stdin >= 0 and os.isatty(0):
        # A controlling terminal turns Ctrl-C into SIGINT, and its end into SIGHUP.
        fcntl.ioctl(0, _TIOCSCTTY, 0)


def use_own_terminal() -> None:
    """Makes a terminal in this process's root, which becomes its standard streams and /dev/console.

    The master side goes to the spawner, through the socket that is stdout. Raises: OSError.
    """
    master, slave = _terminal_in("")
    with socket.socket(fileno=os.dup(1)) as spawner:
        spawner.sendmsg([b"+"], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, master.to_bytes(4, sys.byteorder))])
    os.close(master)
    with contextlib.suppress(FileExistsError):
        os.mknod("/dev/console")
    syscalls.mount(f"/proc/self/fd/{slave}", "/dev/console", "", syscalls.MS_BIND)
    use(slave, slave, slave)


def receive_terminal(fd: int) -> tuple[int, list[int]]:
    """Reads what `use_own_terminal` has sent, as Stdio.split returns it, and closes the socket."""
    with socket.socket(fileno=fd) as container:
        try:
            _, masters, _, _ = socket.recv_fds(container, 1, 1)
        except OSError:
            masters = []
    if not masters:
        # The start has failed before that step.
        return -1, []
    os.set_inheritable(masters[0], False)
    return Stdio((-1, -1, -1), masters).split()
