"""The lines of progress that `orchestra up` prints, before and after a hibernation."""

import os
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import aclosing

from orchestra.base.errors import OrchestraError
from orchestra.cli.kubeconfig.locations import paths_with_own_entries
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.haproxy_provider import HAProxyProvider


class Progress:
    """Prints progress. On a terminal, a line of `show` replaces the one before."""

    def __init__(self, began: float) -> None:
        """`began` is when `up` began, on the monotonic clock."""
        self._live = sys.stdout.isatty()
        self.began = began
        self._shown = ""

    def say(self, line: str) -> None:
        """Prints a permanent line."""
        self.clear()
        print(f"[{time.monotonic() - self.began:5.1f}s] {line}", flush=True)

    def show(self, line: str) -> None:
        """Prints a temporary line, if it has changed."""
        if line == self._shown:
            return
        self._shown = line
        if self._live:
            print(f"\r\x1b[K[{time.monotonic() - self.began:5.1f}s] {line}", end="", flush=True)
        else:
            print(f"[{time.monotonic() - self.began:5.1f}s] {line}", flush=True)

    def clear(self) -> None:
        """Removes the temporary line."""
        if self._live and self._shown:
            print("\r\x1b[K", end="", flush=True)
        self._shown = ""


async def run_and_report(
    cluster: LocalCluster, progress: Progress, work: Callable[[HAProxyProvider], Awaitable[None]]
) -> int:
    """Runs the cluster until `work` ends, then stops it and prints the outcome. Returns the exit code."""
    failed = False
    try:
        async with cluster, aclosing(HAProxyProvider(progress.say)) as haproxy:
            await work(haproxy)
            progress.say("stopping")
    except OrchestraError as error:
        progress.clear()
        print(f"error: {error}", file=sys.stderr)
        failed = True
    if not cluster.data_dir.exists() and paths_with_own_entries(os.environ):
        from orchestra.cli.kubeconfig.renewal import KnownCluster, remove_entries

        remove_entries(KnownCluster(list(cluster.servers.values())), progress.say)
    progress.say("stopped" if cluster.data_dir.exists() else "stopped: no process, port or file is left")
    return 1 if failed else 0
