"""Remembers the names of the home's deleted applications and of their Secrets.

An application that is created again, as by a restore or a reinstall, is younger than the away nodes, and only
its record keeps it at home. Each record is a key in the store, and no API object, so that it outlives its
namespace and no user can remove it.
"""

import asyncio
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import DeadlineExceeded, Unavailable
from orchestra.base.log import get_logger
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import DeleteRange, Op, Put, Range

log = get_logger("home")

# The rest of a key is GROUP/NAMESPACE/NAME.
_PREFIX: Final = "/orchestra/home/"
# The groups. Pods and Jobs have their own, so that their number cannot push out the lasting applications.
LASTING: Final = "applications"
PASSING: Final = "tasks"
SECRETS: Final = "secrets"
# Beyond this many records in a group, the oldest is dropped.
RECORDS_MAX: Final = 5000
_BATCH_KEYS: Final = 100
_RETRY_SECONDS: Final = 0.2


class HomeRecords:
    """A master on standby collects records too, and stores them if the leader has not."""

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self.loaded = asyncio.Event()
        # The namespace and the name of each record, by group, oldest first.
        self._groups: dict[str, dict[tuple[str, str], None]] = {LASTING: {}, PASSING: {}, SECRETS: {}}
        # Whether each key has to be put, or else deleted.
        self._unsaved: dict[bytes, bool] = {}
        self._has_changes = asyncio.Event()

    def names(self, group: str, namespace: str) -> set[str]:
        return {name for each, name in self._groups[group] if each == namespace}

    def has_application(self, namespace: str, name: str) -> bool:
        return any((namespace, name) in self._groups[group] for group in (LASTING, PASSING))

    def add(self, group: str, namespace: str, name: str) -> None:
        records = self._groups[group]
        if (namespace, name) in records:
            return
        records[namespace, name] = None
        self._unsaved[_key(group, namespace, name)] = True
        while len(records) > RECORDS_MAX:
            oldest = next(iter(records))
            del records[oldest]
            self._unsaved.pop(_key(group, *oldest), None)
            if self.loaded.is_set():
                self._unsaved[_key(group, *oldest)] = False
        self._has_changes.set()

    async def run(self) -> None:
        """Reads the stored records, and stores each change. Runs on the leader until it is cancelled."""
        while True:
            self._has_changes.clear()
            try:
                if not self.loaded.is_set():
                    await self._load()
                while self._unsaved:
                    await self._save_batch()
            except (Unavailable, DeadlineExceeded) as error:
                log.info("cannot reach the records of the home's applications yet", why=error)
                await asyncio.sleep(_RETRY_SECONDS)
            else:
                await self._has_changes.wait()

    async def _load(self) -> None:
        for group in self._groups:
            prefix = f"{_PREFIX}{group}/".encode()
            found = await self._objects.guarded_store.range(Range(prefix, prefix_end(prefix)))
            stored: dict[tuple[str, str], None] = {}
            for kv in sorted(found.kvs, key=lambda each: each.mod_revision):
                namespace, _, name = kv.key.removeprefix(prefix).decode(errors="replace").partition("/")
                stored[namespace, name] = None
                self._unsaved.pop(kv.key, None)
            self._groups[group] = stored | self._groups[group]
        self.loaded.set()

    async def _save_batch(self) -> None:
        batch = list(self._unsaved.items())[:_BATCH_KEYS]
        operations: list[Op] = [Put(key, b"1") if is_put else DeleteRange(key) for key, is_put in batch]
        await self._objects.guarded_store.commit(compare=(), ops=operations)
        for key, is_put in batch:
            if self._unsaved.get(key) == is_put:
                del self._unsaved[key]


def _key(group: str, namespace: str, name: str) -> bytes:
    return f"{_PREFIX}{group}/{namespace}/{name}".encode()
