"""Remembers across a restart that a master was stopped gracefully, by a marker file in its data directory.

If a gracefully stopped master is the first to lead after its restart, the whole cluster was probably shut
down on purpose. A node that has not reconnected then counts as shut down, and not as crashed.

This matters for an Orchestra feature that Kubernetes lacks: a volume on a node's disk can be copied to
another node periodically. If the volume's node has crashed, the copy replaces the volume, and the writes that
the copy lacks are lost. If the node was shut down, the volume waits for the node to return.
"""

import contextlib
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.store.kv.election import LeaderElection

log = get_logger("master")

_MARKER_FILE: Final = "stopped"


class PlannedStop:
    """The marker of a graceful stop. The constructor reads and deletes it. Run `watch` as a task."""

    def __init__(self, data_dir: Path, name: str, election: LeaderElection) -> None:
        self._path = data_dir / _MARKER_FILE
        self._name = name
        self._election = election
        # Whether this master was stopped gracefully, and has seen no master lead since, not even itself.
        self._is_pending = self._path.exists()
        # If the deletion fails, a later crash may be taken for a graceful stop. That loses no data: volumes
        # only wait for their missing node instead of failing over.
        with contextlib.suppress(OSError):
            self._path.unlink()

    async def watch(self) -> None:
        """Forgets the graceful stop once another master leads, since the cluster is then running already."""
        while self._is_pending:
            leader = self._election.leader
            if leader is not None and leader.name != self._name:
                self._is_pending = False
            else:
                await self._election.changed()

    def consume(self) -> bool:
        """Returns whether this master is the first to lead since its graceful stop. True at most once."""
        was_pending, self._is_pending = self._is_pending, False
        return was_pending

    def record(self) -> None:
        """Writes the marker.

        The data directory may be missing if the cluster's state is in an external etcd, so a failure is
        only logged.
        """
        try:
            self._path.touch()
        except OSError as error:
            log.debug("cannot record the master's graceful stop", why=error)
