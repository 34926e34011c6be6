"""Mounts the `file` of a secret or a config itself, as Docker does, if its service runs on this machine.

A service that is free to run elsewhere gets a copy instead, because the file would keep it from failing over.
"""

import posixpath
import stat
from typing import Final

from orchestra.features.compose.conversion.binds import source_name
from orchestra.features.compose.conversion.builds import image_name
from orchestra.features.compose.conversion.container.abilities import enforces_pod_security
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data import folders
from orchestra.features.compose.conversion.groups import Group, Member
from orchestra.features.compose.conversion.locations import DataLocation, Locations
from orchestra.features.compose.project import KeyPath
from orchestra.objects.pods.placement import selects_node

# With a type, the pod waits while the path is missing.
_PATH_TYPES: Final = {stat.S_IFDIR: "Directory", stat.S_IFREG: "File"}


def mount_local_file(
    context: Context,
    locations: Locations,
    group: Group,
    member: Member,
    *,
    source: str,
    target: str,
    path: KeyPath,
) -> bool:
    """Mounts a path of this machine read-only, and pins the pod. Returns False if it needs a copy."""
    path_type = _PATH_TYPES.get(folders.file_type(context, source))
    is_possible = _runs_only_here(context, locations, group) and not enforces_pod_security(context)
    # A deployed copy stays, so that `up` replaces no unchanged container.
    if path_type is None or not is_possible or context.is_deployed_with_copy(member.name, target):
        return False
    name = source_name(context.project, source)
    nodes = tuple(sorted(context.target.local_nodes))
    stored = locations.find(member.name, name)
    if stored is not None and stored.claim_folder:
        return False
    if stored is not None and set(stored.nodes) <= set(nodes):
        # Adding a node on this machine must not replace the pod.
        nodes = stored.nodes
    location = DataLocation(member.name, name, source, nodes, path_type, target=target)
    location.program = folders.program_of(image_name(context.project, member.name))
    if not name.startswith("/"):
        location.folders = folders.with_folder(locations.folders_of(location), locations.folder)
    locations.pin(group, location, path)
    volume = group.template.spec.volumes.add(
        name=group.volume_names.allocate(f"{member.name} {target}", posixpath.basename(target))
    )
    volume.volumeSource.hostPath.path = source
    volume.volumeSource.hostPath.type = path_type
    member.container.volumeMounts.add(name=volume.name, mountPath=target, readOnly=True)
    return True


def _runs_only_here(context: Context, locations: Locations, group: Group) -> bool:
    target = context.target
    possible = {node.metadata.name for node in target.nodes if selects_node(group.template.spec, node)}
    for pin in locations.pins:
        if pin.group is group and pin.location.nodes:
            possible &= set(pin.location.nodes)
    # A global service also runs on the machines that join later.
    return bool(possible) and possible <= set(target.local_nodes) and not group.is_global
