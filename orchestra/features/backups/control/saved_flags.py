"""Keeps each master's flags in the store, so that backups have them, and hands them over after a restore.

They are not applied: they name files that a new machine lacks, and a drill must not write to `--backup-to`.
"""

import asyncio
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.base.live_settings import LiveSettings
from orchestra.master.settings import MasterSettings
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import DeleteRange, Put, Range, Txn

if TYPE_CHECKING:
    from orchestra.store.mvcc.machine import KvStateMachine

# The master's name follows. The value is a file for --config.
_PREFIX: Final = b"/orchestra/master-flags/"
_RETRY_SECONDS: Final = 1


async def keep_saved(store: Store, live: LiveSettings[MasterSettings]) -> None:
    """Stores the flags at the start and after each reload, if they have changed."""
    key = _PREFIX + live.value.name.encode()
    changed = asyncio.Event()
    with live.subscribe(lambda _: changed.set()):
        while await changed.wait():
            changed.clear()
            text = live.portable_flags().encode()
            try:
                stored = (await store.range(Range(key))).kvs
                if text != (stored[0].value if stored else b""):
                    await store.txn(Txn((), [Put(key, text) if text else DeleteRange(key)]))
            except StoreUnavailable:
                await asyncio.sleep(_RETRY_SECONDS)
                changed.set()


def write_files(backup: "KvStateMachine", folder: Path) -> list[Path]:
    """Writes a file for each distinct set of flags in a backup. Raises: OSError."""
    paths: dict[bytes, Path] = {}
    for kv in backup.range(Range(_PREFIX, prefix_end(_PREFIX))).kvs:
        if kv.value not in paths:
            name = re.sub(r"[^\w.-]", "_", kv.key.removeprefix(_PREFIX).decode(errors="replace"))
            path = paths[kv.value] = folder / f"flags-of-{name}.yaml"
            with open(path, "wb", opener=lambda file, flags: os.open(file, flags, 0o600)) as file:
                file.write(kv.value)
    return list(paths.values())
