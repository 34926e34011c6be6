"""Brings the store to this version's format, and ends the master if the store gets a newer one.

Every master does this, whether or not it leads. See "Formats and migrations" in the architecture page.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from orchestra.aio.loading import import_in_thread
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.base.errors import ApiError, DeadlineExceeded, Unavailable
from orchestra.base.log import get_logger
from orchestra.objects.exposure.policy import stored_policy
from orchestra.objects.generic.lifecycle import NAMESPACE_DEFAULT
from orchestra.objects.kinds import NAMESPACE, SERVICE_CIDR
from orchestra.objects.network.ranges import KUBERNETES, ClusterRanges
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.kv.election import LEADER_KEY, is_rollback
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue, Range
from orchestra.store.mvcc.store_format import (
    FORMAT_KEY,
    LAST_RELEASE_FORMAT,
    STORE_FORMAT,
    checked_format,
    put_format,
)

log = get_logger("master")

SUBJECT: Final = "the cluster's store"
_MANUAL: Final = "see docs/how-to/upgrading.md#stop-and-start-as-a-whole"
# The pause between attempts while this master's writes are held back, and while they are not.
_RETRY_SECONDS: Final = 0.1
_POLL_SECONDS: Final = 2.0


class StoreMigrator:
    """Runs the pending migrations, and lifts the barrier of `objects` once this master may write.

    Args:
        masters_not_ready: returns the masters that are not known to read STORE_FORMAT. Raises: Unavailable.
        choose_ranges: chooses address ranges, as for a new cluster.
    """

    def __init__(
        self,
        objects: ObjectStore,
        masters_not_ready: Callable[[], Awaitable[Sequence[str]]],
        choose_ranges: Callable[[], Awaitable[ClusterRanges]],
    ) -> None:
        self._objects = objects
        self._barrier = objects.guarded_store.barrier
        # The migrations' own writes must pass the barrier.
        self._store = GuardedStore(objects.store)
        self._masters_not_ready = masters_not_ready
        self._choose_ranges = choose_ranges
        self._why_postponed = ""

    async def run(self) -> None:
        """Migrates the store, and again after each rollback. Raises: OrchestraError."""
        while True:
            await self.migrate()
            try:
                await self._lower_format_after_rollback()
            except (ApiError, StoreUnavailable, StopAsyncIteration) as error:
                log.debug("cannot check the store for a rollback", why=error)
                await asyncio.sleep(_POLL_SECONDS)

    async def _lower_format_after_rollback(self) -> None:
        """Returns once the format may have been lowered, by this master or by another."""
        stored = await self._store.get(FORMAT_KEY, serializable=True)
        if stored is None or checked_format([stored], SUBJECT) < STORE_FORMAT:
            return
        await self._wait_for_rollback(stored)
        is_unchanged = Compare(FORMAT_KEY, CompareTarget.MOD, CompareResult.EQUAL, stored.mod_revision)
        if (await self._store.commit([is_unchanged], [put_format(LAST_RELEASE_FORMAT)])).succeeded:
            log.info("an earlier release has led since the store's migration, which is therefore repeated")

    async def _wait_for_rollback(self, stored_format: KeyValue) -> None:
        """Reads the history of LEADER_KEY too, because the key is replaced or deleted when a term ends."""
        start = stored_format.mod_revision + 1
        while True:
            try:
                with self._objects.store.watch(LEADER_KEY, start_revision=start, prev_kv=True) as watch:
                    while True:
                        for event in (await anext(watch)).events:
                            if any(is_rollback(each, stored_format) for each in (event.kv, event.prev_kv)):
                                return
            except Compacted as error:
                start = max(start + 1, error.compact_revision)

    async def migrate(self) -> None:
        """Returns once the store has this version's format. Raises: OrchestraError."""
        while True:
            try:
                if await self._attempt():
                    break
            except (Unavailable, DeadlineExceeded) as error:
                log.debug("cannot migrate the store yet", why=error)
            await asyncio.sleep(_RETRY_SECONDS if self._barrier.reason else _POLL_SECONDS)
        self._barrier.lift()

    async def _format(self, *, serializable: bool = False) -> int:
        found = await self._store.range(Range(FORMAT_KEY, serializable=serializable))
        return checked_format(found.kvs, SUBJECT)

    async def _attempt(self) -> bool:
        """Returns whether the store now has this version's format."""
        # The usual start ends at the first read, which needs no other master.
        if await self._format(serializable=True) == STORE_FORMAT or await self._format() == STORE_FORMAT:
            return True
        if await self._store.get(NAMESPACE.key("", NAMESPACE_DEFAULT).encode()) is None:
            # A new cluster has nothing to migrate.
            is_unset = Compare(FORMAT_KEY, CompareTarget.VERSION, CompareResult.EQUAL, 0)
            await self._store.commit([is_unset], [put_format(STORE_FORMAT)])
            return await self._format() == STORE_FORMAT
        if masters := await self._masters_not_ready():
            why = f"the store is migrated once these masters run this version: {', '.join(masters)}"
            await self._postpone(f"{why}. Start or upgrade them, or remove a lost one ({_MANUAL})")
            return False
        await import_in_thread("orchestra.migrations.store.runner")
        from orchestra.migrations.store.runner import migrate

        try:
            await migrate(self._objects, self._choose_ranges)
        except ApiError as error:
            # Another master may have been first. Or the store is full, and users have to delete objects.
            await self._postpone(f"the store is not migrated yet: {error}")
            return False
        return True

    async def _postpone(self, why: str) -> None:
        """Decides whether this master serves while the migrations cannot run."""
        if why == self._why_postponed:
            return
        if not self._barrier.reason or await self._has_last_release_served():
            self._barrier.lift()
            log.info(why)
        else:
            self._barrier.reason = why
            log.warning(f"nothing is written or scheduled yet: {why}")
        self._why_postponed = why

    async def _has_last_release_served(self) -> bool:
        """Whether a master of 0.7.0 has run on the store. It stores no format, but an exposure policy."""
        kv = await self._store.get(SERVICE_CIDR.key("", KUBERNETES).encode())
        return kv is not None and stored_policy(self._objects.decoder.decode(SERVICE_CIDR, kv)) is not None


async def refuse_newer_format(store: Store) -> None:
    """Waits until the store has a format that this version cannot read, and raises NewerFormat."""
    while True:
        try:
            found = await store.range(Range(FORMAT_KEY, serializable=True))
            checked_format(found.kvs, SUBJECT)
            with store.watch(FORMAT_KEY, start_revision=found.revision + 1) as watch:
                while not (await anext(watch)).events:
                    pass
        except (Compacted, StoreUnavailable, StopAsyncIteration) as error:
            log.debug("cannot follow the store's format", why=error)
            await asyncio.sleep(_POLL_SECONDS)
