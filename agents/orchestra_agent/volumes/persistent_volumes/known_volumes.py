"""Saves the newest known PersistentVolume object of each volume of which this node has the data or a copy.

If the store is restored from an old backup, it may lack a volume or have an outdated object for it. The node
then reports its saved object, from which the master learns where the data is. The object of a volume that was
moved away or erased is kept for a while too, since it explains why the data is gone.

Each object is saved as a file in FOLDER, in the agent's data directory, and is kept in `catalog.last_known`.
A restored store may still list a volume whose data this node erased after the backup. `catalog.erased` names
those volumes, and the node reports an error for them instead of setting them up.

A restore also sets resourceVersions back, so objects are compared by `version_of` instead. That version has
the volume's size, and a count of its changes (such as moves) that is kept in an annotation. Neither ever
decreases.

A volume with the reclaim policy Delete is "marked for erasure" by an annotation, after a user has deleted it
or its claim.
"""

import asyncio
import os
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.log import get_logger
from orchestra.objects import volumes
from orchestra.objects.volumes.versions import version_of
from orchestra.pb import PARSE_ERRORS, storage
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.store.persistence.disk import SystemDisk, replace_file
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

log = get_logger("agent.volumes")

FOLDER: Final = "held"
_SUFFIX: Final = ".volume"
# The most objects to keep of volumes that the master does not list and that have no folder here.
_GONE_MAX: Final = 256
_RETRY_SECONDS: Final = 30.0


def _significant_fields(volume: storage.PersistentVolume) -> object:
    """Returns the parts of a volume whose change requires saving it again."""
    metadata = volume.metadata
    return (
        metadata.uid,
        metadata.HasField("deletionTimestamp"),
        volumes.is_marked_for_erasure(volume),
        version_of(volume),
        volume.spec,
    )


def saved_volumes(data_dir: Path) -> Iterator[storage.PersistentVolume]:
    """Yields the objects that are saved in an agent's data directory. It blocks."""
    for path in (data_dir / FOLDER).glob(f"*{_SUFFIX}"):
        try:
            volume = storage.PersistentVolume.FromString(path.read_bytes())
        except (OSError, *PARSE_ERRORS) as error:
            log.warning("cannot read what this node knew of a volume", file=path, why=error)
            continue
        # `node_of` is "" if Orchestra has not provisioned the volume.
        if volume.metadata.name == path.stem and volumes.node_of(volume):
            yield volume


def forget_all_but_data(data_dir: Path) -> None:
    """Deletes the saved objects, but keeps the records of plain volumes with data here. It blocks.

    The records tell the next cluster which claim owns the data, so that this claim does not start empty.
    """
    kept = {
        f"{each.metadata.name}{_SUFFIX}"
        for each in saved_volumes(data_dir)
        if not (volumes.is_mirrored(each) or volumes.is_marked_for_erasure(each))
        and (data_dir / volumes.data_path(each)).is_dir()
    }
    for path in (data_dir / FOLDER).glob("*"):
        if path.name not in kept:
            path.unlink()
    if not kept and (data_dir / FOLDER).exists():
        (data_dir / FOLDER).rmdir()


