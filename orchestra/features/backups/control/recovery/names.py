"""Decides which data a name means: that of an application, a Compose project, a namespace or a volume."""

import posixpath
import re
import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.folder_plan import pod_of
from orchestra.features.backups.control.ledger.entries import is_stopped
from orchestra.features.backups.control.restoring.history import SourceName, name_of
from orchestra.features.backups.model.backup_choices import IS_EXCLUDED
from orchestra.features.backups.model.claim_sources import SHARES_FILES
from orchestra.features.backups.model.inventory import WORKLOAD_KINDS, data_sources
from orchestra.features.compose.conversion.data.volume_names import VOLUME_NAME
from orchestra.features.compose.conversion.labels import containers_of, label_value
from orchestra.objects import kinds, volumes
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.volumes import links
from orchestra.objects.volumes.backups import OPTED_OUT, DataSource, SavedVolume
from orchestra.objects.volumes.host_paths import host_path_of, is_within, mounts_of_volume, normalized
from orchestra.objects.workloads.replica_claims import IDENTITY, replica_claims_of, replica_number
from orchestra.pb import apps, core, storage

VOLUME: Final = "volume"
PROJECT: Final = "project"
NAMESPACE: Final = "namespace"
_SHORT_KINDS: Final = {
    "pvc": VOLUME,
    "claim": VOLUME,
    "persistentvolumeclaim": VOLUME,
    "ns": NAMESPACE,
    "deploy": "deployment",
    "sts": "statefulset",
    "ds": "daemonset",
}

# By `Kind.resource`, as `data_sources` takes them.
Objects = Mapping[str, Sequence[ApiObject]]


