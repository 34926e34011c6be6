"""Gives a service's secret or config the owner and the mode that it has under Docker Compose.

| Its source               | Owner and mode                         | The container may write to it |
|--------------------------|----------------------------------------|-------------------------------|
| `file`                   | the source's, as in a bind mount       | no                            |
| `content`, `environment` | the entry's `uid`, `gid` and `mode`    | yes                           |
| `external`               | the same, as in Swarm                  | no                            |

The mode is in the volume's item, and the rest in the Docker option `files`. Where that is impossible, the
file belongs to root, and its mode must not lock the container's user out.
"""

import stat
from typing import Final

from orchestra.features.compose.conversion.container.content import READABLE, Content
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.groups import Member
from orchestra.features.compose.model import FileObject
from orchestra.features.compose.model.common import FileReference
from orchestra.features.compose.project import KeyPath
from orchestra.objects.generic.templates import template_of
from orchestra.objects.pods.docker_options import FileOptions, InvalidOptions, options_of
from orchestra.objects.pods.isolation import USER_LABEL
from orchestra.pb import core

_ID_MAX: Final = 2**31 - 1


def with_permissions(
    context: Context,
    member: Member,
    reference: FileReference,
    definition: FileObject,
    content: Content,
    target: str,
    path: KeyPath,
) -> Content:
    """Returns the content with its modes, and adds its owners to the member's options."""
    is_file = "file" in definition and not definition.get("external")
    if is_file and (content.info is None or content.info.owner is None):
        return _owned_by_root(context, member, reference, content, path, is_file=is_file)
    if is_file:
        options = _options_of_source(context, content, target)
        report_unapplied_owner(context, reference, path)
    else:
        uid = _id_of(context, reference.get("uid", "0"), (*path, "uid"))
        gid = _id_of(context, reference.get("gid", "0"), (*path, "gid"))
        options = [FileOptions(target=target, uid=uid, gid=gid)]
        if not definition.get("external"):
            options[0]["writable"] = True
        mode = int(reference["mode"], 8) & 0o777 if "mode" in reference else READABLE
        content = content._replace(files=[file._replace(mode=mode) for file in content.files])
    is_private = any(not file.mode & stat.S_IROTH for file in content.files)
    user = member.service.get("user", "").partition(":")[0]
    is_users_own = user == str(options[0]["uid"])
    if is_private and not is_users_own and _is_deployed_readable(context, member, target):
        context.info(
            path,
            "stays readable by every user in the container, as it was deployed. After `down`, it gets the "
            "owner and the mode that it has under Docker",
        )
        return _readable(content)
    is_only_for_owner = all(not file.mode & (stat.S_IRGRP | stat.S_IROTH) for file in content.files)
    if is_private and is_only_for_owner and user.isdecimal() and member.has_other_user and not is_users_own:
        remedy = "change the file's owner or mode" if is_file else "set `uid` or `mode`"
        context.warn(
            path, f"the user {user} cannot read it, since only the user {options[0]['uid']} may: {remedy}"
        )
    if options != [FileOptions(target=target, uid=0, gid=0)]:
        member.options.setdefault("files", []).extend(options)
    return content


def report_unapplied_owner(context: Context, reference: FileReference, path: KeyPath) -> None:
    if reference.keys() & {"uid", "gid", "mode"}:
        why = "as in Docker Compose, a `file` keeps its own owner and mode"
        context.warn(path, f"uid, gid and mode are not applied: {why}")


def _id_of(context: Context, text: str, path: KeyPath) -> int:
    if text.isascii() and text.isdecimal() and len(text) <= len(str(_ID_MAX)) and int(text) <= _ID_MAX:
        return int(text)
    context.error(path, f"must be a number from 0 to {_ID_MAX}")
    return 0


def _options_of_source(context: Context, content: Content, target: str) -> list[FileOptions]:
    """Returns the entry for the file or folder, and then those for the files that have other owners."""
    assert content.info is not None
    local = (node for node in context.target.nodes if node.metadata.name in context.target.local_nodes)
    rootless_users = {node.metadata.labels.get(USER_LABEL) for node in local}

    def entry(path: str, owner: tuple[int, int] | None) -> FileOptions:
        # As in a bind mount, the files of a rootless agent's user belong to root in the container.
        if owner is None or str(owner[0]) in rootless_users or max(owner) > _ID_MAX:
            owner = (0, 0)
        return FileOptions(target=path, uid=owner[0], gid=owner[1])

    top = entry(target, content.info.owner)
    if not content.is_folder:
        return [top]
    top["mode"] = content.info.mode & 0o777
    others = (file for file in content.files if file.owner != content.info.owner)
    return [top, *(entry(f"{target}/{file.path}", file.owner) for file in others)]


def _is_deployed_readable(context: Context, member: Member, target: str) -> bool:
    """Whether the stored workload has the mount with a widened mode, on which its program may depend."""
    deployed = context.deployed_container(member.name)
    if deployed is None:
        return False
    names = {mount.name for mount in deployed[0].volumeMounts if mount.mountPath == target}
    for template in filter(None, map(template_of, context.own_existing())):
        if deployed[0] not in (*template.spec.containers, *template.spec.initContainers):
            continue
        if any(each["target"] == target for each in _deployed_files(template, deployed[0].name)):
            return False
        for volume in template.spec.volumes:
            items = (*volume.volumeSource.secret.items, *volume.volumeSource.configMap.items)
            if volume.name in names and all(item.mode & ~0o111 == READABLE for item in items):
                return bool(items)
    return False


def _deployed_files(template: core.PodTemplateSpec, container: str) -> list[FileOptions]:
    try:
        return options_of(template).get(container, {}).get("files", [])
    except InvalidOptions:
        # A later release has deployed it.
        return []


def _readable(content: Content) -> Content:
    # Scripts stay executable.
    return content._replace(
        files=[file._replace(mode=READABLE | file.mode & 0o111) for file in content.files]
    )


def _owned_by_root(
    context: Context,
    member: Member,
    reference: FileReference,
    content: Content,
    path: KeyPath,
    *,
    is_file: bool,
) -> Content:
    """Returns the content with modes that suit files of root. A private `mode` is widened if it has to be."""
    # The specification says to ignore the write bits.
    mode = int(reference.get("mode", "0"), 8) & 0o555
    if not mode:
        return _readable(content)
    has_owner = reference.get("uid", "0") != "0" or reference.get("gid", "0") != "0"
    # Compose ignores the `mode` of a file, so there the container can read this one whatever its user.
    is_public_file = is_file and all(file.mode & stat.S_IROTH for file in content.files)
    if not mode & stat.S_IROTH and (has_owner or is_public_file or member.has_other_user):
        keys = "uid, gid and mode are" if has_owner else "mode is"
        context.warn(path, f"{keys} not applied: the file belongs to root, and every user may read it")
        mode |= READABLE
    return content._replace(files=[file._replace(mode=mode) for file in content.files])
