"""How a daemon freezes or kills itself, so that it comes back without anybody's help.

The *lifeline* is a pipe whose other end only the holder has open, and to which nothing is written. It closes
when the holder ends the fault, or dies. `deadline` is by the monotonic clock.
"""

import contextlib
import ctypes
import fcntl
import os
import select
import signal
import struct
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NoReturn

from orchestra_agent.features.chaos import waiter
from orchestra_agent.node import user_ids

# fcntl(2): the signal that O_ASYNC sends. The module fcntl lacks it in some builds.
_F_SETSIG: Final = 10
_SIGEVENT_BYTES: Final = 64
_COPIER_MODULE: Final = b"orchestra_agent.features.volume_copies.copier"


def first_environment() -> dict[str, str]:
    """Returns the environment with which this process was started. A daemon removes some variables."""
    entries = (
        os.fsdecode(each).partition("=") for each in Path("/proc/self/environ").read_bytes().split(b"\0")
    )
    return {name: value for name, _, value in entries if name}


def is_closed(lifeline: int) -> bool:
    poller = select.poll()
    poller.register(lifeline, select.POLLHUP)
    return bool(poller.poll(0))


def freeze(lifeline: int, deadline: float) -> None:
    """Stops this process until the lifeline closes, the deadline passes or SIGCONT comes. Raises: OSError."""
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(lifeline, _F_SETSIG, signal.SIGCONT)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
    with _continued_after(deadline - time.monotonic()):
        # A lifeline that closed before O_ASYNC was set sends no signal.
        if not is_closed(lifeline):
            os.kill(os.getpid(), signal.SIGSTOP)


@contextlib.contextmanager
def _continued_after(seconds: float) -> Iterator[None]:
    """Makes the kernel send SIGCONT after this time, and then every second. Source: timer_create(2)."""
    library = ctypes.CDLL(None, use_errno=True)
    if not hasattr(library, "timer_create"):
        # glibc before 2.34.
        library = ctypes.CDLL("librt.so.1", use_errno=True)
    # struct sigevent: a value, the signal, and SIGEV_SIGNAL.
    event = struct.pack("Pii", 0, signal.SIGCONT, 0).ljust(_SIGEVENT_BYTES, b"\0")
    timer = ctypes.c_void_p()
    if library.timer_create(time.CLOCK_MONOTONIC, event, ctypes.byref(timer)):
        raise OSError(ctypes.get_errno(), "cannot create the timer that ends the freeze")
    try:
        # struct itimerspec: the interval, and the first expiry. An expiry of 0 would disarm the timer.
        times = struct.pack("llll", 1, 0, *divmod(max(1, int(seconds * 1e9)), 10**9))
        if library.timer_settime(timer, 0, times, None):
            raise OSError(ctypes.get_errno(), "cannot set the timer that ends the freeze")
        yield
    finally:
        library.timer_delete(timer)


def kill_copiers() -> None:
    """Kills this agent's volume copiers. They rely on PR_SET_PDEATHSIG, which execve(2) does not trigger."""
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            parent = int((folder / "stat").read_bytes().rpartition(b")")[2].split()[1])
            if parent == os.getpid() and _COPIER_MODULE in (folder / "cmdline").read_bytes().split(b"\0"):
                os.kill(int(folder.name), signal.SIGKILL)


def die(fault: str, lifeline: int, deadline: float) -> NoReturn:
    """Replaces this process with the waiter. Raises: OSError."""
    environment = first_environment()
    if user_ids.agent_namespace.user:
        environment[user_ids.HOST_UID_VARIABLE] = str(user_ids.agent_namespace.user)
    kill_copiers()
    os.set_inheritable(lifeline, True)
    # A master's loop monitor uses this timer, which would outlive its signal handler.
    signal.setitimer(signal.ITIMER_PROF, 0)
    arguments = [fault, str(deadline), str(lifeline), sys.executable, *sys.orig_argv[1:]]
    os.execve(sys.executable, [sys.executable, "-I", "-S", waiter.__file__, *arguments], environment)
