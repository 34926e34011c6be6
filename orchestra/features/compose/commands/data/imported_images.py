"""Copies the images that Docker runs for a project into the cluster registry.

An image from a public registry is stored under another name, since under its own it would hide that registry
from all later pulls. The project's record of such copies lets it run them until it pulls the image itself.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from orchestra.base.errors import Reported
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.session import Session
from orchestra.features.compose.commands.builds import stored_name
from orchestra.features.compose.commands.data.docker_client import DockerClient, DockerError
from orchestra.features.compose.commands.data.model import DockerContainer, service_containers
from orchestra.features.compose.conversion.builds import image_name, plan_builds
from orchestra.features.compose.project import Project
from orchestra.features.registry.commands.registry_access import open_registry_access
from orchestra.images.archives import read_archive
from orchestra.images.oci.references import Reference, parse_reference
from orchestra.pb import core

_PREFIX: Final = "from-docker/"


async def import_images(
    session: Session,
    docker: DockerClient,
    project: Project,
    services: Sequence[str],
    containers: Sequence[DockerContainer],
    nodes: Sequence[core.Node],
    progress: ProgressPrinter,
) -> dict[str, str]:
    """Returns the reference of each service whose image Docker has. Raises: OrchestraError, OSError."""
    built = {plan.name for plan in plan_builds(project)}
    architectures = {node.status.nodeInfo.architecture for node in nodes}
    references: dict[str, str] = {}
    # By Docker's id of an image, and the name under which it is stored.
    stored: dict[tuple[str, Reference], str] = {}
    for service in services:
        name = image_name(project, service)
        try:
            image = await docker.call("GET", f"/images/{_source(project, service, containers)}/json")
        except DockerError as error:
            if error.status != 404:
                raise
            continue
        if architectures and image["Architecture"] not in architectures:
            session.warn(
                f"warning: Docker's image {name} is for {image['Architecture']}, which no node is. "
                f"So {service} gets a new image, which may be another version"
            )
            continue
        wanted = stored_name(name)
        if name not in built and image.get("RepoDigests"):
            wanted = wanted._replace(repository=_PREFIX + wanted.repository, tag=image["Id"][-12:])
        if (image["Id"], wanted) not in stored:
            progress.show(f"Image {name}  Copying from Docker")
            # Each image gets a workspace of its own, so that the disk needs room for only one.
            async with open_registry_access(session, session.warn) as registries:
                archive = registries.workspace.new_path()
                await docker.save_image(image["Id"], archive)
                tree = (await read_archive(archive, registries.workspace))[0].image
                archive.unlink()
                sent = await registries.send(tree, wanted)
            progress.say(f"Image {name}  Copied from Docker: {sent}")
            stored[image["Id"], wanted] = str(wanted._replace(digest=tree.descriptor.digest))
        references[service] = stored[image["Id"], wanted]
    return references


def _source(project: Project, service: str, containers: Sequence[DockerContainer]) -> str:
    """Returns Docker's id or name for a service's image, whose tag may have moved since it started."""
    own = service_containers(containers, project.name, service)
    return (
        own[0].image_id
        if own
        else project.model["services"][service].get("image", f"{project.name}-{service}")
    )


async def check_same_images(
    docker: DockerClient, project: Project, containers: Sequence[DockerContainer]
) -> None:
    """Refuses a file that names other images than Docker runs, since the move would be an upgrade too."""
    errors = []
    for service, model in project.model["services"].items():
        own = service_containers(containers, project.name, service)
        if not own or "image" not in model:
            continue
        # The list of containers has only the image's id once its tag has moved.
        running = (await docker.call("GET", f"/containers/{own[0].id}/json"))["Config"]["Image"]
        is_named = not running.startswith("sha256:")
        if is_named and parse_reference(running).qualified() != parse_reference(model["image"]).qualified():
            message = f"Docker's container has {running}: name that, or update it with `docker compose up -d`"
            errors.append(f"error: {project.problem(('services', service, 'image'), message)}")
    if errors:
        raise Reported([*errors, "Nothing was changed."])


def by_image_name(project: Project, references: Mapping[str, str]) -> dict[str, str]:
    """Returns the references that a node does not find under the name in the file, by that name."""
    names = {service: image_name(project, service) for service in references}
    return {
        name: references[service]
        for service, name in names.items()
        if parse_reference(references[service]).name != parse_reference(name).name
    }
