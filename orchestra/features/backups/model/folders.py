"""Decides which host paths backups include. A *folder* is such a path, even if it is a single file.

Tenants can write pod templates and ConfigMaps that no admitted pod matches. So the result is only a request:
a node reads a folder only for a namespace whose pods have mounted it there.
"""

import posixpath
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.features.backups.model import backup_choices
from orchestra.features.backups.model.backup_choices import IS_EXCLUDED, Choices
from orchestra.objects.pods.placement import HOSTNAME_LABEL
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.pods.static_pods import MIRROR
from orchestra.objects.volumes import backups
from orchestra.objects.volumes.backups import (
    DataSource,
    PodUse,
    SavedVolume,
    Use,
    entries_of,
    pattern_below,
    settings_of,
)
from orchestra.objects.volumes.folder_records import RECORDS, read_records
from orchestra.objects.volumes.host_paths import (
    can_hold_data,
    host_path_of,
    is_driver,
    is_system_path,
    mounts_of_volume,
    normalized,
)
from orchestra.objects.volumes.pauses import MAX_PAUSE
from orchestra.objects.volumes.project_paths import ProjectPath, project_paths
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import HostFolder

UNKNOWN_NODE: Final = "no pod mounts it, so its node is unknown"
OF_SYSTEM: Final = "it belongs to the system"
_SKIPPED: Final = f"{backups.SKIP_PATHS} names it"
# Their pods have no identity, so one that starts on another node begins with what it finds there.
_INTERCHANGEABLE_OWNERS: Final = ("DaemonSet", "Deployment", "ReplicaSet", "CronJob", "Job")


class _Place(NamedTuple):
    namespace: str
    nodes: tuple[str, ...]
    path: str


class _Mount(NamedTuple):
    """One pod's use of a folder."""

    # The Compose project if the folder is inside it, and otherwise "".
    project: str
    title: str
    # All the ways in which the settings may name the folder.
    names: set[str]
    # None if they are not known.
    known_settings: Mapping[str, str] | None
    is_writable: bool
    applications: frozenset[str]
    use: Use
    is_of_driver: bool = False
    # The kind of its pod's controller.
    owner_kind: str = ""

    @property
    def settings(self) -> Mapping[str, str]:
        return self.known_settings or {}

    def is_listed_in(self, key: str) -> bool:
        return not self.names.isdisjoint(map(posixpath.normpath, entries_of(self.settings, key)))

    def asks_for(self, path: str) -> bool:
        """Whether the folder is saved for another reason than the default."""
        if self.known_settings is None or backups.choice_of(self.settings) is False:
            return False
        wants_all = backups.choice_of(self.settings) and not is_system_path(path)
        return bool(self.project or wants_all or self.is_listed_in(backups.PATHS))


class KnownNodes:
    """The cluster's nodes, and the nodes on which pods have had a host folder."""

    def __init__(self, nodes: Iterable[core.Node], config_maps: Iterable[core.ConfigMap]) -> None:
        self.names = {each.metadata.name for each in nodes}
        self._recorded: dict[tuple[str, str], set[str]] = defaultdict(set)
        for config_map in (each for each in config_maps if each.metadata.name == RECORDS):
            for record in read_records(config_map):
                if record.node in self.names and record.uses:
                    self._recorded[config_map.metadata.namespace, record.path].add(record.node)

    def of_folder(self, namespace: str, path: str) -> list[str]:
        """Returns where a folder is that no pod has now."""
        return sorted(self.names if len(self.names) == 1 else self._recorded.get((namespace, path), ()))


def folder_sources(
    users: Sequence[PodUse],
    config_maps: Iterable[core.ConfigMap],
    nodes: KnownNodes,
    choices: Mapping[str, Choices],
) -> list[DataSource]:
    """Returns the folders that pods write to, and the folders that they read in their Compose projects."""
    found = []
    saved: dict[_Place, DataSource] = {}
    # The parts of saved folders that are left out.
    skipped: dict[_Place, DataSource] = {}
    names: set[SavedVolume] = set()
    by_place = _mounts_by_place(users, config_maps, nodes)
    per_node = _per_node_places(by_place)
    # A folder sorts before those inside it.
    for place, mounts in sorted(by_place.items()):
        source = _source(place, mounts, choices.get(place.namespace, {}), is_per_node=place in per_node)
        if source.saved in names:
            # Only some of a project's services have moved, so there are two folders with this title.
            entry = backups.folder_entry(place.namespace, place.path, f"{source.node} {place.path}")
            source = source._replace(saved=entry)
        names.add(source.saved)
        if above := _source_around(place, skipped):
            why = f"{backups.SKIP_PATHS} names" if above.left_out == _SKIPPED else "it lies in the excluded"
            found.append(source._replace(left_out=f"{why} {above.title}"))
            continue
        if outer := _source_around(place, saved):
            if _merge(source, outer):
                continue
            if source.left_out in (_SKIPPED, IS_EXCLUDED):
                skipped[place] = source
        if not source.left_out:
            saved[place] = source
        is_noise = is_system_path(place.path) and not any(each.project for each in mounts)
        if not (source.left_out and is_noise):
            found.append(source)
    return found


