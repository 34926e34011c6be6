"""The entry point that resumes `orchestra up` after a hibernation.

`orchestra up` runs a local cluster as child processes. While it is idle, it "hibernates" to free its memory:
it saves its state in a file, and replaces itself (exec) with a tiny waiting program. When there is work
again, such as a signal or a child that has exited, that program execs this module. An exec keeps the process
id, so the cluster's processes are still its children. See `hosts/local/hibernation.py`.

The only argument is the file descriptor of the saved state.
"""

import asyncio
import sys
from functools import partial

from orchestra.aio.lifetime import run_until_stopped
from orchestra.aio.waiting import first_of
from orchestra.base import log as logging
from orchestra.base.startup.garbage_collection import skip_last_collections
from orchestra.cli.invocation import PIPE_CLOSED, report_error
from orchestra.cli.verbs.up_progress import ProgressPrinter, run_and_report
from orchestra.hosts.local.haproxy_provider import HAProxyProvider
from orchestra.hosts.local.hibernation import (
    SavedState,
    hibernate_when_idle,
    load_state,
    unblock_stop_signals,
)
from orchestra.hosts.local.resumable import ResumableCluster


async def _resume(state: SavedState, stop: asyncio.Event) -> int:
    # The signals were blocked across the exec, so that none was lost before its handler existed.
    unblock_stop_signals()
    # `began` is when `up` was started, on the monotonic clock. `progress.say` prints a line for the user,
    # with the seconds since then.
    progress = ProgressPrinter(state["began"])
    cluster = ResumableCluster.resumed(state["cluster"], progress.say)
    # This runs the cluster until `_supervise` ends, then stops it and prints the outcome. It passes
    # `_supervise` the HAProxyProvider, which downloads HAProxy (the Ingress proxy) if the machine has none.
    return await run_and_report(cluster, progress, partial(_supervise, state, cluster, stop))


async def _supervise(
    state: SavedState, cluster: ResumableCluster, stop: asyncio.Event, haproxy: HAProxyProvider
) -> None:
    """Supervises the cluster until it is stopped or fails, and hibernates again when it is idle."""
    work = [hibernate_when_idle(cluster, haproxy, stop, began=state["began"], verbosity=state["verbosity"])]
    if state["awaits_route"]:
        # The machine has no HAProxy, and the cluster has had no Ingress or Gateway route that needs it.
        work.append(_provide_haproxy(cluster, haproxy))
    await first_of(stop.wait(), cluster.failed.wait(), *work)
    # `failed` is set when so many masters (the control plane's processes) fail to start again that the rest
    # cannot run the cluster. `start_error` returns the error that says so.
    if cluster.failed.is_set():
        raise cluster.start_error()


async def _provide_haproxy(cluster: ResumableCluster, haproxy: HAProxyProvider) -> None:
    """Waits for the cluster's first Ingress or Gateway route, and then downloads HAProxy. Never returns."""
    from orchestra.client import Client, Credentials

    # Empty credentials suffice: a master trusts local connections from the Unix user that it runs as.
    async with Client(cluster.server, credentials=Credentials()) as client:
        await haproxy.run(client)


def main() -> int:
    """Resumes the cluster, and returns the exit code of `up`."""
    state = load_state(int(sys.argv[1]))
    logging.configure(state["verbosity"])
    try:
        # `_resume` is passed an event that SIGINT and SIGTERM set.
        return run_until_stopped(partial(_resume, state))
    except BrokenPipeError:
        # The exit code 141, as after SIGPIPE.
        return PIPE_CLOSED
    except Exception as error:  # noqa: BLE001 - even a bug should print a message, and no traceback
        return report_error(error, "up", sys.stderr, verbose=bool(state["verbosity"]))


if __name__ == "__main__":
    # Saves time at the exit, when Python would otherwise search for cyclic garbage.
    skip_last_collections()
    sys.exit(main())
