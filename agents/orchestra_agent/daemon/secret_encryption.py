"""Encrypts the Secrets that a node saves on disk.

The key is on the same disk, since the node has to boot without the control plane. But it is in another
folder, with the node's credentials, which only the agent's user can read. So a backup of only the saved
objects reveals no Secret.

Both functions do blocking I/O.
"""

import os
from pathlib import Path
from typing import Final

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.identity.files import IdentityFiles

# The prefix of an encrypted file. No serialized protobuf message begins with a zero byte.
_ENCRYPTED_PREFIX: Final = b"\0sealed1"
_KEY_FILE: Final = "secrets.key"


def encrypt_if_secret(dump: bytes, data_dir: Path) -> bytes:
    """Returns the bytes to store for a serialized `Orders`, encrypted only if it may have secret data.

    Secret data is in Secrets, and in routes, which may contain a TLS key. Raises: OSError.
    """
    files = IdentityFiles(data_dir)
    kinds = (each.object.WhichOneof("object") for each in wire.Orders.FromString(dump).orders)
    if {"secret", "route"}.isdisjoint(kinds):
        return dump
    from orchestra.security.pki.encryption import KEY_BYTES, seal

    path = files.folder / _KEY_FILE
    if not path.is_file() or path.stat().st_size != KEY_BYTES:
        files.write(path, os.urandom(KEY_BYTES))
    return _ENCRYPTED_PREFIX + seal(path.read_bytes(), dump, _ENCRYPTED_PREFIX)


def decrypt(stored: bytes, data_dir: Path) -> bytes:
    """Reverses `encrypt_if_secret`, and returns plain content as is. Raises: OSError, ValueError."""
    if not stored.startswith(_ENCRYPTED_PREFIX):
        return stored
    from orchestra.security.pki.encryption import unseal

    return unseal(
        (IdentityFiles(data_dir).folder / _KEY_FILE).read_bytes(),
        stored.removeprefix(_ENCRYPTED_PREFIX),
        _ENCRYPTED_PREFIX,
    )