class KnownVolumes:
    """Maintains `last_known` and `erased` of the catalog.

    Call `load` before any pod starts, and run `run` as a background task.
    """

    def __init__(
        self, node: str, data_dir: Path, catalog: VolumeCatalog, report: Callable[[wire.VolumeReport], None]
    ) -> None:
        self._node = node
        self._data_dir = data_dir
        self._catalog = catalog
        self._report = report
        self._folder = data_dir / FOLDER
        # The dictionary `catalog.volumes` as `_compare` last saw it. The catalog makes a new one for each
        # session, so a different one means a new session.
        self._catalog_volumes: object = None
        # A shallow copy of that dictionary. An update replaces a volume's object, so `is` detects it.
        self._seen: dict[str, storage.PersistentVolume] = {}
        self._unsaved: set[str] = set()
        self._saving = asyncio.Lock()
        self._changed = asyncio.Event()
        catalog.subscribe(self._compare)

    def load(self) -> None:
        """Reads the saved objects from disk. It blocks."""
        for volume in saved_volumes(self._data_dir):
            self._catalog.last_known[volume.metadata.name] = volume

    def _home(self, volume: storage.PersistentVolume) -> Path:
        return self._data_dir / volumes.home_of(volume)

    def _has_data(self, volume: storage.PersistentVolume) -> bool:
        data = self._home(volume) / volumes.DATA_FOLDER
        # For a mirrored volume it is a symlink into a file system that may be unmounted or blocked.
        return os.path.islink(data) or os.path.isdir(data)

    def _compare(self) -> None:
        """Handles the catalog's changes. In a new session, also reports the volumes that the master lacks."""
        catalog = self._catalog
        if not catalog.is_current:
            return
        if self._catalog_volumes is not catalog.volumes:
            self._catalog_volumes = catalog.volumes
            for name in sorted(catalog.last_known.keys() - catalog.volumes.keys()):
                if not volumes.is_marked_for_erasure(catalog.last_known[name]):
                    self._report_known_version(name)
        before, self._seen = self._seen, dict(catalog.volumes)
        for name, volume in self._seen.items():
            if before.get(name) is not volume:
                self._on_volume_received(name, volume)

    def _on_volume_received(self, name: str, volume: storage.PersistentVolume) -> None:
        """Saves an object that the master has sent, or reports the saved object if that is newer."""
        catalog = self._catalog
        known = catalog.last_known.get(name)
        catalog.erased.discard(name)
        if known and volumes.is_marked_for_erasure(known):
            if known.metadata.uid == volume.metadata.uid and not self._has_data(known):
                catalog.erased.add(name)
                return
            # Either the data has not been erased, or this is a new volume of the same name. Drop the saved
            # object and use the master's.
            del catalog.last_known[name]
            known = None
        if catalog.is_outdated(name):
            self._report_known_version(name)
        elif (volumes.PROVIDED in volume.metadata.annotations or volumes.is_mirrored(volume)) and (
            known or self._node in volumes.holders(volume)
        ):
            catalog.last_known[name] = volume
            if known is None or _significant_fields(known) != _significant_fields(volume):
                self._unsaved.add(name)
                self._changed.set()
            if known is None:
                self._forget_oldest()

    def _report_known_version(self, name: str) -> None:
        """Sends the saved object to the master, in the report's field `held`."""
        known = self._catalog.last_known[name]
        self._report(
            wire.VolumeReport(name=name, uid=known.metadata.uid, held=known, has_data=self._has_data(known))
        )

    def _forget_oldest(self) -> None:
        known = self._catalog.last_known
        listed = self._catalog.volumes
        if len(known) - len(listed) > _GONE_MAX:
            gone = [
                name for name in known if name not in listed and not os.path.exists(self._home(known[name]))
            ]
            gone.sort(key=lambda name: known[name].metadata.creationTimestamp.seconds)
            for name in gone[:-_GONE_MAX]:
                del known[name]
                self._unsaved.add(name)

    async def run(self) -> None:
        """Saves changed objects until it is cancelled. After a disk error it retries later."""
        while True:
            await self._changed.wait()
            if self._unsaved and not await self.save(min(self._unsaved)):
                await asyncio.sleep(_RETRY_SECONDS)
            if not self._unsaved:
                self._changed.clear()

    async def save(self, name: str) -> bool:
        """Saves a volume's object now, if it has changed. Returns False after a disk error."""
        async with self._saving:
            if name not in self._unsaved:
                return True
            self._unsaved.remove(name)
            try:
                # A mirrored volume's worker waits for this before it unblocks the volume's file system, on
                # which all threads of the shared pool may be waiting.
                await in_daemon_thread(partial(self._save, name, self._catalog.last_known.get(name)))
            except OSError as error:
                log.warning("cannot save what this node knows of a volume", volume=name, why=error)
                self._unsaved.add(name)
                self._changed.set()
                return False
            return True

    def _save(self, name: str, volume: storage.PersistentVolume | None) -> None:
        path = self._folder / f"{name}{_SUFFIX}"
        if volume is None:
            path.unlink(missing_ok=True)
            return
        self._folder.mkdir(0o700, exist_ok=True)
        replace_file(SystemDisk(), path, volume.SerializeToString())
