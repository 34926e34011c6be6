"""A master's key file. A data directory without one belongs to an open cluster. All functions block."""

import hashlib
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.store.persistence.disk import SystemDisk, replace_file

# In the data directory, unless the master is told another place.
NAME: Final = "master.keys"
_DIGEST_BYTES: Final = 32
_JOIN_AGAIN: Final = "remove this master and let it join again, or restore a backup"


def load_keys(path: Path, remedy: str = _JOIN_AGAIN) -> pb.MasterKeys | None:
    """None if there is no such file. remedy: for a damaged one. Raises: OrchestraError."""
    try:
        data = path.read_bytes()
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        raise OrchestraError(f"{path}: cannot read the master's keys ({error.strerror})") from error
    digest = data[:_DIGEST_BYTES]
    body = data[_DIGEST_BYTES:]
    if hashlib.sha256(body).digest() != digest:
        raise OrchestraError(f"{path}: the keys are damaged, or this is no key file: {remedy}")
    return pb.MasterKeys.FromString(body)


def save_keys(path: Path, keys: pb.MasterKeys) -> None:
    """Writes the file atomically, for its owner only. Raises: OrchestraError."""
    body = keys.SerializeToString()
    disk = SystemDisk()
    try:
        disk.make_directory(path.parent)
        replace_file(disk, path, hashlib.sha256(body).digest() + body)
    except OSError as error:
        raise OrchestraError(f"{path}: cannot write the master's keys ({error.strerror})") from error
