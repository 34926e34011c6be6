"""Remembers that a master was stopped in good order.

If it then is the first to lead, the masters were all away on purpose. Nodes may have been shut down meanwhile
without anybody to tell, so their absence does not count as a crash.
"""

import contextlib
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.store.kv.election import LeaderElection

log = get_logger("master")

_FILE: Final = "stopped"


class PlannedStop:
    """The note of an orderly stop in a master's data directory. Give `watch` to a supervisor."""

    def __init__(self, data_dir: Path, name: str, election: LeaderElection) -> None:
        self._path = data_dir / _FILE
        self._name = name
        self._election = election
        self._is_last = self._path.exists()
        # A note that stays can only prevent a failover.
        with contextlib.suppress(OSError):
            self._path.unlink()

    async def watch(self) -> None:
        """Returns once another master has led, since that one has watched the nodes."""
        while self._is_last:
            leader = self._election.leader
            if leader is not None and leader.name != self._name:
                self._is_last = False
            else:
                await self._election.changed()

    def ends(self) -> bool:
        """Whether the term that this master begins is the first after such a stop."""
        was_last, self._is_last = self._is_last, False
        return was_last

    def note(self) -> None:
        """Notes that this master stops in good order. A master on etcd may have no directory for that."""
        try:
            self._path.touch()
        except OSError as error:
            log.debug("cannot note the master's stop", why=error)
