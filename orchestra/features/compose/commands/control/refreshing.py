"""Renews the copies of secrets' and configs' files, so that a container that starts again sees their content.

A copy keeps its name, so its pods are not replaced. Nothing else of the Compose file is applied.
"""

from collections.abc import Collection, Iterable

from orchestra.base.errors import OrchestraError
from orchestra.features.compose.commands.projects import DeployedProject, Workload, services_of
from orchestra.features.compose.conversion.files import (
    COPY_OF,
    CannotCopy,
    data_of,
    keys_of,
    read_content,
    set_data,
)
from orchestra.features.compose.disk_files import DiskFiles
from orchestra.features.compose.project import Project
from orchestra.objects.kinds import CONFIG_MAP, SECRET, kind_of
from orchestra.objects.pods.isolation import COMPOSE_FIELD_MANAGER
from orchestra.pb import core


async def refresh_copies(
    deployed: DeployedProject, project: Project | None, workloads: Collection[Workload]
) -> None:
    """Renews the copies that these workloads have of the project's files. Raises: OrchestraError."""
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
