"""The store's records of scheduled backups, with which the next leader continues.

`guards` make a write fail once this master no longer leads. All functions raise StoreUnavailable.
"""

import json
import re
import secrets
import zlib
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from orchestra.base.log import get_logger
from orchestra.pb import PARSE_ERRORS
from orchestra.pb.ledger_v1_pb2 import Activity, BackUpRequest, Ledger
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    KeyValue,
    Op,
    Put,
    Range,
    Txn,
)

log = get_logger("backups")

KEY = b"/orchestra/backups"
LEDGER_KEY = KEY + b"/ledger"
# Exists while a backup runs.
_ACTIVITY_KEY = KEY + b"/activity"
# The last request for a backup. Its revision is its ticket.
REQUEST_KEY = KEY + b"/request"
# Exists once the data that 0.7.0 has not covered is marked, or needs no marks.
_COVERAGE_KEY = KEY + b"/coverage"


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
    # The version of the cluster's encryption and signing keys at that backup, or 0. If it differs at the next
    # backup, an Event tells the user to save the keys, which a restore needs.
    keyring_version: int = 0


async def _read(store: Store, key: bytes) -> KeyValue | None:
    # Only the leader reads and writes these keys, so its own copy is current.
    return next(iter((await store.range(Range(key, serializable=True))).kvs), None)


async def _write(store: Store, guards: Sequence[Compare], *operations: Op) -> None:
    if not (await store.txn(Txn(guards, operations))).succeeded:
        raise StoreUnavailable("another master leads")


def _decode_progress(value: bytes, cluster: str | None) -> BackupProgress | None:
    try:
        fields = json.loads(value)
        if cluster in (None, fields["cluster"]) and re.fullmatch("[0-9a-f]{12}", fields["series"]):
            numbers = (int(fields[name]) for name in ("taken", "size", "keyring_version"))
            return BackupProgress(fields["cluster"], fields["series"], *numbers)
    except (ValueError, KeyError, TypeError) as error:
        log.warning("cannot read the record of backups: a new series begins", why=error)
    return None


def _put_progress(progress: BackupProgress) -> Put:
    return Put(KEY, json.dumps(asdict(progress)).encode())


async def load_progress(store: Store, cluster: str, guards: Sequence[Compare]) -> BackupProgress:
    """Reads the progress. In a new or a restored cluster it begins a new series."""
    for kv in (await store.range(Range(KEY))).kvs:
        if progress := _decode_progress(kv.value, cluster):
            return progress
    progress = BackupProgress(cluster, secrets.token_hex(6))
    await _write(store, guards, _put_progress(progress), DeleteRange(REQUEST_KEY))
    return progress


async def has_begun(store: Store) -> bool:
    """Whether this cluster, or one from which it was restored, has ever had scheduled backups."""
    return await _read(store, KEY) is not None


async def has_full_coverage(store: Store) -> bool:
    return await _read(store, _COVERAGE_KEY) is not None


async def note_full_coverage(store: Store) -> None:
    await _write(store, (), Put(_COVERAGE_KEY, b""))


async def read_ledger(store: Store, cluster: str | None) -> Ledger:
    """Returns the ledger of the cluster's series, which is empty if there is none.

    With None, a restored cluster that has no series yet gets that of its original.
    """
    record = await _read(store, KEY)
    progress = _decode_progress(record.value, cluster) if record else None
    if progress is None:
        return Ledger()
    if stored := await _read(store, LEDGER_KEY):
        try:
            ledger = Ledger.FromString(zlib.decompress(stored.value))
            if ledger.series == progress.series:
                return ledger
        except (zlib.error, *PARSE_ERRORS) as error:
            log.warning("cannot read the ledger of backups: it is rebuilt from the destination", why=error)
    return Ledger(series=progress.series)


async def save_result(
    store: Store, progress: BackupProgress, ledger: Ledger, guards: Sequence[Compare]
) -> None:
    """Records the end of an attempt."""
    put_ledger = Put(LEDGER_KEY, zlib.compress(ledger.SerializeToString()))
    await _write(store, guards, _put_progress(progress), put_ledger, DeleteRange(_ACTIVITY_KEY))


async def read_activity(store: Store) -> Activity | None:
    """Returns what the running backup does."""
    stored = await _read(store, _ACTIVITY_KEY)
    return Activity.FromString(stored.value) if stored else None


async def save_activity(store: Store, activity: Activity | None, guards: Sequence[Compare]) -> None:
    """Publishes what the running backup does, or that none runs."""
    operation = (
        DeleteRange(_ACTIVITY_KEY) if activity is None else Put(_ACTIVITY_KEY, activity.SerializeToString())
    )
    await _write(store, guards, operation)


async def read_request(store: Store, ledger: Ledger) -> tuple[int, BackUpRequest | None]:
    """Returns the last ticket, and its request unless that is answered."""
    stored = await _read(store, REQUEST_KEY)
    if stored is None:
        return 0, None
    is_open = stored.mod_revision > ledger.answered_ticket
    return stored.mod_revision, BackUpRequest.FromString(stored.value) if is_open else None


async def add_request(store: Store, request: BackUpRequest, ledger: Ledger, *also: Op) -> int:
    """Merges a request with any that is open, and returns the ticket. `also` is in the same transaction."""
    while True:
        ticket, waiting = await read_request(store, ledger)
        waiting = waiting or BackUpRequest()
        merged = BackUpRequest(
            accepted_sources=sorted({*waiting.accepted_sources, *request.accepted_sources}),
            accepts_destination=waiting.accepts_destination or request.accepts_destination,
        )
        is_unchanged = Compare(REQUEST_KEY, CompareTarget.MOD, CompareResult.EQUAL, ticket)
        result = await store.txn(Txn([is_unchanged], [*also, Put(REQUEST_KEY, merged.SerializeToString())]))
        if result.succeeded:
            return result.revision


async def wait_for_request(store: Store, ledger: Ledger) -> None:
    """Returns once a request is open."""
    with store.watch(REQUEST_KEY) as watch:
        while (await read_request(store, ledger))[1] is None:
            await anext(watch)
