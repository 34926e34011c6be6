"""Notices which of this node's volumes, snapshots and replicas are not on its disks. It changes no file."""

import asyncio
import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.volumes.copies import missing_folders, read_copies
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import storage
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.data_folders import DataFolders

_INTERVAL_SECONDS: Final = 5.0


async def check_copies(
    node: str,
    data_dir: Path,
    catalog: VolumeCatalog,
    report: Callable[[wire.VolumeReport], None],
    data_folders: DataFolders,
) -> None:
    """Runs until it is cancelled. A report is repeated until the volume's object agrees with it."""

    async def check(provisioned: list[storage.PersistentVolume]) -> None:
        for each in await in_daemon_thread(lambda: changed_copies(node, data_dir, provisioned)):
            report(each)
        await data_folders.check(provisioned)

    # Each class's folder has its own check, because its disk may hang.
    checks: dict[str, asyncio.Task[None]] = {}
    async with asyncio.TaskGroup() as tasks:
        while True:
            await catalog.wait_for(lambda: catalog.is_current and bool(catalog.volumes))
            await asyncio.sleep(_INTERVAL_SECONDS)
            checks = {folder: task for folder, task in checks.items() if not task.done()}
            by_folder: dict[str, list[storage.PersistentVolume]] = {}
            for volume in filter(volumes.node_of, catalog.volumes.values()):
                by_folder.setdefault(os.path.dirname(volumes.home_of(volume)), []).append(volume)
            for folder in by_folder.keys() - checks.keys():
                checks[folder] = tasks.create_task(check(by_folder[folder]))


def changed_copies(
    node: str, data_dir: Path, provisioned: Iterable[storage.PersistentVolume]
) -> list[wire.VolumeReport]:
    """Returns a report for each volume whose object disagrees with the disk. It blocks."""
    reports = []
    for volume in provisioned:
        try:
            copies = read_copies(volume)
        except BadRequest:
            continue
        # A task moves folders before it records that.
        if copies.task or volumes.is_marked_for_erasure(volume):
            continue
        home = data_dir / volumes.home_of(volume)
        folders = (each.folder for each in copies.all() if each.node == node)
        missing = {each for each in folders if not os.path.isdir(home / each)}
        if missing != missing_folders(volume, node):
            found = wire.VolumeReport.Folders(folders=sorted(missing))
            metadata = volume.metadata
            reports.append(wire.VolumeReport(name=metadata.name, uid=metadata.uid, missing_copies=found))
    return reports
