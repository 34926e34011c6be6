"""Encrypts the node's copy of its pods' Secrets, which 0.3.0 stored in plain text."""

import os
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.store.persistence.disk import SystemDisk, replace_file

_ENCRYPTED_PREFIX: Final = b"\0sealed1"


def _has_plain_secrets(content: bytes) -> bool:
    try:
        return any(order.object.HasField("secret") for order in wire.Orders.FromString(content).orders)
    except DecodeError:
        # The file is encrypted, or damaged.
        return False


def migrate(data_dir: Path) -> None:
    path = data_dir / "kept/configs"
    if path.is_file():
        if _has_plain_secrets(path.read_bytes()):
            _encrypt(path, data_dir / "identity/secrets.key")
        SystemDisk().sync_directory(path.parent)


def _encrypt(path: Path, key: Path) -> None:
    from orchestra.security.pki.encryption import KEY_BYTES, seal

    disk = SystemDisk()
    # The key must be durable before the file that needs it.
    key.parent.mkdir(mode=0o700, exist_ok=True)
    disk.sync_directory(key.parent.parent)
    if not key.is_file() or key.stat().st_size != KEY_BYTES:
        replace_file(disk, key, os.urandom(KEY_BYTES), sync_directory=False)
    disk.sync_directory(key.parent)
    encrypted = _ENCRYPTED_PREFIX + seal(key.read_bytes(), path.read_bytes(), _ENCRYPTED_PREFIX)
    replace_file(disk, path, encrypted, sync_directory=False)
