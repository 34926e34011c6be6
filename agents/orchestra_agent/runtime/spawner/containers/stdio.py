"""Creates the stdin, stdout and stderr of containers, and of commands in them: pipes, or a terminal.

The "inner" ends belong to the new process, and the "outer" ends to the spawner.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import socket
import struct
import sys

from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import ProcessConfig
    from orchestra_agent.runtime.spawner.protocol.request_parts import StreamSettings

# A large pipe needs fewer reads. An ordinary user may not get this size; see pipe(7), "Pipe capacity".
_PIPE_BYTES = 1 << 18
_F_SETPIPE_SZ = 1031
# Source: ioctl_tty(2).
_TIOCSCTTY = 0x540E
_TIOCSWINSZ = 0x5414
_TIOCSPTLCK = 0x40045431
_TIOCGPTPEER = 0x5441
# The device number of every /dev/ptmx.
_PTMX = os.makedev(5, 2)


class Stdio:
    """Both ends of the standard streams of one process."""

    __slots__ = ("inner", "outer")

    def __init__(self, inner: tuple[int, int, int], outer: list[int]) -> None:
        # The process's stdin (-1 for /dev/null), stdout and stderr.
        self.inner = inner
        # The other ends. For pipes they are stdin (if there is one), stdout and stderr. There is only one for
        # a terminal (its master side), or if stdout and stderr share a pipe.
        self.outer = outer
        for fd in outer:
            os.set_blocking(fd, False)

    def close_inner(self) -> None:
        """Closes the process's ends in the spawner, after fork."""
        close_all({fd for fd in self.inner if fd >= 0})

    def close_outer(self) -> None:
        """Closes the outer ends, when the process could not be started."""
        close_all(self.outer)

    def split(self) -> tuple[int, list[int]]:
        """Returns the outer ends as (stdin or -1, the outputs). A single end is duplicated for stdin."""
        if len(self.outer) == 1:
            return os.dup(self.outer[0]), self.outer
        return (self.outer[0] if self.inner[0] >= 0 else -1), self.outer[-2:]


def _one_pipe() -> Stdio:
    """Creates one pipe for both stdout and stderr. Raises: OSError."""
    read, write = os.pipe2(os.O_CLOEXEC)
    return Stdio((-1, write, write), [read])


def _pipes(*, stdin: bool, large: bool = False) -> Stdio:
    """Creates a pipe for each stream. Raises: OSError."""
    fds: list[int] = []
    try:
        for _ in range(3 if stdin else 2):
            fds += os.pipe2(os.O_CLOEXEC)
    except OSError:
        close_all(fds)
        raise
    if large:
        for fd in fds[::2]:
            _enlarge(fd)
    out_r, out_w, err_r, err_w, *stdin_ends = fds
    return Stdio((stdin_ends[0] if stdin else -1, out_w, err_w), [*stdin_ends[1:], out_r, err_r])


def large_pipe() -> tuple[int, int]:
    """Returns the reading and the writing end of a non-blocking pipe. Raises: OSError."""
    read, write = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
    _enlarge(read)
    return read, write


def _enlarge(pipe: int) -> None:
    with contextlib.suppress(OSError):
        fcntl.fcntl(pipe, _F_SETPIPE_SZ, _PIPE_BYTES)


def _terminal(rows: int, columns: int, root: str) -> Stdio:
    """Creates a terminal in the /dev/pts under `root`. A size of 0 is not applied. Raises: OSError."""
    try:
        master, slave = _terminal_in(root)
    except OSError:
        # The container has no devpts of its own.
        master, slave = os.openpty()
    if rows and columns:
        fcntl.ioctl(slave, _TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))
    return Stdio((slave, slave, slave), [master])


