"""Continues an `orchestra up` of 0.6.0 whose files have been upgraded while its cluster ran.

An idle `up` of that release replaces itself with a small waiting program. At a signal, a child's exit or the
first route, that program executes this module by name, with the descriptor of the saved state as its
argument. Without this module the process would fail, and its cluster would stop.
"""

import asyncio
import json
import signal
import sys
from functools import partial
from typing import TypedDict

from orchestra.aio.lifetime import run_until_stopped
from orchestra.base import log as logging
from orchestra.cli.invocation import PIPE_CLOSED, report_error
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.local.supervising import run_and_report, supervise
from orchestra.hosts.local.resumable import ClusterState, ResumedCluster


class _SavedState(TypedDict):
    cluster: ClusterState
    # Whether HAProxy is still to be downloaded when the cluster gets its first route.
    awaits_route: bool
    # When `up` began, on the monotonic clock.
    began: float
    verbosity: int


async def _resume(state: _SavedState, stop: asyncio.Event) -> int:
    # The signals were blocked across the exec, so that none was lost before its handler existed.
    signal.pthread_sigmask(signal.SIG_UNBLOCK, (signal.SIGINT, signal.SIGTERM))
    progress = ProgressPrinter(state["began"])
    cluster = ResumedCluster(state["cluster"], progress.say)
    work = partial(supervise, cluster, stop=stop, needs_haproxy=state["awaits_route"])
    return await run_and_report(cluster, progress, work)


def main() -> int:
    """Resumes the cluster, and returns the exit code of `up`."""
    with open(int(sys.argv[1])) as file:
        state: _SavedState = json.load(file)
    logging.configure(state["verbosity"])
    try:
        return run_until_stopped(partial(_resume, state))
    except BrokenPipeError:
        return PIPE_CLOSED
    except Exception as error:  # noqa: BLE001 - even a bug should print a message, and no traceback
        return report_error(error, "up", sys.stderr, verbose=bool(state["verbosity"]))


if __name__ == "__main__":
    sys.exit(main())
