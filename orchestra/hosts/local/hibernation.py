"""Frees the memory of `orchestra up`, which runs a cluster on this machine, while it has nothing to do.

Python cannot unload modules. So `up` "hibernates": it saves the state of its cluster, and replaces itself
(exec) with the small program `waiter.py`. The process stays the same, with its children, their pipes and its
locks. When there is work, the waiter executes `orchestra.cli.verbs.up_resume`, which loads the state and does
the work. Then it hibernates again.

The work is to restart a master (a control plane server) or a node agent that has exited, to stop the cluster
on Ctrl-C, or to download HAProxy. The nodes need HAProxy once the cluster has a "route", an HTTP rule of an
Ingress or a Gateway.
"""

import asyncio
import json
import os
import signal
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn, TypedDict

from orchestra.base.log import get_logger
from orchestra.hosts.local.haproxy_provider import HAProxyProvider
from orchestra.hosts.local.resumable import ClusterState, ResumableCluster

log = get_logger("up")

_WAITER: Final = Path(__file__).with_name("waiter.py")
_RESUME_MODULE: Final = "orchestra.cli.verbs.up_resume"
_STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
# How often `up` checks whether it is idle.
_CHECK_SECONDS: Final = 1.0
# Long enough for the event loop to handle a signal that arrived before it was blocked.
_SIGNAL_SECONDS: Final = 0.01


class SavedState(TypedDict):
    """Everything that `up` needs after a hibernation. It is saved as JSON."""

    cluster: ClusterState
    # Whether HAProxy is still to be downloaded when the cluster gets its first route.
    awaits_route: bool
    # When `up` began, on the monotonic clock. Each line of progress shows the time since then.
    began: float
    # How much detail `up` logs.
    verbosity: int


async def hibernate_when_idle(
    cluster: ResumableCluster, haproxy: HAProxyProvider, stop: asyncio.Event, *, began: float, verbosity: int
) -> None:
    """Replaces this program with the waiter as soon as there is no work. It never returns.

    `haproxy` downloads HAProxy if the machine has none. `stop` is set when the user stops the cluster.
    `began` and `verbosity` are copied into the `SavedState`.
    """

    def is_idle() -> bool:
        needs_haproxy = haproxy.awaits_route and any(file.exists() for file in _route_files(cluster))
        # The cluster is steady if all its processes run, and none was restarted recently. `haproxy` is busy
        # while it looks for or downloads HAProxy.
        return cluster.is_steady and not haproxy.is_busy and not needs_haproxy and not stop.is_set()

    while True:
        await asyncio.sleep(_CHECK_SECONDS)
        if not is_idle():
            continue
        # A blocked signal stays pending across exec, so a Ctrl-C is neither lost nor fatal.
        signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)
        try:
            await asyncio.sleep(_SIGNAL_SECONDS)
            if is_idle():
                state = SavedState(
                    cluster=cluster.state(),
                    awaits_route=haproxy.awaits_route,
                    began=began,
                    verbosity=verbosity,
                )
                _exec_waiter(cluster, state, _route_files(cluster) if haproxy.awaits_route else ())
        except OSError as error:
            log.info("cannot hibernate: keeping the memory", why=error)
            break
        finally:
            unblock_stop_signals()
    # Hibernation has failed. Wait until the caller cancels this task.
    await asyncio.Event().wait()


def _route_files(cluster: ResumableCluster) -> list[Path]:
    """Returns the files in which the agents store their routes. Each exists only while there are routes."""
    agent_data_dirs = [cluster.data_dir / name for name in cluster.agents]
    return [directory / "kept" / "proxy" for directory in agent_data_dirs]


def _exec_waiter(cluster: ResumableCluster, state: SavedState, wake_files: Sequence[Path]) -> NoReturn:
    """Saves the state in an open file, and executes the waiter.

    The waiter also resumes `up` if a file in `wake_files` appears.

    Raises: OSError.
    """
    with tempfile.TemporaryFile("w+") as file:
        json.dump(state, file)
        file.seek(0)
        # The cluster's descriptors are those of its lock files and of the pipes to its processes.
        descriptors = [file.fileno(), *cluster.descriptors()]
        # The members are the cluster's processes. The waiter resumes `up` when one of them exits.
        pids = ",".join(str(member.pid) for member in cluster.members())
        # -I and -S skip site-packages, which the waiter does not need. The argument "orchestra up" is there
        # only to be seen in the output of `ps`.
        waiter = [sys.executable, "-I", "-S", "-X", "utf8", str(_WAITER), "orchestra up", pids]
        resume = [sys.executable, "-P", "-X", "utf8", "-m", _RESUME_MODULE, str(file.fileno())]
        sys.stdout.flush()
        sys.stderr.flush()
        try:
            for descriptor in descriptors:
                os.set_inheritable(descriptor, True)
            os.execv(sys.executable, [*waiter, *map(str, wake_files), "--", *resume])
        finally:
            for descriptor in descriptors:
                os.set_inheritable(descriptor, False)


def load_state(descriptor: int) -> SavedState:
    """Reads the state from the file descriptor that `hibernate_when_idle` has left open, and closes it."""
    with open(descriptor) as file:
        state: SavedState = json.load(file)
    return state


def unblock_stop_signals() -> None:
    """Unblocks SIGINT and SIGTERM. After a hibernation, call it once their handlers are installed."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
