"""Implements `orchestra compose start` and `restart`."""

import contextlib
import os
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from typing import NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.session import Session
from orchestra.features.compose import requests
from orchestra.features.compose.commands import workloads
from orchestra.features.compose.commands.control import watching
from orchestra.features.compose.commands.control.stopping import grace_seconds_of
from orchestra.features.compose.commands.control.watching import NODE_SECONDS, Snapshot, key_of, send
from orchestra.features.compose.commands.data.noticing import check_folders
from orchestra.features.compose.commands.projects import (
    DeployedProject,
    Workload,
    find_project,
    is_stopped,
    progress_of,
    services_of,
)
from orchestra.features.compose.commands.startup import Expectations, dependencies_of, describe_exit
from orchestra.features.compose.commands.waiting import wait_for_services
from orchestra.features.compose.containers import ServiceContainer
from orchestra.features.compose.conversion.files import (
    COPY_OF,
    CannotCopy,
    data_of,
    keys_of,
    read_content,
    set_data,
)
from orchestra.features.compose.conversion.plans import plan_down
from orchestra.features.compose.disk_files import DiskFiles
from orchestra.features.compose.project import Project
from orchestra.objects.kinds import CONFIG_MAP, SECRET, kind_of
from orchestra.objects.pods.isolation import COMPOSE_FIELD_MANAGER
from orchestra.objects.pods.phases import FINISHED, PREDECESSORS, RESTART_REQUESTED, STATE_PREFIX
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.problems.missing_data import WAITS
from orchestra.pb import batch, core


class Selection(NamedTuple):
    """Some containers of a workload."""

    workload: Workload
    names: Collection[str]


async def run_start(session: Session) -> int:
    options = session.options
    deployed, project = await find_project(session, session.arguments)
    snapshot = await watching.read_snapshot(deployed)
    selected = _select(deployed, snapshot, _named_or_enabled(session, project))
    by_name = {each.metadata.name: each for each in snapshot.workloads()}
    for workload, _ in selected:
        needed = (by_name.get(each.name) for each in dependencies_of(workload.spec.template))
        names = {each.workload.metadata.name for each in selected}
        # A dependency that has succeeded need not run again, but one that has failed does.
        selected += [
            Selection(each, requests.container_names(each, ()))
            for each in needed
            if each and each.metadata.name not in names and not workloads.has_succeeded(each)
        ]
    await check_folders(session, deployed, project, [each.workload for each in selected])
    await _refresh_copies(deployed, project, [each.workload for each in selected])
    async with removing_predecessors(deployed, is_needed=any(workloads.is_finished(w) for w, _ in selected)):
        await start(deployed, snapshot, selected)
        await wait_for_services(
            deployed,
            [name for each in selected for name in services_of(each.workload)],
            Expectations(needs_health=options.wait),
            progress_of(session),
            timeout_seconds=options.wait_timeout,
            ignores_dependencies=True,
        )
    return 0


def _named_or_enabled(session: Session, project: Project | None) -> list[str]:
    # A task in an inactive profile, such as one that resets a database, must not run again unasked.
    return list(session.arguments or (project.model["services"] if project else ()))


def _select(deployed: DeployedProject, snapshot: Snapshot, services: Sequence[str]) -> list[Selection]:
    """Returns the containers of these services, or of all, with their dependencies in the same pod."""
    selected = []
    for workload in snapshot.workloads(services):
        spec = workload.spec.template.spec
        # The first container has the network that the others share.
        needed = [each.name for each in (*spec.initContainers, spec.containers[0])]
        selected.append(Selection(workload, {*requests.container_names(workload, services), *needed}))
    if not selected:
        subject = f"the service {services[0]}" if len(services) == 1 else f"the project {deployed.name}"
        raise OrchestraError(f"{subject} is not deployed: use `orchestra compose up -d`")
    return selected


