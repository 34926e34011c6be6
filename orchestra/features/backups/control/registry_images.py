"""Reads the built-in registry's records from a backup, and its files from a stopped master's data directory.

A backup's snapshot of the store has the `ImageRecord`s. The data archive of `snapshot save` has one item for
each piece, named BACKUP_ITEM_PREFIX plus the digest.
"""

from collections.abc import Iterator
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.features.registry.api.disk import FOLDER, RegistryDisk
from orchestra.images.records import BACKUP_ITEM_PREFIX, PREFIX, ImageRecord, record_of
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Range


def image_records_in(store: KvStateMachine) -> list[ImageRecord]:
    """Returns the records of all tags, manifests and blobs in a backup's store."""
    return [record_of(kv) for kv in store.range(Range(PREFIX, prefix_end(PREFIX))).kvs]


def piece_items(data_dir: Path, store: KvStateMachine) -> Iterator[tuple[str, bytes, str]]:
    """Yields the contents of all recorded pieces for a backup, as (item name, chunk, error message).

    A piece that cannot be read ends with a tuple whose error message is not empty.
    """
    disk = RegistryDisk(data_dir / FOLDER)
    for digest in dict.fromkeys(record.digest for record in image_records_in(store)):
        try:
            for chunk in disk.chunks(digest):
                yield BACKUP_ITEM_PREFIX + digest, chunk, ""
        except (OSError, OrchestraError) as error:
            yield BACKUP_ITEM_PREFIX + digest, b"", str(error)
        else:
            # An empty blob yields no chunk, so this makes sure that it gets an item too.
            yield BACKUP_ITEM_PREFIX + digest, b"", ""
