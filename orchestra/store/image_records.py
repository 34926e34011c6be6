"""What the store knows of the masters' images: tags, and which manifests and blobs each repository has."""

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
TAGS, MANIFESTS, BLOBS = "tags", "manifests", "blobs"
# Written with every removal of a piece's record, so that one comparison tells whether all are still there.
REMOVALS: Final = b"/registry/imageremovals.orchestra.dev"


class Record(NamedTuple):
    """name: the tag, or the digest. size: of the piece. pushed: Unix time.

    Only of manifests and tags: media_type; subject, the manifest that it refers to; total, with its parts.
    """

    kind: str
    repository: str
    name: str
    digest: str
    size: int
    pushed: int
    media_type: str = ""
    subject: str = ""
    total: int = 0
    # Unix time: the collector's mark on a piece that nothing refers to.
    unused_since: int = 0

    @property
    def key(self) -> bytes:
        """Where it is stored."""
        return key_of(self.kind, self.repository, self.name)

    def put(self) -> Put:
        """The operation that stores it."""
        return Put(self.key, json.dumps(self._asdict()).encode())


def key_of(kind: str = "", repository: str = "", name: str = "") -> bytes:
    """A record's key, or the prefix of those of a repository or a kind."""
    return PREFIX + (f"{kind}/" * bool(kind) + f"{repository}@{name}" * bool(repository)).encode()


def record_of(found: KeyValue) -> Record:
    """Ignores the fields of later versions."""
    return Record(
        **{name: value for name, value in json.loads(found.value).items() if name in Record._fields}
    )


async def read(store: Store, kind: str, repository: str, name: str) -> Record | None:
    """Raises: StoreUnavailable."""
    return next(map(record_of, (await store.range(Range(key_of(kind, repository, name)))).kvs), None)


async def read_all(store: Store, kind: str = "", repository: str = "") -> tuple[list[Record], int]:
    """The records in the order of their keys, and the revision. Raises: StoreUnavailable."""
    prefix = key_of(kind, repository)
    found = await store.range(Range(prefix, prefix_end(prefix)))
    return [record_of(each) for each in found.kvs], found.revision


async def follow(store: Store, kind: str = "") -> AsyncIterator[tuple[bytes, Record | None]]:
    """All records by key, then each change; None for a deleted one. Endless: after a break it lists again."""
    prefix, backoff = key_of(kind), Backoff(100, 5000)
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
