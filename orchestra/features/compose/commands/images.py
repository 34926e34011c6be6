"""Provides the images of a Compose project before it is applied: it builds, finds or pulls each of them."""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from orchestra.base.errors import Reported
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.session import Session
from orchestra.features.compose.commands.node_images import NodeImages, PullFailure, digest_of
from orchestra.features.compose.commands.projects import DeployedProject, progress_of
from orchestra.features.compose.conversion.builds import ImageBuild, choose_image, image_name, plan_builds
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data.pinning import pin_images
from orchestra.features.compose.conversion.target import ImageFacts, Target
from orchestra.features.compose.project import Project
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import parse_reference
from orchestra.pb import images_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.features.compose.commands.builds import Builds

# The values of `pull_policy` that name an interval begin like this.
_INTERVAL_POLICIES: Final = ("daily", "weekly", "every_", "refresh")


class ImagePolicy(NamedTuple):
    """When images are built and pulled."""

    build: Literal["always", "missing", "never"] = "missing"
    # "always", "missing", "never", or "policy" for each service's `pull_policy`.
    pull: str = "policy"
    is_build_quiet: bool = False
    is_pull_quiet: bool = False
    # In a dry run, nothing is built or pulled, and a missing image is no error.
    is_dry_run: bool = False


async def provide_images(
    session: Session,
    deployed: DeployedProject,
    project: Project,
    target: Target,
    services: Sequence[str],
    policy: ImagePolicy,
    progress: ProgressPrinter,
    recreated: Collection[str] = (),
) -> Target:
    """Provides the images of these services. Returns the target with their references and facts.

    A service that `target.references` has already runs that image of the cluster registry. `recreated` is
    that of `pin_images`. Raises: OrchestraError.
    """
    async with AsyncExitStack() as stack:
        provider = _Provider(session, deployed, project, target, policy, progress, stack)
        return await provider.provide(services, recreated)


def check_image_names(project: Project, services: Sequence[str]) -> None:
    """Raises Reported, with the file and line, if the name of a service's image is invalid."""
    for service in services:
        try:
            parse_reference(image_name(project, service))
        except FormatError as error:
            raise Reported(
                [f"error: {project.problem(('services', service, 'image'), str(error))}"]
            ) from None


