"""The program that a killed agent or master becomes, and that later becomes the agent or master again.

execve(2) closes the daemon's sockets and releases its locks, as its death would. But the pid stays, so a
service manager does not restart the daemon too early, and none is needed to restart it. This file runs as a
script with only the standard library.

    waiter.py FAULT DEADLINE LIFELINE_FD PYTHON ARGUMENT...
"""

import contextlib
import os
import select
import signal
import socket
import struct
import sys
import time

_FEED_SECONDS = 1.0


def feed_watchdog(address: str, pid: int, status: str) -> None:
    """Tells the service manager at this $NOTIFY_SOCKET that a process is well. Source: sd_notify(3)."""
    if not address:
        return
    message = [f"WATCHDOG=1\nSTATUS={status}\n".encode()]
    target = "\0" + address[1:] if address.startswith("@") else address
    # systemd hears only the service's main process. Root may speak in its name.
    credentials = (
        socket.SOL_SOCKET,
        socket.SCM_CREDENTIALS,
        struct.pack("iII", pid, os.getuid(), os.getgid()),
    )
    # After an error, the watchdog may restart the daemon, which only ends the fault early.
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        try:
            sender.sendmsg(message, [credentials], socket.MSG_DONTWAIT, target)
        except PermissionError:
            sender.sendmsg(message, [], socket.MSG_DONTWAIT, target)


def _reap_children() -> None:
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def _main(fault: str, deadline: str, lifeline: str, *command: str) -> None:
    # SIGTERM and SIGINT end this process, and so stop the service. SIGHUP asks the daemon to reload.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.signal(signal.SIGHUP, lambda *_: None)
    # The holder closes the lifeline to end the fault. A daemon whose parent is gone has to stop its pods.
    watched = [int(lifeline), 0] if "--with-parent" in command else [int(lifeline)]
    poller = select.poll()
    for fd in watched:
        poller.register(fd, select.POLLHUP)
    while (seconds := float(deadline) - time.monotonic()) > 0:
        feed_watchdog(os.environ.get("NOTIFY_SOCKET", ""), os.getpid(), f"killed by the fault {fault}")
        _reap_children()
        if poller.poll(min(seconds, _FEED_SECONDS) * 1000):
            break
    os.close(int(lifeline))
    _reap_children()
    os.execv(command[0], command)


if __name__ == "__main__":
    _main(*sys.argv[1:])
