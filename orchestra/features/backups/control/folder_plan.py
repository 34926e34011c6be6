"""Decides where a saved host folder is restored, and which workloads follow their data to a new node."""

import json
import posixpath
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from typing import NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.control.controllers.storage.plans.data_placement import NodeData
from orchestra.features.backups.control.namespace_copy import pod_spec_of
from orchestra.features.backups.control.stored_objects import SavedObject
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.pods.placement import is_stranded, named_nodes, replace_lost_nodes
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.volumes.backups import SKIP_PATHS, entries_of, settings_of
from orchestra.objects.volumes.host_paths import (
    host_path_of,
    is_system_path,
    is_within,
    mounts_of_volume,
    normalized,
)
from orchestra.objects.volumes.project_paths import LOCATIONS_KEY
from orchestra.pb import apps, core
from orchestra.pb.copies_v1_pb2 import HostFolder


class FolderPlan(NamedTuple):
    target: HostFolder
    # The other paths that saved or live objects name, and the nodes that they name but that no longer exist.
    old_paths: Sequence[str]
    lost_nodes: Sequence[str]

    def new_path(self, path: str) -> str:
        for old in self.old_paths:
            if is_within(normalized(path), old) and not is_within(normalized(path), self.target.path):
                return self.target.path + normalized(path).removeprefix(old)
        return path

    def new_nodes(self, nodes: Sequence[str]) -> list[str]:
        return list(
            dict.fromkeys(self.target.nodes[0] if each in self.lost_nodes else each for each in nodes)
        )


def plan_folder(
    saved: HostFolder, live: HostFolder | None, namespace: str, nodes: Sequence[core.Node], to: str
) -> FolderPlan:
    """Plans a restore into `namespace`, whose objects now have the folder at `live`. Raises: OrchestraError.

    `to` replaces a node that no longer exists. Tenants can forge `live`, so a place that only it names is not
    approved.
    """
    existing = {node.metadata.name for node in nodes}
    # A copy of an application must not share its folder with the original.
    own_path = saved.path if namespace == saved.namespace else f"{saved.path}.{namespace}"
    old = live if live is not None and live.nodes else saved
    remaining = sorted(
        existing.intersection(old.nodes), key=lambda name: (name != saved.nodes[0], name != to, name)
    )
    if not remaining and to not in existing:
        raise OrchestraError(f'its node "{old.nodes[0]}" is not in the cluster: set --to to one that is')
    path = old.path if remaining and old.path != saved.path else own_path
    target = HostFolder(
        namespace=namespace,
        path=path,
        nodes=remaining or [to],
        title=saved.title,
        is_file=saved.is_file,
        is_volume=live is not None and live.is_volume,
        is_read_only=saved.is_read_only,
        parents=saved.parents,
        was_empty=saved.was_empty,
        origins=saved.origins,
        # Backups before 0.8.0 do not record theirs.
        excludes=sorted({*saved.excludes, *old.excludes}),
    )
    target.is_approved = path == own_path and target.nodes[0] in (saved.nodes[0], to)
    if target.nodes[0] in saved.nodes:
        # Another machine has other disks.
        target.mount_point = saved.mount_point
        target.directory = saved.directory
        target.inner_mounts.extend(saved.inner_mounts)
    lost = {node for each in (saved, old) if existing.isdisjoint(each.nodes) for node in each.nodes}
    return FolderPlan(target, sorted({saved.path, old.path} - {path}), sorted(lost))


def relocate(obj: SavedObject, plan: FolderPlan) -> None:
    """Changes a pod, a workload or a Compose project's locations to the folder's new path.

    The locations also get its new node.
    """
    if isinstance(obj, core.ConfigMap) and PROJECT_LABEL in obj.metadata.labels:
        _relocate_locations(obj, plan)
    for volume in pod_spec_of(obj).volumes:
        if volume.volumeSource.HasField("hostPath"):
            volume.volumeSource.hostPath.path = plan.new_path(volume.volumeSource.hostPath.path)


def _relocate_locations(config_map: core.ConfigMap, plan: FolderPlan) -> None:
    try:
        old = json.loads(config_map.data.get(LOCATIONS_KEY, "[]"))
        new = [
            each | {"path": plan.new_path(each["path"]), "nodes": plan.new_nodes(each["nodes"])}
            if "path" in each and is_within(normalized(plan.new_path(each["path"])), plan.target.path)
            else each
            for each in old
        ]
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        # `compose up` reports a damaged ConfigMap.
        return
    if new != old:
        config_map.data[LOCATIONS_KEY] = json.dumps(new, indent=1)


