"""Puts the missing files of Compose projects back, from the Secrets in which the projects keep them."""

import os
import posixpath
import socket
from collections.abc import Sequence
from pathlib import PurePosixPath

from orchestra.base.errors import OrchestraError
from orchestra.base.system.mount_tables import read_mounts
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.backups.control.restoring.workloads import live_objects
from orchestra.features.backups.model.inventory import data_sources
from orchestra.features.compose.project_files import (
    FILES_LABEL,
    FilesOrigin,
    confirmed_origin,
    files_in,
    is_harmless_place,
)
from orchestra.objects.kinds import NAMESPACE, NODE, SECRET
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.volumes.host_paths import is_within
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import HostFolder, SmallFile


async def secrets_in(restore: Restore, namespace: str) -> list[core.Secret]:
    return (await restore.client.list(SECRET, namespace, labels=FILES_LABEL)).items


async def put_back(restore: Restore, namespace: str) -> int:
    """Restores the files of a namespace's projects, or with "" of all. Returns the exit code."""
    if restore.request.to_namespace not in ("", namespace):
        return 0
    code = 0
    for secret in await secrets_in(restore, namespace):
        try:
            await _put_back(restore, secret)
        except OrchestraError as error:
            code = 1
            restore.reporter.warn(f"error: the files of {_title(secret)}: {error}. {_advice(secret)}")
    return code


def _title(secret: core.Secret) -> str:
    return f"project {secret.metadata.labels.get(PROJECT_LABEL)}"


def _advice(secret: core.Secret) -> str:
    metadata = secret.metadata
    command = (
        f"orchestra compose -p {metadata.labels.get(PROJECT_LABEL)} -n {metadata.namespace} files FOLDER"
    )
    return f"`{command}` fetches them"


async def _put_back(restore: Restore, secret: core.Secret) -> None:
    origin = confirmed_origin(secret, await restore.client.get(NAMESPACE, "", secret.metadata.namespace))
    created = None
    if origin is not None:
        files = files_in(secret)
        for file in files:
            file.path = posixpath.normpath(posixpath.join(origin.folder, file.path))
        if all(is_harmless_place(each.path) for each in files):
            created = await _create(restore, secret, origin, files)
    if created is None:
        restore.reporter.hint(f"If the Compose files of {_title(secret)} are lost too, {_advice(secret)}")
    for path in created or ():
        restore.reporter.print_line(f"{path} of {_title(secret)} was missing, and is restored")


async def _create(
    restore: Restore, secret: core.Secret, origin: FilesOrigin, files: Sequence[SmallFile]
) -> Sequence[str] | None:
    """Returns the paths that were missing, or None if the files' machine is out of reach."""
    if origin.is_node:
        node = await _node_of(restore, secret, origin)
        if node == origin.machine:
            folder = HostFolder(
                namespace=secret.metadata.namespace,
                path=origin.folder,
                nodes=[node],
                is_approved=True,
                mount_point=origin.mount_point,
            )
            found = await restore.client.has_folder(folder)
            # A project that has since been copied to the disk beneath is in use there.
            if found.absent_mount and found.is_empty:
                raise OrchestraError(f"their disk is not mounted at {found.absent_mount}")
        return await restore.client.create_files(node, files) if node else None
    # With the cluster's own setting, this runs on a master.
    if restore.request.uses_setting or IS_WINDOWS or origin.machine != socket.gethostname():
        return None
    from orchestra.base.system.missing_files import create_if_missing

    is_mounted = origin.mount_point in ("", "/") or PurePosixPath(origin.mount_point) in read_mounts()
    if not is_mounted and not os.path.isdir(origin.folder):
        raise OrchestraError(f"their disk is not mounted at {origin.mount_point}")
    created = []
    for file in files:
        path = os.path.join(os.path.realpath(os.path.dirname(file.path)), os.path.basename(file.path))
        try:
            if create_if_missing(path, file.content, file.mode, (file.uid, file.gid)):
                created.append(file.path)
        except OSError as error:
            raise OrchestraError(f"{path}: {error.strerror}") from None
    return created


async def _node_of(restore: Restore, secret: core.Secret, origin: FilesOrigin) -> str:
    """Returns the node of a project's folder. If that is lost, it is the one that has got its data, or ""."""
    nodes = [each.metadata.name for each in (await restore.client.list(NODE)).items]
    if origin.machine in nodes:
        return origin.machine
    for source in data_sources(await live_objects(restore.client)):
        is_own = source.saved.namespace == secret.metadata.namespace and source.node in nodes
        if is_own and source.folder and is_within(source.folder.path, origin.folder):
            return source.node
    return nodes[0] if len(nodes) == 1 else ""
