"""Answers POST /compose/v1/image, which returns the settings of an image that a pasted Compose file names.

The conversion gives each VOLUME of an image a PersistentVolumeClaim, so that its data survives an update.
Only a node can read an image. So before the dashboard deploys a project, it asks here for each image, and
passes the settings on in its next `PlanRequest`.
"""

import asyncio
import contextlib
import json
from typing import Final

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.grpc.images import ImagesService
from orchestra.api.grpc.security.rules import pull_rule
from orchestra.api.rest.calls import RestCall
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, Forbidden, NotFound, Unavailable
from orchestra.features.compose.api.pasting.limits import RequestLimit
from orchestra.features.compose.api.pasting.messages import ImageSettings
from orchestra.images.oci.references import parse_reference
from orchestra.objects import kinds
from orchestra.objects.pods.images import docker_configs_of
from orchestra.pb import images_v1_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

_PULL_MINUTES_MAX: Final = 30


class ImageReader:
    """Finds an image on a node, or has a node pull it, with the permissions of the current caller."""

    def __init__(self, objects: ObjectStore, images: ImagesService) -> None:
        self._objects = objects
        self._images = images
        self._limit = RequestLimit("pulling images")

    async def answer(self, call: RestCall) -> HttpResponse:
        """Returns the `ImageSettings` as JSON. Raises: ApiError.

        The parameter `image` names the image, and `namespace` selects the pull secrets. With `pull=never`,
        a node must have the image already.
        """
        namespace = call.query.text("namespace")
        request = pb.PullRequest(
            image=call.query.text("image"),
            secrets=await self._pull_secrets(namespace),
            namespace=namespace or "default",
            policy="Never" if call.query.text("pull") == "never" else "IfNotPresent",
        )
        for right in pull_rule(request):
            await CALLER.get().require(right)
        with self._limit.admit(CALLER.get().user.name):
            try:
                async with asyncio.timeout(_PULL_MINUTES_MAX * 60):
                    image = await self._pull(request)
            except TimeoutError:
                raise Unavailable(f"cannot pull {request.image}: timed out") from None
        settings = ImageSettings(
            volumes=list(image.settings.volumes),
            ports=list(image.settings.exposed_ports),
            health_test=list(image.settings.health_test),
            digest=parse_reference(image.id).digest,
        )
        headers = (("content-type", "application/json"), ("cache-control", "no-store"))
        return HttpResponse(200, headers, json.dumps(settings).encode())

    async def _pull(self, request: pb.PullRequest) -> pb.Image:
        try:
            async with contextlib.aclosing(self._images.Pull(request, None)) as responses:
                async for response in responses:
                    progress = pb.PullProgress.FromString(response)
                    if progress.image.HasField("settings"):
                        return progress.image
        except BadRequest as error:
            raise BadRequest(f"cannot pull {request.image}: {error.message}") from None
        raise Unavailable(f"no node has reported the settings of {request.image}: try again")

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
