"""Applies container edits to the description from which the runtime starts a container."""

import os
import stat
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra_agent.node import user_ids
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.plugins.cdi import bundles
from orchestra_agent.plugins.cdi.edits import ContainerEdits, DeviceNode, Mount
from orchestra_agent.plugins.contract import DeviceFailure
from orchestra_agent.runtime.contract import ContainerSpec, Security, VolumeMount

if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import DeviceFile, EditSettings

_FILE_TYPES: Final = {"b": stat.S_IFBLK, "c": stat.S_IFCHR, "p": stat.S_IFIFO}
_DEFAULT_MODE: Final = 0o666


def inject(
    spec: ContainerSpec, edits: ContainerEdits, root: KubeletRoot, bundle: Path, *, can_mount: bool
) -> ContainerSpec:
    """Returns the spec with the edits. Blocks. Raises: DeviceFailure, OSError.

    bundle: the folder to create for the container's OCI hooks, if it has any.
    can_mount: False if containers are plain processes, which see the node's own devices and files.
    """
    spec = replace(spec, environment={**spec.environment, **dict(edits.env)})
    if spec.security is not None:
        spec = replace(spec, security=_with_groups(spec.security, edits))
    if not can_mount:
        _check_needs_no_mounts(edits)
        return spec
    mounts = {mount.container_path: _volume_mount(mount, root) for mount in edits.mounts}
    kept = [mount for mount in spec.mounts if os.path.normpath(mount.target) not in mounts]
    spec = replace(spec, mounts=(*kept, *mounts.values()))
    if spec.docker is not None:
        # Docker options may fill an empty volume with the image's files. That volume may have been replaced.
        populate = [path for path in spec.docker["populate"] if os.path.normpath(path) not in mounts]
        spec = replace(spec, docker={**spec.docker, "populate": populate})
    if not (edits.devices or edits.hooks or mounts):
        return spec
    nodes = {node.path: node for listed in edits.devices for node in _expanded(listed, root)}
    settings: EditSettings = {
        "devices": [_device_file(node, root, spec.security or Security()) for node in nodes.values()],
        "mount_targets": list(mounts),
        "hooks": [
            {
                "stage": hook.stage,
                "path": str(root.on_node(hook.path)),
                "args": hook.args,
                "env": dict(hook.env),
                "timeout_s": hook.timeout_s,
            }
            for hook in edits.hooks
        ],
        "bundle": str(bundle),
        "state": bundles.state_of(bundle),
    }
    if edits.hooks:
        bundles.create(bundle, spec, settings["hooks"], dict(edits.env))
    return replace(spec, edits=settings)


def _with_groups(security: Security, edits: ContainerEdits) -> Security:
    if user_ids.host_uid() == 0:
        return replace(security, groups=tuple(dict.fromkeys((*security.groups, *edits.gids))))
    # The node's groups, such as `video`, do not exist in a rootless agent's user namespace. A container can
    # only inherit them from the agent.
    if user_ids.agent_namespace.count and edits.devices and not security.groups:
        return replace(security, keeps_groups=True)
    return security


def _check_needs_no_mounts(edits: ContainerEdits) -> None:
    needs = [f"the hook {hook.path}" for hook in edits.hooks]
    needs += [f"the device {node.path}" for node in edits.devices if node.path != node.host_path]
    needs += [
        f"a mount at {each.container_path}" for each in edits.mounts if each.container_path != each.host_path
    ]
    if needs:
        raise DeviceFailure(f"this node's agent has no namespaces: it cannot provide {needs[0]}")


def _volume_mount(mount: Mount, root: KubeletRoot) -> VolumeMount:
    source = str(root.on_node(mount.host_path))
    if mount.creates_source and not os.path.lexists(source):
        os.makedirs(source, 0o755, exist_ok=True)
    if not os.path.exists(source):
        raise DeviceFailure(f"a device needs a mount of {mount.host_path}, which this node does not have")
    options = set(mount.options)
    return VolumeMount(
        source,
        mount.container_path,
        read_only=not options.isdisjoint(("ro", "rro")),
        volume=source,
        follows_host=not options.isdisjoint(("slave", "rslave", "shared", "rshared")),
        kind="node",
        options=tuple(sorted(options & {"nosuid", "nodev", "noexec"})),
    )


def _expanded(node: DeviceNode, root: KubeletRoot) -> Iterator[DeviceNode]:
    """Yields the node itself, or the devices in it if a device plugin names a folder such as /dev/snd."""
    top = root.on_node(node.host_path)
    if not node.copies_host_file or not top.is_dir():
        yield node
        return
    for path in sorted(top.rglob("*")):
        if not path.is_symlink() and (path.is_char_device() or path.is_block_device()):
            yield replace(node, path=str(node.path / path.relative_to(top)), host_path=str(path))


def _device_file(node: DeviceNode, root: KubeletRoot, security: Security) -> "DeviceFile":
    """Completes a device node from the node's file, and from the container's user."""
    source = str(root.on_node(node.host_path))
    file_type = _FILE_TYPES.get(node.type, 0)
    number = os.makedev(node.major, node.minor)
    mode = _DEFAULT_MODE
    uid, gid = _numeric_user(security)
    if not node.type or not (node.major or node.type == "p"):
        status = _stat_device(source, file_type)
        file_type = stat.S_IFMT(status.st_mode)
        number = number if node.major else status.st_rdev
        if node.copies_host_file:
            mode = status.st_mode
            uid = status.st_uid
            gid = status.st_gid
    return {
        "source": source,
        "target": node.path,
        "mode": file_type | stat.S_IMODE(mode if node.mode is None else node.mode),
        "number": number,
        "uid": uid if node.uid is None else node.uid,
        "gid": gid if node.gid is None else node.gid,
        "access": node.permissions,
    }


def _stat_device(path: str, file_type: int) -> os.stat_result:
    """Returns the status of a device file of this type, or with 0 of any type. Raises: DeviceFailure."""
    try:
        status = os.stat(path)
    except OSError as error:
        raise DeviceFailure(f"the node's device {path}: {error.strerror}") from None
    if stat.S_IFMT(status.st_mode) not in ((file_type,) if file_type else _FILE_TYPES.values()):
        raise DeviceFailure(
            f"the node's {path} is not a device file, or has another type than its CDI spec says"
        )
    return status


def _numeric_user(security: Security) -> tuple[int, int]:
    """Returns the container's uid and gid. Each is 0 if the image gives it only by name."""
    image_user, _, image_group = security.image_user.partition(":")
    uid = int(image_user) if image_user.isdecimal() else 0
    gid = int(image_group) if image_group.isdecimal() else 0
    return uid if security.user is None else security.user, gid if security.group is None else security.group
