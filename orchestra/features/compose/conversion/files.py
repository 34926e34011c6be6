"""Copies files of a Compose project into ConfigMaps and Secrets, and mounts them.

Each such object is immutable, and its name ends in a suffix that changes with the content. So a changed file
changes the pod template, which replaces the pods, and an unchanged file changes nothing. `compose restart`
renews an object under its name, so a stored one is recognized by its content.
"""

import posixpath
import re
import stat
from collections.abc import Mapping, Sequence
from typing import Final, TypeAlias

from orchestra.features.compose.conversion.container.content import Content, CopiedFile
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.groups import Group, Member
from orchestra.features.compose.conversion.labels import digest, dns_name
from orchestra.features.compose.conversion.target import Files
from orchestra.features.compose.project import KeyPath
from orchestra.objects import kinds, names
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.pb import core

# A ConfigMap or a Secret holds at most 1 MiB. This leaves room for the keys.
BYTES_MAX: Final = 960 << 10
# The most files and folders of one copied folder.
ENTRIES_MAX: Final = 256
# On the copy of a secret's or a config's `file`: that path.
COPY_OF: Final = "orchestra.dev/compose-copy-of"
_SECRET_FILE: Final = re.compile(
    r"secret|passw|credential|token|private|id_(rsa|ed25519)|\.(env|key|pem|p12)\b", re.I
)
# Files that only keep an empty folder in version control, or that a file manager leaves behind.
_PLACEHOLDERS: Final = (".gitkeep", ".keep", ".gitignore", ".DS_Store")
# With a dash and a hash, the name of a ConfigMap or a Secret is then still a DNS label.
_STEM_LENGTH_MAX: Final = 52
_Copy: TypeAlias = core.Secret | core.ConfigMap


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
    name = stored_name(context, core.Secret, stem, data, service_label) or _name_with_hash(
        stem, data, f"{context.project_label} {service_label} {salt}"
    )
    context.add(core.Secret(metadata=context.metadata(name, service_label), immutable=True, data=data), path)
    return name


def stored_name(
    context: Context, kind: type[_Copy], stem: str, data: Mapping[str, bytes], service_label: str
) -> str:
    """Returns the name of the service's stored object with this stem and data, or "" if there is none."""
    matches = (
        obj.metadata.name
        for obj in context.own_existing()
        if isinstance(obj, kind)
        and obj.metadata.labels.get(SERVICE_LABEL) == service_label
        and obj.metadata.name.rpartition("-")[0] == dns_name(stem, _STEM_LENGTH_MAX)
        and data_of(obj) == data
    )
    return min(matches, default="")


def _add_config_map(
    context: Context, stem: str, data: Mapping[str, bytes], path: KeyPath, service_label: str
) -> str:
    name = stored_name(context, core.ConfigMap, stem, data, service_label)
    if not name:
        name = _name_with_hash(stem, data, f"{context.project_label} {service_label}")
        while context.existing(kinds.CONFIG_MAP, name) is not None:
            name = _name_with_hash(stem, data, name)
    config_map = core.ConfigMap(metadata=context.metadata(name, service_label), immutable=True)
    set_data(config_map, data)
    context.add(config_map, path)
    return name


def data_of(obj: _Copy) -> dict[str, bytes]:
    if isinstance(obj, core.Secret):
        return dict(obj.data)
    return {key: text.encode() for key, text in obj.data.items()} | dict(obj.binaryData)


def set_data(obj: _Copy, data: Mapping[str, bytes]) -> None:
    if isinstance(obj, core.Secret):
        obj.data.update(data)
        return
    for key, value in data.items():
        try:
            obj.data[key] = value.decode()
        except UnicodeDecodeError:
            obj.binaryData[key] = value


def keys_of(content: Content) -> dict[str, CopiedFile]:
    """Returns the files by their keys in a ConfigMap or a Secret."""
    found = {}
    for file in content.files:
        key = file.path
        if names.config_key(key) is not None:
            key = f"{re.sub('[^-._a-zA-Z0-9]', '_', key)[:200]}.{digest(key, 6)}"
        found[key] = file
    return found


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
    files = keys_of(content)
    data = {key: file.content for key, file in files.items()}
    items = [core.KeyToPath(key=key, path=file.path, mode=file.mode) for key, file in files.items()]
    add_object = add_secret if is_secret else _add_config_map
    name = add_object(context, stem, data, path, group.label)
    mount_items(
        group, member, name, items, target, is_secret=is_secret, is_folder=content.is_folder, stem=stem
    )
    return name


def mount_items(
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
