"""Handles SIGHUP for daemons that reload their configuration on it.

A terminal that closes also sends SIGHUP, and that should still terminate a daemon in the foreground. This
module distinguishes the two cases by checking whether the controlling terminal still exists.
"""

import asyncio
import errno
import os
import signal

# The delays after a SIGHUP at which the terminal is checked. There are several because a shell forwards
# SIGHUP before it exits, so the terminal may outlast the signal for a moment.
_TERMINAL_CHECKS_SECONDS = (0, 0.1, 1, 5)


def listen_for_hangups() -> asyncio.Event:
    """Returns an event that each SIGHUP sets.

    The SIGHUP of a closed terminal still ends the process, unless the process was ignoring SIGHUP at the time
    of this call, as it does under nohup.
    """
    loop = asyncio.get_running_loop()
    reload_requested = asyncio.Event()
    ends_with_terminal = signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN and _has_terminal()

    def on_sighup() -> None:
        if ends_with_terminal:
            for seconds in _TERMINAL_CHECKS_SECONDS:
                loop.call_later(seconds, _exit_if_terminal_is_gone)
        reload_requested.set()

    loop.add_signal_handler(signal.SIGHUP, on_sighup)
    return reload_requested


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        # Running out of file descriptors does not mean that the terminal is gone.
        return error.errno in (errno.EMFILE, errno.ENFILE)
    return True


def _exit_if_terminal_is_gone() -> None:
    if not _has_terminal():
        signal.signal(signal.SIGHUP, signal.SIG_DFL)
        signal.raise_signal(signal.SIGHUP)
