"""Clusters of real processes and their clients, with time-outs that a busy machine does not reach."""

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from orchestra.client import Client
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import wait_for_nodes
from orchestra.objects.kinds import Kind
from tests.waiting import DEADLINE_SECONDS, Wait

# With this flag of a master, an agent that is starved for seconds loses its session, but not its pods.
PATIENT = "--node-eviction-grace=1h"
# With this flag, a command line waits for each answer for as long as a test waits for anything.
PATIENT_COMMAND = f"--request-timeout={DEADLINE_SECONDS}s"


def quiet(line: str) -> None:
    """Drops a line of progress, because nobody is watching."""


def patient_client(target: str, **options: Any) -> Client:
    """Makes a client that waits for a slow master, and for one that starts or is being elected."""
    patience = {"deadline_seconds": DEADLINE_SECONDS, "retry_seconds": DEADLINE_SECONDS}
    return Client(target, **patience | options)


@asynccontextmanager
async def cluster_of(agents: int, **options: Any) -> AsyncIterator[tuple[LocalCluster, Client]]:
    """Runs a LocalCluster with these options, and yields it with a client once its nodes are ready.

    A test of lost nodes gives `master_flags` of its own, which take the place of PATIENT.
    """
    defaults = {"port": 0, "master_flags": [PATIENT], "report": print}
    async with (
        LocalCluster(agents, **defaults | options) as cluster,
        patient_client(cluster.server) as client,
    ):
        await wait_for_nodes(client, cluster, quiet)
        yield cluster, client


async def until_objects(
    client: Client, kind: Kind, namespace: str, holds: Callable[[Mapping[str, Any]], object]
) -> None:
    """Waits until `holds` is true of all objects of a kind, by `namespace/name`. Masters may die meanwhile."""
    __tracebackhide__ = True
    async with Wait(holds, kind.resource) as wait:
        await watch_objects_until(client, kind, namespace, wait.is_over, None)


def write_init_programs(going: Path) -> None:
    """Writes programs beside `going`, which tell an agent that its machine reboots while that file exists."""
    for name, yes, no in (("systemctl", "stopping", "running"), ("runlevel", "N 6", "N 2")):
        program = going.with_name(name)
        program.write_text(f"#!/bin/sh\n[ -e '{going}' ] && echo '{yes}' || echo '{no}'\n")
        program.chmod(0o755)
