"""Reports to the service manager, such as systemd, that this daemon is ready and that its event loop runs.

Without a service manager, all functions do nothing. Source: sd_notify(3) and sd_watchdog_enabled(3).
"""

import asyncio
import faulthandler
import os
import socket

from orchestra.base.log import get_logger

log = get_logger("service")

_KEEP_ALIVES_PER_WATCHDOG_PERIOD = 4
# Sending may block, because the service manager's queue may be full during a boot.
_SEND_TIMEOUT_SECONDS = 1.0
# The time that the process needs to exit, which `extend_stop_timeout` adds to the requested time.
_EXIT_SECONDS = 20


class _ServiceManager:
    """The process-wide state of the connection to the service manager."""

    # The address of its Unix socket, or "" if there is no service manager.
    address = ""
    # The READY and STATUS lines. Until shutdown, every message repeats them, in case an earlier one was lost.
    state = ""
    # Whether the last send failed. Later sends then neither block nor log, until one succeeds.
    is_unreachable = False


def attach(loop: asyncio.AbstractEventLoop) -> None:
    """Reads the service manager's environment variables, and sends keep-alives to its watchdog from `loop`.

    The variables are removed, so that no child process inherits them.
    """
    address = os.environ.pop("NOTIFY_SOCKET", "")
    period_us = os.environ.pop("WATCHDOG_USEC", "")
    pid = os.environ.pop("WATCHDOG_PID", "")
    _ServiceManager.address = "\0" + address[1:] if address.startswith("@") else address
    if address and period_us.isdecimal() and int(period_us) and pid in ("", str(os.getpid())):
        # An expired watchdog sends SIGABRT, and faulthandler then logs the stack of each thread.
        faulthandler.enable()
        _feed_watchdog(loop, int(period_us) / 1e6 / _KEEP_ALIVES_PER_WATCHDOG_PERIOD)


def report_ready(status: str) -> None:
    """Reports that this process has started.

    The service manager may hold up the machine's boot until this call. So call it before waiting for other
    machines of the cluster, which may be down.
    """
    _ServiceManager.state = f"READY=1\nSTATUS={status}\n"
    _send("")


def extend_stop_timeout(seconds: float) -> None:
    """Asks the service manager, during shutdown, to allow `seconds` more, plus some time for the exit."""
    _ServiceManager.state = ""
    _send(f"EXTEND_TIMEOUT_USEC={int((seconds + _EXIT_SECONDS) * 1e6)}\n")


def _feed_watchdog(loop: asyncio.AbstractEventLoop, seconds: float) -> None:
    _send("WATCHDOG=1\n")
    loop.call_later(seconds, _feed_watchdog, loop, seconds)


def _send(message: str) -> None:
    """Sends the lines of `_ServiceManager.state`, followed by `message`, which may be empty."""
    if not _ServiceManager.address:
        return
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(0 if _ServiceManager.is_unreachable else _SEND_TIMEOUT_SECONDS)
            sender.connect(_ServiceManager.address)
            sender.send((_ServiceManager.state + message).encode())
    except OSError as error:
        if not _ServiceManager.is_unreachable:
            log.warning("cannot send a notification to the service manager", why=error)
        _ServiceManager.is_unreachable = True
    else:
        _ServiceManager.is_unreachable = False
