"""The garbage collector of the built-in image registry.

It deletes the records of unused pieces, and in a later round the files that have no record.

Three rules keep it from deleting a piece that a push relies on:

- A record is marked as unused a day before it is deleted. If a client asks the registry for the piece in that
  time, as a push does to skip an upload, the mark is cleared.
- The collector's transaction fails if any record was written since it read them (`unwritten_since`).
- A file without a record is kept for longer than a push takes to write the record.
"""

import re
from collections import defaultdict
from collections.abc import Container, Iterable, Mapping
from typing import Final

from orchestra.base.errors import Unavailable
from orchestra.features.registry.api.pieces import REPLICATION_SECONDS_MAX, ReplicatedPieces
from orchestra.features.registry.api.records import (
    RECORDS_PER_TRANSACTION,
    ImageRecords,
    parts_of,
    unwritten_since,
)
from orchestra.images.records import MANIFESTS, PREFIX, REMOVALS_KEY, TAGS, ImageRecord, key_of, record_of
from orchestra.objects.kinds import REGISTRY as OBJECT_KEY_PREFIX
from orchestra.store.mvcc.model import DeleteRange, Op, Put

UNUSED_SECONDS: Final = 24 * 3600
# How long a file without a record is kept. It exceeds the longest time between the arrival of a file and the
# writing of its record.
_UNRECORDED_SECONDS: Final = 2 * REPLICATION_SECONDS_MAX
_DIGEST: Final = re.compile(rb"sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}")
# The resources whose objects can pin an image by its digest.
_WORKLOADS: Final = (
    "pods podtemplates replicationcontrollers replicasets deployments statefulsets daemonsets "
    "controllerrevisions jobs cronjobs"
)


def plan(records: Iterable[ImageRecord], used: Container[bytes], now: int) -> list[Op]:
    """Returns the writes that mark unused records, unmark used records, and delete long-unused records.

    `used` has the keys of the used records, and `now` is Unix time. The writes for manifests, which are the
    records with a media type, come before those for blobs.
    """
    ops: list[Op] = []
    for record in sorted(records, key=lambda each: not each.media_type):
        if record.key in used:
            if record.unused_since:
                ops.append(record._replace(unused_since=0).put())
        elif not record.unused_since:
            ops.append(record._replace(unused_since=now).put())
        elif now - record.unused_since >= UNUSED_SECONDS:
            ops.append(DeleteRange(record.key))
    return ops


async def collect(records: ImageRecords, pieces: ReplicatedPieces, now: int) -> None:
    """Runs one round of garbage collection. Every master does this.

    Raises: ApiError, OSError.
    """
    revision = await records.revision()
    found = {
        kv.key: record_of(kv)
        async for kv in records.scan(PREFIX, revision)
        if not kv.key.startswith(key_of(TAGS))
    }
    recorded_digests = {each.digest for each in found.values()}
    await pieces.disk.run(pieces.disk.sweep, recorded_digests, now - _UNRECORDED_SECONDS)
    if not found:
        return
    ops = plan(found.values(), await _used_keys(records, pieces, found, revision), now)
    for at in range(0, len(ops), RECORDS_PER_TRANSACTION):
        # A push checks that its blobs exist, and then commits its manifest. This batch may delete a blob in
        # between. The push's commit therefore requires that the key REMOVALS_KEY was not written meanwhile.
        # Writing it here makes such a push check its blobs again.
        batch = [*ops[at : at + RECORDS_PER_TRANSACTION], Put(REMOVALS_KEY, b"")]
        done = await records.store.commit(compare=[unwritten_since(PREFIX, revision)], ops=batch)
        if not done.succeeded:
            return
        revision = done.revision


async def _used_keys(
    records: ImageRecords, pieces: ReplicatedPieces, found: Mapping[bytes, ImageRecord], revision: int
) -> set[bytes]:
    """Returns the keys of the records that a tag, a manifest or a workload refers to.

    `found` has the records of all manifests and blobs by key. Even an unused manifest keeps its layers and
    config, so that an image is complete for as long as it exists.
    """
    used = {
        key_of(MANIFESTS, record_of(kv).repository, record_of(kv).digest)
        async for kv in records.scan(key_of(TAGS), revision)
    }
    # The keys of the manifests' records by digest. One digest may be in several repositories.
    manifests = defaultdict(list)
    unreadable = set()
    for record in (each for each in found.values() if each.media_type):
        manifests[record.digest.encode()].append(record.key)
        try:
            # The layers and the config, or the manifests of an index, by the keys of their records.
            parts = dict(parts_of(record.repository, await pieces.manifest(record)))
        except Unavailable:
            unreadable.add(record.repository)
            continue
        used.update(parts)
        # A referrer, such as a signature, names another manifest's digest in its OCI field `subject`. It
        # stays for as long as that manifest exists. The exception is an index that also lists its subject as
        # a part, because the two would keep each other forever.
        subject = key_of(MANIFESTS, record.repository, record.subject)
        if subject in found and subject not in parts:
            used.add(record.key)
    # If a manifest cannot be read, its blobs are unknown, so its whole repository is kept.
    used.update(key for key, each in found.items() if each.repository in unreadable)
    if any(each.media_type and key not in used for key, each in found.items()):
        # A digest appears as plain text in an encoded object, in a pod template or in a status, so the
        # objects need not be decoded.
        for plural in _WORKLOADS.split():
            async for kv in records.scan(f"{OBJECT_KEY_PREFIX}{plural}/".encode()):
                for digest in _DIGEST.findall(kv.value):
                    used.update(manifests.get(digest, ()))
    return used
