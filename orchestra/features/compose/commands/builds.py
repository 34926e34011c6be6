"""Builds the images of Compose services with the user's docker, podman or buildah, and stores them.

An image goes to the cluster registry, from which the nodes pull it. The service then runs it by its digest,
so that a new build replaces the containers. This module is imported only if there is something to build,
since the registry's client is slow to import.
"""

import os
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from orchestra.base.errors import UsageError
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.session import Session
from orchestra.client import Client
from orchestra.features.compose.commands.build_options import builder_options
from orchestra.features.compose.conversion.builds import ImageBuild, plan_builds
from orchestra.features.compose.conversion.labels import label_value
from orchestra.features.compose.project import Project
from orchestra.features.registry.building.build import NO_BUILDER
from orchestra.features.registry.building.dockerfiles import (
    Builder,
    BuildSettings,
    DockerfileBuild,
    NoBuilder,
    dockerfile_in,
    find_builder,
    local_tag,
    read_local_image,
)
from orchestra.features.registry.building.nodes import platforms_for, warnings_of
from orchestra.features.registry.building.text_files import write_lines
from orchestra.features.registry.commands.building_flags import BUILDER
from orchestra.features.registry.commands.registry_access import (
    RegistryAccess,
    name_in_masters_registry,
    open_registry_access,
    parse_platforms,
)
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.platforms import Platform
from orchestra.images.oci.references import Reference, parse_reference
from orchestra.images.trees import BuildError, ImageTree, index_of

# How many lines of a quiet build are shown if it fails.
_KEPT_LINES_MAX: Final = 40


class Builds:
    """Builds and stores the images of one project. Methods raise OrchestraError and OSError."""

    def __init__(
        self,
        project: Project,
        registries: RegistryAccess,
        progress: ProgressPrinter,
        output: "_BuilderOutput",
    ) -> None:
        self._project = project
        self._registries = registries
        self._progress = progress
        self._output = output
        self._builder: Builder | None = None
        # The services whose images this command has built.
        self._built: set[str] = set()

    async def stored_reference(self, name: str) -> str:
        """Returns the reference, with its digest, of an image that the masters have. Otherwise ""."""
        stored = stored_name(name)
        try:
            found = await self._registries.masters.manifest(stored.repository, stored.version)
        except RegistryError as error:
            if error.status != 404:
                raise
            return ""
        return str(stored._replace(digest=found.digest))

    async def build(self, plan: ImageBuild) -> str:
        """Builds an image for the nodes' platforms, and stores it. Returns its reference with the digest."""
        for source in plan.build.get("additional_contexts", {}).values():
            other = source.removeprefix("service:")
            # The builder takes that image from its own store, so it has to be built on this machine.
            if other != source and other not in self._built:
                await self.build(plan_builds(self._project, [other])[-1])
        context, dockerfile = self._sources(plan)
        builder = await self._find_builder(plan.service)
        nodes = (await self._registries.cluster()).nodes
        self._progress.say(f"Image {plan.name}  Building")
        self._output.kept.clear()
        images: list[ImageTree] = []
        for platform in platforms_for(nodes, parse_platforms(plan.platforms)):
            settings = self._settings(plan, context, builder, platform, warns=not images)
            try:
                job = DockerfileBuild(dockerfile, builder, self._registries.workspace, settings)
                images.append(await job.image_for(platform))
            except BuildError:
                self._registries.session.warn_all(self._output.kept)
                raise
        image = index_of(images)
        self._registries.session.warn_all(await warnings_of(image, nodes))
        for tag in plan.build.get("tags", ()):
            await self._registries.send(image, stored_name(tag))
        self._built.add(plan.service)
        return await self._store(image, plan.name, "Built")

    def _sources(self, plan: ImageBuild) -> tuple[Path, Path]:
        """Returns the context and the Dockerfile of a build."""
        build = plan.build
        context = Path(build["context"])
        path = ("services", plan.service, "build")
        if not context.is_absolute():
            message = f"{build['context']} is not on this machine: clone it, and name its folder"
            raise BuildError(str(self._project.problem((*path, "context"), message)))
        if not context.is_dir():
            raise BuildError(str(self._project.problem((*path, "context"), f"there is no folder {context}")))
        if "dockerfile_inline" in build:
            file = self._registries.workspace.new_path() / "Dockerfile"
            return context, write_lines(file, build["dockerfile_inline"].splitlines())
        name = build.get("dockerfile", "Dockerfile")
        dockerfile = dockerfile_in(context) if name == "Dockerfile" else context / name
        if dockerfile is None or not dockerfile.is_file():
            raise BuildError(str(self._project.problem(path, f"there is no file {context / name}")))
        return context, dockerfile

    def _settings(
        self, plan: ImageBuild, context: Path, builder: Builder, platform: Platform, *, warns: bool
    ) -> BuildSettings:
        tags = {name: local_tag(self._identity(name), platform) for name in self._project.model["services"]}
        options = builder_options(plan.build, self._project, builder, tags)
        if warns:
            for key, reason in sorted(options.unapplied.items()):
                problem = self._project.problem(("services", plan.service, "build", key), reason)
                self._registries.session.warn(f"warning: {problem}")
        return BuildSettings(context, self._identity(plan.service), options.arguments, options.environment)

    def _identity(self, service: str) -> str:
        return f"{self._project.directory} {label_value(self._project.name)} {service}"

    async def _find_builder(self, service: str) -> Builder:
        if self._builder is None:
            wanted = _chosen_builder(self._registries.session)
            where = self._project.locate("services", service, "build")
            if wanted == NO_BUILDER:
                raise BuildError(
                    f"{where}: {service} has to be built, and $ORCHESTRA_BUILDER is {NO_BUILDER}"
                )
            try:
                self._builder = await find_builder(Path(service), wanted)
            except NoBuilder as error:
                advice = (
                    f"{where}: to build the image of {service}, {error.remedy}. On Debian and Ubuntu, "
                    "`sudo apt install buildah` is enough. Or give the service an `image` in place of `build`"
                )
                raise BuildError("\n".join([advice, *error.problems])) from None
        return self._builder

    async def import_local_image(self, name: str) -> str:
        """Stores an image that the user's docker or podman has. Returns its reference, or "" if none has."""
        wanted = _chosen_builder(self._registries.session)
        if wanted == NO_BUILDER:
            return ""
        found = await read_local_image(name, self._registries.workspace, wanted)
        if found is None:
            return ""
        builder_name, image = found
        reference = await self._store(image, name, f"Copied from {builder_name} on this machine")
        self._progress.say("After you rebuild it there, `orchestra image load` takes the new version")
        return reference

    async def _store(self, image: ImageTree, name: str, action: str) -> str:
        stored = stored_name(name)
        sent = await self._registries.send(image, stored)
        self._progress.say(f"Image {name}  {action}: {sent}")
        return str(stored._replace(digest=image.descriptor.digest))


