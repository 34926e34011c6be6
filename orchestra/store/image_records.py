"""The store's records of the masters' images: the tags, manifests and blobs of each repository."""

import asyncio
import json
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

from orchestra.aio.backoff import Backoff
from orchestra.base.log import get_logger
from orchestra.store.kv.contract import Compacted, Store, StoreUnavailable
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import KeyValue, Put, Range

log = get_logger("registry")

PREFIX: Final = b"/registry/images.orchestra.dev/"
TAGS = "tags"
MANIFESTS = "manifests"
BLOBS = "blobs"
# This key is written whenever the record of a manifest or blob is removed, so that one comparison tells
# whether all records are still there.
REMOVALS: Final = b"/registry/imageremovals.orchestra.dev"
# In a backup, a piece has this prefix and its digest as its name.
PIECE_ITEMS: Final = "images/"


class Record(NamedTuple):
    """The record of one tag, manifest or blob of a repository."""

    kind: str
    repository: str
    # The tag, or the digest of a manifest or blob.
    name: str
    digest: str
    # The size of the manifest or blob itself.
    size: int
    # When it was pushed, in Unix time.
    pushed: int
    # Only manifests and tags have a media type, a subject and a total.
    media_type: str = ""
    # The manifest that this one refers to.
    subject: str = ""
    # The size together with all its parts.
    total: int = 0
    # When the garbage collector found that nothing refers to this manifest or blob, in Unix time.
    unused_since: int = 0

    @property
    def key(self) -> bytes:
        """The key under which the record is stored."""
        return key_of(self.kind, self.repository, self.name)

    def put(self) -> Put:
        """Returns the operation that stores the record."""
        return Put(self.key, json.dumps(self._asdict()).encode())


def key_of(kind: str = "", repository: str = "", name: str = "") -> bytes:
    """Returns a record's key or, with fewer arguments, the prefix of a repository's or a kind's records."""
    return PREFIX + (f"{kind}/" * bool(kind) + f"{repository}@{name}" * bool(repository)).encode()


def record_of(found: KeyValue) -> Record:
    """Decodes a stored record, ignoring any fields that a later version has added."""
    return Record(
        **{name: value for name, value in json.loads(found.value).items() if name in Record._fields}
    )


async def read(store: Store, kind: str, repository: str, name: str) -> Record | None:
    """Returns one record, or None if it does not exist. Raises: StoreUnavailable."""
    return next(map(record_of, (await store.range(Range(key_of(kind, repository, name)))).kvs), None)


async def read_all(store: Store, kind: str = "", repository: str = "") -> tuple[list[Record], int]:
    """The records in the order of their keys, and the revision. Raises: StoreUnavailable."""
    prefix = key_of(kind, repository)
    found = await store.range(Range(prefix, prefix_end(prefix)))
    return [record_of(each) for each in found.kvs], found.revision


async def follow(store: Store, kind: str = "") -> AsyncIterator[tuple[bytes, Record | None]]:
    """Yields every record with its key, and then each change. A deleted record is yielded as None.

    It never ends. If the watch breaks, it lists all records again.
    """
    prefix = key_of(kind)
    backoff = Backoff(100, 5000)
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
                    for found in (event.kv for event in batch.events):
                        (known.add if found.value else known.discard)(found.key)
                        yield found.key, record_of(found) if found.value else None
        except (StoreUnavailable, Compacted) as error:
            log.debug("cannot follow the masters' images", why=error)
        await asyncio.sleep(backoff.next_ms() / 1000)
