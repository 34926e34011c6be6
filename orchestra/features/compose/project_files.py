"""The Secret in which a Compose project keeps its files, such as compose.yaml and .env, for backups.

A restore writes them with an administrator's rights, so it needs two records of their folder. That on the
Secret lasts only until somebody else changes the files, but masters of 0.7.0 have stored it for anybody. That
on the Namespace was never within a tenant's reach.
"""

import hashlib
import json
import posixpath
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.objects.pods.isolation import COMPOSE_FILES_ORIGIN
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.volumes.host_paths import can_hold_data, is_system_path
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import SmallFile

FILES_LABEL: Final = "orchestra.dev/compose-files"
_INDEX_KEY: Final = "index.json"
# The prefix of the Namespace's annotations, each with a `FilesOrigin` as JSON.
_FOLDER_PREFIX: Final = "compose-folder.orchestra.dev/"


class FilesOrigin(NamedTuple):
    """The folder from which a project was last deployed."""

    folder: str
    # The name of a node, or else the host name of a machine that is none.
    machine: str
    is_node: bool
    # That of the folder's disk. Only the Namespace's record has it.
    mount_point: str = ""


def store_files(secret: core.Secret, files: Sequence[SmallFile], origin: FilesOrigin | None) -> None:
    """A file's path is relative if it is in the project's folder."""
    index = []
    for number, file in enumerate(files):
        name = "".join(each for each in posixpath.basename(file.path) if each.isascii() and each.isalnum())
        key = f"{number}-{name[:100]}"
        secret.data[key] = file.content
        index.append({"key": key, "path": file.path, "mode": file.mode, "uid": file.uid, "gid": file.gid})
    secret.data[_INDEX_KEY] = json.dumps(index).encode()
    secret.metadata.labels[FILES_LABEL] = "true"
    if origin is not None:
        secret.metadata.annotations[COMPOSE_FILES_ORIGIN] = json.dumps(origin._asdict())


def files_in(secret: core.Secret) -> list[SmallFile]:
    """Returns what `store_files` has stored. Raises: OrchestraError."""
    try:
        return [
            SmallFile(
                path=each["path"],
                content=dict(secret.data)[each["key"]],
                mode=each["mode"] & 0o666,
                uid=each["uid"],
                gid=each["gid"],
            )
            for each in json.loads(secret.data.get(_INDEX_KEY, b""))
        ]
    except (ValueError, TypeError, KeyError, RecursionError):
        raise OrchestraError(f"the Secret {secret.metadata.name} is damaged") from None


def is_harmless_place(path: str) -> bool:
    """Whether no program of a machine acts on a new file at this absolute path.

    During an upgrade, a master of 0.7.0 lets anybody change the files of a confirmed origin.
    """
    *folders, name = path.split("/")
    is_hidden = any(each.startswith(".") for each in folders) or (name.startswith(".") and ".env" not in name)
    is_system = is_system_path(path) or path.startswith(("/etc/", "/usr/", "/var/spool/"))
    return path.startswith("/") and can_hold_data(path) and not is_hidden and not is_system


def origin_of(secret: core.Secret) -> FilesOrigin | None:
    return _decoded(secret.metadata.annotations.get(COMPOSE_FILES_ORIGIN, ""))


def namespace_record(secret: core.Secret, origin: FilesOrigin) -> dict[str, str]:
    """Returns the annotation with which a Namespace confirms the origin of one of its Secrets."""
    return {_record_key(secret): json.dumps(origin._asdict())}


def confirmed_origin(secret: core.Secret, namespace: core.Namespace) -> FilesOrigin | None:
    """Returns where a restore may write the Secret's files."""
    confirmed = _decoded(namespace.metadata.annotations.get(_record_key(secret), ""))
    return confirmed if confirmed and confirmed._replace(mount_point="") == origin_of(secret) else None


def _record_key(secret: core.Secret) -> str:
    # A Secret's name may be too long for a key.
    return _FOLDER_PREFIX + hashlib.sha256(secret.metadata.name.encode()).hexdigest()[:32]


def _decoded(text: str) -> FilesOrigin | None:
    try:
        origin = FilesOrigin(**json.loads(text))
    except (ValueError, TypeError, RecursionError):
        return None
    is_valid = all(isinstance(each, str) for each in (origin.folder, origin.machine, origin.mount_point))
    return origin if is_valid else None


def projects_without_files(pods: Iterable[core.Pod], secrets: Iterable[core.Secret]) -> list[str]:
    """Returns the projects that were last deployed by a release which kept no files."""

    def projects(objects: Iterable[core.Pod | core.Secret]) -> set[tuple[str, str]]:
        labelled = (each.metadata for each in objects if PROJECT_LABEL in each.metadata.labels)
        return {(each.namespace, each.labels[PROJECT_LABEL]) for each in labelled}

    with_files = projects(each for each in secrets if FILES_LABEL in each.metadata.labels)
    return sorted({name for _, name in projects(pods) - with_files})