class Subject(NamedTuple):
    """Something that has data. Its kind is VOLUME, PROJECT, NAMESPACE, or a workload's in lower case."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        """Returns the arguments that name exactly this."""
        words = [f"{self.kind}/{self.name}"]
        return shlex.join(words if self.kind == NAMESPACE else [*words, "-n", self.namespace])


class Mount(NamedTuple):
    """A folder of a source, and the path under which a container or a Compose file has it."""

    seen_as: str
    folder: str = ""


@dataclass(slots=True)
class Contents:
    """What belongs to a subject."""

    # Its other names. For a volume, the first is the one to display.
    aliases: list[str] = field(default_factory=list)
    sources: dict[SourceName, set[Mount]] = field(default_factory=lambda: defaultdict(set))
    workloads: set[Subject] = field(default_factory=set)
    # For a volume: its owner has chosen to leave it out, so its backups may be of any age.
    is_excluded: bool = False

    def add(self, other: "Contents") -> None:
        for source, mounts in other.sources.items():
            self.sources[source] |= mounts
        self.workloads |= other.workloads


Subjects = dict[Subject, Contents]
# By namespace and name.
_Claims = Mapping[tuple[str, str], ApiObject]


def subjects_of(objects: Objects) -> Subjects:
    """Returns the subjects in a cluster or in a backup."""
    found: Subjects = defaultdict(Contents)
    by_namespace: dict[str, list[DataSource]] = defaultdict(list)
    for source in data_sources(objects):
        by_namespace[source.saved.namespace].append(source)
    claims = {
        (each.metadata.namespace, each.metadata.name): each
        for each in objects[kinds.PERSISTENT_VOLUME_CLAIM.resource]
    }
    for namespace, sources in by_namespace.items():
        for source in sources:
            claim = claims.get((namespace, source.title))
            contents = volume_contents(name_of(source.saved), source.title)
            contents.aliases[:0] = _compose_names(claim) if claim else []
            if source.folder:
                contents.aliases.append(source.folder.path)
            is_chosen = source.left_out in (IS_EXCLUDED, OPTED_OUT)
            contents.is_excluded = is_chosen or (source.type == "folder" and _is_left_out(source))
            found[Subject(VOLUME, namespace, source.saved.claim)] = contents
            # A volume without a claim is a VolumeSnapshot's, or was retained.
            if not _is_left_out(source) and (claim or source.type != "volume"):
                _add_to_groups(found, namespace, claim.metadata.labels if claim else {}, contents)
    for workload in _workloads(objects):
        metadata = workload.metadata
        subject = Subject(kinds.kind_of(workload).singular, metadata.namespace, metadata.name)
        contents = found[subject] = _contents_of(workload, by_namespace[metadata.namespace], claims)
        contents.workloads.add(subject)
        _add_to_groups(found, metadata.namespace, pod_of(workload).metadata.labels, contents)
    return dict(found)


def sources_in_use(subjects: Subjects) -> set[SourceName]:
    """Leaves out the excluded ones. A claim that a workload still names counts, even if it was deleted."""
    return {name for each in subjects.values() if not each.is_excluded for name in each.sources}


def _is_left_out(source: DataSource) -> bool:
    return bool(source.left_out) and not is_stopped(source) and not source.left_out.startswith(SHARES_FILES)


def provisioned_claims(objects: Objects) -> Iterator[SavedVolume]:
    """Yields each claim that has the files of a provisioned volume, with that volume."""
    uids = {each.metadata.uid for each in objects[kinds.PERSISTENT_VOLUME_CLAIM.resource]}
    for volume in objects[kinds.PERSISTENT_VOLUME.resource]:
        assert isinstance(volume, storage.PersistentVolume)
        claim = volume.spec.claimRef
        if claim.uid in uids and links.node_of(volume):
            yield SavedVolume(claim.namespace, claim.name, links.source_name(volume))


def volume_contents(source: SourceName, title: str) -> Contents:
    contents = Contents([title])
    contents.sources[source] = {Mount(title)} if title.startswith((".", "/")) else set()
    return contents


def _add_to_groups(found: Subjects, namespace: str, labels: Mapping[str, str], contents: Contents) -> None:
    found[Subject(NAMESPACE, namespace, namespace)].add(contents)
    if PROJECT_LABEL in labels:
        found[Subject(PROJECT, namespace, labels[PROJECT_LABEL])].add(contents)


def _compose_names(claim: ApiObject) -> list[str]:
    """Returns what the Compose file and Docker call a claim."""
    metadata = claim.metadata
    kind, _, name = metadata.annotations.get(IDENTITY, "").partition(":")
    if kind == "volume":
        return [name, f"{metadata.labels.get(PROJECT_LABEL, '')}_{name}"]
    if kind == "folder":
        return [name if name.startswith((".", "/", "~")) else f"./{name}"]
    return [metadata.annotations[VOLUME_NAME]] if VOLUME_NAME in metadata.annotations else []


def _workloads(objects: Objects) -> Iterator[ApiObject]:
    workload_kinds: tuple[kinds.Kind, ...] = (*WORKLOAD_KINDS, kinds.POD)
    for kind in workload_kinds:
        for each in objects[kind.resource]:
            is_temporary = kind in (kinds.POD, kinds.JOB) and each.metadata.ownerReferences
            if not is_temporary and not each.metadata.HasField("deletionTimestamp"):
                yield each


def _contents_of(workload: ApiObject, sources: Sequence[DataSource], claims: _Claims) -> Contents:
    """`sources` are the namespace's sources. A claim that is not among them may be in a backup."""
    pod = pod_of(workload)
    namespace = pod.metadata.namespace
    services = {origin.service for origin in containers_of(pod).values()}
    contents = Contents(sorted(services or filter(None, [pod.metadata.labels.get(SERVICE_LABEL)])))
    # A claim of a host path is saved as a folder.
    of_claim = {each.title: name_of(each.saved) for each in sources if each.folder and each.folder.is_volume}
    for volume_name, claim in _claims_of(workload, pod, sources, claims):
        source = of_claim.get(claim, SourceName(namespace, claim))
        contents.sources[source] |= _mounts(pod, volume_name, "")
    for volume in pod.spec.volumes:
        path = host_path_of(volume.volumeSource.hostPath)
        for each in sources:
            if each.folder and each.folder.nfs_server:
                nfs = volume.volumeSource.nfs
                if (nfs.server, nfs.path) == (each.folder.nfs_server, each.folder.path):
                    contents.sources[name_of(each.saved)] |= _mounts(pod, volume.name, "")
            elif path and each.folder and each.folder.path and is_within(path, each.folder.path):
                below = path.removeprefix(each.folder.path)
                contents.sources[name_of(each.saved)] |= {
                    Mount(each.title),
                    *_mounts(pod, volume.name, below),
                }
    names = {pod.metadata.name, *contents.aliases}
    for each in sources:
        if each.type == "dump" and each.saved.workload.partition("/")[2] in names:
            contents.sources[name_of(each.saved)] = set()
    # Any backup of an excluded source is older than the other sources' backups.
    saved = {name_of(each.saved) for each in sources if not _is_left_out(each)}
    for left_out in {name_of(each.saved) for each in sources} - saved:
        contents.sources.pop(left_out, None)
    return contents


