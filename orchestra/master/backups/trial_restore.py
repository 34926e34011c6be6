"""Proves that a backup works: restores it as `orchestra snapshot restore` does, and starts a store on it.

This blocks, so a master runs it in a child process.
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
from orchestra.store.replication.backups.backup import restore_backup, store_of
from orchestra.store.replication.member import Member
from orchestra.store.replication.storage.bootstrap import single_member


async def restore_on_trial(file: Path, key_file: Path, data_dir: Path) -> list[str]:
    """Restores a backup into `data_dir`, and checks its number of keys and its encrypted objects.

    Returns the objects that do not decrypt, as secrets/NAMESPACE/NAME. Raises: OrchestraError.
    """
    info = restore_backup(SystemDisk(), file, data_dir, single_member("trial"))
    keys = restored_keys(store_of(file), key_file) or MasterKeys()
    member = await Member.open(data_dir, "trial")
    try:
        # The keys are counted at the backup's revision, because leases begin to expire once the store runs.
        everything = await member.store.range(Range(b"\0", b"\0", revision=info.revision, count_only=True))
        sealed = [await member.store.range(Range(each, prefix_end(each))) for each in prefixes(keys.trust)]
    finally:
        await member.close()
    if everything.count != info.keys:
        raise OrchestraError(f"the restored store has {everything.count} keys of {info.keys}")
    closed = (kv.key for each in sealed for kv in each.kvs if not _opens(kv, keys.keyring))
    return [key.removeprefix(REGISTRY.encode()).decode(errors="replace") for key in closed]


def _opens(secret: KeyValue, keyring: Keyring) -> bool:
    if number := key_number(secret.value):
        try:
            decrypt_value(secret, keyring.secret_keys[number - 1])
        except (IndexError, ValueError):
            return False
    return True
