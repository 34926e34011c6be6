"""Saves and restores the key file that accompanies a backup. A backup's Secrets are unreadable without it.

The file holds the keyring, and the backup itself holds the Trust record. An open cluster has neither.

A key file is a `MasterKeys` message. There are two sorts:

- A master keeps its own in its data directory. Besides the keyring, it has the master's private key and a
  copy of the Trust record.
- A backup's key file has only the field `keyring`. `export_keyring` copies the CAs' certificates from the
  Trust record to `keyring.authorities`.

All functions do blocking I/O.
"""

from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.access.encryption import encrypted_resources
from orchestra.security.access.keyring import store_layout
from orchestra.security.access.keyring.key_file import NAME, load_keys, save_keys
from orchestra.security.access.keyring.trust import export_keyring
from orchestra.security.pki.keys import new_key
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Range

_USE_ANOTHER_FILE = "name another --key-file"


def save_keyring(
    path: Path, keyring: pb.Keyring, *, is_shared: bool, remedy: str = _USE_ANOTHER_FILE
) -> None:
    """Writes a key file that has only the keyring, and no master's private key. Raises: OrchestraError.

    `is_shared` means that other backups use the same file, so none of its keys may be lost. `remedy` is the
    advice at the end of an error message.
    """
    before = load_keys(path, remedy) or pb.MasterKeys()
    if before.private_key:
        raise OrchestraError(f"{path}: is a master's own key file, and is not overwritten: {remedy}")
    old_keys = {*before.keyring.secret_keys, *before.keyring.authority_keys}
    new_keys = {*keyring.secret_keys, *keyring.authority_keys}
    if is_shared and old_keys - new_keys:
        raise OrchestraError(f"{path}: has keys that this master lacks, and earlier backups need: {remedy}")
    save_keys(path, pb.MasterKeys(keyring=keyring))


def read_keyring(data_dir: Path) -> pb.Keyring:
    """Reads the keyring of a stopped master; it is empty if there is no key file. Raises: OrchestraError."""
    stored = load_keys(data_dir / NAME) or pb.MasterKeys()
    return export_keyring(stored.trust, stored.keyring)


def prefixes_needing_keyring(trust: pb.Trust) -> tuple[bytes, ...]:
    """Returns the prefixes of the store keys that are left out when a backup is restored without its keyring.

    They cover the encrypted resources, the Trust record, and the credentials of users, nodes and join tokens.
    """
    return (*encrypted_resources.prefixes(trust), store_layout.TRUST, store_layout.CREDENTIALS)


def keys_without_keyring() -> pb.MasterKeys:
    """Returns the keys of a master that is restored without a key file. It creates a new CA at its start."""
    return pb.MasterKeys(private_key=new_key(), trust=pb.Trust(stage=pb.SECURE))


def read_trust(store: KvStateMachine) -> pb.Trust | None:
    """Returns the Trust record in a store, or None for an open cluster."""
    return next((pb.Trust.FromString(kv.value) for kv in store.range(Range(store_layout.TRUST)).kvs), None)


def restored_keys(store: KvStateMachine, path: Path | None) -> pb.MasterKeys | None:
    """Returns the keys of a master that is restored from a backup, or None for an open cluster.

    Raises: OrchestraError if the backup needs a keyring, and `path` has neither that one nor a later version.
    """
    if (trust := read_trust(store)) is None:
        return None
    stored = load_keys(path, _USE_ANOTHER_FILE) if path else None
    keyring = pb.Keyring() if stored is None else export_keyring(stored.trust, stored.keyring)
    # `keyring_version` is 0 until the cluster has a keyring. The last of the `authorities` is the newest CA.
    if trust.keyring_version and (
        keyring.version < trust.keyring_version or trust.authorities[-1].id not in keyring.authority_keys
    ):
        problem = "does not exist" if stored is None else "has older keys, or another cluster's"
        why = f"{path} {problem}" if path else "it has no keys"
        raise OrchestraError(
            f"the backup's Secrets are encrypted, and {why}: set --key-file to the file that "
            f"`orchestra snapshot save` or `snapshot keys` wrote, or to a master's {NAME}. If all are lost, "
            f"--no-keys restores everything but {', '.join(('Secrets', *trust.encrypted))} and credentials"
        )
    if keyring.version > trust.keyring_version > 0:
        # The keyring is newer than the backup, so its list of CAs is used: nodes may trust only a later CA,
        # and a CA that was retired since the backup must stay retired.
        trust = pb.Trust(
            version=trust.version + 1,
            stage=trust.stage,
            encrypted=trust.encrypted,
            authorities=keyring.authorities,
            keyring_version=keyring.version,
            sign_in=trust.sign_in if trust.HasField("sign_in") else None,
        )
    # Only a backup's key file lists the CAs in the keyring. A master keeps that list in its Trust record.
    del keyring.authorities[:]
    return pb.MasterKeys(private_key=new_key(), trust=trust, keyring=keyring)
