"""Keeps a HeldFault in a file of the data directory, which its holder locks for as long as it runs.

The files are not synced to the disk, because a reboot ends every fault.
"""

import fcntl
import os
import time
from pathlib import Path

from orchestra.pb import PARSE_ERRORS
from orchestra.pb.faults_v1_holders_pb2 import HeldFault
from orchestra_agent.node.data_dir import FAULTS_FOLDER

_BYTES_MAX = 16 << 20


def record_path(data_dir: Path, fault_id: str) -> Path:
    return data_dir / FAULTS_FOLDER / fault_id


def record_paths(data_dir: Path) -> list[Path]:
    return sorted((data_dir / FAULTS_FOLDER).glob("*"))


class RecordFile:
    """A locked record. The lock passes to a process that inherits `fd`."""

    def __init__(self, path: Path, fd: int) -> None:
        self.path = path
        self.fd = fd

    @classmethod
    def create(cls, data_dir: Path, held: HeldFault) -> "RecordFile":
        """Writes and locks a new record. Raises: OSError."""
        path = record_path(data_dir, held.order.id)
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        record = cls(path, os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_EXCL, 0o600))
        try:
            fcntl.flock(record.fd, fcntl.LOCK_EX)
            record.append(held)
        except OSError:
            record.delete()
            record.close()
            raise
        return record

    @classmethod
    def take_over(cls, path: Path) -> "RecordFile | None":
        """Returns the record if its holder is gone, and otherwise None. Raises: OSError."""
        try:
            record = cls(path, os.open(path, os.O_RDWR | os.O_APPEND))
        except FileNotFoundError:
            return None
        try:
            fcntl.flock(record.fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if record.exists():
                return record
        except BlockingIOError:
            pass
        record.close()
        return None

    @property
    def data_dir(self) -> Path:
        return self.path.parents[1]

    def read(self) -> HeldFault | None:
        """Returns None if the file is incomplete, as after a power failure."""
        try:
            held = HeldFault.FromString(os.pread(self.fd, _BYTES_MAX, 0))
        except PARSE_ERRORS:
            return None
        return held if held.order.id == self.path.name else None

    def append(self, fields: HeldFault) -> None:
        """Adds fields to the record: concatenated protobuf messages are read as one. Raises: OSError."""
        with open(self.fd, "ab", closefd=False) as file:
            file.write(fields.SerializeToString())

    def age_seconds(self) -> float:
        """Returns the time since the last change."""
        return time.time() - os.fstat(self.fd).st_mtime

    def exists(self) -> bool:
        return os.fstat(self.fd).st_nlink > 0

    def delete(self) -> None:
        self.path.unlink(missing_ok=True)

    def close(self) -> None:
        os.close(self.fd)
