"""Remembers across a restart that a master was stopped gracefully, by a marker file in its data directory.

One master at a time is elected to lead, which means to run the controllers. If a gracefully stopped master is
the first to lead after its restart, all masters were down on purpose. Nodes may have been shut down
meanwhile, with no master to report that to. So the controller that replicates volumes between nodes assumes
that the pods of a node that has not reconnected were stopped gracefully, and have not crashed. It then waits
for that node's latest data, rather than fail its volumes over to older replicas. `run.py` writes the marker,
and the control plane queries it at the start of each term of leadership.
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
        # A marker that cannot be deleted loses no data. At worst a later crash is taken for a graceful stop,
        # so that a missing node's volumes do not fail over, and their pods cannot run elsewhere.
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
