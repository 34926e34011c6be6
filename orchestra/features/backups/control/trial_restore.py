"""Proves that a backup works: restores it as `orchestra snapshot restore` does, and starts a store on it.

The restore blocks the event loop, so it runs in a child process of the master.
"""

from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.objects.kinds import REGISTRY
from orchestra.pb.trust_v1_pb2 import Keyring, MasterKeys
from orchestra.security.access.backup_keys import restored_keys
from orchestra.security.access.encryption.encrypted_resources import prefixes
from orchestra.security.access.encryption.encrypted_store import decrypt_value, key_number
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import KeyValue, Range
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.replication.backups.backup import restore_backup, store_in_backup
from orchestra.store.replication.member import Member
from orchestra.store.replication.storage.bootstrap import single_member


async def restore_on_trial(file: Path, key_file: Path, data_dir: Path) -> list[str]:
    """Restores a backup into `data_dir`, and checks that it has all store entries and that they decrypt.

    `key_file` has the keys that encrypt Secrets. Returns the objects that do not decrypt, as
    secrets/NAMESPACE/NAME. Raises: OrchestraError.
    """
    info = restore_backup(SystemDisk(), file, data_dir, single_member("trial"))
    entry_count = info.keys
    # `restored_keys` raises if the key file lacks a key that the backup needs. It returns None for a cluster
    # without authentication, which encrypts nothing.
    master_keys = restored_keys(store_in_backup(file), key_file) or MasterKeys()
    member = await Member.open(data_dir, "trial")
    try:
        # Count at the backup's revision, because entries with a TTL begin to expire once the store runs. The
        # range from "\0" to "\0" means all entries, as in etcd.
        everything = await member.store.range(Range(b"\0", b"\0", revision=info.revision, count_only=True))
        encrypted = [
            await member.store.range(Range(each, prefix_end(each))) for each in prefixes(master_keys.trust)
        ]
    finally:
        await member.close()
    if everything.count != entry_count:
        raise OrchestraError(f"the restored store has {everything.count} keys of {entry_count}")
    keyring = master_keys.keyring
    undecryptable = (kv.key for each in encrypted for kv in each.kvs if not _can_decrypt(kv, keyring))
    return [key.removeprefix(REGISTRY.encode()).decode(errors="replace") for key in undecryptable]


def _can_decrypt(entry: KeyValue, keyring: Keyring) -> bool:
    """Returns whether a stored value can be decrypted with the keyring, or is not encrypted at all."""
    # An encrypted value names its encryption key by a number that starts at 1. It is 0 for plain text.
    if number := key_number(entry.value):
        try:
            decrypt_value(entry, keyring.secret_keys[number - 1])
        except (IndexError, ValueError):
            return False
    return True
