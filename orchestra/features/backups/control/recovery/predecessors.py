"""Brings `Ledger.inherited` up to date before a backup, in its child process."""

from collections.abc import Iterable, Iterator
from contextlib import AsyncExitStack

from orchestra.base.log import get_logger
from orchestra.client import Client
from orchestra.features.backups.control.destinations import BackupDestination
from orchestra.features.backups.control.job import BackupJob, MasterAccess
from orchestra.features.backups.control.ledger import entries, inheritance
from orchestra.features.backups.control.plan import backups_among
from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.job import RecoveryJob
from orchestra.features.backups.control.restoring.history import History
from orchestra.features.backups.control.restoring.request import Restore, RestoreRequest
from orchestra.features.backups.model.inventory import INVENTORY_KINDS, data_sources
from orchestra.pb import recovery_v1_pb2
from orchestra.pb.ledger_v1_pb2 import Inherited, Ledger, Source

log = get_logger("backups")


class _Log:
    def warn(self, text: str) -> None:
        log.warning(text)

    print_line = hint = warn


async def review(job: BackupJob, ledger: Ledger, destination: BackupDestination, *, is_first: bool) -> None:
    """`is_first` is for the cluster's first backup to this destination. Raises: OrchestraError."""
    access = job.volume_access
    assert access is not None
    stored = backups_among(await destination.sizes())
    async with Client(access.server, credentials=access.credentials) as client:
        if is_first and any(each.series != ledger.series for each in stored):
            ledger.ClearField("inherited")
            ledger.inherited.extend(inherited_in(await _histories(job, access, client, destination), ledger))
        inheritance.forget_unusable(ledger, stored)
        if ledger.inherited:
            objects = {kind.resource: (await client.list(kind)).items for kind in INVENTORY_KINDS}
            afresh = await inheritance.examine(ledger, data_sources(objects), client.has_folder)
            entries.remove_where(
                ledger.inherited, lambda each: not afresh.get(entries.name_of(each.source), True)
            )


async def _histories(
    job: BackupJob, access: MasterAccess, client: Client, destination: BackupDestination
) -> list[History]:
    listing = RecoveryJob(
        "list",
        recovery_v1_pb2.RestoreRequest(),
        job.location,
        job.restic.read_password() if job.restic else "",
        job.key_file,
        Ledger(series=job.backup.series),
        access,
        job.file.parent,
    )
    async with AsyncExitStack() as files:
        catalog = Catalog(listing, Restore(client, RestoreRequest(), _Log()), destination, files)
        await catalog.load()
        return list(catalog.histories.values())


def inherited_in(histories: Iterable[History], ledger: Ledger) -> Iterator[Inherited]:
    """Yields what a restore would take from other series than the ledger's."""
    accepted = {entries.name_of(each) for each in ledger.sources if each.accepted}
    for history in histories:
        theirs = [each for each in history.versions if each.backup.series != ledger.series]
        version = history._replace(versions=theirs).choose() if theirs else None
        # Nothing tells whether a dump was loaded.
        if version is None or not version.size or version.saved.type == "dump":
            continue
        saved = version.saved
        if entries.name_of(saved) not in accepted:
            yield Inherited(
                source=Source(
                    namespace=saved.namespace,
                    claim=saved.claim,
                    volume=saved.volume,
                    title=history.title,
                    description=history.description,
                ),
                series=version.backup.series,
                taken=version.backup.taken,
                size=version.size,
                origins=version.origins.split(),
            )
