"""Restores whole volumes and folders, and the objects of what was deleted."""

from collections.abc import Iterable, Mapping

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.ledger.problems import time_text
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.recovery import names, parts, recreated
from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.names import Contents, Subject, Subjects
from orchestra.features.backups.control.recovery.selection import Found, live_subjects, look_up
from orchestra.features.backups.control.recovery.together import restore_together
from orchestra.features.backups.control.restoring import project_files
from orchestra.features.backups.control.restoring.history import SourceName, Version, name_of
from orchestra.features.backups.control.restoring.namespaces import Part, restore_namespace
from orchestra.features.backups.control.restoring.sources import SavedSources
from orchestra.features.backups.control.restoring.volumes import restore_volumes, stored_objects
from orchestra.objects.volumes.backups import SavedVolume
from orchestra.pb.recovery_v1_pb2 import Selection


async def restore_selection(catalog: Catalog, selection: Selection) -> int:
    """Returns the exit code. Raises: OrchestraError."""
    live = await live_subjects(catalog)
    if not selection.name:
        return await _restore_lost(catalog, selection, live)
    restore = catalog.restore
    found = await look_up(catalog, selection, live)
    subject = names.only_one(found.matches, selection.name, found.titles)
    versions = _versions(catalog, found.matches[subject].sources, selection.at)
    for name in sorted(found.matches[subject].sources.keys() - versions.keys()):
        restore.reporter.warn(
            f"Warning: {found.titles[name]} has no backup from that time, and stays as it is"
        )
    restored = [each for each in versions.values() if each.saved.type != "dump"]
    await recreated.require_choice(catalog, selection, found, restored)
    catalog.lock(versions)
    _announce(catalog, versions, found.titles)
    namespace = restore.request.to_namespace or subject.namespace
    running = live.get(_moved(subject, namespace), Contents()).workloads
    saved_workloads = found.saved.get(subject, Contents()).workloads
    if saved_workloads and not running:
        return await _restore_deleted(catalog, found, subject, versions)
    named = [each.saved for each in versions.values()]
    if (
        not named
        and not _has_data(subject, live)
        and subject.kind in (names.PROJECT, names.NAMESPACE)
        and await project_files.secrets_in(restore, subject.namespace)
    ):
        restore.reporter.print_line(f"No backup has a volume or a folder of {subject}")
        return await project_files.put_back(restore, subject.namespace)
    if all(each.type == "dump" for each in named):
        advice = (
            f": `orchestra backup restore {subject} dump --output FILE` fetches its dump" if named else ""
        )
        raise OrchestraError(f"no backup has a volume or a folder of {subject}{advice}")
    sources = await _sources(catalog, max(each.backup for each in versions.values()), versions)
    sources.named_alone = _named_alone(found, versions)
    code = await restore_together(restore, named, lambda: restore_volumes(restore, sources, named))
    for each in sorted(saved_workloads):
        if _moved(each, namespace) not in live:
            restore.reporter.hint(f"`orchestra backup restore {each}` also brings back that deleted workload")
    return code


def _has_data(subject: Subject, live: Subjects) -> bool:
    """Whether a project or a namespace has more to restore than its Compose files."""
    has_excluded = any(it.is_excluded for each, it in live.items() if each.namespace == subject.namespace)
    return has_excluded or bool(live.get(subject, Contents()).sources)


def _named_alone(found: Found, versions: Mapping[SourceName, Version]) -> set[SavedVolume]:
    own = names.named_alone(found.matches)
    return {version.saved for name, version in versions.items() if name in own}


def _moved(subject: Subject, namespace: str) -> Subject:
    return Subject(subject.kind, namespace, namespace if subject.kind == names.NAMESPACE else subject.name)


def _versions(catalog: Catalog, sources: Iterable[SourceName], at: int) -> dict[SourceName, Version]:
    chosen = {name: catalog.histories[name].choose(at) for name in sorted(sources)}
    return {name: version for name, version in chosen.items() if version is not None}


def _announce(
    catalog: Catalog, versions: Mapping[SourceName, Version], titles: Mapping[SourceName, str]
) -> None:
    for name, version in versions.items():
        if version.saved.type != "dump":
            catalog.announce(titles[name], version)


async def _sources(catalog: Catalog, backup: Backup, versions: Mapping[SourceName, Version]) -> SavedSources:
    """Returns the sources of `backup`, with these versions in place of its own."""
    sources = SavedSources(catalog.restore, await catalog.open(backup))
    for version in versions.values():
        sources.take_from(await catalog.open(version.backup), version.saved, version.saved_under)
    return sources


async def _restore_deleted(
    catalog: Catalog, found: Found, subject: Subject, versions: Mapping[SourceName, Version]
) -> int:
    sources = await _sources(catalog, found.backup, versions)
    sources.named_alone = _named_alone(found, versions)
    stored = await stored_objects(sources.backup, with_secrets=True)
    claims = [
        catalog.histories[name].title for name in found.saved[subject].sources if name in catalog.histories
    ]
    claims += [name.claim for name in found.saved[subject].sources]
    uids = parts.uids_of(subject, stored.in_namespace(subject.namespace), claims)
    part = Part(uids, [each.saved for each in versions.values()])
    return await restore_namespace(catalog.restore, sources, subject.namespace, part)


async def _restore_lost(catalog: Catalog, selection: Selection, live: Subjects) -> int:
    used = names.sources_in_use(live)
    versions = _versions(catalog, used & catalog.histories.keys(), selection.at)
    if not selection.namespace:
        # A shared volume is restored once, through its own claim.
        own = {each.saved for each in versions.values()}
        versions = {name: each for name, each in versions.items() if each.saved_under not in own}
    catalog.lock(name for name in versions if selection.namespace in ("", name.namespace))
    for name, version in versions.items():
        if selection.namespace in ("", name.namespace):
            catalog.mention_predecessor(catalog.histories[name].title, version)
            await recreated.mention(catalog, selection, version)
    absent = {
        name.namespace
        for name, history in catalog.histories.items()
        if name not in used and history.versions[-1].backup.series != catalog.backups[-1].series
    }
    for each in sorted(absent):
        if selection.namespace in ("", each):
            catalog.restore.reporter.hint(
                f"An older series has more data of namespace {each}: see `orchestra backup list -n {each}`"
            )
    sources = await _sources(catalog, catalog.until(selection.at)[-1], versions)
    known = {name for each in live.values() for name in each.sources}
    excluded = known - used - set(map(name_of, sources.all))
    for name, version in _versions(catalog, excluded & catalog.histories.keys(), selection.at).items():
        if selection.namespace in ("", name.namespace):
            catalog.restore.reporter.hint(
                f"{catalog.histories[name].description} is excluded from backups, and is left as it is. If "
                f"you name it, you get its backup of {time_text(version.backup.taken)}"
            )
    if not sources.all:
        raise OrchestraError("the backup has no data that this cluster uses: see `orchestra backup list`")
    return await restore_volumes(catalog.restore, sources, ())
