"""Reads and writes the metadata of the built-in image registry in the store.

Each blob, manifest and tag of a repository has one `ImageRecord`, whose `kind` is BLOBS, MANIFESTS or TAGS.

Writes are optimistic transactions that are retried after a conflict. Every removal of a blob or manifest also
writes the key REMOVALS_KEY. A transaction can thus require that this key was not written since a revision, to
be sure that no blob or manifest was removed since then.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Final

from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.base.errors import Unavailable
from orchestra.features.registry.api.errors import RegistryApiError
from orchestra.images.oci.manifests import Descriptor, Index, Manifest
from orchestra.images.records import BLOBS, MANIFESTS, REMOVALS_KEY, TAGS, ImageRecord, key_of, record_of
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    KeyValue,
    Op,
    Put,
    Range,
)

# The number of records that one transaction changes. It is below the store's limit on operations.
RECORDS_PER_TRANSACTION: Final = 100
_RECORDS_PER_PAGE: Final = 500
_TRIES: Final = 64
_CONFLICT_MESSAGE: Final = "others keep changing this repository: try again"


def parts_of(repository: str, manifest: Manifest | Index) -> list[tuple[bytes, Descriptor]]:
    """Returns the descriptors in a manifest or an OCI image index, each with the store key of its record."""
    if isinstance(manifest, Index):
        kind = MANIFESTS
        parts = manifest.manifests
    else:
        kind = BLOBS
        parts = (manifest.config, *manifest.layers)
    return [(key_of(kind, repository, each.digest), each) for each in parts]


def unwritten_since(prefix: bytes, revision: int) -> Compare:
    """Returns a comparison that holds if no key with the prefix was written after `revision`."""
    return Compare(prefix, CompareTarget.MOD, CompareResult.LESS, revision + 1, prefix_end(prefix))


class ImageRecords:
    """The registry's records in the store.

    Reads are linearizable, so every master knows of a push at once. A failure of the store raises ApiError.
    """

    def __init__(self, store: Store, encryption_keys: MasterKeys) -> None:
        self.store = GuardedStore(store)
        # The garbage collector also uses `scan` to find the images that workloads use, and those objects may
        # be encrypted at rest.
        self._decrypting_store = GuardedStore(EncryptedStore(store, encryption_keys))

    async def revision(self) -> int:
        """Returns the store's current revision, which comes with the response to a read of any key."""
        return (await self.store.range(Range(REMOVALS_KEY))).revision

    async def scan(self, prefix: bytes, revision: int = 0, after: bytes = b"") -> AsyncIterator[KeyValue]:
        """Yields the keys with a prefix and their values, page by page and all at one revision.

        A `revision` of 0 means the current one. If `after` is given, only greater keys are yielded.
        """
        start = after + b"\0" if after else prefix
        while True:
            request = Range(start, prefix_end(prefix), limit=_RECORDS_PER_PAGE, revision=revision)
            page = await self._decrypting_store.range(request)
            for kv in page.kvs:
                yield kv
            if not page.more:
                return
            start = page.kvs[-1].key + b"\0"
            revision = revision or page.revision
            await asyncio.sleep(0)

    async def find(self, key: bytes) -> ImageRecord | None:
        """Returns the record at a key, or None if there is none.

        It clears the garbage collector's mark, `unused_since`, so that the blob or manifest is kept. A client
        that is told that a blob exists skips its upload, and may then push a manifest that refers to it.
        """
        for _ in range(_TRIES):
            if (kv := await self.store.get(key)) is None:
                return None
            record = record_of(kv)
            if not record.unused_since:
                return record
            unchanged = Compare(key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision)
            await self.store.commit(compare=[unchanged], ops=[record._replace(unused_since=0).put()])
        raise Unavailable(_CONFLICT_MESSAGE)

    async def digest_of_tag(self, repository: str, tag: str) -> str:
        """Returns the digest that a tag points to, or "" if there is no such tag."""
        kv = await self.store.get(key_of(TAGS, repository, tag))
        return record_of(kv).digest if kv else ""

    async def add(
        self, record: ImageRecord, parts: Sequence[tuple[bytes, Descriptor]] = (), tag: str = ""
    ) -> None:
        """Writes a record and an optional tag, provided that the content that it depends on still exists.

        `parts` has the store key and the descriptor of each such blob or manifest, as from `parts_of`.
        """
        for _ in range(_TRIES):
            compare = [unwritten_since(REMOVALS_KEY, await self.revision())] if parts else []
            total = record.size
            for key, part in parts:
                found = await self.find(key)
                # A foreign layer is downloaded from its URLs, so it need not be here.
                if found is None and not part.urls:
                    raise RegistryApiError(
                        400,
                        "MANIFEST_BLOB_UNKNOWN",
                        f"{record.repository} lacks {part.digest}: push it first",
                    )
                if found is not None and found.size != part.size:
                    raise RegistryApiError(
                        400, "MANIFEST_INVALID", f"{part.digest} has {found.size} bytes, not {part.size}"
                    )
                if found is not None:
                    # Only a manifest has a `total`. For a blob it is 0.
                    total += found.total or found.size
            record = record._replace(total=total if record.kind == MANIFESTS else 0)
            ops = [record.put()]
            if tag:
                ops.append(record._replace(kind=TAGS, name=tag).put())
            if (await self.store.commit(compare, ops)).succeeded:
                return
        raise Unavailable(_CONFLICT_MESSAGE)

    async def untag(self, repository: str, tag: str) -> None:
        """Deletes a tag. The manifest that it points to stays."""
        await self.store.commit(compare=(), ops=[DeleteRange(key_of(TAGS, repository, tag))])

    async def remove(self, record: ImageRecord) -> None:
        """Deletes a record. If it is a manifest's, the tags that point to it are deleted first."""
        prefix = key_of(TAGS, record.repository)
        digest = record.digest
        for _ in range(_TRIES):
            revision = await self.revision()
            ops: list[Op] = []
            if record.kind == MANIFESTS:
                ops = [
                    DeleteRange(kv.key)
                    async for kv in self.scan(prefix, revision)
                    if record_of(kv).digest == digest
                ]
            ops.append(DeleteRange(record.key))
            # With more tags than fit into one transaction, the loop goes on with the rest.
            done = await self.store.commit(
                [unwritten_since(prefix, revision)], [*ops[:RECORDS_PER_TRANSACTION], Put(REMOVALS_KEY, b"")]
            )
            if done.succeeded and len(ops) <= RECORDS_PER_TRANSACTION:
                return
        raise Unavailable(_CONFLICT_MESSAGE)