def _per_node_places(by_place: Mapping[_Place, Sequence[_Mount]]) -> set[_Place]:
    """Returns the folders that the same interchangeable pods have on several nodes."""
    uses = {
        place: (place.namespace, place.path, frozenset(each.applications for each in mounts))
        for place, mounts in by_place.items()
        if all(each.owner_kind in _INTERCHANGEABLE_OWNERS and not each.project for each in mounts)
    }
    counts = Counter(uses.values())
    return {place for place, use in uses.items() if counts[use] > 1}


def _merge(inner: DataSource, outer: DataSource) -> bool:
    """Adapts a saved folder to one inside it. Returns whether that is saved only as a part of it."""
    assert inner.folder is not None
    assert outer.folder is not None
    relative = inner.folder.path.removeprefix(outer.folder.path)
    # Otherwise a writer of the outer folder has asked for all of it.
    may_opt_out = outer.folder.is_read_only or outer.is_default
    if inner.left_out in (_SKIPPED, IS_EXCLUDED) or (may_opt_out and inner.left_out == backups.OPTED_OUT):
        outer.folder.excludes.append(relative)
        return False
    outer.folder.excludes.extend(pattern_below(relative, each) for each in inner.folder.excludes)
    # A project's folder keeps its name and its history when another service mounts a whole home.
    if outer.is_default and not inner.is_default and not inner.left_out:
        return False
    if not inner.folder.is_read_only:
        outer.folder.nested.append(inner.folder.path)
    return True


def _mounts_by_place(
    users: Sequence[PodUse], config_maps: Iterable[core.ConfigMap], nodes: KnownNodes
) -> dict[_Place, list[_Mount]]:
    remembered = [each for config_map in config_maps for each in project_paths(config_map)]
    known = {(each.namespace, each.project, each.path): each for each in remembered}
    mounts: dict[_Place, list[_Mount]] = defaultdict(list)
    for user in users:
        for place, mount in _mounts_of(user, known):
            mounts[place].append(mount)
    used = {(place.namespace, place.path) for place in mounts}
    deployed = {(pod.metadata.namespace, pod.metadata.labels.get(PROJECT_LABEL)) for pod, _ in users}
    # Of any other project, it is not known which mounts it still had.
    deployed |= {(each.namespace, each.project) for each in remembered if each.settings is not None}
    for each in remembered:
        is_guessed = each.is_in_project and (each.namespace, each.project) not in deployed
        is_current = each.settings is not None or is_guessed
        has_node = not nodes.names or not nodes.names.isdisjoint(each.nodes)
        if is_current and has_node and (each.namespace, each.path) not in used and can_hold_data(each.path):
            is_writable = each.settings is not None and not each.is_read_only
            applications = frozenset((each.project, each.service))
            if left := _mount(each, [each.target], each.settings, is_writable, applications, "removed"):
                mounts[_Place(each.namespace, each.nodes, each.path)].append(left)
    located = {(place.namespace, place.path) for place in mounts if place.nodes}
    for place in [each for each in mounts if not each.nodes]:
        if (place.namespace, place.path) in located:
            del mounts[place]
        elif known_nodes := nodes.of_folder(place.namespace, place.path):
            own = mounts.pop(place)
            mounts.update({place._replace(nodes=(each,)): own for each in known_nodes})
    return mounts


