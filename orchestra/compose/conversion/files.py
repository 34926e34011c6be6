"""Copies files of a Compose project into ConfigMaps and Secrets, and mounts its `secrets` and `configs`.

Each such object is immutable, and its name ends in a suffix that changes with the content. So a changed file
changes the pod template, which replaces the pods, and an unchanged file changes nothing.
"""

import posixpath
import re
import stat
from collections.abc import Mapping, Sequence
from typing import Final, Literal

from orchestra.compose.conversion.container.content import READABLE, Content, CopiedFile
from orchestra.compose.conversion.container.owners import with_permissions
from orchestra.compose.conversion.context import Context
from orchestra.compose.conversion.groups import Group, Member
from orchestra.compose.conversion.labels import SERVICE_LABEL, digest, dns_name
from orchestra.compose.conversion.target import Files
from orchestra.compose.model import FileObject
from orchestra.compose.model.common import FileReference
from orchestra.compose.project import KeyPath
from orchestra.objects import kinds, names
from orchestra.pb import core

# A ConfigMap or a Secret holds at most 1 MiB. This leaves room for the keys.
BYTES_MAX: Final = 960 << 10
# The most files and folders of one copied folder.
ENTRIES_MAX: Final = 256
# On a pod: a hash of the external secrets and configs that it mounts, whose names have none.
_EXTERNAL_HASH: Final = "orchestra.dev/compose-external-files"
_SECRET_FILE: Final = re.compile(
    r"secret|passw|credential|token|private|id_(rsa|ed25519)|\.(env|key|pem|p12)\b", re.I
)
# Files that only keep an empty folder in version control, or that a file manager leaves behind.
_PLACEHOLDERS: Final = (".gitkeep", ".keep", ".gitignore", ".DS_Store")
# With a dash and a hash, the name of a ConfigMap or a Secret is then still a DNS label.
_STEM_LENGTH_MAX: Final = 52


class CannotCopy(Exception):
    """A path cannot be put into a ConfigMap. The message continues a sentence that begins with the path."""


def _is_in_private_folder(files: Files, path: str, project_folder: str) -> bool:
    """Whether a folder above `path` keeps other users out.

    The project's folder and those above it do not count, since most home folders are private.
    """
    project = f"{files.real_path(project_folder)}/"
    parts = files.real_path(path).split("/")
    folders = ("/".join(parts[:length]) for length in range(2, len(parts)))
    return any(not files.stat(each).is_public for each in folders if not project.startswith(f"{each}/"))


def read_content(files: Files, path: str, project_folder: str) -> Content:
    """Reads a file or a folder. Raises: FileNotFoundError, CannotCopy."""
    try:
        top = files.stat(path)
        is_folder = stat.S_ISDIR(top.mode)
        copied: list[CopiedFile] = []
        # Each entry is the path to read, and the path in the result.
        pending = [(path, "" if is_folder else re.split(r"[/\\]", path)[-1])]
        is_private = False
        entry_count = 0
        bytes_left = BYTES_MAX
        while pending:
            source, name = pending.pop()
            try:
                info = files.stat(source)
            except FileNotFoundError:
                raise CannotCopy(f"has the broken link {name}") from None
            is_private |= not info.is_public or _is_in_private_folder(files, source, project_folder)
            if stat.S_ISDIR(info.mode):
                children = files.list_folder(source, ENTRIES_MAX + 1)
                entry_count += len(children)
                if entry_count > ENTRIES_MAX:
                    raise CannotCopy(f"has more than {ENTRIES_MAX} files")
                pending += [
                    (f"{source}/{child}", posixpath.join(name, child))
                    for child in children
                    if child not in _PLACEHOLDERS
                ]
            elif not stat.S_ISREG(info.mode):
                raise CannotCopy("has a socket, a pipe or a device" if is_folder else "is not a regular file")
            elif name.startswith("..") or not name.isprintable():
                raise CannotCopy(f"has the file {name!a}, whose name a ConfigMap cannot hold")
            else:
                content = b"" if info.size > bytes_left else files.read(source, bytes_left + 1)
                bytes_left -= max(info.size, len(content))
                if bytes_left < 0:
                    raise CannotCopy(f"is larger than {BYTES_MAX >> 10} KiB")
                copied.append(CopiedFile(name, content, info.mode & 0o777, info.owner))
    except FileNotFoundError:
        raise
    except OSError as error:
        raise CannotCopy(f"cannot be read ({error.strerror})") from None
    return Content(sorted(copied), is_folder, top, is_private)


def looks_secret(source: str, content: Content) -> bool:
    """Whether copied files belong into a Secret: by their names, or because not everybody may read them."""
    paths = (source, *(file.path for file in content.files))
    return content.is_private or any(map(_SECRET_FILE.search, paths))


