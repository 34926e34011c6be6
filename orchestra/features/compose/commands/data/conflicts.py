"""Decides whether a service and a container of Docker would damage files to which both write. It does no I/O.

A database's lock file does not keep out a server in another container. But many programs share a folder
on purpose, such as one with media. So it takes evidence that both are the same program with the same data.
"""

import posixpath
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.features.compose.commands.data.model import DockerContainer, DockerMount
from orchestra.features.compose.conversion.binds import is_on_every_machine, looks_like_data
from orchestra.features.compose.conversion.data.folders import program_of
from orchestra.features.compose.conversion.labels import containers_of
from orchestra.objects.volumes.host_paths import host_path_of, is_within
from orchestra.pb import core

_SERVER_TARGET: Final = re.compile(
    r"(/var/lib/(postgresql|pgsql|mysql|mongo(db)?|influxdb2?|clickhouse|cassandra|rabbitmq|redis)|/data/db"
    r"|/bitnami/(postgresql|mysql|mariadb|mongodb|redis)|/var/opt/mssql|/usr/share/(elastic|open)search/data"
    r"|/home/postgres/pgdata)(/.*)?"
)
_SERVER_FILE: Final = re.compile(r"PG_VERSION|ibdata1|aria_log_control|WiredTiger|appendonlydir|dump\.rdb")
_EMBEDDED_FILE: Final = re.compile(r"(?!thumbs\.).*\.(db|sqlite3?)", re.I)
_SHARED_NAME: Final = re.compile(
    r"media|movies?|films?|tv(shows)?|series|music|videos?|photos?|pictures|(audio)?books|podcasts|downloads?"
    r"|torrents|shared?|public|tmp|backups?",
    re.I,
)


class Write(NamedTuple):
    """A writable mount of a node's path in one of the project's services."""

    service: str
    path: str
    target: str
    # As in `folders.Use`.
    program: str


class Conflict(NamedTuple):
    write: Write
    container: DockerContainer
    # The folder or file that both write to.
    path: str
    # Otherwise they may well share the folder on purpose.
    is_certain: bool


class ProjectHere(NamedTuple):
    """What identifies the project's own containers in Docker."""

    name: str
    # The real path of its folder, or "" if the command has not read its files.
    folder: str


def writes_of(template: core.PodTemplateSpec) -> Iterator[Write]:
    spec = template.spec
    origins = containers_of(template)
    sources = {each.name: each.volumeSource for each in spec.volumes}
    for container in (*spec.initContainers, *spec.containers):
        for mount in container.volumeMounts:
            path = host_path_of(sources[mount.name].hostPath)
            if path and not mount.readOnly and not is_on_every_machine(path) and container.name in origins:
                origin = origins[container.name]
                path = posixpath.normpath(posixpath.join(path, mount.subPath))
                yield Write(origin.service, path, mount.mountPath, program_of(origin.image))


def find_conflicts(
    project: ProjectHere,
    writes: Iterable[Write],
    containers: Sequence[DockerContainer],
    file_names: Callable[[str], Iterable[str]],
) -> list[Conflict]:
    """Returns the worst conflict of each write with each container. All paths are real paths.

    file_names: returns some of the names at and below a path.
    """
    found = []
    for write in writes:
        for container in containers:
            mounts = (each for each in container.mounts if each.is_writable and each.source)
            conflicts = filter(
                None, (_conflict(project, write, container, each, file_names) for each in mounts)
            )
            found += sorted(conflicts, key=lambda each: not each.is_certain)[:1]
    return found


def _conflict(
    project: ProjectHere,
    write: Write,
    container: DockerContainer,
    mount: DockerMount,
    file_names: Callable[[str], Iterable[str]],
) -> Conflict | None:
    if not is_within(write.path, mount.source) and not is_within(mount.source, write.path):
        return None
    path = max(write.path, mount.source, key=len)
    # Where the two containers have that path.
    ours = posixpath.normpath(write.target + path.removeprefix(write.path))
    theirs = posixpath.normpath(mount.target + path.removeprefix(mount.source))
    is_same_program = write.program == program_of(container.image) and write.path == mount.source
    is_same_project = container.project == project.name or container.folder == project.folder != ""
    is_twin = is_same_project and container.service == write.service
    if _SERVER_TARGET.fullmatch(ours) and _SERVER_TARGET.fullmatch(theirs):
        return Conflict(write, container, path, is_certain=True)
    if not (ours == theirs or is_same_program or is_twin):
        return None
    names = list(file_names(path))
    if any(map(_SERVER_FILE.fullmatch, names)):
        return Conflict(write, container, path, is_certain=True)
    if any(_SHARED_NAME.fullmatch(posixpath.basename(each)) for each in (path, ours)):
        return None
    if is_twin:
        return Conflict(write, container, path, is_certain=True)
    if ours != theirs or (container.image and not is_same_program):
        return None
    is_data = looks_like_data(path, ours)
    is_own = bool(project.folder) and is_within(path, project.folder)
    is_certain = any(map(_EMBEDDED_FILE.fullmatch, names)) or (is_own and is_data)
    return Conflict(write, container, path, is_certain) if is_certain or is_data or is_own else None
