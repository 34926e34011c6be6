"""The images that a node has on its disk: their names, their holders, and their removal.

A tag has *moved* when the masters have told the node that it now names another image in their registry.
"""

import asyncio
import itertools
import time
from collections.abc import Callable
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.images.oci import labels
from orchestra.images.oci.references import Reference, parse_reference
from orchestra_agent.images.contract import ImageFailure, ListedImage, UnpackedImage
from orchestra_agent.images.layout import ImageStoreLayout, list_entries
from orchestra_agent.images.records import LocalImageRecord

log = get_logger("agent.images")
# New images are synced to the disk after this delay, so that their pods start first.
_SYNC_DELAY_S: Final = 2.0


class LocalImages:
    """The records of a node's images.

    `parts_of_pulls` returns the files and folders that running pulls need, named as in a record's `parts`.
    """

    def __init__(self, layout: ImageStoreLayout, parts_of_pulls: Callable[[], set[str]]) -> None:
        self._layout = layout
        self._parts_of_pulls = parts_of_pulls
        # The records by image id, by name, and by holder.
        self.by_id: dict[str, LocalImageRecord] = {}
        self._by_name: dict[str, LocalImageRecord] = {}
        self._by_holder: dict[str, LocalImageRecord] = {}
        self._sequence_numbers = itertools.count(1)
        # Maps each name whose tag has moved to the sequence number of that move. The result of a pull with a
        # lower number is outdated.
        self.tag_moves: dict[str, int] = {}
        # Called whenever an image or a name is added or removed.
        self.subscribers: list[Callable[[], None]] = []
        self._unsaved: set[LocalImageRecord] = set()
        # Held while records are written.
        self._save_lock = asyncio.Lock()
        # Held while folders are synced, discarded or deleted. Take it before `_save_lock`.
        self._folders_lock = asyncio.Lock()
        # Wakes `flush_in_background`.
        self._needs_flush = asyncio.Event()

    def load(self) -> None:
        """Reads the records from the disk. Raises: OSError."""
        self._layout.recover()
        for folder in list_entries(self._layout.records):
            try:
                record = LocalImageRecord(folder)
            except (OSError, ValueError, KeyError, TypeError) as error:
                log.warning("an image is damaged, and has to be pulled again", folder=folder, error=error)
                self._layout.discard([folder])
                continue
            self.by_id[record.image.id] = record
            names, record.names = record.names, {}
            for name, number in names.items():
                self.set_name(record, name, number)
        last = max((record.names[name] for name, record in self._by_name.items()), default=0)
        self._sequence_numbers = itertools.count(last + 1)
        has_temporary = any(_expiry_ns(record) is not None for record in self.by_id.values())
        if has_temporary or self._layout.unsynced() or list_entries(self._layout.trash):
            self._needs_flush.set()

    def next_number(self) -> int:
        """Returns the sequence number for a pull, or for the move of a tag."""
        return next(self._sequence_numbers)

    async def add(self, record: LocalImageRecord, reference: Reference, number: int) -> None:
        """Registers and saves the result of the pull with this sequence number."""
        self.by_id[record.image.id] = record
        if reference.tag:
            for name in {str(reference), record.full_name(str(reference))}:
                self.set_name(record, name, number)
        self._touch(record)
        self._notify_subscribers()
        await self._save(record)

    def list_images(self) -> list[ListedImage]:
        held = set(self._by_holder.values())
        return [_to_listed_image(record, record in held) for record in self.by_id.values()]

    def unused_bytes(self) -> int:
        return sum(each.image.size_bytes for each in self.by_id.values() if not self._is_needed(each))

    async def remove(self, wanted: Reference, spelling: str) -> None:
        """Implements `NodeImages.remove`. `spelling` is the name as the user gave it, for messages."""
        async with self._folders_lock, self._save_lock:
            record = self.find(wanted) or self.find(wanted.qualified())
            if record is None:
                raise ImageFailure(f"the image {spelling} is not on this node")
            if self._is_needed(record):
                raise ImageFailure(f"the image {spelling} is in use: delete its pods first")
            for name in list(record.names):
                if record.full_name(name) == record.full_name(str(wanted)):
                    self._remove_name(name)
            if wanted.digest or not record.names:
                self._drop(record)
        self._notify_subscribers()
        await self.collect_garbage()
        await self._save()

    async def prune(self, enough: Callable[[], bool]) -> list[ListedImage]:
        """Implements `NodeImages.prune`."""
        removed = []
        if not enough():
            await self.collect_garbage()
        for record in sorted(self.by_id.values(), key=lambda each: each.used_ns):
            if enough():
                break
            async with self._folders_lock, self._save_lock:
                if self._is_needed(record) or self.by_id.get(record.image.id) is not record:
                    continue
                removed.append(_to_listed_image(record, is_held=False))
                self._drop(record)
            self._notify_subscribers()
            await self.collect_garbage()
        return removed

    # Names and holders.

    def find(self, wanted: Reference) -> LocalImageRecord | None:
        if wanted.digest:
            return self.by_id.get(str(wanted)) or self.by_id.get(str(wanted.qualified()))
        return self._by_name.get(str(wanted))

    def is_outdated(self, record: LocalImageRecord, wanted: Reference) -> bool:
        """Returns whether the tag `wanted` has moved since a pull resolved it to this image."""
        return record.names.get(str(wanted), 0) < self.tag_moves.get(str(wanted), 0)

    def set_name(self, record: LocalImageRecord, name: str, number: int) -> None:
        """Points a name at an image, unless a pull with a higher sequence number has set the name."""
        if former := self._by_name.get(name):
            if former.names[name] > number:
                return
            del former.names[name]
            self._unsaved.add(former)
        record.names[name] = number
        self._by_name[name] = record

    def _remove_name(self, name: str) -> None:
        record = self._by_name.pop(name)
        del record.names[name]
        self.tag_moves.pop(name, None)
        self._unsaved.add(record)

    def hold(self, record: LocalImageRecord, holder: str) -> UnpackedImage:
        self.release(holder)
        self._by_holder[holder] = record
        self._touch(record)
        return record.image

    def release(self, holder: str) -> None:
        if record := self._by_holder.pop(holder, None):
            self._touch(record)
            if _expiry_ns(record) is not None:
                self._needs_flush.set()

    def _touch(self, record: LocalImageRecord) -> None:
        record.used_ns = time.time_ns()
        self._unsaved.add(record)

    def _is_needed(self, record: LocalImageRecord) -> bool:
        return record in self._by_holder.values() or record.folder.name in self._parts_of_pulls()

    def _notify_subscribers(self) -> None:
        for changed in self.subscribers:
            changed()

    # The disk.

    def _drop(self, record: LocalImageRecord) -> None:
        self._layout.discard([record.folder])
        for name in list(record.names):
            self._remove_name(name)
        del self.by_id[record.image.id]
        self._unsaved.discard(record)

    async def collect_garbage(self) -> None:
        """Deletes the files and folders that belong to no image and to no running pull."""
        layout = self._layout
        async with self._folders_lock:
            needed = {part for record in self.by_id.values() for part in record.parts}
            needed |= self._parts_of_pulls()
            found = list_entries(layout.partial, layout.blobs, layout.records, layout.flat, layout.layers)
            layout.discard(path for path in found if path.name not in needed)
            if list_entries(layout.trash):
                await in_thread(layout.empty_trash)

    async def _save(self, *only: LocalImageRecord) -> None:
        """Writes the given records to disk. Without arguments, writes all unsaved records."""
        async with self._save_lock:
            for record in only or list(self._unsaved):
                self._unsaved.discard(record)
                try:
                    await in_thread(record.save)
                except OSError as error:
                    self._unsaved.add(record)
                    log.warning("cannot save the names of an image", image=record.image.id, error=error)

    def flush_soon(self) -> None:
        self._needs_flush.set()

    async def flush_in_background(self) -> None:
        while await self._needs_flush.wait():
            await asyncio.sleep(_SYNC_DELAY_S)
            self._needs_flush.clear()
            await self._remove_expired()
            await self.flush()

    async def _remove_expired(self) -> None:
        """Removes the unused images whose label KEEP_SECONDS has run out, and wakes up for the others."""
        for record in list(self.by_id.values()):
            expiry_ns = _expiry_ns(record)
            if expiry_ns is None or self._is_needed(record):
                continue
            if (seconds := (expiry_ns - time.time_ns()) / 1e9) > 0:
                asyncio.get_running_loop().call_later(seconds, self._needs_flush.set)
                continue
            try:
                await self.remove(parse_reference(record.image.id), record.image.id)
            except (ImageFailure, OSError) as error:
                log.info("cannot remove an expired image", image=record.image.id, error=error)

    async def flush(self) -> None:
        """Saves the records, empties the trash, and syncs new folders to disk."""
        await self._save()
        try:
            async with self._folders_lock:
                await in_thread(self._layout.empty_trash)
                await in_thread(self._layout.sync)
        except OSError as error:
            log.warning("cannot sync new images: after a reboot they are pulled again", error=error)


def _expiry_ns(record: LocalImageRecord) -> int | None:
    """Returns when an image is removed unless it is used again, or None if it is kept."""
    seconds = record.image.config.labels.get(labels.KEEP_SECONDS, "")
    return record.used_ns + int(seconds) * 10**9 if seconds.isdecimal() and len(seconds) < 9 else None


def _to_listed_image(record: LocalImageRecord, is_held: bool) -> ListedImage:
    names = tuple(sorted(set(map(record.full_name, record.names))))
    image = record.image
    return ListedImage(
        image.id, names, image.size_bytes, record.used_ns, is_held, image.config, image.health_check
    )
