"""Writes Raft's log to disk, and waits for space when the disk is full."""

import asyncio
from collections.abc import Callable, Sequence

from orchestra.base.log import get_logger
from orchestra.store.kv.contract import NoSpace
from orchestra.store.persistence.errors import DiskFull
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.model import Entry, EntryKind, Ready
from orchestra.store.replication.io import IoThread
from orchestra.store.replication.journal import Journal
from orchestra.store.replication.proposals import Proposals, stamp_of

log = get_logger("cluster.log")


class LogWriter:
    """On a full disk, the only member of a cluster refuses new writes and goes on. Any other member blocks
    until there is space, and sends nothing meanwhile, so that another one is elected.
    """

    def __init__(
        self,
        core: RaftCore,
        journal: Journal,
        io: IoThread,
        proposals: Proposals,
        retry_full_ms: int,
        changed: Callable[[], None],
    ) -> None:
        """Creates the writer. `changed` is called whenever `is_blocked` changes."""
        self._core = core
        self._journal = journal
        self._io = io
        self._proposals = proposals
        self._retry_seconds = retry_full_ms / 1000
        self._changed = changed
        self._stopping = asyncio.Event()
        self.is_blocked = False
        # The error of the last write if the disk was full, else "".
        self.disk_full = ""

    async def write(self, ready: Ready) -> bool:
        """Makes entries and hard state durable. False: the core took them back, or the member stops.

        Raises: StorageError.
        """
        journal = self._journal
        while True:
            try:
                await self._io.run(lambda: journal.append(ready.hard_state, ready.entries, ready.must_sync))
            except DiskFull as error:
                self.disk_full = str(error)
                if self._core.discard_unpersisted():
                    self._refuse(ready.entries, error)
                    return False
                self._block(error)
                try:
                    async with asyncio.timeout(self._retry_seconds):
                        await self._stopping.wait()
                    return False
                except TimeoutError:
                    continue
            self.disk_full = ""
            if self.is_blocked:
                self.is_blocked = False
                self._proposals.full(None)
                log.info("the disk has space again")
                self._changed()
            return True

    def _refuse(self, entries: Sequence[Entry], error: DiskFull) -> None:
        sequences = [
            stamp_of(entry.data)[1] for entry in entries if entry.kind is EntryKind.NORMAL and entry.data
        ]
        self._proposals.refused(sequences, NoSpace(str(error)))

    def _block(self, error: DiskFull) -> None:
        self._proposals.full(str(error))
        if not self.is_blocked:
            self.is_blocked = True
            log.error("cannot write the log until the disk has space", why=error)
            self._changed()

    def stop(self) -> None:
        """Ends the wait for space."""
        self._stopping.set()