def _mounts_of(
    user: PodUse, known_paths: Mapping[tuple[str, str, str], ProjectPath]
) -> Iterator[tuple[_Place, _Mount]]:
    pod = user.pod
    namespace = pod.metadata.namespace
    # Such as the Ingress proxy, with its folder of sockets.
    if namespace == "kube-system" and MIRROR in pod.metadata.annotations:
        return
    project = pod.metadata.labels.get(PROJECT_LABEL, "")
    paths = {
        each.name: host_path_of(each.volumeSource.hostPath)
        for each in pod.spec.volumes
        if each.volumeSource.HasField("hostPath")
    }
    is_of_driver = is_driver(pod.spec)
    owner_kind = next((each.kind for each in pod.metadata.ownerReferences if each.controller), "")
    for name, path in paths.items():
        uses = mounts_of_volume(pod.spec, name)
        if not path or not uses:
            continue
        node = pod.spec.nodeName or pod.spec.nodeSelector.get(HOSTNAME_LABEL, "")
        known = known_paths.get((namespace, project, path))
        if known is None or node not in ("", *known.nodes):
            known = ProjectPath(namespace, project, path, path, (node,) if node else ())
        targets = [each.mountPath for each in uses]
        is_writable = not all(each.readOnly for each in uses)
        applications = backup_choices.applications_of(pod)
        if mount := _mount(known, targets, settings_of(pod.metadata), is_writable, applications, user.use):
            place = _Place(namespace, known.nodes, path)
            yield place, mount._replace(is_of_driver=is_of_driver, owner_kind=owner_kind)


def _mount(
    known: ProjectPath,
    targets: Iterable[str],
    settings: Mapping[str, str] | None,
    is_writable: bool,
    applications: frozenset[str],
    use: Use,
) -> _Mount | None:
    """Returns None for a mount that only reads a path outside of its project."""
    if not is_writable and (not known.is_in_project or is_system_path(known.path)):
        return None
    names = {known.path, posixpath.normpath(known.source), *map(normalized, targets)}
    project = known.project if known.is_in_project else ""
    return _Mount(project, known.source, names, settings, is_writable, applications, use)


def _why_left_out(path: str, mounts: Sequence[_Mount]) -> str:
    """Returns the answer of the pods' settings."""
    if any(each.is_listed_in(backups.SKIP_PATHS) for each in mounts):
        return _SKIPPED
    # A pod that opts out does not decide for the others that write to the folder.
    willing = [each for each in mounts if backups.choice_of(each.settings) is not False]
    if not willing:
        return backups.OPTED_OUT
    is_of_system = is_system_path(path) or all(each.is_of_driver for each in willing)
    return OF_SYSTEM if is_of_system and not any(each.asks_for(path) for each in willing) else ""


def _source(
    place: _Place, all_mounts: Sequence[_Mount], choices: Choices, *, is_per_node: bool
) -> DataSource:
    # The settings of a pod that only reads do not overrule those of the writers.
    mounts = [each for each in all_mounts if each.is_writable] or all_mounts
    project, title = max((each.project, each.title) for each in mounts)
    node = min(place.nodes, default="")
    key = backup_choices.folder_key(project, title if project else place.path)
    use = backups.most_active(each.use for each in mounts)
    is_default = not any(each.asks_for(place.path) for each in mounts)
    patterns = {pattern for each in mounts for pattern in entries_of(each.settings, backups.EXCLUDE)}
    folder = HostFolder(
        namespace=place.namespace,
        path=place.path,
        nodes=place.nodes,
        title=title,
        is_read_only=not any(each.is_writable for each in mounts),
        excludes=[*sorted(patterns), *backup_choices.excluded_parts(choices, key)],
        max_pause=next(filter(None, (each.settings.get(MAX_PAUSE) for each in mounts)), ""),
        is_optional=use == "removed" or (use == "stopped" and is_default),
        is_of_removed_project=use == "removed",
        is_per_node=is_per_node,
    )
    writers = [each.applications for each in mounts]
    by_settings = _why_left_out(place.path, mounts)
    why = backup_choices.why_left_out(choices, key, writers, by_settings, is_default=is_default)
    # A project's folder keeps its name, and so its repository, when the project moves.
    identity = f"{project} {title}" if project else f"{node} {place.path}"
    saved = backups.folder_entry(place.namespace, title.strip("./") or project, identity)
    return DataSource(
        saved,
        "folder",
        backups.describe(saved, folder),
        node,
        why or ("" if node else UNKNOWN_NODE),
        folder,
        key,
        frozenset().union(*writers),
        use,
        is_default,
    )


def _source_around(place: _Place, sources: Mapping[_Place, DataSource]) -> DataSource | None:
    path = place.path
    while path := path.rpartition("/")[0]:
        outer = sources.get(place._replace(path=path))
        if outer is not None:
            return outer
    return None
