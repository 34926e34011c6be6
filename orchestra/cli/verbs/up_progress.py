"""Prints the progress of `orchestra up`, and stops its local cluster at the end.

`orchestra up` runs a whole cluster on this machine, as child processes. `up.py` starts the cluster. While the
command is idle, it execs a tiny program to save memory, which execs `up_resume.py` when there is work again.
`up.py` and `up_resume.py` both use this file.
"""

import os
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import aclosing

from orchestra.base.errors import OrchestraError
from orchestra.cli.kubeconfig.locations import paths_with_orchestra_entries
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.haproxy_provider import HAProxyProvider


class ProgressPrinter:
    """Prints lines with the elapsed time. On a terminal, each temporary line overwrites the previous one."""

    def __init__(self, began: float) -> None:
        """Creates a printer for a command that started at `began`, in seconds on the monotonic clock."""
        self._is_terminal = sys.stdout.isatty()
        self.began = began
        self._temporary_line = ""

    def say(self, line: str) -> None:
        """Prints a permanent line."""
        self.clear()
        print(f"[{time.monotonic() - self.began:5.1f}s] {line}", flush=True)

    def show(self, line: str) -> None:
        """Prints a temporary line, if it has changed."""
        if line == self._temporary_line:
            return
        self._temporary_line = line
        if self._is_terminal:
            # The escape sequence returns to the start of the line, and erases it.
            print(f"\r\x1b[K[{time.monotonic() - self.began:5.1f}s] {line}", end="", flush=True)
        else:
            print(f"[{time.monotonic() - self.began:5.1f}s] {line}", flush=True)

    def clear(self) -> None:
        """Removes the temporary line."""
        if self._is_terminal and self._temporary_line:
            print("\r\x1b[K", end="", flush=True)
        self._temporary_line = ""


async def run_and_report(
    cluster: LocalCluster, progress: ProgressPrinter, work: Callable[[HAProxyProvider], Awaitable[None]]
) -> int:
    """Runs the cluster until `work` ends, then stops it and prints the outcome. Returns the exit code.

    `work` gets an `HAProxyProvider`, which downloads HAProxy if Ingresses need it and the machine lacks it.
    """
    failed = False
    try:
        async with cluster, aclosing(HAProxyProvider(progress.say)) as haproxy:
            await work(haproxy)
            progress.say("stopping")
    except OrchestraError as error:
        progress.clear()
        print(f"error: {error}", file=sys.stderr)
        failed = True
    # A cluster whose data directory was temporary is gone permanently, so its kubeconfig entries are removed,
    # if any kubeconfig file has entries that Orchestra wrote.
    if not cluster.data_dir.exists() and paths_with_orchestra_entries(os.environ):
        from orchestra.cli.kubeconfig.renewal import KnownCluster, remove_entries

        # The entries are identified by the addresses of the cluster's API servers ("masters").
        remove_entries(KnownCluster(masters=list(cluster.servers.values())), progress.say)
    progress.say("stopped" if cluster.data_dir.exists() else "stopped: no process, port or file is left")
    return 1 if failed else 0