def _terminal_in(root: str) -> tuple[int, int]:
    """Returns (master, slave) of a new terminal in the container's own /dev/pts. Raises: OSError."""
    ptmx = os.open(f"{root}/dev/pts/ptmx", os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        # The container may have replaced the file by anything; opening that could block or do harm.
        if os.fstat(ptmx).st_rdev != _PTMX:
            raise FileNotFoundError(errno.ENOENT, "no terminals there")
        master = os.open(f"/proc/self/fd/{ptmx}", os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC)
    finally:
        os.close(ptmx)
    try:
        fcntl.ioctl(master, _TIOCSPTLCK, bytes(4))
        return master, fcntl.ioctl(master, _TIOCGPTPEER, os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC)
    except OSError:
        os.close(master)
        raise


def for_command(config: ProcessConfig, streams: StreamSettings | None, root: str) -> Stdio:
    """Creates the standard streams of a command in a container whose root directory is `root`.

    `streams` has the options of an interactive command. If it is None, the command gets no stdin, and one
    pipe for both outputs. For a terminal, this adds TERM to the environment. Raises: OSError.
    """
    if streams is None:
        return _one_pipe()
    if streams["tty"]:
        config["env"] = {"TERM": "xterm", **config["env"]}
        if config["security"] and config["security"]["of_image"]:
            # Like containerd, override the container's own TERM, which is often "dumb".
            config["env"]["TERM"] = "xterm"
        return _terminal(streams["rows"], streams["columns"], root)
    return _pipes(stdin=streams["stdin"], large=True)


def discarding() -> Stdio:
    """Creates standard streams that are all /dev/null. Raises: OSError."""
    null = os.open(os.devnull, os.O_WRONLY | os.O_CLOEXEC)
    return Stdio((-1, null, null), [])


def for_container(config: ProcessConfig, *, own_terminal: bool) -> Stdio:
    """Creates the standard streams of a container, as its manifest says (tty, stdin). Raises: OSError.

    `own_terminal` asks for a terminal from the container's own /dev/pts, which is not mounted yet. So this
    returns a socket pair as a placeholder. The forked child later creates the terminal, and sends its master
    side back through the socket (see `use_own_terminal`).
    """
    if not config["tty"]:
        return _pipes(stdin=config["stdin"])
    config["env"] = {"TERM": "xterm", **config["env"]}
    if not own_terminal:
        # With the root "", the terminal comes from the spawner's own /dev/pts.
        return _terminal(rows=0, columns=0, root="")
    # This tells the forked child to call `use_own_terminal` once it is in the container's root directory.
    config["own_terminal"] = True
    outer, inner = (each.detach() for each in socket.socketpair())
    return Stdio((inner, inner, inner), [outer])


def use(stdin: int, stdout: int, stderr: int) -> None:
    """Makes these descriptors the standard streams of this process. A stdin of -1 stands for /dev/null."""
    os.dup2(stdin if stdin >= 0 else os.open("/dev/null", os.O_RDONLY), 0)
    os.dup2(stdout, 1)
    os.dup2(stderr, 2)
    if stdin >= 0 and os.isatty(0):
        # A controlling terminal turns Ctrl-C into SIGINT, and a hangup into SIGHUP.
        fcntl.ioctl(0, _TIOCSCTTY, 0)


def use_own_terminal() -> None:
    """Creates a terminal in this process's root, which becomes its standard streams and /dev/console.

    The master side goes to the spawner, through the socket that is stdout. Raises: OSError.
    """
    master, slave = _terminal_in("")
    with socket.socket(fileno=os.dup(1)) as spawner:
        # A descriptor can only be sent along with at least one byte of data. The byte's value is ignored.
        spawner.sendmsg([b"+"], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, master.to_bytes(4, sys.byteorder))])
    os.close(master)
    with contextlib.suppress(FileExistsError):
        os.mknod("/dev/console")
    syscalls.mount(f"/proc/self/fd/{slave}", "/dev/console", "", syscalls.MS_BIND)
    use(slave, slave, slave)


def receive_terminal(fd: int) -> tuple[int, list[int]]:
    """Returns the terminal from `use_own_terminal` in the form of Stdio.split, and closes the socket."""
    with socket.socket(fileno=fd) as container:
        try:
            _, masters, _, _ = socket.recv_fds(container, 1, 1)
        except OSError:
            masters = []
    if not masters:
        # The container's process has failed before it could send the terminal.
        return -1, []
    os.set_inheritable(masters[0], False)
    return Stdio((-1, -1, -1), masters).split()
