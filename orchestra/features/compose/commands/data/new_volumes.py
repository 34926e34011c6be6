"""Keeps a project's new claims from starting empty while their data is in Docker or in a local folder.

A folder is copied. Docker's volumes take `compose migrate`, which stops their containers first.
"""

import os
from collections.abc import Collection
from typing import Final

from orchestra.base.errors import OrchestraError, Reported
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.features.compose.commands import workloads
from orchestra.features.compose.commands.data import engine, noticing, records
from orchestra.features.compose.commands.data.migration_plan import VolumeCopy, is_unfilled, node_for
from orchestra.features.compose.commands.data.model import FROM_FOLDER, DockerContainer, volume_for
from orchestra.features.compose.commands.projects import DeployedProject
from orchestra.features.compose.conversion.result import Conversion
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.project import Project
from orchestra.objects.workloads.replica_claims import IDENTITY
from orchestra.pb import storage

# The record of Docker's volumes that were copied, or left behind on purpose, with the names of their claims.
_SETTLED: Final = "docker-volumes"
_START_EMPTY: Final = "To start without that data, run `orchestra compose up --start-empty` once."


class NewVolumes:
    """The claims that an update creates. `check` changes nothing, and comes before `provide`."""

    def __init__(
        self, deployed: DeployedProject, project: Project, target: Target, conversion: Conversion
    ) -> None:
        self._deployed = deployed
        self._project = project
        self._target = target
        self._conversion = conversion
        existing = target.existing or ()
        stored = {
            obj.metadata.name: obj for obj in existing if isinstance(obj, storage.PersistentVolumeClaim)
        }
        claims = [obj for obj in conversion.objects if isinstance(obj, storage.PersistentVolumeClaim)]
        self._copies = [
            VolumeCopy(each, conversion.local_folders[each.metadata.name], node_for(each, target, conversion))
            for each in claims
            if each.metadata.name in conversion.local_folders and is_unfilled(stored.get(each.metadata.name))
        ]
        self._volumes = [
            each
            for each in claims
            if each.metadata.name not in stored
            and not each.spec.volumeName
            and not each.metadata.annotations.get(IDENTITY, "").startswith("folder:")
        ]
        # The new entries for _SETTLED.
        self._left_in_docker: dict[str, str] = {}

    async def check(self) -> None:
        """Refuses to start without data that cannot be copied now. Raises: Reported."""
        if not (self._volumes or self._copies):
            return
        errors = await self._docker_errors()
        if self._target.starts_empty:
            return
        if errors:
            advice = "Move the project over with `orchestra compose migrate`, which copies its data."
            raise Reported([*errors, advice, _START_EMPTY, "Nothing was changed."])
        if self._copies:
            from orchestra.features.compose.commands.data.filling import may_copy

            if not await may_copy(self._deployed):
                folders = ", ".join(each.source for each in self._copies)
                raise Reported(
                    [
                        f"error: no node has {folders}, and copying it takes an administrator's permissions",
                        f"{_START_EMPTY} `orchestra compose cp` can then copy the files.",
                        "Nothing was changed.",
                    ]
                )

    async def _docker_errors(self) -> list[str]:
        address = engine.find_running_engine(os.environ)
        settled = records.read(self._deployed, self._target.existing or (), _SETTLED)
        names: Collection[str] = ()
        containers: list[DockerContainer] = []
        problem = ""
        if address:
            from orchestra.features.compose.commands.data.docker_client import DockerError

            try:
                async with noticing.connected(address) as client:
                    names = await client.volumes()
                    containers = list(await client.containers())
            except DockerError as error:
                problem = str(error)
        errors = []
        for claim in self._volumes:
            name, path = volume_for(claim, self._project, containers)
            is_on_disk = bool(name) and not address and engine.has_volume_on_disk(os.environ, name)
            if not name or name in settled or not (problem or is_on_disk or name in names):
                continue
            self._left_in_docker[name] = claim.metadata.name
            why = f"and Docker may have its data: {problem}" if problem else "although Docker has its data"
            message = f"the volume {claim.metadata.name} would start empty, {why}"
            errors.append(f"error: {self._project.problem(path, message)}")
        for copy in self._copies:
            errors += [
                f"error: Docker's container {each.name} writes to {copy.source}, which cannot be copied then"
                for each in containers
                if each.is_running and any(it.is_writable and it.source == copy.source for it in each.mounts)
            ]
        return errors

    async def provide(self, progress: ProgressPrinter) -> None:
        """Copies the folders, or notes that the user wants no data. Raises: OrchestraError."""
        if not (self._copies or self._left_in_docker):
            return
        from orchestra.features.compose.commands.data import filling, volume_files

        deployed = self._deployed
        existing = self._target.existing or ()
        await workloads.create_namespace(deployed.client, self._conversion.objects)
        await filling.delete_unfinished(deployed, self._copies, existing)
        if self._target.starts_empty:
            await settle(deployed, self._target, self._left_in_docker)
            return
        try:
            for copy in self._copies:
                await filling.create_claim(deployed, copy, progress, copied_from=FROM_FOLDER)
                await filling.fill_claim(
                    deployed, copy, volume_files.files_in_own_folder(copy.source), progress
                )
        except OrchestraError as error:
            raise Reported(
                [f"error: {error}", f"Repeating the command copies again. {_START_EMPTY}"]
            ) from None
        finally:
            progress.clear()


async def settle(deployed: DeployedProject, target: Target, claims_by_volume: dict[str, str]) -> None:
    """Records that these volumes of Docker do not matter any more, even after `down --volumes`."""
    if claims_by_volume:
        earlier = records.read(deployed, target.existing or (), _SETTLED)
        await records.write(deployed, _SETTLED, earlier | claims_by_volume, is_permanent=True)
