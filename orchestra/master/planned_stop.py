"""Remembers across a restart that a master was stopped gracefully, by a marker file in its data directory.

One master at a time is elected to lead, which means to run the controllers. If a gracefully stopped master is
the first to lead after its restart, the whole cluster was probably shut down on purpose. A node that has not
reconnected then counts as shut down, and not as crashed.

This matters for volumes that Orchestra periodically copies to another node. After a crash, such a volume
fails over to its copy, and loses the latest writes. After a shutdown, it waits for its node instead.

`run.py` writes the marker, and the control plane calls `consume` whenever this master becomes the leader.
"""

import contextlib
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.store.kv.election import LeaderElection

log = get_logger("master")

_MARKER_FILE: Final = "stopped"


class PlannedStop:
    """The marker of a graceful stop. The constructor reads and deletes it. Run `watch` as a task.

    `name` is the name of this master.
    """

    def __init__(self, data_dir: Path, name: str, election: LeaderElection) -> None:
        self._path = data_dir / _MARKER_FILE
        self._name = name
        self._election = election
        # Whether this master was stopped gracefully, and no master is known to have led since.
        self._is_pending = self._path.exists()
        # If the deletion fails, a later crash may be taken for a graceful stop. That loses no data: volumes
        # only wait for their missing node instead of failing over.
        with contextlib.suppress(OSError):
            self._path.unlink()

    async def watch(self) -> None:
        """Discards the marker once another master leads, because that master has been watching the nodes."""
        while self._is_pending:
            leader = self._election.leader
            if leader is not None and leader.name != self._name:
                self._is_pending = False
            else:
                await self._election.changed()

    def consume(self) -> bool:
        """Returns whether a term that begins now is the first after a graceful stop. True at most once."""
        was_pending, self._is_pending = self._is_pending, False
        return was_pending

    def record(self) -> None:
        """Writes the marker.

        That may fail if the cluster's state is in an external etcd, since a master then needs no data
        directory.
        """
        try:
            self._path.touch()
        except OSError as error:
            log.debug("cannot record the master's graceful stop", why=error)
