"""Opens and closes the data directory of a Raft member, together with the threads that do its disk I/O.

The directory's own methods block, so they must run on one of these threads.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from orchestra.store.persistence.disk import Disk
from orchestra.store.replication.storage.bootstrap import Bootstrap
from orchestra.store.replication.storage.datadir import DataDirectory
from orchestra.store.replication.storage.io_thread import LOG_THREAD, IoThread


@dataclass(frozen=True, slots=True)
class MemberFiles:
    """A member's open data directory, with the two threads that do its blocking I/O."""

    directory: DataDirectory
    disk: Disk
    # The thread that reads and writes the log.
    log_io: IoThread
    # The thread that writes the snapshots that this member takes (not those that the leader sends it).
    snapshot_io: IoThread

    @classmethod
    async def open(
        cls,
        disk: Disk,
        path: Path,
        name: str,
        segment_bytes: int,
        bootstrap: Bootstrap | None,
        start_io: Callable[[str], IoThread],
    ) -> Self:
        """Starts the threads, and opens or creates the data directory of member `name`.

        `segment_bytes` is the size of one log file. `bootstrap` has the cluster id, this member's id and the
        initial members to write into a new directory. If it is None, a new directory starts a new cluster
        with only this member. `start_io` starts a thread with the given name.

        Raises: StorageError.
        """
        log_io = start_io(LOG_THREAD)
        opened: list[DataDirectory] = []
        try:
            await log_io.run(
                lambda: opened.append(DataDirectory.open(disk, path, name, segment_bytes, bootstrap))
            )
        except BaseException:
            log_io.close()
            # If the caller was cancelled, the thread still ran the operation, and `close` has waited for it.
            # So the directory may be open and locked.
            for directory in opened:
                directory.close()
            raise
        return cls(opened[0], disk, log_io, start_io("member-snapshots"))

    async def close(self, cleanup: Callable[[], None]) -> None:
        """Runs `cleanup` on the log's thread, closes the directory, and ends both threads."""
        self.snapshot_io.close()
        await self.log_io.run(cleanup)
        await self.log_io.run(self.directory.close)
        self.log_io.close()
