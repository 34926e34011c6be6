"""Implements `orchestra compose down --rmi`."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from orchestra.base.errors import ApiError
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.masters_images import masters_registry
from orchestra.cli.session import Session
from orchestra.features.compose.commands.builds import stored_name
from orchestra.features.compose.commands.projects import DeployedProject
from orchestra.features.compose.conversion.builds import image_name
from orchestra.features.compose.conversion.labels import containers_of, dns_name
from orchestra.features.compose.project import Project
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.references import parse_reference
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.readiness import is_ready


class ProjectImage(NamedTuple):
    # Whether the project builds it, so that the cluster registry has it.
    is_built: bool
    # The references by which containers use it, such as its name and a digest.
    references: set[str]


async def find_images(
    deployed: DeployedProject, project: Project | None, services: Collection[str], *, only_unnamed: bool
) -> dict[str, ProjectImage]:
    """Returns the images of these services or of all, by name. `only_unnamed`: of those without `image`."""
    defined = project.model["services"] if project else {}
    images: dict[str, ProjectImage] = {}

    def add(service: str, name: str, reference: str) -> None:
        is_unnamed = name == dns_name(f"{deployed.name}-{service}", 128)
        if (not services or service in services) and (is_unnamed or not only_unnamed):
            is_built = is_unnamed or "build" in defined.get(service, {})
            images.setdefault(name, ProjectImage(is_built, {name})).references.add(reference)

    for service in defined:
        assert project is not None
        add(service, image_name(project, service), image_name(project, service))
    for template in filter(None, map(template_of, await deployed.workloads())):
        origins = containers_of(template)
        for container in (*template.spec.initContainers, *template.spec.containers):
            if container.name in origins:
                add(*origins[container.name], container.image)
    return images


async def remove_images(
    session: Session, images: Mapping[str, ProjectImage], progress: ProgressPrinter, *, is_dry_run: bool
) -> None:
    """Removes the images that no pod uses from the nodes, and the built ones from the masters too."""
    client = session.client
    pods = await client.list(POD)
    containers = (each for pod in pods for each in (*pod.spec.initContainers, *pod.spec.containers))
    used = {each.image for each in containers}
    nodes = [each.metadata.name for each in await client.list(NODE) if is_ready(each)]
    for name, image in images.items():
        if is_dry_run:
            progress.say(f"Image {name}  Removed (dry run)")
        elif not used.isdisjoint(image.references):
            progress.say(f"Image {name}  Kept, since it is still in use")
        else:
            try:
                for node in nodes:
                    await _remove_from_node(session, node, image.references)
                if image.is_built:
                    await _remove_from_masters(session, name)
            except ApiError as error:
                session.warn(f"warning: the image {name} is kept: {error.message}")
            else:
                progress.say(f"Image {name}  Removed")


async def _remove_from_node(session: Session, node: str, references: Collection[str]) -> None:
    # A digest comes last, because it removes the image with all its names.
    for reference in sorted(map(parse_reference, references), key=lambda each: bool(each.digest)):
        names = set(reference.names_on_nodes())
        if any(names & {each.id, *each.names} for each in await session.client.node_images(node)):
            await session.client.remove_image(node, str(reference))


async def _remove_from_masters(session: Session, name: str) -> None:
    stored = stored_name(name)
    async with masters_registry(session) as registry:
        try:
            await registry.delete_manifest(stored.repository, stored.version)
        except RegistryError as error:
            if error.status != 404:
                raise
