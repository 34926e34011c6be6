"""Restores whole volumes and folders, and the objects of what was deleted."""

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from orchestra.base.errors import NotFound, OrchestraError
from orchestra.features.backups.control.folder_plan import pod_of
from orchestra.features.backups.control.ledger.problems import time_text
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.recovery import idle_replicas, names, recreated
from orchestra.features.backups.control.recovery.catalog import Catalog
from orchestra.features.backups.control.recovery.names import NAMESPACE, PROJECT, Contents, Subject, Subjects
from orchestra.features.backups.control.recovery.selection import Found, live_subjects, look_up
from orchestra.features.backups.control.restoring import project_files
from orchestra.features.backups.control.restoring.claims import is_recreated
from orchestra.features.backups.control.restoring.history import SourceName, Version, name_of
from orchestra.features.backups.control.restoring.namespaces import Part, restore_namespace
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.backups.control.restoring.sources import SavedSources
from orchestra.features.backups.control.restoring.volumes import restore_volumes, stored_objects
from orchestra.features.backups.control.stored_objects import SavedObject
from orchestra.features.compose.conversion.labels import DATA_LABEL
from orchestra.features.volume_copies.tasks.claim_filling import annotate
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD, Kind
from orchestra.objects.pods.references import config_references
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.selectors import selector_from, selector_from_map
from orchestra.objects.volumes.backups import SavedVolume
from orchestra.pb import autoscaling, core, networking, policy, rbac
from orchestra.pb.recovery_v1_pb2 import Selection

# A kind's singular, and a name.
_Key = tuple[str, str]


async def restore_selection(catalog: Catalog, selection: Selection) -> int:
    """Returns the exit code. Raises: OrchestraError."""
    live = await live_subjects(catalog)
    if not selection.name:
        return await _restore_lost(catalog, selection, live)
    restore = catalog.restore
    found = await look_up(catalog, selection, live)
    subject = names.only_one(found.matches, selection.name, found.titles)
    idle_claims = {} if selection.at else await idle_replicas.claims_of(catalog, found, subject, live)
    versions = _versions(catalog, [*found.matches[subject].sources, *idle_claims], selection.at)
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
        return await _restore_deleted(catalog, found, subject, versions, idle_claims.values())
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
    code = await _restore_together(restore, named, lambda: restore_volumes(restore, sources, named))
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
    catalog: Catalog,
    found: Found,
    subject: Subject,
    versions: Mapping[SourceName, Version],
    idle_claims: Collection[SavedObject],
) -> int:
    sources = await _sources(catalog, found.backup, versions)
    sources.named_alone = _named_alone(found, versions)
    stored = await stored_objects(sources.backup, with_secrets=True)
    claims = [
        catalog.histories[name].title for name in found.saved[subject].sources if name in catalog.histories
    ]
    claims += [name.claim for name in found.saved[subject].sources]
    uids = uids_of(subject, stored.in_namespace(subject.namespace), claims)
    part = Part(uids, [each.saved for each in versions.values()], idle_claims)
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


async def _restore_together(
    restore: Restore, named: Sequence[SavedVolume], run: Callable[[], Awaitable[int]]
) -> int:
    """Calls `run`, and returns its exit code. Running pods go on until the first volume is replaced.

    If it fails after that, the other claims stay held until the restore is repeated.
    """
    client = restore.client
    namespace = restore.request.to_namespace or named[0].namespace
    by_claim = {each.claim: each for each in named if each.type == "volume"}
    has_folders = any(each.type == "folder" for each in named)
    claims = set()
    uids = set()
    for pod in (await client.list(POD, namespace)).items:
        own = by_claim.keys() & volumes.claim_names(pod)
        has_folder = has_folders and any(each.volumeSource.HasField("hostPath") for each in pod.spec.volumes)
        if len(own) > 1 or (own and has_folder):
            claims |= own
            uids.add(pod.metadata.uid)
    held = []
    code = 1
    try:
        for name in sorted(claims):
            with suppress(NotFound):
                claim = await client.get(PERSISTENT_VOLUME_CLAIM, namespace, name)
                if not claim.spec.volumeName or volumes.RESTORING in claim.metadata.annotations:
                    continue
                # The restore itself holds a recreated claim, and for longer.
                if not is_recreated(
                    await client.get(PERSISTENT_VOLUME, "", claim.spec.volumeName), by_claim[name]
                ):
                    held.append(restore.claim(namespace, name))
                    await annotate(held[-1], {volumes.RESTORING: volumes.AWAITS_DATA})
        code = await run()
        return code
    finally:
        pods = (await client.list(POD, namespace)).items
        running = {each.metadata.uid for each in pods if not each.metadata.HasField("deletionTimestamp")}
        if not code or uids <= running:
            for each in held:
                with suppress(NotFound):
                    await annotate(each, {volumes.RESTORING: None})
        elif held:
            restore.reporter.warn("Pods wait until all their volumes are restored: run this again")


