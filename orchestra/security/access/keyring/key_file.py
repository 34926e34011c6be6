"""Reads and writes a master's key file, with the master's private key and the keys that all masters share.

The file is a serialized `MasterKeys` message, preceded by its SHA-256 digest. A master of an open cluster has
none. A backup has its keys in a separate file of the same format. All functions do blocking I/O.
"""

import hashlib
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system import private_paths
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.store.persistence.disk import SystemDisk, replace_file

# The file's name in the data directory. The flag --key-file chooses another path.
NAME: Final = "master.keys"
_DIGEST_BYTES: Final = 32
_JOIN_AGAIN: Final = "remove this master and let it join again, or restore a backup"


def load_keys(path: Path, remedy: str = _JOIN_AGAIN) -> pb.MasterKeys | None:
    """Reads a key file, or returns None if it does not exist. Raises: OrchestraError.

    `remedy` is the advice in the error message for a damaged file.
    """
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


def encode_keys(keys: pb.MasterKeys) -> bytes:
    """Returns the content of a key file. Equal keys give equal bytes."""
    body = keys.SerializeToString(deterministic=True)
    return hashlib.sha256(body).digest() + body


def save_keys(path: Path, keys: pb.MasterKeys) -> None:
    """Writes the file atomically, readable only by its owner. Raises: OrchestraError."""
    disk = SystemDisk()
    try:
        disk.make_directory(path.parent)
        replace_file(disk, path, encode_keys(keys))
    except OSError as error:
        raise OrchestraError(f"{path}: cannot write the master's keys ({error.strerror})") from error
    private_paths.record(path)
