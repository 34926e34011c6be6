"""Mounts the `secrets` and `configs` of a Compose service."""

import posixpath
import stat
from collections.abc import Mapping
from typing import Final, Literal

from orchestra.features.compose.conversion.binds import source_name
from orchestra.features.compose.conversion.builds import image_name
from orchestra.features.compose.conversion.container.abilities import enforces_pod_security
from orchestra.features.compose.conversion.container.content import READABLE, Content, CopiedFile
from orchestra.features.compose.conversion.container.owners import report_unapplied_owner, with_permissions
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data import folders
from orchestra.features.compose.conversion.files import (
    COPY_OF,
    CannotCopy,
    data_of,
    mount_content,
    mount_items,
    read_content,
    stored_name,
)
from orchestra.features.compose.conversion.groups import Group, Member
from orchestra.features.compose.conversion.labels import digest, dns_name
from orchestra.features.compose.conversion.locations import DataLocation, Locations
from orchestra.features.compose.model import FileObject
from orchestra.features.compose.model.common import FileReference
from orchestra.features.compose.project import KeyPath
from orchestra.objects import kinds, names
from orchestra.objects.pods.placement import selects_node
from orchestra.pb import core

# On a pod: a hash of the external secrets and configs that it mounts, whose names have none.
_EXTERNAL_HASH: Final = "orchestra.dev/compose-external-files"
_Section = Literal["secrets", "configs"]
# With a type, the pod waits while the path is missing.
_PATH_TYPES: Final = {stat.S_IFDIR: "Directory", stat.S_IFREG: "File"}


def mount_secrets_and_configs(context: Context, locations: Locations, group: Group, member: Member) -> None:
    sections: tuple[tuple[_Section, str], ...] = (("secrets", "/run/secrets"), ("configs", "/"))
    for section, default_folder in sections:
        # Of two entries with the same target, the later one takes precedence.
        references = {
            posixpath.normpath(posixpath.join(default_folder, each.get("target", each["source"]))): (
                index,
                each,
            )
            for index, each in enumerate(member.service.get(section, ()))
        }
        for target, (index, reference) in references.items():
            path = member.path(section, index)
            taken = [mount.mountPath for mount in member.container.volumeMounts]
            taken += [tmpfs["target"] for tmpfs in member.options.get("tmpfs", ())]
            if not target.strip("/"):
                context.error(path, "needs a `target` other than /")
            elif target in taken:
                context.warn(path, f"is left out: something else is mounted at {target}")
            elif not _mount_itself(context, locations, group, member, section, reference, target, path):
                _mount_reference(context, group, member, section, reference, target, path)


def _mount_itself(
    context: Context,
    locations: Locations,
    group: Group,
    member: Member,
    section: _Section,
    reference: FileReference,
    target: str,
    path: KeyPath,
) -> bool:
    definition = context.project.model[section][reference["source"]]
    if "file" not in definition or definition.get("external"):
        return False
    if not _mount_local_file(
        context, locations, group, member, source=definition["file"], target=target, path=path
    ):
        return False
    report_unapplied_owner(context, reference, path)
    return True


def _mount_reference(
    context: Context,
    group: Group,
    member: Member,
    section: _Section,
    reference: FileReference,
    target: str,
    path: KeyPath,
) -> None:
    key = reference["source"]
    definition = context.project.model[section][key]
    is_secret = section == "secrets"
    if definition.get("external"):
        name, data_key = _external_object(context, group, definition.get("name", key), (section, key))
        content = Content([CopiedFile(data_key, b"", READABLE)])
        [file] = with_permissions(context, member, reference, definition, content, target, path).files
        item = core.KeyToPath(key=data_key, path=data_key, mode=file.mode)
        mount_items(group, member, name, [item], target, is_secret=is_secret, is_folder=False, stem=key)
        return
    source = _content_of(context, definition, (section, key))
    if source is None:
        return
    content = with_permissions(context, member, reference, definition, source, target, path)
    is_secret = is_secret or _is_secret_config(context, key, source, group.label)
    name = mount_content(
        context, group, member, content, stem=key, target=target, is_secret=is_secret, path=(section, key)
    )
    copy, _ = context.objects["Secret" if is_secret else "ConfigMap", context.namespace, name]
    context.add_user_labels(copy.metadata, definition.get("labels", {}), (section, key, "labels"))
    if "file" in definition and context.target.existing is not None:
        copy.metadata.annotations[COPY_OF] = definition["file"]


