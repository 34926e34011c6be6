"""Copies the files that define a project into a Secret, so that backups have them and viewers do not."""

import posixpath
import stat
from collections.abc import Iterator
from typing import Final

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data.folders import present_folder
from orchestra.features.compose.conversion.labels import DATA_LABEL, PERMANENT, VOLUME, dns_name
from orchestra.features.compose.project_files import FilesOrigin, store_files
from orchestra.pb import core, storage
from orchestra.pb.copies_v1_pb2 import SmallFile

# A Secret holds 1 MiB, and the index needs some of that.
_BYTES_MAX: Final = 900 << 10
_FILES_MAX: Final = 200
_STANDARD_INPUT: Final = "-"


def add_saved_files(context: Context) -> None:
    """Call it after all other objects are added."""
    if not context.target.keeps_files:
        return
    files: list[SmallFile] = []
    for file in _files(context):
        if sum(len(each.content) for each in (*files, file)) > _BYTES_MAX or len(files) == _FILES_MAX:
            context.warn(("services",), f"backups do not save {file.path}: the project's files are too large")
        else:
            files.append(file)
    secret = core.Secret(metadata=context.metadata(f"{dns_name(context.project.name)}-compose-files"))
    # After `down`, the files stay as long as the data that they describe.
    kept = {obj.metadata.labels.get(DATA_LABEL) for obj, _ in context.objects.values()}
    if any(isinstance(obj, storage.PersistentVolumeClaim) for obj, _ in context.objects.values()):
        kept.add(VOLUME)
    if label := next((each for each in (PERMANENT, VOLUME) if each in kept), ""):
        secret.metadata.labels[DATA_LABEL] = label
    origin = None
    if context.target.files is not None and _STANDARD_INPUT not in context.project.contents:
        folder = present_folder(context)
        origin = FilesOrigin(folder.path, folder.machine, is_node=bool(context.target.local_nodes))
    store_files(secret, files, origin)
    context.add(secret, ("name",))


def _files(context: Context) -> Iterator[SmallFile]:
    project = context.project
    disk = context.target.files
    top = project.directory.replace("\\", "/").rstrip("/") + "/"
    for path in dict.fromkeys([*project.contents, *project.named_files]):
        name = "compose.yaml" if path == _STANDARD_INPUT else path.replace("\\", "/").removeprefix(top)
        file = SmallFile(path=posixpath.normpath(name).encode(errors="replace").decode(), mode=0o600)
        content = project.contents.get(path)
        if disk is not None and path != _STANDARD_INPUT:
            try:
                info = disk.stat(path)
                # A password manager supplies `.env` as a named pipe, to keep it off the disk.
                if not stat.S_ISREG(info.mode):
                    continue
                content = disk.read(path, _BYTES_MAX + 1) if content is None else content
            except OSError:
                # Only services that do not run need it, or the conversion has reported it.
                continue
            file.mode = stat.S_IMODE(info.mode) if info.has_permissions else file.mode
            file.uid, file.gid = info.owner or (0, 0)
        if content is not None:
            file.content = content
            yield file