def _name_with_hash(stem: str, data: Mapping[str, bytes], scope: str) -> str:
    """Returns `stem` and a hash of the data. Equal data gets another name in another `scope`."""
    hashes = [f"{key} {digest(value, 64)}" for key, value in sorted(data.items())]
    return f"{dns_name(stem, _STEM_LENGTH_MAX)}-{digest(' '.join((scope, *hashes)))}"


def add_secret(
    context: Context, stem: str, data: Mapping[str, bytes], path: KeyPath, service_label: str
) -> str:
    """Adds a Secret of a service to the result, and returns its name.

    A user who may read pods sees the name, and could test guesses of a password against a plain hash. So the
    hash is salted. Manifests that are printed without a cluster get no salt, since each printing would
    otherwise replace the pods.
    """
    salt = "" if context.target.existing is None else context.target.salt
    name = _stored_secret_name(context, stem, data, service_label) or _name_with_hash(
        stem, data, f"{context.project_label} {service_label} {salt}"
    )
    context.add(core.Secret(metadata=context.metadata(name, service_label), immutable=True, data=data), path)
    return name


def _stored_secret_name(context: Context, stem: str, data: Mapping[str, bytes], service_label: str) -> str:
    """Returns the name of the service's stored Secret with this stem and data, or "" if there is none."""
    matches = (
        obj.metadata.name
        for obj in context.own_existing()
        if isinstance(obj, core.Secret)
        and obj.metadata.labels.get(SERVICE_LABEL) == service_label
        and obj.metadata.name.rpartition("-")[0] == dns_name(stem, _STEM_LENGTH_MAX)
        and dict(obj.data) == data
    )
    return min(matches, default="")


def _add_config_map(
    context: Context, stem: str, data: Mapping[str, bytes], path: KeyPath, service_label: str
) -> str:
    name = _name_with_hash(stem, data, f"{context.project_label} {service_label}")
    config_map = core.ConfigMap(metadata=context.metadata(name, service_label), immutable=True)
    for key, value in data.items():
        try:
            config_map.data[key] = value.decode()
        except UnicodeDecodeError:
            config_map.binaryData[key] = value
    context.add(config_map, path)
    return name


def mount_content(
    context: Context,
    group: Group,
    member: Member,
    content: Content,
    *,
    stem: str,
    target: str,
    is_secret: bool,
    path: KeyPath,
) -> str:
    """Copies files into a Secret or a ConfigMap that is named after `stem`, and mounts them at `target`.

    Returns the object's name.
    """
    data: dict[str, bytes] = {}
    items = []
    for file in content.files:
        key = file.path
        if names.config_key(key) is not None:
            key = f"{re.sub('[^-._a-zA-Z0-9]', '_', key)[:200]}.{digest(key, 6)}"
        data[key] = file.content
        items.append(core.KeyToPath(key=key, path=file.path, mode=file.mode))
    add_object = add_secret if is_secret else _add_config_map
    name = add_object(context, stem, data, path, group.label)
    _mount_items(
        group, member, name, items, target, is_secret=is_secret, is_folder=content.is_folder, stem=stem
    )
    return name


def _mount_items(
    group: Group,
    member: Member,
    object_name: str,
    items: Sequence[core.KeyToPath],
    target: str,
    *,
    is_secret: bool,
    is_folder: bool,
    stem: str,
) -> None:
    volume = group.template.spec.volumes.add(
        name=group.volume_names.allocate(f"{member.name} {target}", stem)
    )
    source = volume.volumeSource
    if is_secret:
        source.secret.secretName = object_name
        source.secret.items.extend(items)
    else:
        source.configMap.localObjectReference.name = object_name
        source.configMap.items.extend(items)
    member.container.volumeMounts.add(
        name=volume.name, mountPath=target, readOnly=True, subPath=None if is_folder else items[0].path
    )


_Section = Literal["secrets", "configs"]


def mount_secrets_and_configs(context: Context, group: Group, member: Member) -> None:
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
            else:
                _mount_reference(context, group, member, section, reference, target, path)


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
        _mount_items(group, member, name, [item], target, is_secret=is_secret, is_folder=False, stem=key)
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
        name = _name_with_hash(key, data, f"{context.project_label} {service_label}")
        return context.existing(kinds.CONFIG_MAP, name) is None
    return bool(_stored_secret_name(context, key, data, service_label))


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
    # Only those who may read a Secret see its uid, so the uid keeps the hash from revealing the content.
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
            data = {key: text.encode() for key, text in config_map.data.items()} | dict(config_map.binaryData)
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
