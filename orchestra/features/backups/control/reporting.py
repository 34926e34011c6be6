"""Answers questions about backups on the leader, and passes on requests for one.

This module and the schedule communicate only through the store.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.base.clock import Clock
from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.backups.control import progress
from orchestra.features.backups.control.coverage.choosing import undecided_problems
from orchestra.features.backups.control.enabling import record
from orchestra.features.backups.control.ledger import entries, inheritance, listing
from orchestra.features.backups.control.ledger.problems import (
    afresh_problems,
    find_problems,
    password_problems,
)
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.settings import BackupSettings
from orchestra.features.backups.model.inventory import INVENTORY_KINDS, data_sources
from orchestra.features.compose.project_files import projects_without_files
from orchestra.informers import Informers
from orchestra.objects.kinds import POD, SECRET
from orchestra.objects.problems.missing_data import GoodBackup
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.objects.volumes.backups import DataSource
from orchestra.pb import ledger_v1_pb2 as pb
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.store.kv.contract import Store

# With more objects than this, the inventory is computed in a thread.
_FEW_OBJECTS = 500


@dataclass(frozen=True, slots=True)
class BackupReporter:
    """Implements the service BackupLedger. The methods raise StoreUnavailable."""

    store: Store
    cluster: str
    # None if this master has no --backup-to.
    flags: BackupSettings | None
    keys: MasterKeys
    masters: int
    clock: Clock
    has_folder: inheritance.HasFolder

    async def summary(self, of_data: Callable[[pb.Ledger], Awaitable[list[pb.Problem]]]) -> pb.Report:
        """Returns a report without notes and sources, from this master's copy of the store."""
        settings, report = await self._settings()
        if settings is not None:
            ledger = await progress.read_ledger(self.store, self.cluster)
            await self._add_state(report, settings, ledger)
            if settings.volumes:
                report.problems.extend(await of_data(ledger))
        return report

    async def _settings(self) -> tuple[BackupSettings | None, pb.Report]:
        """Returns the settings, or None if backups are off or paused, and a report that says only that."""
        if self.flags is not None:
            return self.flags, pb.Report(destination=str(self.flags.location))
        stored = await record.read_record(self.store)
        if stored is None:
            return None, pb.Report()
        report = pb.Report(destination=stored.destination, is_stored=True)
        setting = record.unsealed(stored, self.keys)
        if warning := record.pause_warning(stored, self.cluster, is_readable=setting is not None):
            report.is_paused = True
            report.problems.append(warning)
            return None, report
        assert setting is not None
        return record.settings_of(setting), report

    async def _add_state(self, report: pb.Report, settings: BackupSettings, ledger: pb.Ledger) -> None:
        now = self.clock.wall_ns() // NS_PER_SECOND
        activity = await progress.read_activity(self.store)
        if activity is not None:
            report.activity.CopyFrom(activity)
        report.next_time = settings.schedule.next_after(now) or 0
        report.problems.extend(
            find_problems(ledger, activity, settings.schedule, now, with_sources=settings.volumes)
        )
        if settings.password_change is not None:
            report.problems.extend(password_problems(ledger))
        report.answered_ticket = ledger.answered_ticket
        if ledger.backups:
            report.last_time = ledger.backups[-1].taken
            report.last_name = Backup(report.last_time, ledger.series).name

    async def report(self, request: pb.ReportRequest, informers: Informers) -> pb.Report:
        """Returns the state of the backups."""
        ledger = await progress.read_ledger(self.store, self.cluster)
        settings, report = await self._settings()
        if settings is not None:
            await self._add_state(report, settings, ledger)
        inventory = entries.with_absences(await current_inventory(informers), ledger)
        afresh = {}
        if settings is not None and settings.volumes:
            afresh = await inheritance.examine(ledger, inventory, self.has_folder)
            report.problems.extend([*afresh_problems(ledger, afresh), *undecided_problems(inventory)])
        now = self.clock.wall_ns() // NS_PER_SECOND
        if not report.is_paused:
            report.notes.extend(listing.notes(inventory, ledger, settings, self.masters, now))
        if settings is not None:
            report.notes.extend(await _notes_on_projects(informers))
        if request.with_sources:
            activity = report.activity if report.HasField("activity") else None
            report.sources.extend(
                listing.source_reports(
                    inventory, ledger, settings, activity, now, afresh, is_paused=report.is_paused
                )
            )
        return report

    async def good_backups(self, namespace: str) -> list[GoodBackup]:
        """Returns the last good backup of each of a namespace's volumes and folders that has one."""
        ledger = await progress.read_ledger(self.store, self.cluster)
        copies = ((each, entries.last_good(each)) for each in ledger.sources if each.namespace == namespace)
        return [GoodBackup(source.title or source.claim, good.taken) for source, good in copies if good]

    async def back_up(self, request: pb.BackUpRequest) -> pb.BackUpResponse:
        """Asks the schedule for a backup. Raises: BadRequest."""
        settings, report = await self._settings()
        if report.is_paused:
            raise BadRequest(f"{report.problems[0].text} {report.problems[0].remedy}")
        if settings is None:
            raise BadRequest(
                "backups are off: run `orchestra backup enable`, or use `orchestra snapshot save FILE`"
            )
        ledger = await progress.read_ledger(self.store, self.cluster)
        for name in request.accepted_sources:
            is_new = entries.was_recreated(ledger, name) or inheritance.is_inherited(ledger, name)
            if not (is_new or entries.emptied_sources(ledger, name)):
                raise BadRequest(f'`orchestra backup status` does not list "{name[:320]}" as Emptied')
        return pb.BackUpResponse(ticket=await progress.add_request(self.store, request, ledger))


async def _notes_on_projects(informers: Informers) -> list[str]:
    await informers.of(SECRET).synced.wait()
    projects = projects_without_files(informers.of(POD).list(), informers.of(SECRET).list())
    names = abbreviate_names(projects)
    return [f"Backups lack the Compose files of {names} until the next `compose up`."] if projects else []


async def current_inventory(informers: Informers) -> list[DataSource]:
    for kind in INVENTORY_KINDS:
        await informers.of(kind).synced.wait()
    objects = {kind.resource: informers.of(kind).list() for kind in INVENTORY_KINDS}
    is_large = sum(map(len, objects.values())) > _FEW_OBJECTS
    return await compute_in_thread_if(is_large, lambda: data_sources(objects), queue_name="insight")
