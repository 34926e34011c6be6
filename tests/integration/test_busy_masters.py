"""Masters with TLS whose event loop is held up: a short time changes nothing, and a hang ends the term."""

import asyncio
import os
import signal
from collections.abc import Collection
from pathlib import Path

import pytest

from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.process import LocalProcess
from tests.integration.clusters import cluster_of
from tests.waiting import until

# Python runs a signal's handler in the thread of the loop, as one long turn.
HOLD_UP = """
import os, pathlib, signal, time

def hold_up(number, frame):
    end = time.monotonic() + (1.5 if number == signal.SIGUSR1 else 3600)
    while time.monotonic() < end:
        pass
    pathlib.Path(__file__).with_name(str(os.getpid())).touch()

signal.signal(signal.SIGUSR1, hold_up)
signal.signal(signal.SIGUSR2, hold_up)
"""


def elections(cluster: LocalCluster) -> int:
    return sum(path.read_text().count("elected leader") for path in cluster.data_dir.glob("m?.log"))


async def hold_up(masters: Collection[LocalProcess], folder: Path) -> None:
    for master in masters:
        os.kill(master.pid, signal.SIGUSR1)
    for master in masters:
        await until((folder / str(master.pid)).exists)


@pytest.mark.exhaustive
async def test_busy_masters_keep_their_term_and_a_hung_leader_loses_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """CI has the loss of a leader in test_masters.py."""
    (tmp_path / "sitecustomize.py").write_text(HOLD_UP)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    async with cluster_of(0, masters=3, verbosity=1) as (cluster, client):
        await until(
            lambda: all(
                "serving" in cluster.data_dir.joinpath(f"{name}.log").read_text() for name in cluster.masters
            )
        )
        leader = await cluster.leader()
        before = elections(cluster)
        await hold_up([leader], tmp_path)
        await hold_up([each for each in cluster.masters.values() if each is not leader], tmp_path)
        # A term that has ended would be followed by an election within this time.
        await asyncio.sleep(1)
        assert (await client.status()).leader == leader.name
        assert elections(cluster) == before

        os.kill(leader.pid, signal.SIGUSR2)
        await until(lambda: elections(cluster) > before)
        cluster.kill(leader)
