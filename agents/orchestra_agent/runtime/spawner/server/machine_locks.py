"""Holds locks among the nodes of one machine, for as long as the sockets that they stand for stay open.

A lock is an abstract Unix socket. If it ended with the agent, another node would take it, and find its ports
still in use.
"""

from __future__ import annotations

import errno
import os
import socket


def hold_only(locks: dict[str, int], names: list[str]) -> list[str]:
    """Takes those of the locks that are free, releases all others, and returns the names of the held ones."""
    for name in locks.keys() - names:
        os.close(locks.pop(name))
    for name in names - locks.keys():
        with socket.socket(socket.AF_UNIX) as lock:
            try:
                lock.bind(f"\0{name}")
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                locks[name] = lock.detach()
    return list(locks)