def uids_of(
    subject: Subject, objects: Sequence[tuple[Kind, SavedObject]], claims: Collection[str]
) -> set[str]:
    """Returns a subject's objects among those of its namespace: its own, and all that these need or own."""
    by_key = {(kind.singular, obj.metadata.name): obj for kind, obj in objects}
    if subject.kind == NAMESPACE:
        return {obj.metadata.uid for _, obj in objects}
    wanted = {("persistentvolumeclaim", name) for name in claims}
    if subject.kind == PROJECT:
        wanted |= {
            key for key, obj in by_key.items() if obj.metadata.labels.get(PROJECT_LABEL) == subject.name
        }
    else:
        wanted.add((subject.kind, subject.name))
    count = 0
    while count < len(wanted):
        count = len(wanted)
        own = {key: by_key[key] for key in wanted if key in by_key}
        uids = {obj.metadata.uid for obj in own.values()}
        pods = [pod for pod in map(pod_of, own.values()) if pod.spec.containers]
        wanted |= {key for obj in own.values() for key in _needs(obj)}
        for key, obj in by_key.items():
            is_owned = any(each.uid in uids for each in obj.metadata.ownerReferences)
            if is_owned or not own.keys().isdisjoint(_serves(obj)) or any(_selects(obj, pod) for pod in pods):
                wanted.add(key)
    return {by_key[key].metadata.uid for key in wanted if key in by_key}


def _needs(obj: SavedObject) -> Iterator[_Key]:
    pod = pod_of(obj)
    yield from config_references(pod)
    if pod.spec.serviceAccountName not in ("", "default"):
        yield "serviceaccount", pod.spec.serviceAccountName
    if isinstance(obj, networking.Ingress):
        yield from (("secret", each.secretName) for each in obj.spec.tls)
    elif isinstance(obj, rbac.RoleBinding) and obj.roleRef.kind == "Role":
        yield "role", obj.roleRef.name


def _serves(obj: SavedObject) -> Iterator[_Key]:
    """Yields the objects for whose sake this one exists."""
    if isinstance(obj, networking.Ingress):
        backends = (path.backend for rule in obj.spec.rules for path in rule.ingressRuleValue.http.paths)
        yield from (("service", each.service.name) for each in (obj.spec.defaultBackend, *backends))
    elif isinstance(obj, rbac.RoleBinding):
        yield from ((each.kind.lower(), each.name) for each in obj.subjects)
    elif isinstance(obj, autoscaling.HorizontalPodAutoscaler):
        yield obj.spec.scaleTargetRef.kind.lower(), obj.spec.scaleTargetRef.name


def _selects(obj: SavedObject, pod: core.Pod) -> bool:
    labels = pod.metadata.labels
    if isinstance(obj, core.Service):
        return bool(obj.spec.selector) and selector_from_map(obj.spec.selector).matches(labels)
    if isinstance(obj, networking.NetworkPolicy):
        return selector_from(obj.spec.podSelector).matches(labels)
    if isinstance(obj, policy.PodDisruptionBudget):
        return obj.spec.HasField("selector") and selector_from(obj.spec.selector).matches(labels)
    # This says where a Compose project's folders are.
    own = obj.metadata.labels
    is_of_project = PROJECT_LABEL in labels and own.get(PROJECT_LABEL) == labels[PROJECT_LABEL]
    return isinstance(obj, core.ConfigMap) and DATA_LABEL in own and is_of_project
