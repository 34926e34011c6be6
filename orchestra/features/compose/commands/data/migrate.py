"""Implements `orchestra compose migrate`, which moves a project over from Docker.

Everything that can be checked or copied while the project runs comes before Docker is stopped. A claim keeps
pods away until its copy is complete, and a repeated command starts an unfinished copy afresh. In Docker, the
command changes only the restart policies, and it removes nothing but a container of its own.
"""

import asyncio
import os
import socket
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError, Reported, UsageError
from orchestra.base.system.portability import IS_LINUX
from orchestra.cli.session import Session
from orchestra.features.compose.commands import workloads
from orchestra.features.compose.commands.control.booting import ensure_cluster_for
from orchestra.features.compose.commands.data import engine, filling, volume_files
from orchestra.features.compose.commands.data.conflicts import writes_of
from orchestra.features.compose.commands.data.docker_client import DockerClient, DockerError
from orchestra.features.compose.commands.data.imported_images import (
    by_image_name,
    check_same_images,
    import_images,
)
from orchestra.features.compose.commands.data.migration_plan import (
    DockerState,
    MigrationPlan,
    VolumeCopy,
    bind_sources,
    plan_migration,
    stop_order,
    way_back,
)
from orchestra.features.compose.commands.data.model import COPIED_FROM, DockerContainer
from orchestra.features.compose.commands.data.new_volumes import settle
from orchestra.features.compose.commands.data.noticing import check_folders
from orchestra.features.compose.commands.deploying import (
    FromDocker,
    Update,
    UpdateOptions,
    prepare,
    read_facts,
)
from orchestra.features.compose.commands.images import ImagePolicy, check_image_names
from orchestra.features.compose.commands.node_images import NodeImages
from orchestra.features.compose.commands.projects import (
    DeployedProject,
    Workload,
    namespace_for,
    progress_of,
    read_project,
)
from orchestra.features.compose.commands.startup import Expectations
from orchestra.features.compose.commands.up import apply_with_progress, print_addresses, wait_until_started
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.extension import EXTENSION
from orchestra.features.compose.conversion.labels import digest
from orchestra.features.compose.conversion.result import Conversion, Level
from orchestra.features.compose.conversion.target import Target
from orchestra.features.volume_copies.tasks.claim_filling import annotate
from orchestra.features.volume_copies.tasks.volume_tasks import ClaimedVolume

# The longest silence of the engine. It sends nothing while it prepares a large image, or stops a database.
_SILENCE_SECONDS: Final = 3600.0
_FIRST_ANSWER_SECONDS: Final = 30.0


async def run_migrate(session: Session) -> int:
    if session.arguments:
        raise UsageError("the project moves as a whole, so name no service")
    address = engine.find_engine(os.environ)
    if not address:
        raise OrchestraError("Docker does not run here: start it, or name its engine with $DOCKER_HOST")
    with closing(DockerClient(address, _SILENCE_SECONDS)) as docker:
        await _Migration(session, docker).run()
    return 0


