"""Tells a SIGHUP that asks for a reload from the SIGHUP of a closed terminal."""

import asyncio
import errno
import os
import signal

# A shell passes SIGHUP on before it exits, so the terminal may outlast the signal for a moment.
_TERMINAL_CHECKS_SECONDS = (0, 0.1, 1, 5)


def listen_for_hangups() -> asyncio.Event:
    """Returns an event that each SIGHUP sets.

    The SIGHUP of a closed terminal still ends the process, unless it runs under nohup.
    """
    loop = asyncio.get_running_loop()
    asked = asyncio.Event()
    ends_with_terminal = signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN and _has_terminal()

    def hung_up() -> None:
        for seconds in _TERMINAL_CHECKS_SECONDS if ends_with_terminal else ():
            loop.call_later(seconds, _end_without_terminal)
        asked.set()

    loop.add_signal_handler(signal.SIGHUP, hung_up)
    return asked


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        # A lack of descriptors is no reason to end.
        return error.errno in (errno.EMFILE, errno.ENFILE)
    return True


def _end_without_terminal() -> None:
    if not _has_terminal():
        signal.signal(signal.SIGHUP, signal.SIG_DFL)
        signal.raise_signal(signal.SIGHUP)
