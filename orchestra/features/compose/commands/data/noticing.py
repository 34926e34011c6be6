"""Notices, before a command changes anything, that Docker still runs a project or has its volumes.

Without an engine this only looks for a few files. An engine gets only seconds to answer.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import Forbidden, Reported
from orchestra.base.system.portability import IS_LINUX
from orchestra.cli.session import Session
from orchestra.features.compose.commands.data import engine
from orchestra.features.compose.commands.data.conflicts import (
    Conflict,
    ProjectHere,
    Write,
    find_conflicts,
    writes_of,
)
from orchestra.features.compose.commands.data.model import COPIED_FROM, FROM_FOLDER, DockerContainer
from orchestra.features.compose.commands.facts import find_local_nodes
from orchestra.features.compose.commands.projects import DeployedProject, Workload
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.project import Project
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, ApiObject
from orchestra.objects.pods.placement import selects_node
from orchestra.pb import storage

if TYPE_CHECKING:
    from orchestra.features.compose.commands.data.docker_client import DockerClient

# How long an engine on this machine may take for all answers, and one elsewhere.
_LOCAL_SECONDS: Final = 2.0
_REMOTE_SECONDS: Final = 5.0
# How many names are read in a folder, and in how many of its subfolders.
_NAMES_MAX: Final = 200
_SUBFOLDERS_MAX: Final = 20


class _Findings(NamedTuple):
    conflicts: Sequence[Conflict] = ()
    # The host name of an engine on another machine, or "".
    remote_host: str = ""


async def check_folders(
    session: Session,
    deployed: DeployedProject,
    project: Project | None,
    objects: Sequence[ApiObject],
    ignored: Collection[str] = (),
) -> None:
    """Refuses to start workloads on data that a container of Docker has open. Raises: Reported.

    ignored: the ids of containers that the caller is going to stop.
    """
    templates = [obj.spec.template for obj in objects if isinstance(obj, Workload)]
    writes = [(write, template) for template in templates for write in writes_of(template)]
    if not writes:
        return
    address = engine.find_running_engine(os.environ)
    if not address and not engine.may_run_here(os.environ):
        return
    here = ProjectHere(deployed.name, os.path.realpath(project.directory) if project else "")
    for findings in await _find(session, address, here, [write for write, _ in writes]):
        conflicts = [each for each in findings.conflicts if each.container.id not in ignored]
        if not conflicts:
            continue
        # The path is that of the service's node, which need not be the engine's machine.
        with suppress(Forbidden):
            nodes = (await deployed.client.list(NODE)).items
            host = findings.remote_host.lower()
            names = (host, host.partition(".")[0]) if host else find_local_nodes(nodes)
            services = {
                write.service
                for write, template in writes
                if any(node.metadata.name in names and selects_node(template.spec, node) for node in nodes)
            }
            conflicts = [each for each in conflicts if each.write.service in services]
        _report(session, here, conflicts)


async def _find(
    session: Session, address: str, here: ProjectHere, writes: Sequence[Write]
) -> list[_Findings]:
    """Returns the conflicts on this machine, and those on the machine of a remote engine."""
    real_writes = [each._replace(path=os.path.realpath(each.path)) for each in writes]
    local: dict[str, DockerContainer] = {}
    remote = _Findings()
    if address:
        from orchestra.features.compose.commands.data.docker_client import DockerError

        try:
            async with connected(address) as client:
                if address.startswith(engine.UNIX):
                    local = await _local_containers(client, here, real_writes)
                else:
                    found = find_conflicts(here, writes, await client.containers(), lambda _: ())
                    conflicts = await _active(client, found)
                    remote = _Findings(conflicts, (await client.facts()).host_name if conflicts else "")
        except DockerError as error:
            # The containers of a local engine show in /proc, unless that hides other users' processes.
            if not address.startswith(engine.UNIX) or (IS_LINUX and not os.path.exists("/proc/1")):
                session.warn(f"warning: {error}. Make sure that it does not run this project too")
    if IS_LINUX:
        from orchestra.features.compose.commands.data.processes import running_containers

        for each in running_containers():
            known = local.get(each.id)
            local[each.id] = each if known is None else known._replace(mounts=[*known.mounts, *each.mounts])
    return [_Findings(find_conflicts(here, real_writes, list(local.values()), _file_names)), remote]


async def _local_containers(
    client: "DockerClient", here: ProjectHere, writes: Sequence[Write]
) -> dict[str, DockerContainer]:
    """Returns by id the running containers, and conflicting ones that Docker's next start restarts."""
    listed = await client.containers()
    # A path may be on a file server that hangs.
    containers = await in_daemon_thread(lambda: list(map(_with_real_paths, listed)))
    stopped = [each for each in containers if not each.is_running]
    returning = await _active(client, find_conflicts(here, writes, stopped, _file_names))
    running = {each.id: each for each in containers if each.is_running}
    return running | {each.container.id: each.container for each in returning}