class _Migration:
    def __init__(self, session: Session, docker: DockerClient) -> None:
        self._session = session
        self._docker = docker
        self._project = read_project(session)
        self._progress = progress_of(session)

    async def run(self) -> None:
        session = self._session
        project = self._project
        check_image_names(project, list(project.model["services"]))
        state = await self._read_docker()
        await check_same_images(self._docker, project, state.containers)
        if not session.options.dry_run:
            await ensure_cluster_for(session, project)
        deployed = DeployedProject(session.client, project.name, namespace_for(session, project.name))
        imported = FromDocker(volumes=[*state.volumes, *state.folders])
        target = await read_facts(deployed, project, UpdateOptions(from_docker=imported))
        conversion = convert(project, target)
        plan = self._plan(target, conversion, state)
        containers = stop_order(conversion, state.containers)
        await check_folders(session, deployed, project, conversion.objects, [each.id for each in containers])
        await self._warn_of_owners(conversion)
        if session.options.dry_run:
            self._print_plan(plan, containers)
            return
        if plan.copies or not plan.finished:
            context = Context(project, target)
            # A service that runs here already may have been updated since.
            services = [name for name in context.services if context.deployed_container(name) is None]
            references = await import_images(
                session, self._docker, project, services, state.containers, target.nodes, self._progress
            )
            imported = imported._replace(references=references)
        update = await prepare(
            session,
            session.client,
            project,
            self._progress,
            images=ImagePolicy(pull="missing"),
            options=UpdateOptions(rerun_completed=True, from_docker=imported),
        )
        # Only now are the VOLUMEs of the images known.
        plan = self._plan(update.target, update.conversion, state)
        await self._create_claims(update, plan)
        images = NodeImages(deployed, update.target, self._progress)
        await images.record_copies(images.copies() | by_image_name(project, imported.references))
        try:
            await self._stop(containers)
            state = state._replace(starts=await self._starts(containers))
            for name in plan.finished:
                self._progress.say(f"Volume {name}  Kept as an earlier run has copied it")
            for copy in plan.copies:
                await self._copy(deployed, copy, state)
            copied = {each.source: each.claim.metadata.name for each in plan.copies if not each.is_folder}
            await settle(deployed, update.target, copied)
            await apply_with_progress(update, self._progress)
            await wait_until_started(update, Expectations(), self._progress)
        except (OrchestraError, OSError, asyncio.CancelledError):
            self._progress.clear()
            self._say_way_back(
                "The move has not finished: repeat the command. To go back to Docker:", update, state
            )
            raise
        await print_addresses(session, update)
        self._say_way_back(
            "Docker has kept the project's data as it was until now. To go back to it:", update, state
        )

    async def _read_docker(self) -> DockerState:
        project = self._project
        try:
            async with asyncio.timeout(_FIRST_ANSWER_SECONDS):
                containers = await self._docker.containers()
        except TimeoutError:
            raise OrchestraError(f"Docker at {self._docker.address} does not answer") from None
        names = {volume.get("name", key) for key, volume in project.model.get("volumes", {}).items()}
        own = [each for each in containers if each.project == project.name]
        names.update(mount.volume for each in own for mount in each.mounts)
        found = names & (await self._docker.volumes()).keys()
        folder = os.path.realpath(project.directory)
        others = sorted(
            {each.project for each in containers if each.folder and os.path.realpath(each.folder) == folder}
        )
        if not own and (others or not found):
            advice = (
                f": it calls this folder's project {others[0]}, so add `-p {others[0]}`" if others else ""
            )
            raise OrchestraError(f"Docker at {self._docker.address} has no project {project.name}{advice}")
        self._check_folder(own)
        mounted = {mount.source for each in own for mount in each.mounts}
        is_local = self._docker.address.startswith(engine.UNIX)
        folders = {
            identity: path
            for identity, path in bind_sources(project).items()
            if path in mounted or (is_local and os.path.isdir(path))
        }
        return DockerState(containers, found, folders, await self._starts(own))

    def _check_folder(self, containers: Sequence[DockerContainer]) -> None:
        """Refuses to take the containers of another folder's project, which has the same name."""
        here = os.path.realpath(self._project.directory)
        folders = {os.path.realpath(each.folder) for each in containers if os.path.isdir(each.folder)}
        if folders and here not in folders:
            raise OrchestraError(
                f"Docker's project {self._project.name} is the one in {min(folders)}: run the command there"
            )

    async def _starts(self, containers: Sequence[DockerContainer]) -> str:
        """Returns the value for COPIED_FROM."""
        starts = [
            (await self._docker.call("GET", f"/containers/{each.id}/json"))["State"]["StartedAt"]
            for each in containers
            if not each.is_one_off
        ]
        return digest(max(starts)) if starts else ""

    def _plan(self, target: Target, conversion: Conversion, state: DockerState) -> MigrationPlan:
        # As in `prepare`, the port of a host name may still come from an image.
        notes = (note for note in conversion.notes if EXTENSION not in note.problem.path)
        errors = [str(note) for note in notes if note.level is Level.ERROR]
        plan = plan_migration(self._project, target, conversion, state)
        if errors or plan.errors:
            raise Reported([*(errors or (f"error: {each}" for each in plan.errors)), "Nothing was changed."])
        return plan

    async def _warn_of_owners(self, conversion: Conversion) -> None:
        facts = await self._docker.facts()
        templates = (obj.spec.template for obj in conversion.objects if isinstance(obj, Workload))
        paths = sorted({write.path for template in templates for write in writes_of(template)})
        if paths and (facts.is_enclosed or facts.root_ids != (0, 0)):
            self._session.warn(
                "warning: this Docker maps the users of containers to others, so the services may see other "
                f"owners in their bind mounts here: {', '.join(paths)}"
            )

    def _print_plan(self, plan: MigrationPlan, containers: Sequence[DockerContainer]) -> None:
        for container in containers:
            if container.is_running:
                self._session.print_line(f"Container {container.name}  Stopped in Docker (dry run)")
        for copy in plan.copies:
            self._session.print_line(
                f"Volume {copy.claim.metadata.name}  Copied from {copy.source} (dry run)"
            )

    async def _create_claims(self, update: Update, plan: MigrationPlan) -> None:
        """Gives each claim an empty volume, with which no pod starts."""
        deployed = update.deployed
        if plan.copies and not await filling.may_copy(deployed):
            raise OrchestraError("copying volumes takes an administrator's permissions")
        await workloads.create_namespace(deployed.client, update.objects)
        await filling.delete_unfinished(deployed, plan.copies, update.target.existing or ())
        for copy in plan.copies:
            await filling.create_claim(deployed, copy, self._progress, copied_from="")

    async def _stop(self, containers: Sequence[DockerContainer]) -> None:
        docker = self._docker
        for container in containers:
            path = f"/containers/{container.id}"
            try:
                # At its next start, Docker starts even a stopped container if the policy says so.
                if await docker.restart_policy(container) != "no":
                    await docker.call("POST", f"{path}/update", body={"RestartPolicy": {"Name": "no"}})
                if container.is_running:
                    self._progress.show(f"Container {container.name}  Stopping in Docker")
                await docker.call("POST", f"{path}/stop")
                exit_code = (await docker.call("GET", f"{path}/json"))["State"]["ExitCode"]
            except DockerError as error:
                # The container of `docker compose run --rm` is gone once it has stopped.
                if error.status != 404:
                    raise
                continue
            if container.is_running:
                outcome = (
                    "Killed in Docker after its grace period" if exit_code == 137 else "Stopped in Docker"
                )
                self._progress.say(f"Container {container.name}  {outcome}")
        self._progress.clear()

    async def _copy(self, deployed: DeployedProject, copy: VolumeCopy, state: DockerState) -> None:
        own = [each for each in state.containers if each.project == self._project.name]

        async def confirm(claim: ClaimedVolume) -> None:
            if await self._starts(own) != state.starts:
                raise OrchestraError(
                    f"Docker has started the project again while {claim.name} was being copied"
                )
            await annotate(claim, {COPIED_FROM: state.starts})

        async with self._files_of(copy, state) as files:
            await filling.fill_claim(deployed, copy, files, self._progress, confirm)

    @asynccontextmanager
    async def _files_of(
        self, copy: VolumeCopy, state: DockerState
    ) -> AsyncIterator[Iterator[volume_files.File]]:
        docker = self._docker
        facts = await docker.facts()
        folder = copy.source if copy.is_folder else (await docker.volumes())[copy.source].folder
        is_here = docker.address.startswith(engine.UNIX) and facts.host_name == socket.gethostname()
        has_same_ids = not facts.is_enclosed and facts.root_ids == (0, 0)
        if IS_LINUX and os.geteuid() == 0 and is_here and has_same_ids and os.path.isdir(folder):
            yield volume_files.files_in_folder(Path(folder))
            return
        self._progress.say(
            f"Volume {copy.claim.metadata.name}  Read through Docker, which leaves out ACLs and extended "
            "attributes other than capabilities"
        )
        # The engine reads a volume only through a container, which need not start.
        reader = f"orchestra-migrate-{self._project.name}"
        mount: dict[str, object] = {
            "Source": copy.source,
            "Target": volume_files.MOUNT_POINT,
            "ReadOnly": True,
        }
        mount |= {"Type": "bind"} if copy.is_folder else {"Type": "volume", "VolumeOptions": {"NoCopy": True}}
        body = {
            "Image": await self._any_image(state),
            "Entrypoint": ["never-started"],
            # The container would otherwise inherit the labels that Compose gives a built image.
            "Labels": {"com.docker.compose.project": ""},
            "HostConfig": {"Mounts": [mount], "NetworkMode": "none"},
        }
        await self._remove_reader(reader)
        await docker.call("POST", "/containers/create", {"name": reader}, body)
        try:
            with closing(DockerClient(docker.address, _SILENCE_SECONDS)) as second:
                yield volume_files.files_in_container(second, reader, facts.root_ids)
        finally:
            await self._remove_reader(reader)

    async def _any_image(self, state: DockerState) -> str:
        own = [each.image_id for each in state.containers if each.project == self._project.name]
        images = own or [each["Id"] for each in await self._docker.call("GET", "/images/json")]
        if not images:
            raise OrchestraError("Docker reads a volume only if it has an image: run `docker compose pull`")
        return str(images[0])

    async def _remove_reader(self, name: str) -> None:
        try:
            # This also removes the empty volumes that the container got for its image's VOLUMEs.
            await self._docker.call("DELETE", f"/containers/{name}", {"v": "true"})
        except DockerError as error:
            if error.status != 404:
                raise

    def _say_way_back(self, introduction: str, update: Update, state: DockerState) -> None:
        commands = [f"{update.deployed.command} down", *way_back(self._project, state.containers)]
        self._session.warn("\n  ".join([introduction, *commands]))