def stored_name(name: str) -> Reference:
    """Returns the name that an image of a Compose file has in the cluster registry."""
    reference = name_in_masters_registry(parse_reference(name))
    return reference._replace(tag=reference.tag or "latest", digest="")


def _chosen_builder(session: Session) -> str:
    """Returns the builder that the user has chosen, NO_BUILDER, or "" for the first that works."""
    name: str = getattr(session.options, "builder", "auto")
    if name in ("", "auto"):
        name = os.environ.get("ORCHESTRA_BUILDER") or "auto"
    if name not in BUILDER.choices:
        raise UsageError(f"$ORCHESTRA_BUILDER is {name!r}: write one of {', '.join(BUILDER.choices)}")
    return "" if name == "auto" else name


class _BuilderOutput:
    """Prints the builder's output, or in a quiet build keeps its last lines."""

    def __init__(self, session: Session, *, is_quiet: bool) -> None:
        self._session = session
        self._is_quiet = is_quiet
        self.kept: deque[str] = deque(maxlen=_KEPT_LINES_MAX)

    def report(self, line: str) -> None:
        if self._is_quiet:
            self.kept.append(line)
        else:
            self._session.warn(line)


@asynccontextmanager
async def open_builds(
    session: Session, client: Client, project: Project, progress: ProgressPrinter, *, is_quiet: bool
) -> AsyncIterator[Builds]:
    """Opens the cluster registry. `client` differs from the session's if `orchestra up` runs the cluster."""
    output = _BuilderOutput(session, is_quiet=is_quiet)
    up_server = "" if session.owns_client(client) else client.target
    async with open_registry_access(session, output.report, up_server, client) as registries:
        yield Builds(project, registries, progress, output)
