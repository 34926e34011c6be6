"""Decides which PersistentVolumes and inline volumes backups include, and how a node reaches their files.

A volume that is neither provisioned nor a path of one node is *mounted storage*: an NFS export, a CSI volume,
or a file system on a device. A node has its files only while a pod mounts it.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from orchestra.features.backups.model import backup_choices
from orchestra.features.backups.model.backup_choices import Choices
from orchestra.features.backups.model.folders import OF_SYSTEM, UNKNOWN_NODE, KnownNodes
from orchestra.objects import volumes
from orchestra.objects.pods.placement import HOSTNAME_LABEL
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.volumes import backups, host_paths
from orchestra.objects.volumes.access import writes_to
from orchestra.objects.volumes.backups import DataSource, PodUse, SavedVolume
from orchestra.objects.volumes.host_paths import is_system_path
from orchestra.objects.volumes.pauses import MAX_PAUSE
from orchestra.pb import apps, core, storage
from orchestra.pb.copies_v1_pb2 import HostFolder

_USE_A_DUMP: Final = f"back it up there, or give its pod the annotation {backups.COMMAND}"
_IS_DEVICE: Final = f"it is a block device: {_USE_A_DUMP}"
_IS_UNSUPPORTED: Final = f"nodes cannot mount its storage: {_USE_A_DUMP}"
# The beginnings of `DataSource.left_out` for data that nobody has chosen to leave out.
UNREADABLE: Final = (_IS_DEVICE, _IS_UNSUPPORTED, UNKNOWN_NODE)
SHARES_FILES: Final = "it only shares the files of the volume"
_ONLY_READ: Final = "its pods only read it"


def is_mounted_storage(volume: storage.PersistentVolume) -> bool:
    source = volume.spec.persistentVolumeSource
    if volumes.is_provisioned(volume) or volumes.link_source(volume) or volume.spec.volumeMode == "Block":
        return False
    is_on_device = host_paths.is_within(host_paths.normalized(source.local.path), "/dev")
    return source.HasField("nfs") or source.HasField("csi") or is_on_device


def volume_sources(
    all_volumes: Sequence[storage.PersistentVolume],
    claims: Sequence[storage.PersistentVolumeClaim],
    users: Sequence[PodUse],
    stateful_sets: Iterable[apps.StatefulSet],
    nodes: KnownNodes,
    choices: Mapping[str, Choices],
) -> Iterator[DataSource]:
    claim_by_uid = {claim.metadata.uid: claim for claim in claims}
    mounts: dict[tuple[str, str], list[tuple[PodUse, core.Volume]]] = defaultdict(list)
    for user in users:
        for each in user.pod.spec.volumes:
            if name := volumes.claim_name(user.pod, each):
                mounts[user.pod.metadata.namespace, name].append((user, each))
    # By the name of a claim without its ordinal.
    set_names = {
        (each.metadata.namespace, f"{template.metadata.name}-{each.metadata.name}"): each.metadata.name
        for each in stateful_sets
        for template in each.spec.volumeClaimTemplates
    }
    # A claim's folder has one name, which its bound volume takes from a released one by coming later.
    for volume in sorted(all_volumes, key=lambda each: each.spec.claimRef.uid in claim_by_uid):
        reference = volume.spec.claimRef
        claim = claim_by_uid.get(reference.uid)
        own_mounts = mounts[reference.namespace, reference.name] if claim else []
        owners = (
            set_names.get((reference.namespace, reference.name.rpartition("-")[0])),
            claim.metadata.labels.get(PROJECT_LABEL) if claim else None,
        )
        data = _VolumeData(volume, claim, own_mounts, frozenset(filter(None, owners)))
        yield from data.sources(nodes, choices.get(reference.namespace, {}))


class _VolumeData:
    """A volume with its pods. `owners` are the applications to which it belongs even without pods."""

    def __init__(
        self,
        volume: storage.PersistentVolume,
        claim: storage.PersistentVolumeClaim | None,
        mounts: Sequence[tuple[PodUse, core.Volume]],
        owners: frozenset[str],
    ) -> None:
        self._volume = volume
        self._claim = claim
        self._settings = backups.volume_settings(volume, claim)
        writers = [user for user, each in mounts if writes_to(user.pod, each)]
        was_only_read = volume.metadata.annotations.get(volumes.ACCESS) == volumes.ONLY_READ
        self._is_only_read = not writers and (bool(mounts) or was_only_read)
        self._users = writers or [user for user, _ in mounts]
        self._applications = [backup_choices.applications_of(each.pod) for each in self._users]
        if owners and not self._users:
            self._applications.append(owners)

    def sources(self, nodes: KnownNodes, choices: Choices) -> Iterator[DataSource]:
        volume = self._volume
        if volumes.is_provisioned(volume):
            if backups.backup_entry_for(volume):
                yield self._source(choices, volumes.node_of(volume))
        elif not volume.spec.claimRef.name:
            return
        elif not host_paths.path_of_volume(volume):
            running = (each.pod.spec.nodeName for each in self._users if each.use == "running")
            source = self._source(choices, min(_pinned_node(volume) or running, default=""))
            is_chosen = source.left_out in (backups.OPTED_OUT, backup_choices.IS_EXCLUDED)
            yield source if is_chosen else source._replace(left_out=self._why_unreadable() or source.left_out)
        else:
            oldest_first = sorted(self._users, key=lambda each: each.pod.metadata.creationTimestamp.seconds)
            used = dict.fromkeys(filter(None, (each.pod.spec.nodeName for each in oldest_first)))
            known = nodes.of_folder(volume.spec.claimRef.namespace, host_paths.path_of_volume(volume))
            own_nodes = _pinned_node(volume) or used or known
            source = self._source(choices, min(own_nodes, default=""))
            if self._claim is None and nodes.names and nodes.names.isdisjoint(own_nodes):
                source = source._replace(left_out="it has neither a claim nor a node")
            if source.left_out or not own_nodes:
                yield source._replace(left_out=source.left_out or f"{UNKNOWN_NODE}: give it a nodeAffinity")
            else:
                # Without an affinity, the pods on each node have their own folder.
                for index, node in enumerate(own_nodes):
                    yield self._as_folder(source._replace(node=node), is_first=not index)

    def _why_unreadable(self) -> str:
        """For a volume that is neither provisioned nor a folder."""
        volume = self._volume
        if volumes.link_source(volume):
            return f"{SHARES_FILES} {volumes.link_source(volume)}"
        if volume.spec.volumeMode == "Block":
            return _IS_DEVICE
        if volume.spec.persistentVolumeSource.HasField("hostPath"):
            return OF_SYSTEM
        if not is_mounted_storage(volume):
            return _IS_UNSUPPORTED
        return "" if self._claim else "no pod can mount it without its claim"

    def _why_unwanted(self) -> str:
        choice = backups.choice_of(self._settings)
        if choice is False:
            return backups.OPTED_OUT
        if choice or volumes.is_provisioned(self._volume):
            return ""
        if is_system_path(host_paths.path_of_volume(self._volume)):
            return OF_SYSTEM
        if self._claim and any(each.kind == "Pod" for each in self._claim.metadata.ownerReferences):
            return "it ends with its pod"
        return _ONLY_READ if self._is_only_read or self._volume.spec.accessModes == ["ReadOnlyMany"] else ""

    def _source(self, choices: Choices, node: str) -> DataSource:
        reference = self._volume.spec.claimRef
        saved = SavedVolume(reference.namespace, reference.name, self._volume.metadata.name)
        key = backup_choices.claim_key(reference.name)
        is_default = not volumes.is_provisioned(self._volume) and not backups.choice_of(self._settings)
        why = backup_choices.why_left_out(
            choices, key, self._applications, self._why_unwanted(), is_default=is_default
        )
        awaits_data = self._claim is not None and volumes.RESTORING in self._claim.metadata.annotations
        return DataSource(
            saved,
            "volume",
            backups.describe(saved),
            node,
            why,
            None,
            key,
            frozenset().union(*self._applications),
            backups.most_active(each.use for each in self._users),
            is_default,
            is_restored=volumes.RESTORED_FROM in self._volume.metadata.annotations and not awaits_data,
            excludes=tuple(backups.entries_of(self._settings, backups.EXCLUDE)),
            is_unclaimed=self._claim is None,
        )

    def _as_folder(self, source: DataSource, *, is_first: bool) -> DataSource:
        claim = self._volume.spec.claimRef
        folder = HostFolder(
            namespace=claim.namespace,
            path=host_paths.path_of_volume(self._volume),
            nodes=[source.node],
            title=claim.name,
            is_volume=True,
            excludes=backups.entries_of(self._settings, backups.EXCLUDE),
            max_pause=self._settings.get(MAX_PAUSE, ""),
            is_optional=source.is_default and source.use != "running",
        )
        identity = claim.name if is_first else f"{claim.name} {source.node}"
        saved = backups.folder_entry(claim.namespace, claim.name, identity)
        return source._replace(saved=saved, type="folder", folder=folder)


def _pinned_node(volume: storage.PersistentVolume) -> set[str]:
    """Returns the node of a volume's affinity, if that names exactly one."""
    nodes = {
        node
        for term in volume.spec.nodeAffinity.required.nodeSelectorTerms
        for each in (*term.matchExpressions, *term.matchFields)
        if each.key in (HOSTNAME_LABEL, "metadata.name") and each.operator == "In"
        for node in each.values
    }
    return nodes if len(nodes) == 1 else set()