class _Provider:
    def __init__(
        self,
        session: Session,
        deployed: DeployedProject,
        project: Project,
        target: Target,
        policy: ImagePolicy,
        progress: ProgressPrinter,
        stack: AsyncExitStack,
    ) -> None:
        self._session = session
        self._deployed = deployed
        self._project = project
        self._target = target
        self._policy = policy
        self._progress = progress
        self._pull_progress = progress_of(session, is_quiet=True) if policy.is_pull_quiet else progress
        self._stack = stack
        self._nodes = NodeImages(deployed, target, self._pull_progress)
        self._opened_builds: Builds | None = None
        # The results, as in `Target`.
        self._references = dict(target.references)
        self._facts: dict[str, ImageFacts] = {}
        # The references that were given or built, which no pull replaces.
        self._stored_references: set[str] = set()
        # By service, for `pin_images`.
        self._digests: dict[str, str] = {}
        # The digests that supersede those which `compose pull` has recorded, by the image's name.
        self._newer_digests: dict[str, str] = {}
        # Services with the same image share a pull.
        self._pulls: dict[str, asyncio.Future[pb.Image]] = {}

    async def provide(self, services: Sequence[str], recreated: Collection[str]) -> Target:
        check_image_names(self._project, services)
        for plan in plan_builds(self._project, services):
            if plan.service not in self._target.references:
                await self._provide_built(plan)
        self._stored_references = set(self._references.values())
        planned = Context(self._project, replace(self._target, references=self._references))
        images = {name: choose_image(planned, name) for name in services}
        copies = self._nodes.copies()
        # After `down`, a project that has moved from Docker still has the images that it ran there.
        self._references |= {service: copies[name] for service, name in images.items() if name in copies}
        images = {service: copies.get(name, name) for service, name in images.items()}
        await self._provide_all(images)
        # The conversion compares the VOLUMEs of the old and the new version.
        for service in services:
            deployed = planned.deployed_container(service)
            if deployed is not None and deployed[0].image not in self._facts:
                old = await self._nodes.find(service, deployed[0].image)
                if old is not None:
                    self._remember(deployed[0].image, old)
        # An update of some services keeps the record, from which the next one would take the older image.
        await self._nodes.record_digests(self._newer_digests)
        if not self._policy.is_dry_run:
            pulled = {image_name(self._project, service) for service in self._digests}
            await self._nodes.record_copies(
                {name: each for name, each in copies.items() if name not in pulled}
            )
        target = replace(self._target, references=self._references, images=self._facts)
        return pin_images(self._project, target, self._digests, recreated)

    async def _builds(self) -> "Builds":
        if self._opened_builds is None:
            from orchestra.features.compose.commands.builds import open_builds

            self._opened_builds = await self._stack.enter_async_context(
                open_builds(
                    self._session,
                    self._deployed.client,
                    self._project,
                    self._progress,
                    is_quiet=self._policy.is_build_quiet,
                )
            )
        return self._opened_builds

    async def _provide_built(self, plan: ImageBuild) -> None:
        policy = self._policy
        builds = await self._builds()
        is_forced = policy.build == "always" or (plan.is_always_built and policy.build != "never")
        if not is_forced or policy.is_dry_run:
            stored = await builds.stored_reference(plan.name)
            if stored:
                self._references[plan.service] = stored
            if stored or policy.is_dry_run or (plan.is_pulled_first and await self._can_pull(plan)):
                return
        if policy.build == "never":
            path = ("services", plan.service, "build")
            problem = self._project.problem(
                path, f"the image {plan.name} is missing, and --no-build is given"
            )
            raise Reported([f"error: {problem}"])
        self._references[plan.service] = await builds.build(plan)

    async def _can_pull(self, plan: ImageBuild) -> bool:
        try:
            if await self._nodes.find(plan.service, plan.name) is not None:
                return True
            if self._policy.pull == "never":
                return False
            await self._pull(plan.service, plan.name)
        except PullFailure:
            self._pull_progress.say(f"Image {plan.name}  Cannot be pulled, so it is built")
            return False
        return True

    async def _provide_all(self, images: dict[str, str]) -> None:
        results = await asyncio.gather(
            *map(self._provide_on_node, images, images.values()), return_exceptions=True
        )
        # By the image, so that one that several services use is reported once.
        errors: dict[str, str] = {}
        for service, result in zip(images, results, strict=True):
            if not isinstance(result, PullFailure):
                if result is not None:
                    raise result
            elif images[service] not in errors and not await self._import_local(service):
                message = f"cannot pull {images[service]}: {result}"
                problem = self._project.problem(("services", service, "image"), message)
                errors[images[service]] = f"error: {problem}"
        if errors:
            raise Reported([*errors.values(), "Nothing was changed."])

    async def _provide_on_node(self, service: str, planned: str) -> None:
        """Makes sure that a node has a service's image. `planned` is its reference unless it is updated."""
        name = image_name(self._project, service)
        if planned in self._stored_references:
            image = await self._nodes.find(service, planned)
            if image is None and not self._policy.is_dry_run:
                image = await self._nodes.pull(service, planned)
        else:
            image = await self._find_or_pull(service, name, planned)
            if image is not None and "@" not in name and _is_version_of(name, image.id):
                self._digests[service] = digest_of(image.id)
                planned = f"{name}@{digest_of(image.id)}"
        if image is not None:
            self._remember(planned, image)

    def _pull_policy(self, service: str) -> str:
        if self._policy.pull != "policy":
            return self._policy.pull
        return self._project.model["services"][service].get("pull_policy", "missing")

    async def _find_or_pull(self, service: str, name: str, planned: str) -> pb.Image | None:
        """Returns the image that a service is to run. It is None only in a dry run."""
        pull_policy = self._pull_policy(service)
        recorded = "" if "@" in name else self._nodes.recorded_digests().get(name, "")
        wanted = f"{name}@{recorded}" if recorded else self._present_version(service, name, planned)
        image = await self._nodes.find(service, wanted)
        if not recorded and len(self._target.nodes) == 1 and _is_version_of(name, wanted):
            # As in Docker, this takes what another project has pulled. Among several nodes, the tag of one
            # may be older than the version that runs.
            image = await self._nodes.find(service, name) or image
        if self._policy.is_dry_run:
            return image
        if image is None and pull_policy == "never":
            raise PullFailure("no node has it, and the pull policy is never")
        if image is None and pull_policy != "always" and wanted != name:
            # The registry may have dropped that version.
            with suppress(PullFailure):
                image = await self._pull(service, wanted)
        if image is None or pull_policy == "always":
            image = await self._pull(service, name)
        elif _is_from_masters(name, image) or pull_policy.startswith(_INTERVAL_POLICIES):
            # Asking the masters is cheap, and notices a tag that `orchestra push` has moved. If the registry
            # has dropped the tag or does not answer, the node's image stays in use.
            with suppress(PullFailure):
                image = await self._pull(service, name, is_quiet=True)
        if recorded not in ("", digest_of(image.id)):
            self._newer_digests[name] = digest_of(image.id)
        return image

    def _present_version(self, service: str, name: str, planned: str) -> str:
        """Returns `planned`, with the digest that the containers run if they were deployed without one."""
        containers = [each for each in self._nodes.containers(service) if each.spec.image == name]
        running = {digest_of(each.status.imageID) for each in containers} - {""}
        return f"{name}@{min(running)}" if "@" not in planned and len(running) == 1 else planned

    async def _pull(self, service: str, reference: str, *, is_quiet: bool = False) -> pb.Image:
        async def pull() -> pb.Image:
            image = await self._nodes.pull(service, reference)
            if not is_quiet:
                self._pull_progress.say(f"Image {reference}  Pulled")
            return image

        if reference not in self._pulls:
            self._pulls[reference] = asyncio.ensure_future(pull())
        return await self._pulls[reference]

    async def _import_local(self, service: str) -> bool:
        """Takes an image that no registry has from the user's docker or podman, if one of them has it."""
        if self._pull_policy(service) == "always" or self._references.get(service) in self._stored_references:
            # The builder's copy may be older than the image that is wanted, and than the one that runs.
            return False
        name = image_name(self._project, service)
        reference = await (await self._builds()).import_local_image(name)
        if reference:
            self._references[service] = reference
            self._remember(reference, await self._nodes.pull(service, reference))
        return bool(reference)

    def _remember(self, reference: str, image: pb.Image) -> None:
        settings = image.settings
        self._facts[reference] = ImageFacts(
            tuple(settings.volumes), tuple(settings.exposed_ports), tuple(settings.health_test)
        )


def _is_version_of(name: str, reference: str) -> bool:
    """Whether a reference has the repository of `name`, which a copy of a local image may not."""
    return parse_reference(name).qualified().name == parse_reference(reference).qualified().name


def _is_from_masters(name: str, image: pb.Image) -> bool:
    """Whether a node has got the image of this name from the cluster registry."""
    return not parse_reference(name).host and parse_reference(image.id).name == parse_reference(name).name
