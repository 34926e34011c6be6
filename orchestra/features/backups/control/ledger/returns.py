"""Notices when a folder that a backup found without its data has it again.

Until the next attempt, which may be hours away, `status` would otherwise advise a restore over good data.
"""

import asyncio
from contextlib import suppress
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.base.errors import ApiError
from orchestra.features.backups.api.service import BackupsService
from orchestra.features.backups.control.ledger import entries
from orchestra.features.backups.model.inventory import data_sources
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.objects.volumes.backups import LACKS_DATA
from orchestra.objects.volumes.folder_records import RECORDS
from orchestra.pb.ledger_v1_pb2 import Ledger, Source
from orchestra.store.kv.contract import Store

_LOOK_SECONDS: Final = 5


def _lacking(ledger: Ledger) -> list[Source]:
    return [each for each in ledger.sources if each.type == "folder" and LACKS_DATA in each.error]


async def note_returned(ledger: Ledger, items: BackupsService) -> bool:
    """Rewords the errors of such folders, and makes their retries due. Returns whether there are any."""
    lacking = {entries.saved_as(each): each for each in _lacking(ledger)}
    if not lacking:
        return False
    has_changed = False
    for data in await asyncio.to_thread(data_sources, await items.inventory_objects()):
        if source := lacking.get(data.saved):
            # The next attempt reports a node that does not answer.
            with suppress(ApiError, TimeoutError):
                async with asyncio.timeout(_LOOK_SECONDS):
                    if not (await items.look(data)).missing:
                        source.error = "its data was missing then"
                        source.tried = 0
                        has_changed = True
    return has_changed


async def wait_for_records(ledger: Ledger, store: Store) -> None:
    """Returns when the records of a folder that lacks its data may have changed, as in a restore."""

    async def wait(namespace: str) -> None:
        with store.watch(CONFIG_MAP.key(namespace, RECORDS).encode()) as watch:
            await anext(watch)

    await first_of(asyncio.Event().wait(), *map(wait, {each.namespace for each in _lacking(ledger)}))
