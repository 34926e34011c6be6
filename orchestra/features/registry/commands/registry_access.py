"""Pushes container images to the cluster registry, and finds images there and in other registries.

This module imports aiohttp, which is slow, so import it lazily.
"""

import os
import re
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.errors import Forbidden, OrchestraError, Unavailable, UsageError
from orchestra.cli.masters_images import masters_registry
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.session import Session
from orchestra.features.registry.building import transfers
from orchestra.features.registry.building.build import NO_BUILDER, Recipe
from orchestra.features.registry.building.dockerfiles import dockerfile_in
from orchestra.features.registry.building.nodes import TargetCluster, TargetNode, platforms_for
from orchestra.features.registry.commands.building_flags import BUILDER, registries_file
from orchestra.images.distribution.client import RegistryClient
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci import labels
from orchestra.images.oci.platforms import Platform
from orchestra.images.oci.references import DOCKER_HUB, Reference, parse_reference
from orchestra.images.oci.targets import NodeTarget
from orchestra.images.trees import ImageTree
from orchestra.images.workspace import BuildWorkspace, open_workspace

if TYPE_CHECKING:
    from orchestra.client import Client
    from orchestra.pb import core


def name_in_masters_registry(reference: Reference) -> Reference:
    """Returns the name under which the masters store an image.

    A node looks for an image in the cluster registry only if its name has no host. So the host is dropped,
    or becomes part of the repository: quay.io/team/web becomes quay-io/team/web.
    """
    if not reference.host:
        return reference
    if reference.host == DOCKER_HUB:
        return reference._replace(host="", repository=reference.repository.removeprefix("library/"))
    # Podman gives this host to the images that it builds.
    if reference.host == "localhost":
        return reference._replace(host="")
    host = "-".join(re.findall("[a-z0-9]+", reference.host.lower()))
    return reference._replace(host="", repository=f"{host}/{reference.repository}")


def parse_platforms(words: Sequence[str]) -> list[Platform]:
    """Parses the values of --platform, and returns them sorted. Raises: UsageError."""
    found = set()
    for word in words:
        if not (parts := re.fullmatch(r"linux/(\w+)(?:/(v[\d.]+))?", word)):
            raise UsageError(f"--platform: write {word!r} as linux/amd64, linux/arm64 or linux/arm/v7")
        found.add(Platform("linux", *parts.groups("")).normalized())
    return sorted(found)


def nodes_of(objects: Sequence["core.Node"]) -> list[TargetNode]:
    """Returns each node's properties that matter for a build. Nodes without an architecture are left out."""
    from orchestra.objects.pods.isolation import NAMESPACES, RUNTIME_LABEL

    found = []
    for each in objects:
        node_labels = each.metadata.labels
        # Only 32-bit Arm nodes have the label VARIANT. Its value is the Arm version, such as v7.
        name = f"{each.status.nodeInfo.architecture}/{node_labels.get(labels.VARIANT, '')}"
        if parts := re.fullmatch(r"([a-z0-9]+)/(v\d)?", name):
            platform = Platform("linux", *parts.groups(default="")).normalized()
            # An image can use the Python and the C library that are installed on the node, so `target` also
            # has their versions, which the node publishes as labels.
            target = NodeTarget.from_labels(platform, node_labels)
            has_namespaces = node_labels.get(RUNTIME_LABEL, NAMESPACES) == NAMESPACES
            found.append(TargetNode(each.metadata.name, target, has_namespaces))
    return found


