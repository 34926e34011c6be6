"""The background process of `orchestra up -d`: it runs the masters and agents until `orchestra down`.

It is started with `python -m`, in a session of its own and with its output in a log file. It only starts the
cluster's processes, records the cluster, and restarts processes that exit. The command in the user's terminal
waits for the nodes and applies the manifests.

The arguments are the data directory, the verbosity, and the `ClusterFlags` as JSON.
"""

import asyncio
import json
import sys
import time
from contextlib import aclosing
from functools import partial
from pathlib import Path

from orchestra.aio.lifetime import run_until_stopped
from orchestra.aio.waiting import first_of
from orchestra.base import log as logging
from orchestra.cli.invocation import report_error
from orchestra.cli.local.cluster_flags import ClusterFlags, create_cluster
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.local.supervising import record_cluster, run_and_report
from orchestra.features.ingress.hosts.haproxy_provider import HAProxyProvider


async def _run(data_dir: Path, verbosity: int, flags: ClusterFlags, stop: asyncio.Event) -> int:
    progress = ProgressPrinter(time.monotonic())
    started_at = time.time()
    cluster = create_cluster(flags, data_dir, verbosity=verbosity, report=progress.say)

    async def provide_haproxy() -> None:
        from orchestra.client import Client, Credentials

        # Empty credentials suffice: a master trusts local connections from the Unix user that it runs as.
        async with (
            aclosing(HAProxyProvider(progress.say)) as haproxy,
            Client(cluster.server, credentials=Credentials()) as client,
        ):
            await haproxy.run(client)

    async def work() -> None:
        record_cluster(cluster, flags, started_at, is_detached=True)
        await first_of(stop.wait(), cluster.failed.wait(), provide_haproxy())
        # So many masters have failed to start that the others cannot run the cluster.
        if cluster.failed.is_set():
            raise cluster.start_error()

    return await run_and_report(cluster, progress, work)


def main() -> int:
    """Runs the cluster, and returns the exit code."""
    data_dir, verbosity, flags = sys.argv[1:]
    logging.configure(int(verbosity))
    try:
        return run_until_stopped(partial(_run, Path(data_dir), int(verbosity), json.loads(flags)))
    except Exception as error:  # noqa: BLE001 - even a bug should print a message, and no traceback
        return report_error(error, "up", sys.stderr, verbose=verbosity != "0")


if __name__ == "__main__":
    sys.exit(main())
