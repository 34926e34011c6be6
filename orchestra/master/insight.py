"""Tells the leader's overview what only the assembled master knows: its group and its backups."""

from orchestra.control.insight.sources import Masters
from orchestra.master.backend import StoreBackend
from orchestra.master.settings import MasterSettings


def masters_of(backend: StoreBackend, settings: MasterSettings) -> Masters:
    """Returns the view of the masters for one term."""
    members = backend.members

    async def last_backup() -> int:
        # Imported here, so that a master without backups does not load them.
        from orchestra.master.backups.progress import last_taken

        return await last_taken(backend.store, backend.cluster_id())

    return Masters(
        settings.name,
        tuple if members is None else lambda: members.listed().members,
        None if settings.backups is None else last_backup,
    )