def data_of(namespace: str, folder: HostFolder, node: str) -> NodeData:
    claim = folder.title if folder.is_volume else ""
    return NodeData(namespace, node, claim, folder.path, is_in_project=is_within(folder.title, "."))


def pod_of(obj: SavedObject) -> core.Pod:
    """Returns a pod that needs all the data which an object's pods need on one node."""
    if isinstance(obj, core.Pod):
        return obj
    template = None if isinstance(obj, ParsedObject | core.PodTemplate) else template_of(obj)
    pod = core.Pod() if template is None else core.Pod(metadata=template.metadata, spec=template.spec)
    pod.metadata.name = obj.metadata.name
    pod.metadata.namespace = obj.metadata.namespace
    if isinstance(obj, apps.StatefulSet) and named_nodes(pod.spec):
        first = obj.spec.ordinals.start
        for claim in obj.spec.volumeClaimTemplates:
            for ordinal in range(first, first + max(obj.spec.replicas, 1)):
                source = pod.spec.volumes.add().volumeSource.persistentVolumeClaim
                source.claimName = f"{claim.metadata.name}-{obj.metadata.name}-{ordinal}"
    return pod


def _data_paths(pod: core.Pod) -> dict[str, bool]:
    """Returns the host paths of a pod that other machines lack, and whether it tells backups to skip each."""
    skipped = {posixpath.normpath(each) for each in entries_of(settings_of(pod.metadata), SKIP_PATHS)}
    found = {}
    for volume in pod.spec.volumes:
        path = host_path_of(volume.volumeSource.hostPath)
        if path and not is_system_path(path):
            names = {path, *(normalized(each.mountPath) for each in mounts_of_volume(pod.spec, volume.name))}
            found[path] = any(each in names or path.endswith(f"/{each}") for each in skipped)
    return found


def other_paths(
    pods: Iterable[core.Pod], known: Collection[NodeData], existing: Container[str]
) -> set[NodeData]:
    """Returns the paths that pods had on lost nodes, and that are in none of the `known` folders."""
    found = set()
    for pod in (each for each in pods if is_stranded(each.spec, existing)):
        folders = [each.path for each in known if each.path and each.is_used_by(pod, existing)]
        for path in _data_paths(pod):
            if not any(is_within(path, folder) for folder in folders):
                found.add(NodeData(pod.metadata.namespace, min(named_nodes(pod.spec)), path=path))
    return found


class Move(NamedTuple):
    """What becomes of a workload that is pinned to a lost node."""

    # The node of its data, or "" if none fits.
    node: str
    data: Sequence[NodeData]
    # Its claims and paths that the backup has, but that are not restored.
    awaited: Sequence[str]
    # Its paths that the backup lacks.
    unsaved: Sequence[str]
    is_possible: bool


def plan_move(
    pod: core.Pod,
    places: Mapping[NodeData, str],
    existing: Container[str],
    *,
    restored: Container[NodeData],
    in_backup: Container[NodeData],
    allows_empty: bool,
) -> Move | None:
    """Returns None unless a pod is stranded, and has data. It must not start with a part of it missing."""
    if not is_stranded(pod.spec, existing):
        return None
    data = sorted(each for each in places if each.is_used_by(pod, existing))
    present = [each for each in data if each in restored or each.node in existing]
    awaited = [each for each in data if each in in_backup and each not in present]
    folders = [each.path for each in (*present, *awaited) if each.path]
    is_skipped = {
        path: is_skipped
        for path, is_skipped in _data_paths(pod).items()
        if not any(is_within(path, folder) for folder in folders)
    }
    if not data or not (present or awaited or is_skipped):
        return None
    node = places[(present or data)[0]]
    is_complete = bool(present) and all(is_skipped.values())
    is_possible = bool(node) and not awaited and (is_complete or allows_empty)
    return Move(node, data, [each.claim or each.path for each in awaited], sorted(is_skipped), is_possible)


def move(obj: SavedObject, node: str, existing: Container[str]) -> list[FolderPlan]:
    """Pins a stranded object to a node. Returns the plans that relocate its project's locations."""
    spec = pod_spec_of(obj)
    lost = sorted(named_nodes(spec))
    replace_lost_nodes(spec, existing, node)
    paths = (each.volumeSource.hostPath.path for each in spec.volumes)
    return [
        FolderPlan(
            HostFolder(namespace=obj.metadata.namespace, path=normalized(path), nodes=[node]), (), lost
        )
        for path in paths
        if path
    ]
