"""The metadata of the built-in container image registry, as records in the store.

Each tag, manifest and blob of a repository has one record: a JSON object under the key `PREFIX +
"KIND/REPOSITORY@NAME"`. The contents of manifests and blobs are not in the store, but in files on the
masters' disks.
"""

import asyncio
import json
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

from orchestra.aio.backoff import Backoff
from orchestra.base.log import get_logger
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import KeyValue, Put, Range

log = get_logger("registry")

PREFIX: Final = b"/registry/images.orchestra.dev/"
# The kinds of records.
TAGS = "tags"
MANIFESTS = "manifests"
BLOBS = "blobs"
# This key is written whenever the record of a manifest or blob is removed. A push checks that a manifest's
# blobs exist, and then adds the manifest in a transaction that fails if this key was written in between.
REMOVALS_KEY: Final = b"/registry/imageremovals.orchestra.dev"
# In a backup's archive, the name of a blob or manifest is this prefix followed by its digest.
BACKUP_ITEM_PREFIX: Final = "images/"


class ImageRecord(NamedTuple):
    """The record of one tag, manifest or blob of a repository. The field names are the stored JSON keys."""

    # TAGS, MANIFESTS or BLOBS.
    kind: str
    repository: str
    # The tag, or the digest of a manifest or blob.
    name: str
    # For a tag, this and the following fields describe the manifest that it points to.
    digest: str
    # The size of the manifest or blob itself, in bytes.
    size: int
    # When it was pushed, in Unix time.
    pushed: int
    # For a blob, `media_type`, `subject` and `total` keep their defaults.
    media_type: str = ""
    # The digest in the manifest's `subject` field, for OCI's referrers API.
    subject: str = ""
    # The size in bytes of the manifest plus all blobs and manifests that it references, recursively.
    total: int = 0
    # When garbage collection found that nothing refers to this manifest or blob, in Unix time, or 0. The
    # record is removed if it is still unused a day later.
    unused_since: int = 0

    @property
    def key(self) -> bytes:
        return key_of(self.kind, self.repository, self.name)

    def put(self) -> Put:
        return Put(self.key, json.dumps(self._asdict()).encode())


def key_of(kind: str = "", repository: str = "", name: str = "") -> bytes:
    """Returns a record's key or, with fewer arguments, the prefix of a repository's or a kind's records."""
    suffix = f"{kind}/" if kind else ""
    if repository:
        suffix += f"{repository}@{name}"
    return PREFIX + suffix.encode()


def record_of(kv: KeyValue) -> ImageRecord:
    """Decodes a stored record, ignoring any fields that a later release of Orchestra has added."""
    return ImageRecord(
        **{name: value for name, value in json.loads(kv.value).items() if name in ImageRecord._fields}
    )


async def read_all(store: Store, kind: str = "", repository: str = "") -> tuple[list[ImageRecord], int]:
    """Returns the matching records in key order, and the store's revision. Raises: StoreUnavailable."""
    prefix = key_of(kind, repository)
    result = await store.range(Range(prefix, prefix_end(prefix)))
    return [record_of(kv) for kv in result.kvs], result.revision


async def follow(store: Store, kind: str = "") -> AsyncIterator[tuple[bytes, ImageRecord | None]]:
    """Yields every record with its key, and then each change. A deleted record is yielded as None.

    It never ends. If the watch breaks, it lists all records again.
    """
    prefix = key_of(kind)
    backoff = Backoff(initial_ms=100, limit_ms=5000)
    known: set[bytes] = set()
    while True:
        try:
            records, revision = await read_all(store, kind)
            listed = {record.key: record for record in records}
            for key in sorted(known | listed.keys()):
                yield key, listed.get(key)
            known = set(listed)
            backoff.reset()
            with store.watch(prefix, prefix_end(prefix), start_revision=revision + 1) as watch:
                async for batch in watch:
                    for event in batch.events:
                        kv = event.kv
                        # Only the event of a deletion has an empty value.
                        if kv.value:
                            known.add(kv.key)
                            yield kv.key, record_of(kv)
                        else:
                            known.discard(kv.key)
                            yield kv.key, None
        except (StoreUnavailable, Compacted) as error:
            log.debug("cannot follow the masters' images", why=error)
        await asyncio.sleep(backoff.next_ms() / 1000)
