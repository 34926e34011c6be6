"""Decides where a host folder of a backup is restored, and makes objects follow it there."""

import json
from collections.abc import Sequence
from typing import NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.master.backups.namespace_copy import pod_spec_of
from orchestra.master.backups.stored_objects import SavedObject
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes.folders import HOSTNAME_LABEL, LOCATIONS_KEY, PROJECT_LABEL
from orchestra.objects.volumes.host_paths import is_within, normalized
from orchestra.pb import core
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
    ready = [node.metadata.name for node in nodes if is_ready(node)]
    spare = to or (ready[0] if len(ready) == 1 else "")
    if not remaining and spare not in existing:
        raise OrchestraError(f'its node "{old.nodes[0]}" is not in the cluster: set --to to one that is')
    path = old.path if remaining and old.path != saved.path else own_path
    target = HostFolder(
        namespace=namespace,
        path=path,
        nodes=remaining or [spare],
        title=saved.title,
        is_file=saved.is_file,
        is_volume=live is not None and live.is_volume,
        was_empty=saved.was_empty,
        origins=saved.origins,
    )
    target.is_approved = path == own_path and target.nodes[0] in (saved.nodes[0], spare)
    lost = {node for each in (saved, old) if existing.isdisjoint(each.nodes) for node in each.nodes}
    return FolderPlan(target, sorted({saved.path, old.path} - {path}), sorted(lost))


def relocate(obj: SavedObject, plan: FolderPlan) -> None:
    """Changes a pod, a workload or a Compose project's locations to the folder's new path and node."""
    if isinstance(obj, core.ConfigMap) and PROJECT_LABEL in obj.metadata.labels:
        _relocate_locations(obj, plan)
    spec = pod_spec_of(obj)
    mounted = [each.volumeSource.hostPath for each in spec.volumes if each.volumeSource.HasField("hostPath")]
    for source in mounted:
        source.path = plan.new_path(source.path)
    if not mounted:
        return
    if spec.nodeName in plan.lost_nodes:
        spec.nodeName = plan.target.nodes[0]
    if spec.nodeSelector.get(HOSTNAME_LABEL) in plan.lost_nodes:
        spec.nodeSelector[HOSTNAME_LABEL] = plan.target.nodes[0]
    for term in spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms:
        for each in term.matchExpressions:
            if (each.key, each.operator) == (HOSTNAME_LABEL, "In"):
                each.values[:] = plan.new_nodes(each.values)


def _relocate_locations(config_map: core.ConfigMap, plan: FolderPlan) -> None:
    try:
        old = json.loads(config_map.data.get(LOCATIONS_KEY, "[]"))
        new = [
            each | {"path": plan.new_path(each["path"]), "nodes": plan.new_nodes(each["nodes"])}
            if "path" in each
            else each
            for each in old
        ]
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        # `compose up` reports a damaged ConfigMap.
        return
    if new != old:
        config_map.data[LOCATIONS_KEY] = json.dumps(new, indent=1)
