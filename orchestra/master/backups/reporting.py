"""Answers questions about backups on the leader, and passes on requests for one.

This module and the schedule communicate only through the store.
"""

from dataclasses import dataclass

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.base.clock import Clock
from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.master.backups import progress
from orchestra.master.backups.ledger import entries, listing
from orchestra.master.backups.ledger.problems import find_problems
from orchestra.master.backups.plan import Backup
from orchestra.master.backups.settings import BackupSettings
from orchestra.objects.volumes.inventory import INVENTORY_KINDS, DataSource, data_sources
from orchestra.pb import ledger_v1_pb2 as pb
from orchestra.store.informer import Informers
from orchestra.store.kv.contract import Store

# With more objects than this, the inventory is computed in a thread.
_FEW_OBJECTS = 500


@dataclass(frozen=True, slots=True)
class BackupReporter:
    """Implements the service BackupLedger. The methods raise StoreUnavailable."""

    store: Store
    cluster: str
    # None if backups are off.
    settings: BackupSettings | None
    masters: int
    clock: Clock

    async def summary(self) -> pb.Report:
        """Returns a report without notes and sources, from this master's copy of the store."""
        return await self._summary(await progress.read_ledger(self.store, self.cluster))

    async def _summary(self, ledger: pb.Ledger) -> pb.Report:
        if self.settings is None:
            return pb.Report()
        now = self.clock.wall_ns() // NS_PER_SECOND
        activity = await progress.read_activity(self.store)
        report = pb.Report(
            destination=str(self.settings.location),
            next_time=self.settings.schedule.next_after(now) or 0,
            activity=activity,
            problems=find_problems(
                ledger, activity, self.settings.schedule, now, with_sources=self.settings.volumes
            ),
            answered_ticket=ledger.answered_ticket,
        )
        if ledger.backups:
            report.last_time = ledger.backups[-1].taken
            report.last_name = Backup(report.last_time, ledger.series).name
        return report

    async def report(self, request: pb.ReportRequest, informers: Informers) -> pb.Report:
        """Returns the state of the backups."""
        ledger = await progress.read_ledger(self.store, self.cluster)
        report = await self._summary(ledger)
        inventory = await _inventory(informers)
        now = self.clock.wall_ns() // NS_PER_SECOND
        report.notes.extend(listing.notes(inventory, ledger, self.settings, self.masters, now))
        if request.with_sources:
            activity = report.activity if report.HasField("activity") else None
            report.sources.extend(listing.source_reports(inventory, ledger, self.settings, activity, now))
        return report

    async def back_up(self, request: pb.BackUpRequest) -> pb.BackUpResponse:
        """Asks the schedule for a backup. Raises: BadRequest."""
        if self.settings is None:
            raise BadRequest(
                "backups are off: give the masters --backup-to, or use `orchestra snapshot save FILE`"
            )
        ledger = await progress.read_ledger(self.store, self.cluster)
        for name in request.accepted_sources:
            if not entries.emptied_sources(ledger, name):
                raise BadRequest(f'`orchestra backup status` does not list "{name[:320]}" as Emptied')
        return pb.BackUpResponse(ticket=await progress.add_request(self.store, request, ledger))


async def _inventory(informers: Informers) -> list[DataSource]:
    for kind in INVENTORY_KINDS:
        await informers.of(kind).synced.wait()
    objects = {kind.resource: informers.of(kind).list() for kind in INVENTORY_KINDS}
    is_large = sum(map(len, objects.values())) > _FEW_OBJECTS
    return await compute_in_thread_if(is_large, lambda: data_sources(objects), queue_name="insight")