async def start(deployed: DeployedProject, snapshot: Snapshot, selected: Sequence[Selection]) -> None:
    """Starts the containers that do not run. They wait only for dependencies among the selected ones."""
    names = {each.workload.metadata.uid: each.names for each in selected}
    awaited = {each.workload.metadata.name for each in selected}
    now_ns = deployed.client.now_ns()
    # Dependencies come first, because nothing waits for a Job that has completed, or for zero replicas.
    stop_order = plan_down(deployed.name, deployed.namespace, [each.workload for each in selected]).stages
    for stage in reversed(stop_order):
        patches = []
        for workload in (obj for obj in stage if isinstance(obj, Workload)):
            own_names = names[workload.metadata.uid]
            patches += requests.release_patches(workload, own_names)
            patches += requests.start_patches(workload, own_names, snapshot.objects, awaited, now_ns)
        await send(deployed, patches)
        for workload in (obj for obj in stage if isinstance(obj, Workload)):
            if isinstance(workload, batch.Job) and workloads.is_finished(workload):
                await _run_again(deployed, workload, snapshot)
            elif is_stopped(workload):
                await workloads.resume(deployed, workload)


async def _run_again(deployed: DeployedProject, job: batch.Job, snapshot: Snapshot) -> None:
    """Replaces a finished Job with an equal one, since a Job cannot be restarted. Raises: OrchestraError."""
    succession = requests.plan_succession(job, snapshot.objects)
    await send(deployed, succession.patches)
    await workloads.delete(deployed, [job], None)
    new = workloads.as_new_job(job)
    new.metadata.annotations.update(succession.annotations)
    await deployed.client.create(new)


@contextlib.asynccontextmanager
async def removing_predecessors(deployed: DeployedProject, *, is_needed: bool) -> AsyncIterator[None]:
    """Afterwards deletes the finished pods whose files their successors have taken, even after an error."""
    try:
        yield
    finally:
        if is_needed:
            await _remove_predecessors(deployed)


async def _remove_predecessors(deployed: DeployedProject) -> None:
    snapshot = await watching.read_snapshot(deployed)
    waiting = set()
    patches = []
    for job in snapshot.workloads():
        containers = snapshot.containers(services_of(job))
        if PREDECESSORS in job.metadata.annotations:
            if containers and all(each.state != "created" for each in containers):
                patches += requests.annotation_patch(job, {PREDECESSORS: None})
            else:
                waiting.add(job.metadata.labels[SERVICE_LABEL])
    await send(deployed, patches)
    predecessors = filter(requests.is_predecessor, snapshot.pods)
    await workloads.delete(
        deployed, [pod for pod in predecessors if pod.metadata.labels.get(SERVICE_LABEL) not in waiting], None
    )


async def run_restart(session: Session) -> int:
    grace_seconds = grace_seconds_of(session)
    deployed, project = await find_project(session, session.arguments)
    services = _named_or_enabled(session, project)
    if project is not None and not session.options.no_deps:
        services = with_restarted_dependents(project, services)
    snapshot = await watching.read_snapshot(deployed)
    selected = _select(deployed, snapshot, services)
    await check_folders(session, deployed, project, [each.workload for each in selected])
    await _refresh_copies(deployed, project, [each.workload for each in selected])
    progress = progress_of(session)
    containers = snapshot.containers(services)
    running = [each for each in containers if each.state in ("running", "paused", "restarting")]
    await _restart_in_place(deployed, running, progress, grace_seconds)
    restarted = {each.service for each in running} - {
        each.service for each in containers if each not in running
    }
    others = [each for each in selected if not restarted.issuperset(_services_in(each.workload, services))]
    if others:
        async with removing_predecessors(
            deployed, is_needed=any(workloads.is_finished(w) for w, _ in others)
        ):
            await start(deployed, snapshot, others)
            names = [name for each in others for name in services_of(each.workload)]
            await wait_for_services(deployed, names, Expectations(), progress, ignores_dependencies=True)
    return 0


def _services_in(workload: Workload, services: Collection[str]) -> list[str]:
    return [name for name in services_of(workload) if not services or name in services]


def with_restarted_dependents(project: Project, services: Sequence[str]) -> list[str]:
    """Adds the services that depend on one of these with `restart: true`."""
    found = list(services)
    for name in found:
        found += [
            other
            for other, service in project.model["services"].items()
            if other not in found
            and name in service.get("depends_on", {})
            and service["depends_on"][name].get("restart")
        ]
    return found


