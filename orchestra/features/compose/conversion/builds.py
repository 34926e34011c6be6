"""Plans which images of a Compose project are built, and chooses the image that each service runs.

The caller builds what `plan_builds` lists, and passes the results to `convert` in `Target.references`.
"""

from collections.abc import Collection
from dataclasses import dataclass

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.labels import dns_name
from orchestra.features.compose.model.build import Build
from orchestra.features.compose.project import Project


@dataclass(frozen=True, slots=True)
class ImageBuild:
    """An image that is built from a service's `build`."""

    service: str
    # The service's `image`, or else PROJECT-SERVICE.
    name: str
    # The service's `build`. The builder applies its keys, or reports those that it cannot apply.
    build: Build
    # Such as "linux/arm64". Empty means the platforms of the cluster's nodes.
    platforms: tuple[str, ...]
    # Whether every `up` builds it (`pull_policy: build`). Otherwise only a missing image is built.
    is_always_built: bool
    # Whether a missing image is looked for in its registry first, and built only if that fails.
    is_pulled_first: bool


def plan_builds(project: Project, services: Collection[str] = ()) -> list[ImageBuild]:
    """Returns the builds of these services, or of all. An image comes after those that its build uses."""
    all_services = project.model["services"]
    builds: dict[str, ImageBuild] = {}
    visited: set[str] = set()

    def visit(name: str) -> None:
        if name in visited or name not in all_services:
            return
        visited.add(name)
        service = all_services[name]
        build = service.get("build")
        if build is None:
            # Another service may build the image that this one runs.
            for other in _builders_of(project, name):
                visit(other)
            return
        for source in build.get("additional_contexts", {}).values():
            if source.startswith("service:"):
                visit(source.removeprefix("service:"))
        policy = service.get("pull_policy", "")
        builds[name] = ImageBuild(
            name,
            image_name(project, name),
            build,
            platforms=(service["platform"],) if "platform" in service else tuple(build.get("platforms", ())),
            is_always_built=policy == "build",
            is_pulled_first="image" in service and policy not in ("build", "never"),
        )

    for name in services or all_services:
        visit(name)
    return list(builds.values())


def image_name(project: Project, service: str) -> str:
    """Returns the name of a service's image. Without `image`, that is the name of its built image."""
    return project.model["services"][service].get("image") or dns_name(f"{project.name}-{service}", 128)


def _builders_of(project: Project, service: str) -> list[str]:
    """Returns the services that build an image with the name of this service's image."""
    wanted = image_name(project, service).removesuffix(":latest")
    return [
        name
        for name, other in project.model["services"].items()
        if "build" in other and image_name(project, name).removesuffix(":latest") == wanted
    ]


def choose_image(context: Context, service: str) -> str:
    """Returns the reference of the image that a service runs."""
    name = image_name(context.project, service)
    for candidate in (service, *_builders_of(context.project, service)):
        if candidate in context.target.references:
            return context.target.references[candidate]
    deployed = context.deployed_container(service)
    if deployed is not None and deployed[1] == name:
        return deployed[0].image
    model = context.services[service]
    path = ("services", service, "build")
    if "build" not in model:
        return name
    if "image" in model:
        context.info(path, f"was not built, so the nodes pull {name}")
    elif context.target.files is None:
        context.error(path, "needs the project's files: use `orchestra compose up`, or give an `image`")
    else:
        context.info(path, f"was not built, so the manifests name the image {name}")
    return name