def _is_secret_config(context: Context, key: str, source: Content, service_label: str) -> bool:
    """Whether a config goes into a Secret, which viewers cannot read."""
    definition = context.project.model["configs"][key]
    if "file" in definition:
        return source.is_private
    if "environment" in definition or context.project.is_substituted("configs", key, "content"):
        return True
    # In the dashboard, `content` stands in for a file whose mode is unknown. A deployed config keeps its
    # kind, so that a change between the dashboard and the command line replaces no pod.
    data = {file.path: file.content for file in source.files}
    if context.target.files is None:
        return not stored_name(context, core.ConfigMap, key, data, service_label)
    return bool(stored_name(context, core.Secret, key, data, service_label))


def _content_of(context: Context, definition: FileObject, path: KeyPath) -> Content | None:
    """Returns the content of a secret or a config, or reports why there is none."""
    if "file" not in definition:
        variable = definition.get("environment")
        text = (
            definition.get("content", "") if variable is None else context.project.environment.get(variable)
        )
        if text is None:
            context.error((*path, "environment"), f"the variable {variable} is not set")
            return None
        return Content([CopiedFile("content", text.encode(errors="surrogateescape"), READABLE)])
    source = definition["file"]
    if context.target.files is None:
        inline = "environment" if path[0] == "secrets" else "content"
        context.error((*path, "file"), f"needs the project's files: use `{inline}` or `external` instead")
        return None
    try:
        return read_content(context.target.files, source, context.project.directory)
    except FileNotFoundError:
        context.error((*path, "file"), f"{source} does not exist")
    except CannotCopy as error:
        context.error((*path, "file"), f"{source} {error}")
    return None


def _external_object(context: Context, group: Group, wanted: str, path: KeyPath) -> tuple[str, str]:
    """Returns the name of the Secret or ConfigMap for an external secret or config, and the key to mount."""
    name = wanted if names.dns_subdomain(wanted) is None else dns_name(wanted)
    data_key = wanted if names.config_key(wanted) is None else name
    data: Mapping[str, bytes] | None = None
    # Only a Secret's readers see its uid, so the uid keeps the hash from revealing the content.
    salt = ""
    if path[0] == "secrets":
        kind = "Secret"
        command = "secret generic"
        if (secret := context.existing(kinds.SECRET, name)) is not None:
            data = secret.data
            salt = secret.metadata.uid
    else:
        kind = "ConfigMap"
        command = "configmap"
        if (config_map := context.existing(kinds.CONFIG_MAP, name)) is not None:
            data = data_of(config_map)
    if data is None:
        report = context.info if context.target.existing is None else context.error
        create = f"orchestra create {command} {name} -n {context.namespace} --from-file={data_key}=FILE"
        report(path, f"needs the {kind} {name} in the namespace {context.namespace}: `{create}` makes it")
        return name, data_key
    if len(data) == 1:
        [data_key] = data
    elif data_key not in data:
        context.error(path, f"the {kind} {name} must have only one key, or the key {data_key}")
        return name, data_key
    annotations = group.template.metadata.annotations
    earlier_hash = annotations.get(_EXTERNAL_HASH, "")
    annotations[_EXTERNAL_HASH] = digest(f"{earlier_hash} {salt} ".encode() + data[data_key])
    return name, data_key


def _mount_local_file(
    context: Context,
    locations: Locations,
    group: Group,
    member: Member,
    *,
    source: str,
    target: str,
    path: KeyPath,
) -> bool:
    """Mounts a `file` read-only, as Docker does, and pins the pod. Returns False if it needs a copy.

    A service that is free to run elsewhere gets a copy instead, because the file would keep it from failing
    over.
    """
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