async def _restart_in_place(
    deployed: DeployedProject,
    containers: Sequence[ServiceContainer],
    progress: ProgressPrinter,
    grace_seconds: int | None,
) -> None:
    """Asks the nodes to restart containers, and waits until each has begun a new run."""
    if not containers:
        return
    annotations = {f"{RESTART_REQUESTED}.": os.urandom(8).hex(), STATE_PREFIX: None}
    await send(deployed, requests.container_patches(containers, annotations, grace_seconds))
    counts = {key_of(each): each.status.restartCount for each in containers}

    def has_restarted(container: ServiceContainer) -> bool:
        status = container.status
        if status.state.waiting.message.startswith(WAITS):
            return True
        has_run = not status.state.HasField("waiting") or status.state.waiting.reason == "CrashLoopBackOff"
        return container.pod.status.phase in FINISHED or (
            status.restartCount > counts[key_of(container)] and has_run
        )

    progress.show(f"Restarting {', '.join(each.title for each in containers)}")
    seconds = watching.longest_grace(containers, grace_seconds) + NODE_SECONDS
    try:
        restarted = await watching.wait_for_each(
            deployed, containers, has_restarted, seconds=seconds, failure="has not restarted"
        )
    finally:
        progress.clear()
    for each in restarted:
        if each.status.state.waiting.message.startswith(WAITS):
            raise OrchestraError(f"{each.title} is {each.status.state.waiting.message}")
        if not each.is_running and each.last_exit is not None and each.last_exit.reason == "StartError":
            raise OrchestraError(f"{each.title} cannot start: {describe_exit(each)}")
        progress.say(f"Container {each.title}  Restarted")


async def _refresh_copies(
    deployed: DeployedProject, project: Project | None, workloads: Collection[Workload]
) -> None:
    """Renews the copies that these workloads have of the project's files. Raises: OrchestraError.

    A copy keeps its name, so its pods are not replaced. Nothing else of the Compose file is applied.
    """
    if project is None:
        return
    files = DiskFiles()
    sources = _file_sources(project, workloads)
    if not sources:
        return
    for copy in await _copies_of(deployed, workloads):
        # A checkout in another folder may have other secrets, which only `up` deploys.
        source = copy.metadata.annotations[COPY_OF]
        if source not in sources:
            continue
        try:
            content = read_content(files, source, project.directory)
        except FileNotFoundError:
            raise OrchestraError(f"{source} does not exist") from None
        except CannotCopy as error:
            raise OrchestraError(f"{source} {error}") from None
        data = {key: file.content for key, file in keys_of(content).items()}
        if data == data_of(copy):
            continue
        if data.keys() != data_of(copy).keys() or (content.is_private and isinstance(copy, core.ConfigMap)):
            raise OrchestraError(
                f"the names or permissions in {source} have changed, which takes new containers: "
                "run `orchestra compose up -d`"
            )
        await _replace(deployed, copy, data)


def _file_sources(project: Project, workloads: Iterable[Workload]) -> set[str]:
    model = project.model
    found = set()
    for name in (name for each in workloads for name in services_of(each) if name in model["services"]):
        service = model["services"][name]
        found |= {model["secrets"][each["source"]].get("file", "") for each in service.get("secrets", ())}
        found |= {model["configs"][each["source"]].get("file", "") for each in service.get("configs", ())}
    return found - {""}


async def _copies_of(
    deployed: DeployedProject, workloads: Iterable[Workload]
) -> list[core.Secret | core.ConfigMap]:
    found: list[core.Secret | core.ConfigMap] = []
    for workload in workloads:
        for volume in workload.spec.template.spec.volumes:
            source = volume.volumeSource
            if source.HasField("secret"):
                found.append(await deployed.client.get(SECRET, deployed.namespace, source.secret.secretName))
            elif source.HasField("configMap"):
                name = source.configMap.localObjectReference.name
                found.append(await deployed.client.get(CONFIG_MAP, deployed.namespace, name))
    # A copy may be mounted more than once.
    return list({each.metadata.uid: each for each in found if COPY_OF in each.metadata.annotations}.values())


async def _replace(
    deployed: DeployedProject, old: core.Secret | core.ConfigMap, data: dict[str, bytes]
) -> None:
    """Deletes and creates the object, because it is immutable. Pods keep their files in between."""
    new = type(old)(immutable=True)
    new.metadata.name = old.metadata.name
    new.metadata.namespace = old.metadata.namespace
    new.metadata.labels.update(old.metadata.labels)
    new.metadata.annotations.update(old.metadata.annotations)
    set_data(new, data)
    client = deployed.client
    await client.delete(kind_of(old), deployed.namespace, old.metadata.name, uid=old.metadata.uid)
    await client.server_apply(new, force=True, field_manager=COMPOSE_FIELD_MANAGER)
