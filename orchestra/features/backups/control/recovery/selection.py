"""Looks a name up in the cluster and in its backups."""

from collections.abc import Mapping
from typing import NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.recovery import names
from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.names import VOLUME, Subject, Subjects
from orchestra.features.backups.control.restoring.history import SourceName, with_shared_versions
from orchestra.features.backups.control.restoring.volumes import stored_objects
from orchestra.features.backups.control.restoring.workloads import live_objects, readable
from orchestra.features.backups.model.inventory import INVENTORY_KINDS
from orchestra.pb.recovery_v1_pb2 import Selection


class Found(NamedTuple):
    # What the name can mean, with only the sources that have backups.
    matches: Subjects
    titles: Mapping[SourceName, str]
    # The newest backup that has the name, and its subjects. It may have none.
    backup: Backup
    saved: Subjects


async def live_subjects(catalog: Catalog) -> Subjects:
    return _subjects(catalog, await live_objects(catalog.restore.client))


async def saved_subjects(catalog: Catalog, backup: Backup) -> Subjects:
    stored = await stored_objects(await catalog.open(backup), with_secrets=False)
    return _subjects(
        catalog, {kind.resource: readable(stored, kind) for kind in INVENTORY_KINDS}, backup.taken
    )


def _subjects(catalog: Catalog, objects: names.Objects, taken: int = 0) -> Subjects:
    """Also lets the catalog know the backups of the volumes that these claims share, or have inherited."""
    catalog.histories = with_shared_versions(catalog.histories, names.provisioned_claims(objects), taken)
    return names.subjects_of(objects)


def with_volumes(catalog: Catalog, *subjects: Subjects) -> tuple[Subjects, dict[SourceName, str]]:
    """Adds the sources that have backups, and drops the others. Also returns each one's title."""
    volumes = {
        Subject(VOLUME, *name): names.volume_contents(name, each.title)
        for name, each in catalog.histories.items()
    }
    merged = names.merged([*subjects, volumes])
    for contents in merged.values():
        for source in contents.sources.keys() - catalog.histories.keys():
            del contents.sources[source]
    return merged, {name: merged[Subject(VOLUME, *name)].aliases[0] for name in catalog.histories}


async def look_up(catalog: Catalog, selection: Selection, live: Subjects) -> Found:
    """Searches from the newest backup on, until one has data under the name. Raises: OrchestraError.

    What a deleted project or namespace has left behind is not all of it, so without a time the search goes
    on to its workloads.
    """
    if selection.name.startswith(f"{VOLUME}/") and not selection.path:
        subjects, titles = with_volumes(catalog, live)
        matches = names.matching(subjects, selection.name, selection.namespace)
        if any(each.sources for each in matches.values()):
            return Found(matches, titles, catalog.until(selection.at)[-1], {})
    best = None
    best_rank = (False, False)
    for backup in reversed(catalog.until(selection.at)):
        try:
            saved = await saved_subjects(catalog, backup)
        except OrchestraError as error:
            catalog.restore.reporter.warn(f"Warning: {backup.name} is skipped: {error}")
            continue
        subjects, titles = with_volumes(catalog, live, saved)
        matches = names.matching(subjects, selection.name, selection.namespace)
        matches = {subject: each for subject, each in matches.items() if each.sources or each.workloads}
        has_data = any(each.sources for each in matches.values())
        is_whole = any(subject.kind == VOLUME or each.workloads for subject, each in matches.items())
        if (has_data, is_whole) > best_rank:
            best = Found(matches, titles, backup, saved)
            best_rank = has_data, is_whole
        if has_data and (is_whole or selection.at):
            break
    if best is not None:
        return best
    where = f" in namespace {selection.namespace}" if selection.namespace else ""
    raise OrchestraError(
        f'no backup has an application, a project, a namespace or a volume "{selection.name}"{where}: see '
        f"`orchestra backup list`. {catalog.other_series()}".strip()
    )