@asynccontextmanager
async def connected(address: str) -> AsyncIterator["DockerClient"]:
    """Yields a client, and limits the time for all its requests. Raises: DockerError."""
    from orchestra.features.compose.commands.data.docker_client import DockerClient, DockerError

    seconds = _LOCAL_SECONDS if address.startswith(engine.UNIX) else _REMOTE_SECONDS
    try:
        with closing(DockerClient(address, seconds)) as client:
            async with asyncio.timeout(seconds):
                yield client
    except TimeoutError:
        raise DockerError(f"Docker at {address} does not answer") from None


async def _active(client: "DockerClient", conflicts: Sequence[Conflict]) -> list[Conflict]:
    """Returns the conflicts with containers that run, or that Docker's next start brings back."""
    return [
        each
        for each in conflicts
        if each.container.is_running
        or (each.is_certain and await client.restart_policy(each.container) == "always")
    ]


def _with_real_paths(container: DockerContainer) -> DockerContainer:
    # The folder behind a volume with `driver_opts` shows only in /proc.
    binds = [
        each._replace(source=os.path.realpath(each.source)) for each in container.mounts if not each.volume
    ]
    return container._replace(mounts=binds, folder=container.folder and os.path.realpath(container.folder))


def _file_names(path: str, depth: int = 2) -> Iterator[str]:
    """Yields the name of a path, and some of those below it. PostgreSQL's files may be two folders down."""
    yield os.path.basename(path)
    # A database's folder is often closed to the user.
    with suppress(OSError), os.scandir(path) as found:
        entries = list(islice(found, _NAMES_MAX))
        yield from (each.name for each in entries)
        folders = [each.path for each in entries if depth and each.is_dir(follow_symlinks=False)]
        for folder in folders[:_SUBFOLDERS_MAX]:
            yield from _file_names(folder, depth - 1)


def _report(session: Session, here: ProjectHere, conflicts: Sequence[Conflict]) -> None:
    errors = []
    for write, container, path, is_certain in conflicts:
        subject = f"Docker's container {container.name}"
        if not container.is_running:
            session.warn(
                f"warning: {subject} comes back when Docker next starts, and then writes to {path} "
                f"beside the service {write.service}. Prevent that with "
                f"`docker update --restart=no {container.name}`"
            )
        elif is_certain:
            errors.append(
                f"error: {subject} has {path} open, so the service {write.service} would damage its data"
            )
        else:
            session.warn(
                f"warning: {subject} writes to {path}, as the service {write.service} will. Unless they are "
                f"meant to share it, run `docker stop {container.name}`"
            )
    if errors:
        blocking = [each.container for each in conflicts if each.is_certain and each.container.is_running]
        raise Reported([*errors, _remedy(here, blocking), "Nothing was changed."])


def _remedy(here: ProjectHere, containers: Sequence[DockerContainer]) -> str:
    projects = {each.project for each in containers}
    if projects == {here.name}:
        return "Move the project over with `orchestra compose migrate`, or end it with `docker compose down`."
    if len(projects) == 1 and "" not in projects:
        name = min(projects)
        return (
            f"Move that project over with `orchestra compose -p {name} migrate`, or end it with "
            f"`docker compose -p {name} down`."
        )
    names = " ".join(dict.fromkeys(each.name for each in containers))
    return (
        f"Stop it permanently with `docker update --restart=no {names} && docker stop {names}`. If it is "
        "this project's, `sudo orchestra compose migrate` moves the project over."
    )


def check_no_unfinished_copy(deployed: DeployedProject, target: Target) -> None:
    """Refuses to start a project whose `compose migrate` was interrupted. Raises: Reported."""
    claims = (obj for obj in target.existing or () if isinstance(obj, storage.PersistentVolumeClaim))
    names = [
        each.metadata.name
        for each in claims
        if each.metadata.annotations.get(COPIED_FROM, FROM_FOLDER) != FROM_FOLDER
        and volumes.why_awaits_data(each)
    ]
    if names:
        raise Reported(
            [
                f"error: the move from Docker has not finished, so these volumes lack their data: "
                f"{', '.join(names)}",
                "Run `orchestra compose migrate` again, or start without that data after "
                f"`orchestra delete pvc -n {deployed.namespace} {' '.join(names)}`.",
            ]
        )
