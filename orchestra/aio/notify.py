"""Tells the service manager that this process is ready, and that its event loop still runs.

Source: sd_notify(3) and sd_watchdog_enabled(3). Without a service manager all of it does nothing.
"""

import asyncio
import faulthandler
import os
import socket

from orchestra.base.log import get_logger

log = get_logger("service")

_FEEDS_PER_PERIOD = 4
# The manager's queue may be full during a boot.
_SEND_SECONDS = 1.0
_EXIT_SECONDS = 20


class _Manager:
    address = ""
    # The state is repeated in every message, so that the next one makes up for one that is lost.
    state = ""
    is_deaf = False


def attach(loop: asyncio.AbstractEventLoop) -> None:
    """Takes the manager's variables, so that no child inherits them, and feeds its watchdog from `loop`."""
    address = os.environ.pop("NOTIFY_SOCKET", "")
    period_us = os.environ.pop("WATCHDOG_USEC", "")
    pid = os.environ.pop("WATCHDOG_PID", "")
    _Manager.address = "\0" + address[1:] if address.startswith("@") else address
    if address and period_us.isdecimal() and int(period_us) and pid in ("", str(os.getpid())):
        # The watchdog sends SIGABRT: the log then shows where each thread stood.
        faulthandler.enable()
        _feed(loop, int(period_us) / 1e6 / _FEEDS_PER_PERIOD)


def report_ready(status: str) -> None:
    """Reports that this process is ready: it has done everything that needs no other machine.

    The machine's boot waits for this.
    """
    _Manager.state = f"READY=1\nSTATUS={status}\n"
    _send("")


def extend_stop_timeout(seconds: float) -> None:
    """Asks the manager, while stopping, to allow `seconds` and a little more for the exit."""
    _Manager.state = ""
    _send(f"EXTEND_TIMEOUT_USEC={int((seconds + _EXIT_SECONDS) * 1e6)}\n")


def _feed(loop: asyncio.AbstractEventLoop, seconds: float) -> None:
    _send("WATCHDOG=1\n")
    loop.call_later(seconds, _feed, loop, seconds)


def _send(message: str) -> None:
    if not _Manager.address:
        return
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(0 if _Manager.is_deaf else _SEND_SECONDS)
            sender.connect(_Manager.address)
            sender.send((_Manager.state + message).encode())
    except OSError as error:
        if not _Manager.is_deaf:
            log.warning("the service manager does not listen", why=error)
        _Manager.is_deaf = True
    else:
        _Manager.is_deaf = False
