"""The disk under a replicated volume dies or freezes. Its pod must go on elsewhere, and never run twice."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.manifests import load_documents
from orchestra.objects.volumes import VOLUMES_FOLDER
from orchestra.objects.volumes.copies import Copies, read_copies
from orchestra.testing import CommandError
from scripts.chaos_scenarios.half_dead.loop_disk import LoopDisk
from scripts.chaos_scenarios.heartbeats import Beat
from scripts.chaos_scenarios.trial import Scenario, Trial
from scripts.chaos_scenarios.waiting import READY_SECONDS, retry, retry_command
from scripts.chaos_scenarios.writer import WRITER, running_writer

# As for a snapshot. It is longer than the class's failoverSeconds.
_BRIEF_FREEZE_SECONDS: Final = 12.0
# The pod beats only after a write. An agent needs up to 10 s to notice a dead disk, and 40 s for a frozen
# one. Then come the class's failoverSeconds, and the pod's deletion.
_DEAD_STALE_SECONDS: Final = 30.0
_FROZEN_STALE_SECONDS: Final = 60.0
_CLASS: Final = b"""
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: quick}
provisioner: orchestra.dev/local
volumeBindingMode: WaitForFirstConsumer
parameters: {copySeconds: "5", failoverSeconds: "5"}
"""


async def _wait_for_copies(trial: Trial, what: str, holds: Callable[[Copies], object]) -> None:
    trial.note(f"waiting for {what}")
    async with trial.client() as client, asyncio.timeout(READY_SECONDS):
        while True:
            (volume,) = (await retry(lambda: client.list(PERSISTENT_VOLUME))).items
            if holds(read_copies(volume)):
                return
            await asyncio.sleep(0.5)


@asynccontextmanager
async def _writer_on_own_disk(trial: Trial, folder: str) -> AsyncIterator[tuple[LoopDisk, Beat]]:
    """Runs the writer with a replica. `folder` is the part of the agent's data directory on the disk.

    The block must end with a working disk, on which the volume's old data is then expected as a snapshot.
    """
    cluster = trial.cluster
    node, other = cluster.nodes
    disk = LoopDisk(trial, node, cluster.machine(node).data_dir / folder)
    await disk.mount()
    await trial.wait_for_pods()
    (document,) = load_documents(_CLASS, "chaos").objects
    async with trial.client() as client:
        await retry(lambda: client.apply(document.obj))
    await retry_command(cluster, "cordon", other)
    async with running_writer(trial, storage_class="quick") as first:
        await retry_command(cluster, "uncordon", other)
        await _wait_for_copies(trial, "a replica", lambda copies: copies.replica and copies.replica.size)
        await cluster.run_on(node, ["sync", "--file-system", cluster.machine(node).data_dir / folder])
        yield disk, first
        await _wait_for_copies(trial, "the old data", lambda copies: copies.snapshots)
        await _wait_for_copies(
            trial, "a replica on the old node", lambda copies: copies.replica and copies.replica.node == node
        )
        runs = await retry_command(cluster, "exec", WRITER, "--", "sh", "-c", 'cat "$VOLUME_DATA/runs"')
        if first.run not in runs:
            trial.findings.violations.append("the volume has lost what its replica had")


async def _wait_for_failover(trial: Trial, first: Beat) -> None:
    await trial.heartbeats.next_beat(WRITER, not_on=first.node)
    trial.note("the writer runs on the other node")
    try:
        report = await trial.cluster.run("status -o json")
    except CommandError as error:
        report = error.stdout
        if "disk is failing" in report:
            return
    trial.findings.violations.append(f"`status` does not fail for the disk of {first.node}: {report}")


async def kill_disk(trial: Trial, folder: str) -> None:
    """Makes a disk return errors, until the volume has failed over."""
    async with _writer_on_own_disk(trial, folder) as (disk, first):
        disk.kill()
        trial.fault(f"the disk of {first.node} is dead")
        await _wait_for_failover(trial, first)
        await disk.mount()


async def freeze_disk(trial: Trial, folder: str) -> None:
    """Freezes a disk briefly, which must move nothing, and then until the volume has failed over."""
    async with _writer_on_own_disk(trial, folder) as (disk, first):
        with disk.frozen():
            trial.fault(f"the disk of {first.node} is frozen briefly")
            await asyncio.sleep(_BRIEF_FREEZE_SECONDS)
        await asyncio.sleep(5)
        if (await trial.heartbeats.next_beat(WRITER)).run != first.run:
            trial.findings.violations.append("a brief freeze has replaced the writer")
            return
        with disk.frozen():
            trial.fault(f"the disk of {first.node} is frozen")
            await _wait_for_failover(trial, first)
        trial.note("the disk is thawed")


SCENARIOS = tuple(
    Scenario(
        f"{name}-{fault}",
        f"the disk with {contents} is {fault}, under a replicated volume",
        partial(damage, folder=folder),
        same_pods=False,
        pods_only=True,
        stale_seconds=stale_seconds,
    )
    for fault, damage, stale_seconds in (
        ("dead", kill_disk, _DEAD_STALE_SECONDS),
        ("frozen", freeze_disk, _FROZEN_STALE_SECONDS),
    )
    for name, folder, contents in (
        ("node-disk", "", "an agent's data directory"),
        ("volume-disk", VOLUMES_FOLDER, "only a node's volumes"),
    )
)
