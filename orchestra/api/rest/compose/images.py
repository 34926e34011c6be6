"""Answers POST /compose/v1/image, which returns the settings of an image that a pasted Compose file names.

The conversion gives each VOLUME of an image a PersistentVolumeClaim, so that its data survives an update.
Only a node can read an image. So before the dashboard deploys a project, it asks here for each image, and
passes the settings on in its next `PlanRequest`. `orchestra compose up` asks the nodes in the same way, and
needs the same permissions.
"""

import asyncio
import contextlib
import json
from collections.abc import Sequence
from typing import Final

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.grpc.images import ImagesService
from orchestra.api.requests.objects import list_bounded_page
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.compose.limits import RequestLimit
from orchestra.api.rest.compose.messages import ImageSettings
from orchestra.base.errors import BadRequest, Forbidden, NotFound, Unavailable
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import parse_reference
from orchestra.objects import kinds
from orchestra.objects.pods.images import docker_configs_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core
from orchestra.pb import images_v1_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes
from orchestra.store.objects import ObjectStore

# In a larger cluster, only the first nodes are considered.
_NODES_MAX: Final = 500
_NODES_BYTES_MAX: Final = 8 << 20
# The most nodes that are asked whether they have an image.
_SEARCHED_NODES_MAX: Final = 4
_PULL_MINUTES_MAX: Final = 30


class ImageReader:
    """Finds an image on a node, or has a node pull it, with the permissions of the current caller."""

    def __init__(self, objects: ObjectStore, images: ImagesService) -> None:
        self._objects = objects
        self._images = images
        self._limit = RequestLimit("pulling images")

    async def answer(self, call: RestCall) -> HttpResponse:
        """Returns the `ImageSettings` as JSON, or `null` if the node's agent is too old to report them.

        The parameter `image` names the image, and `namespace` selects the pull secrets. Raises: ApiError.
        """
        await CALLER.get().require(Attributes("list", "", kinds.NODE.plural))
        reference = call.query.text("image")
        try:
            names = set(parse_reference(reference).names_on_nodes())
        except FormatError as error:
            raise BadRequest(str(error)) from None
        with self._limit.admit(CALLER.get().user.name):
            try:
                async with asyncio.timeout(_PULL_MINUTES_MAX * 60):
                    nodes = await self._ready_nodes(names)
                    image = await self._find(nodes, names)
                    if image is None:
                        image = await self._pull(nodes, reference, call.query.text("namespace"))
            except TimeoutError:
                raise Unavailable(f"cannot pull {reference}: timed out") from None
        settings = None
        if image.HasField("settings"):
            settings = ImageSettings(
                volumes=list(image.settings.volumes),
                ports=list(image.settings.exposed_ports),
                health_test=list(image.settings.health_test),
                digest=parse_reference(image.id).digest,
            )
        headers = (("content-type", "application/json"), ("cache-control", "no-store"))
        return HttpResponse(200, headers, json.dumps(settings).encode())

    async def _ready_nodes(self, names: set[str]) -> list[core.Node]:
        """Returns the ready nodes: first those whose status lists one of the names, then untainted ones."""
        page = await list_bounded_page(self._objects, kinds.NODE, "", _NODES_MAX, _NODES_BYTES_MAX)
        ready = [node for node in map(core.Node.FromString, page.items) if is_ready(node)]
        if not ready:
            raise Unavailable("no node of the cluster is ready")

        def rank(node: core.Node) -> tuple[bool, bool]:
            lacks_image = all(names.isdisjoint(each.names) for each in node.status.images)
            return lacks_image, bool(node.spec.taints)

        return sorted(ready, key=rank)

    async def _find(self, nodes: Sequence[core.Node], names: set[str]) -> pb.Image | None:
        # A node's status lists only its largest images, so nodes that do not list this one are asked too.
        for node in nodes[:_SEARCHED_NODES_MAX]:
            await _require_for_images("get", node)
            try:
                listed = await self._images.List(pb.ListRequest(node=node.metadata.name), None)
            except Unavailable:
                continue
            for image in pb.ImageList.FromString(listed).images:
                if names & {image.id, *image.names}:
                    return image
        return None

    async def _pull(self, nodes: Sequence[core.Node], reference: str, namespace: str) -> pb.Image:
        """Tries one node of each architecture, since the image may exist for only one of them."""
        secrets = await self._pull_secrets(namespace)
        by_architecture: dict[str, core.Node] = {}
        for node in nodes:
            by_architecture.setdefault(node.status.nodeInfo.architecture, node)
        failures = []
        for node in by_architecture.values():
            await _require_for_images("create", node)
            request = pb.PullRequest(node=node.metadata.name, image=reference, secrets=secrets)
            try:
                async with contextlib.aclosing(self._images.Pull(request, None)) as responses:
                    async for response in responses:
                        progress = pb.PullProgress.FromString(response)
                        if progress.HasField("image"):
                            return progress.image
                raise Unavailable(f"the pull of {reference} was interrupted: try again")
            except BadRequest as error:
                failures.append(f"node {request.node}: {error.message}")
        raise BadRequest(f"cannot pull {reference}: {'; '.join(failures)}")

    async def _pull_secrets(self, namespace: str) -> list[bytes]:
        """Returns the registry logins of the namespace's default ServiceAccount that the caller may read."""
        caller = CALLER.get()
        configs: list[bytes] = []
        # A new project has no namespace yet. If a login was needed, the pull's error says so.
        with contextlib.suppress(NotFound, Forbidden):
            if namespace:
                await caller.require(
                    Attributes("get", "", kinds.SERVICE_ACCOUNT.plural, namespace, "default")
                )
                account = await self._objects.get(kinds.SERVICE_ACCOUNT, namespace, "default")
                for each in account.imagePullSecrets:
                    await caller.require(Attributes("get", "", kinds.SECRET.plural, namespace, each.name))
                    configs += docker_configs_of(await self._objects.get(kinds.SECRET, namespace, each.name))
        return configs


async def _require_for_images(verb: str, node: core.Node) -> None:
    """Makes the check that the gRPC service Images makes for its own callers. Raises: Forbidden."""
    await CALLER.get().require(
        Attributes(verb, "", kinds.NODE.plural, name=node.metadata.name, subresource="images")
    )