def inline_sources(users: Iterable[PodUse], choices: Mapping[str, Choices]) -> Iterator[DataSource]:
    """Yields the NFS exports and CSI volumes that pods write to without a claim."""
    writers: dict[tuple[str, str, str, str], list[PodUse]] = defaultdict(list)
    for user in users:
        for volume in user.pod.spec.volumes:
            nfs = volume.volumeSource.nfs
            driver = volume.volumeSource.csi.driver
            if (nfs.server or driver) and writes_to(user.pod, volume):
                title = f"{driver}:{volume.name}" if driver else f"{nfs.server}:{nfs.path}"
                writers[user.pod.metadata.namespace, title, nfs.server, nfs.path].append(user)
    for (namespace, title, server, path), own in writers.items():
        settings = [backups.settings_of(each.pod.metadata) for each in own]
        folder = HostFolder(
            namespace=namespace,
            title=title,
            nfs_server=server,
            path=path,
            excludes=sorted(
                {entry for each in settings for entry in backups.entries_of(each, backups.EXCLUDE)}
            ),
            max_pause=next(filter(None, (each.get(MAX_PAUSE) for each in settings)), ""),
        )
        saved = backups.folder_entry(namespace, title, title)
        key = f"inline/{title}"
        applications = [backup_choices.applications_of(each.pod) for each in own]
        opted_out = backups.OPTED_OUT if all(backups.choice_of(each) is False for each in settings) else ""
        why = backup_choices.why_left_out(
            choices.get(namespace, {}), key, applications, opted_out, is_default=True
        )
        yield DataSource(
            saved,
            "folder",
            backups.describe(saved, folder),
            min((each.pod.spec.nodeName for each in own if each.use == "running"), default=""),
            why if server else "it is an inline CSI volume, which ends with its pod",
            folder,
            key,
            frozenset().union(*applications),
            backups.most_active(each.use for each in own),
            is_default=True,
        )
