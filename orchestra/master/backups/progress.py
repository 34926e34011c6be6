"""Records the last scheduled backup in the store, so that the next leader continues the schedule.

The masters (control plane servers) elect one leader, which runs the controllers and takes the backups. The
store is the cluster's key-value store, with etcd's API (`Range`, `Put`, `Txn`). `guards` are the comparisons
of a transaction that make a write fail once this master no longer leads.

`scheduled.py` reads and writes the record. A series is the set of backups of one cluster. Its random name is
part of each file name, so that a cluster deletes only its own old backups.
"""

import contextlib
import json
import re
import secrets
from collections.abc import Sequence
from dataclasses import asdict

from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.mvcc.model import Compare, Put, Range, Txn

log = get_logger("backups")

KEY = b"/orchestra/backups"


@dataclass(frozen=True, slots=True)
class BackupProgress:
    """A cluster's series of backups, and its last successful one. The fields are the stored JSON keys."""

    # The id of the cluster that wrote the record. A restored cluster has another id.
    cluster: str
    # A random name for the series. The cluster's id is not unique enough, because it is derived from the
    # masters' startup flags. A new cluster with the same flags would get the same id, and so would delete the
    # old cluster's backups.
    series: str
    # The Unix time and the size in bytes of the last successful backup, or 0 before the first.
    taken: int = 0
    size: int = 0
    # A number that changes whenever the cluster's encryption or signing keys do: its value at that backup, or
    # 0. If it differs at the next backup, an Event tells the user to save the keys, which a restore needs.
    keyring_version: int = 0


async def load_progress(store: Store, cluster: str, guards: Sequence[Compare]) -> BackupProgress:
    """Reads the progress from the store. In a new or a restored cluster it begins a new series.

    Raises: StoreUnavailable.
    """
    for kv in (await store.range(Range(KEY))).kvs:
        try:
            fields = json.loads(kv.value)
            if fields["cluster"] == cluster and re.fullmatch("[0-9a-f]{12}", fields["series"]):
                numbers = (int(fields[name]) for name in ("taken", "size", "keyring_version"))
                return BackupProgress(cluster, fields["series"], *numbers)
        except (ValueError, KeyError, TypeError) as error:
            log.warning("cannot read the record of backups: a new series begins", why=error)
    progress = BackupProgress(cluster, secrets.token_hex(6))
    await save_progress(store, progress, guards)
    return progress


async def last_taken(store: Store, cluster: str) -> int:
    """Returns the Unix time of the last successful backup, or 0, from this master's copy of the store."""
    for kv in (await store.range(Range(KEY, serializable=True))).kvs:
        # The leader replaces a record that cannot be read, and warns of it.
        with contextlib.suppress(ValueError, KeyError, TypeError):
            fields = json.loads(kv.value)
            return int(fields["taken"]) if fields["cluster"] == cluster else 0
    return 0


async def save_progress(store: Store, progress: BackupProgress, guards: Sequence[Compare]) -> None:
    """Writes the progress. Raises: StoreUnavailable, also if this master no longer leads."""
    if not (await store.txn(Txn(guards, [Put(KEY, json.dumps(asdict(progress)).encode())]))).succeeded:
        raise StoreUnavailable("another master leads")
