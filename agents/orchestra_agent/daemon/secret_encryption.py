"""Encrypts the node's copy of its pods' Secrets, so that a backup or a search of that folder shows none.

The key is on the same disk, since the node has to boot without a master. Only a node with Secrets loads the
cipher. Both functions block.
"""

import os
from pathlib import Path
from typing import Final

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.identity.files import IdentityFiles

# No message begins with a zero.
_MARK: Final = b"\0sealed1"
_KEY: Final = "secrets.key"


def sealed(dump: bytes, data_dir: Path) -> bytes:
    """What to store of a dump of Configs, or of routes, which have TLS keys. Raises: OSError."""
    files = IdentityFiles(data_dir)
    kinds = (each.object.WhichOneof("object") for each in wire.Orders.FromString(dump).orders)
    if {"secret", "route"}.isdisjoint(kinds):
        return dump
    from orchestra.security.pki.encryption import KEY_BYTES, seal

    path = files.folder / _KEY
    if not path.is_file() or path.stat().st_size != KEY_BYTES:
        files.write(path, os.urandom(KEY_BYTES))
    return _MARK + seal(path.read_bytes(), dump, _MARK)


def opened(stored: bytes, data_dir: Path) -> bytes:
    """The opposite. Raises: OSError, ValueError."""
    if not stored.startswith(_MARK):
        return stored
    from orchestra.security.pki.encryption import unseal

    return unseal((IdentityFiles(data_dir).folder / _KEY).read_bytes(), stored.removeprefix(_MARK), _MARK)
