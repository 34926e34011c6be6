"""What the leader gives to the child process."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from orchestra.features.backups.control.job import MasterAccess
from orchestra.features.backups.control.settings import Location
from orchestra.pb.ledger_v1_pb2 import Ledger
from orchestra.pb.recovery_v1_pb2 import RestoreRequest

Verb = Literal["list", "read", "restore"]


@dataclass(frozen=True, slots=True)
class RecoveryJob:
    verb: Verb
    request: RestoreRequest
    location: Location
    # It reaches the child through a pipe. It is "" for backups without a password.
    password: str = field(repr=False)
    # The master's keys.
    key_file: Path
    # The ledger of the cluster's series, or while backups are paused, of the series that was restored.
    ledger: Ledger
    master: MasterAccess
    # A private folder for downloads, which the leader removes.
    scratch: Path

    @property
    def lock_file(self) -> Path:
        """The file that all restores of the master share. See `catalog.py`."""
        return self.scratch.parent.with_suffix(".lock")
