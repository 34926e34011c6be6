"""The program that `orchestra up` continues as after a hibernation. See `hosts/local/hibernation.py`.

Its one argument is the descriptor of the file with the saved state.
"""

import asyncio
import sys
from functools import partial

from orchestra.aio.lifetime import run_until_stopped
from orchestra.aio.waiting import first_of
from orchestra.base import log as logging
from orchestra.base.startup.garbage_collection import skip_last_collections
from orchestra.cli.line import PIPE_CLOSED, report
from orchestra.cli.verbs.up_progress import Progress, run_and_report
from orchestra.hosts.local.haproxy_provider import HAProxyProvider
from orchestra.hosts.local.hibernation import (
    SavedState,
    hibernate_when_idle,
    load_state,
    unblock_stop_signals,
)
from orchestra.hosts.local.resumable import ResumableCluster


async def _resume(state: SavedState, stop: asyncio.Event) -> int:
    unblock_stop_signals()
    progress = Progress(state["began"])
    cluster = ResumableCluster.resumed(state["cluster"], progress.say)
    return await run_and_report(cluster, progress, partial(_serve, state, cluster, stop))


async def _serve(
    state: SavedState, cluster: ResumableCluster, stop: asyncio.Event, haproxy: HAProxyProvider
) -> None:
    work = [hibernate_when_idle(cluster, haproxy, stop, began=state["began"], verbosity=state["verbosity"])]
    if state["awaits_route"]:
        work.append(_provide_haproxy(cluster, haproxy))
    await first_of(stop.wait(), cluster.failed.wait(), *work)
    if cluster.failed.is_set():
        raise cluster.start_error()


async def _provide_haproxy(cluster: ResumableCluster, haproxy: HAProxyProvider) -> None:
    from orchestra.client import Client, Credentials

    async with Client(cluster.server, credentials=Credentials()) as client:
        await haproxy.run(client)


def main() -> int:
    """Returns the exit code of `up`."""
    state = load_state(int(sys.argv[1]))
    logging.configure(state["verbosity"])
    try:
        return run_until_stopped(partial(_resume, state))
    except BrokenPipeError:
        return PIPE_CLOSED
    except Exception as error:  # noqa: BLE001 - the last place that can turn a defect into a sentence
        return report(error, "up", sys.stderr, bool(state["verbosity"]))


if __name__ == "__main__":
    skip_last_collections()
    sys.exit(main())