@dataclass
class RegistryAccess:
    """The registries that one command talks to. Methods raise OrchestraError and OSError."""

    session: Session
    # The cluster registry.
    masters: RegistryClient
    workspace: BuildWorkspace
    # Closes the other registries that `find` opens.
    _stack: AsyncExitStack
    # `orchestra up` can start a cluster itself. This is then the API client to use instead of the session's.
    _client: "Client | None" = None

    async def cluster(self) -> TargetCluster:
        """Lists the nodes that images are built for."""
        from orchestra.objects.kinds import NODE

        try:
            return TargetCluster(nodes_of((await (self._client or self.session.client).list(NODE)).items))
        except Forbidden:
            return TargetCluster(why_none="you may not list the cluster's nodes")

    def _builder(self, source: Path) -> str:
        """Returns the Dockerfile builder that the user has chosen, such as "podman", or "" for automatic.

        The flag --builder takes precedence over the environment variable $ORCHESTRA_BUILDER. In both, the
        value NO_BUILDER means to ignore the Dockerfile, and pack the files of `source` directly.

        The variable may have been set for other projects. So a builder from it, unlike one from the flag, is
        ignored if `source` has no Dockerfile, or if the user passes an option for builds without one: --base,
        --python, --include, or a command after `--`.
        """
        options = self.session.options
        name = os.environ.get("ORCHESTRA_BUILDER") or "auto"
        if BUILDER.name in self.session.given_flags:
            name = options.builder
        elif name not in BUILDER.choices:
            raise UsageError(f"$ORCHESTRA_BUILDER is {name!r}: write one of {', '.join(BUILDER.choices)}")
        elif name != NO_BUILDER and (
            not dockerfile_in(source)
            or any((options.base, options.python, options.include, self.session.trailing_arguments))
        ):
            return ""
        return "" if name == "auto" else name

    async def recipe(self, source: Path, platforms: Sequence[Platform] = ()) -> Recipe:
        """Returns the recipe for building `source` according to the flags."""
        options = self.session.options
        if options.python and not re.fullmatch(r"3\.\d+", options.python):
            raise UsageError(f"--python: write {options.python!r} as 3.12")
        recipe = Recipe(
            source, self.session.trailing_arguments or (), options.include, platforms, options.python
        )
        recipe = recipe._replace(builder=self._builder(source), find_cluster=self.cluster)
        if not options.base:
            return recipe
        # Without --platform, get the base image for the nodes' platforms, and accept that it lacks some.
        wanted = platforms or platforms_for((await self.cluster()).nodes, given=())
        name, base = await self.find(parse_reference(options.base), wanted, may_lack=not platforms)
        return recipe._replace(base=base, base_is_from_masters=not name.host)

    async def send(self, image: ImageTree, name: Reference) -> str:
        """Pushes an image to the masters. Returns a phrase that states how much data was sent."""
        try:
            sent = await transfers.send(image, self.masters, name)
        except RegistryError as error:
            if not error.status:
                raise Unavailable(f"cannot reach the registry: {error}") from error
            raise
        if not sent.size:
            return f"the masters already have all {size_text(sent.total)}"
        return f"sent {size_text(sent.size)} of {size_text(sent.total)}"

    async def find(
        self, name: Reference, platforms: Sequence[Platform], *, may_lack: bool = False
    ) -> tuple[Reference, ImageTree]:
        """Finds an image as a node would: at the masters, and then at its own registry or a mirror.

        Returns its name, which has no host if the masters have the image, and the image. The image must exist
        for all `platforms`. With `may_lack`, it may lack all but one of them.
        """
        from orchestra.images.distribution.helpers import saved_logins
        from orchestra.images.distribution.registries import load_registries

        errors = []
        if not name.host:
            try:
                return name, await transfers.find(
                    self.masters, name.repository, name.version, platforms, self.workspace, may_lack=may_lack
                )
            except RegistryError as error:
                # An error without an HTTP status means that the registry has not answered. That is tolerated
                # if the user has configured no server, so that only the default local address was tried.
                if not error.status and not self.session.settings.is_server_configured:
                    self.workspace.report(
                        f"no master answers on this machine: looking for {name.qualified()}"
                    )
                elif error.status != 404:
                    raise
                errors.append(str(error))
        for location in load_registries(registries_file(self.session)).places(name.qualified()):
            configured_login = location.endpoints[0].login
            saved = await saved_logins(location.host, location.repository, warn=errors.append)
            logins = filter(None, (configured_login, *saved))
            # Try each login, and then anonymous access, for as long as the registry refuses them.
            for login in (*logins, None):
                registry = RegistryClient([replace(endpoint, login=login) for endpoint in location.endpoints])
                await self._stack.enter_async_context(registry)
                try:
                    image = await transfers.find(
                        registry,
                        location.repository,
                        name.version,
                        platforms,
                        self.workspace,
                        may_lack=may_lack,
                    )
                except RegistryError as error:
                    errors.append(str(error))
                    if error.status not in (401, 403):
                        break
                else:
                    return name.qualified(), image
        raise OrchestraError(f"cannot get {name}: {'; '.join(dict.fromkeys(errors))}")


@asynccontextmanager
async def open_registry_access(
    session: Session,
    print_progress: Callable[[str], None],
    up_server: str = "",
    up_client: "Client | None" = None,
) -> AsyncIterator[RegistryAccess]:
    """Opens the cluster registry and a BuildWorkspace for one command. Raises: OrchestraError.

    `print_progress` gets the progress messages. If `orchestra up` has started a cluster itself, `up_server`
    and `up_client` are its address and its API client, which are used instead of the session's.
    """
    with open_workspace(print_progress) as workspace:
        async with masters_registry(session, up_server) as masters, AsyncExitStack() as stack:
            yield RegistryAccess(session, masters, workspace, stack, up_client)