def _claims_of(
    workload: ApiObject, pod: core.Pod, sources: Sequence[DataSource], claims: _Claims
) -> Iterator[tuple[str, str]]:
    """Yields the names of a workload's volumes, each with a claim."""
    namespace = workload.metadata.namespace
    of_other_replicas = replica_claims_of(workload.metadata)
    for volume in pod.spec.volumes:
        if claim := volumes.claim_name(pod, volume):
            names = {claim, *of_other_replicas.get(claim, ())}
            original = claims.get((namespace, claim))
            if claim in of_other_replicas and original:
                # `orchestra scale` adds claims that the workload does not list.
                neighbors = (each for key, each in claims.items() if key[0] == namespace)
                names.update(each.metadata.name for each in neighbors if replica_number(each, original))
            yield from ((volume.name, each) for each in sorted(names))
    if isinstance(workload, apps.StatefulSet):
        first = workload.spec.ordinals.start
        for template in (each.metadata.name for each in workload.spec.volumeClaimTemplates):
            prefix = f"{template}-{workload.metadata.name}-"
            for ordinal in range(first, first + workload.spec.replicas):
                yield template, f"{prefix}{ordinal}"
            for each in sources:
                if re.fullmatch(rf"{re.escape(prefix)}\d+", each.title):
                    yield template, each.title


def _mounts(pod: core.Pod, volume: str, folder: str) -> set[Mount]:
    return {
        Mount(normalized(each.mountPath), posixpath.join(folder, each.subPath).strip("/"))
        for each in mounts_of_volume(pod.spec, volume)
    }


def merged(all_subjects: Iterable[Subjects]) -> Subjects:
    found: Subjects = defaultdict(Contents)
    for subjects in all_subjects:
        for subject, contents in subjects.items():
            found[subject].add(contents)
            found[subject].aliases += contents.aliases
    return dict(found)


def matching(subjects: Subjects, text: str, namespace: str) -> Subjects:
    """Returns the subjects that a name can mean. It may be KIND/NAME, and `namespace` may be ""."""
    text = text.rstrip("/") or text
    kind, _, name = (
        ("", "", text) if text.startswith((".", "/", "~")) or ":/" in text else text.rpartition("/")
    )
    if kind.startswith(f"{VOLUME}/"):
        kind, _, name = text.partition("/")
    kind = _SHORT_KINDS.get(kind, kind)
    exact = {}
    others = {}
    for subject, contents in subjects.items():
        if namespace not in ("", subject.namespace):
            continue
        is_workload = subject.kind not in (VOLUME, PROJECT, NAMESPACE)
        if kind not in ("", subject.kind) and not (kind == "service" and is_workload):
            continue
        if subject.name == (label_value(name) if subject.kind == PROJECT else name):
            exact[subject] = contents
        elif name in contents.aliases or (subject.kind == VOLUME and f"./{name}" in contents.aliases):
            others[subject] = contents
    return exact if exact and kind and kind != "service" else exact | others


def only_one(matches: Subjects, text: str, titles: Mapping[SourceName, str]) -> Subject:
    """Returns the widest of the matches, if all have the same data. Raises: OrchestraError otherwise."""
    with_data = {subject: contents for subject, contents in matches.items() if contents.sources} or matches
    if len({(subject.namespace, *sorted(contents.sources)) for subject, contents in with_data.items()}) > 1:
        choices = (
            f"\n  {subject}    ({', '.join(sorted(titles[each] for each in contents.sources)) or 'no data'})"
            for subject, contents in sorted(with_data.items(), key=lambda item: item[0])
        )
        raise OrchestraError(f'"{text}" is ambiguous. Name one of these:{"".join(choices)}')
    ranks = {NAMESPACE: 0, PROJECT: 1, VOLUME: 3}
    return min(with_data, key=lambda subject: (ranks.get(subject.kind, 2), subject))


def named_alone(matches: Subjects) -> set[SourceName]:
    """Returns the sources that a name means directly, and not as parts of an application or a namespace."""
    return {name for subject, match in matches.items() if subject.kind == VOLUME for name in match.sources}
