"""Compacts the history of an external etcd cluster, as kube-apiserver does.

It runs on the leader.
"""

import asyncio
from collections import deque
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.base.log import get_logger
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.etcd.store import EtcdStore
from orchestra.store.mvcc.errors import Compacted, FutureRevision
from orchestra.store.mvcc.retention import Retention

log = get_logger("store.etcd.compactor")

RETRY_MS: Final = 500
RETRY_MS_MAX: Final = 30_000


class CompactionPlanner:
    """Decides when to compact, from the revisions and bytes written since the planner's creation.

    It does no I/O. To find the revision at which the history fits the byte limit, it samples the total bytes
    written. It takes a sample whenever another 1 % of either limit has been written.
    """

    def __init__(self, retention: Retention, revision: int) -> None:
        self._retention = retention
        # The newest revision to which etcd is known to be compacted.
        self._compacted = 0
        # The newest written revision, and the total size of the values written since the planner's creation.
        self._revision = revision
        self._bytes = 0
        # Samples of (`_revision`, `_bytes`), ascending.
        self._samples: deque[tuple[int, int]] = deque([(revision, 0)])

    def wrote(self, revision: int, value_bytes: int) -> None:
        """Records that `value_bytes` more were written, and that the store has reached `revision`."""
        self._revision = revision
        self._bytes += value_bytes
        sampled_revision, sampled_bytes = self._samples[-1]
        has_many_revisions = revision - sampled_revision >= max(self._retention.revisions // 100, 1)
        if has_many_revisions or self._bytes - sampled_bytes >= self._retention.value_bytes // 100:
            self._samples.append((revision, self._bytes))

    def plan(self) -> int | None:
        """Returns the revision to compact to, or None if no compaction is due.

        One is due when the history exceeds the limit on revisions by a tenth, and then shrinks it to the
        limit. One is also due above the limit on bytes, and then shrinks the history to half of that limit.
        """
        keep = self._retention.revisions
        if self._revision - self._compacted > keep + max(keep // 10, 1):
            return self._revision - keep
        limit = self._retention.value_bytes
        if self._bytes - self._samples[0][1] <= limit:
            return None
        fitting = [revision for revision, total in self._samples if self._bytes - total <= limit // 2]
        return fitting[0] if fitting and fitting[0] > self._compacted else None

    def compacted(self, revision: int) -> None:
        self._compacted = max(self._compacted, revision)
        while len(self._samples) > 1 and self._samples[1][0] <= revision:
            self._samples.popleft()


class EtcdCompactor:
    """Watches etcd's writes, and compacts when the planner says so.

    It does no harm if an old and a new leader both run this for a while, because they use the same limits.
    """

    def __init__(self, store: EtcdStore, retention: Retention | None = None) -> None:
        self._store = store
        self._planner = CompactionPlanner(retention or Retention(), store.revision)

    async def run(self) -> None:
        """Compacts whenever enough has been written, until cancelled."""
        backoff = Backoff(RETRY_MS, RETRY_MS_MAX, rng=self._store.rng)
        while True:
            try:
                await self._watch_and_compact(backoff)
            except Compacted:
                # The revision that the watch needed next is gone. Start a new watch after the back-off.
                log.info("another client has compacted etcd")
            except StoreUnavailable as error:
                log.info("cannot watch etcd, retrying", why=error)
            await asyncio.sleep(backoff.next_ms() / 1000)

    async def _watch_and_compact(self, backoff: Backoff) -> None:
        await self._compact()
        # In etcd's API, this range means all keys.
        with self._store.watch(b"\0", b"\0") as watch:
            async for batch in watch:
                backoff.reset()
                self._planner.wrote(batch.revision, sum(len(event.kv.value) for event in batch.events))
                await self._compact()

    async def _compact(self) -> None:
        revision = self._planner.plan()
        if revision is None:
            return
        try:
            await self._store.compact(revision)
            log.info("compacted etcd's history", revision=revision)
        except Compacted as error:
            self._planner.compacted(error.compact_revision)
        except FutureRevision as error:
            # etcd has not reached the revision, as after a restore from a backup. The revision is still
            # recorded as compacted below, so that it is not tried again.
            log.warning("etcd has an older revision than it had before", why=error)
        except StoreUnavailable as error:
            log.info("cannot compact etcd's history, retrying", why=error)
            return
        self._planner.compacted(revision)
