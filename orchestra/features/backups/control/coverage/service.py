"""Serves previews and choices on the leader. The methods raise ApiError and StoreUnavailable."""

import asyncio
import time
from contextlib import suppress
from functools import partial
from typing import Final

from orchestra.base.errors import ApiError, BadRequest, NotFound
from orchestra.features.backups.api.service import BackupsService
from orchestra.features.backups.control import progress
from orchestra.features.backups.control.coverage import choosing
from orchestra.features.backups.control.ledger import inheritance
from orchestra.features.backups.control.ledger.entries import name_of
from orchestra.features.backups.control.ledger.problems import afresh_problems
from orchestra.features.backups.control.reporting import current_inventory
from orchestra.features.backups.model.backup_choices import AWAITS_CHOICE, CHOICES, UNDECIDED, choices_of
from orchestra.features.backups.model.inventory import data_sources
from orchestra.informers import Informers
from orchestra.objects.kinds import NAMESPACE
from orchestra.objects.volumes.backups import DataSource
from orchestra.pb import core
from orchestra.pb import ledger_v1_pb2 as pb
from orchestra.store.kv.contract import Store

# A large library is shown with the size that was counted by then.
_MEASURE_SECONDS: Final = 5
_PREVIEW_SECONDS: Final = 25
_CONCURRENT_LOOKS_MAX: Final = 8
# Problems are reused for this many times as long as it took to find them, up to so many seconds.
_CACHE_FACTOR: Final = 100
_CACHE_SECONDS_MAX: Final = 10


async def mark_newly_covered(store: Store, items: BackupsService) -> None:
    """Keeps an upgrade from uploading data unasked. It does that once, before the first backup."""
    if await progress.has_full_coverage(store):
        return
    if await progress.has_begun(store):
        changes = await asyncio.to_thread(choosing.newly_covered, await items.inventory_objects())
        for name, marks in changes.items():
            with suppress(NotFound):
                await items.objects.mutate(NAMESPACE, "", name, partial(_add_marks, marks))
    await progress.note_full_coverage(store)


def _add_marks(marks: dict[str, str | None], namespace: core.Namespace) -> None:
    choosing.apply_changes(namespace, marks | choices_of(namespace))


class Coverage:
    def __init__(self, items: BackupsService) -> None:
        self._items = items
        self._problems: list[pb.Problem] = []
        # The annotations and the ledger's entries for which they were found, and when they expire.
        self._inputs: list[str | pb.Inherited] = []
        self._expiry = 0.0

    async def choose(self, request: pb.ChooseRequest, informers: Informers) -> pb.ChooseResponse:
        if not request.names:
            raise BadRequest("name a claim, a folder or an application")
        plan = await asyncio.to_thread(choosing.plan_choice, await self._items.inventory_objects(), request)
        for path, folder in plan.parts:
            if not request.includes and not await self._items.has_part(folder, path):
                raise BadRequest(f"{path} does not exist on node {folder.nodes[0]}, so nothing was excluded")
        for name, changes in plan.changes.items():
            change = partial(choosing.apply_changes, changes=changes)
            stored = await self._items.objects.mutate(NAMESPACE, "", name, change)
            # The next report must show it.
            await informers.of(NAMESPACE).wait_revision(int(stored.metadata.resourceVersion))
        return pb.ChooseResponse(outcomes=plan.outcomes, is_saved=plan.is_saved)

    async def preview(self) -> pb.Preview:
        inventory = await asyncio.to_thread(data_sources, await self._items.inventory_objects())
        rows = [_row(each) for each in inventory]
        turns = asyncio.Semaphore(_CONCURRENT_LOOKS_MAX)

        async def measure(source: DataSource, row: pb.Preview.Row) -> None:
            # The size stays unknown, and the backup itself reports the error.
            with suppress(ApiError, TimeoutError):
                async with asyncio.timeout(_PREVIEW_SECONDS), turns:
                    found = await self._items.look(source, _MEASURE_SECONDS)
                    row.source.reason = found.why_no_data or row.source.reason
                    if found.is_measured:
                        row.size = found.size
                        row.is_partial = found.is_partial

        pairs = zip(inventory, rows, strict=True)
        await asyncio.gather(
            *(
                measure(source, row)
                for source, row in pairs
                if source.type != "dump" and source.left_out in ("", AWAITS_CHOICE)
            )
        )
        return pb.Preview(rows=sorted(rows, key=lambda row: (row.source.namespace, row.source.title)))

    async def problems(self, informers: Informers, ledger: pb.Ledger) -> list[pb.Problem]:
        """Returns the problems that need the inventory. It is asked every second, and so caches them."""
        texts = (each.metadata.annotations.get(CHOICES, "") for each in informers.of(NAMESPACE).list())
        inputs: list[str | pb.Inherited] = [*(each for each in texts if UNDECIDED in each), *ledger.inherited]
        if not inputs:
            return []
        began = time.monotonic()
        if inputs != self._inputs or began > self._expiry:
            inventory = await current_inventory(informers)
            afresh = await inheritance.examine(ledger, inventory, self._items.has_folder)
            self._problems = [*afresh_problems(ledger, afresh), *choosing.undecided_problems(inventory)]
            self._inputs = inputs
            now = time.monotonic()
            self._expiry = now + min(_CACHE_FACTOR * (now - began), _CACHE_SECONDS_MAX)
        return self._problems


def _row(data: DataSource) -> pb.Preview.Row:
    namespace, _, name = name_of(data.saved).partition("/")
    source = pb.SourceReport(
        namespace=namespace, name=name, title=data.title, type=data.type, node=data.node, reason=data.left_out
    )
    return pb.Preview.Row(source=source)
