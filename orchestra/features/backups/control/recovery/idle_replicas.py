"""Finds the claims of replicas that had been scaled away before their application started afresh.

The new deployment has not created them, so only the backups from before it know that they belong to it.
"""

from collections.abc import Collection, Iterator

from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.names import VOLUME, Contents, Subject, Subjects
from orchestra.features.backups.control.recovery.selection import Found, saved_subjects
from orchestra.features.backups.control.restoring.history import SourceName
from orchestra.features.backups.control.restoring.volumes import stored_objects
from orchestra.features.backups.control.stored_objects import SavedObject
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM


async def claims_of(
    catalog: Catalog, found: Found, subject: Subject, live: Subjects
) -> dict[SourceName, SavedObject]:
    """Returns the idle replicas' claims that the cluster lacks. It omits shared, NFS and CSI volumes."""
    restored = found.matches[subject].sources.keys()
    backups = set()
    for history in (catalog.histories[name] for name in restored):
        chosen = history.choose()
        if chosen and (chosen.backup.series != found.backup.series or history.versions[-1].is_emptied):
            backups.add(chosen.backup)
    claims: dict[SourceName, SavedObject] = {}
    for backup in sorted(backups):
        others = set(_counterparts(await saved_subjects(catalog, backup), subject, restored))
        idle = (others - restored) & found.titles.keys()
        if not idle:
            continue
        stored = await stored_objects(await catalog.open(backup), with_secrets=False)
        for name in sorted(idle):
            last = catalog.histories[name].versions[-1]
            # A claim with later backups was deleted after the new deployment.
            if Subject(VOLUME, *name) in live or last.backup != backup or last.saved_under:
                continue
            claim = stored.get(PERSISTENT_VOLUME_CLAIM, *name)
            volume = stored.get(PERSISTENT_VOLUME, "", last.saved.volume)
            if claim is not None and volume is not None and volumes.is_provisioned(volume):
                claims[name] = claim
    return claims


def _counterparts(saved: Subjects, subject: Subject, names: Collection[SourceName]) -> Iterator[SourceName]:
    """Yields the sources that a workload of the subject mounts at the same paths as one of `names`."""
    for workload in saved.get(subject, Contents()).workloads:
        sources = saved[workload].sources
        known = [mounts for name, mounts in sources.items() if mounts and name in names]
        yield from (name for name, mounts in sources.items() if mounts in known)
