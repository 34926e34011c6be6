"""The gRPC service Drains. A follower forwards each call to the leader, with the caller's identity."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.forwarding import Forwarding
from orchestra.base.errors import BadRequest, Forbidden
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core
from orchestra.pb import drains_v1_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

if TYPE_CHECKING:
    from orchestra.api.rest.calls import RestCall
    from orchestra.api.rest.routes import Routes
    from orchestra.features.maintenance.control.drains import Drainer

DRAINS: Final = pb.DESCRIPTOR.services_by_name["Drains"]
# Far more than the state of a node with a thousand pods needs.
_JSON_BYTES_MAX: Final = 512 << 10


class DrainsService:
    def __init__(self, forwarding: Forwarding) -> None:
        self._forwarding = forwarding
        # Adds what the caller has done with an object to the history.
        self.record: Callable[[str, ObjectName], None] = lambda reason, subject: None
        self._create_drainer: Callable[[], Awaitable[Drainer]] | None = None

    async def lead(self, create_drainer: "Callable[[], Awaitable[Drainer]]") -> None:
        """Answers calls on this master, until it is cancelled."""
        self._create_drainer = create_drainer
        try:
            await asyncio.Event().wait()
        finally:
            self._create_drainer = None

    async def Step(self, request: pb.DrainRequest, context: Context | None) -> pb.DrainProgress:
        caller = CALLER.get()
        await caller.require(Attributes("get", "", "nodes", "", request.node))
        await caller.require(Attributes("list", "", "pods"))

        async def authorize(pod: core.Pod) -> None:
            verb, subresource = ("delete", "") if request.disable_eviction else ("create", "eviction")
            metadata = pod.metadata
            await caller.require(
                Attributes(verb, "", "pods", metadata.namespace, metadata.name, subresource=subresource)
            )

        if self._create_drainer is not None:
            progress = await (await self._create_drainer()).step(request, authorize)
            is_finished = progress.is_drained and request.mode == pb.DrainRequest.EVICT
            # A step that finds nothing to evict needs only a viewer's rights, and a viewer drains nothing.
            cordoning = Attributes("patch", "", "nodes", "", request.node)
            if is_finished and progress.state.was_cordoned and await caller.may(cordoning):
                reason = "Partly drained" if request.pod_selector else "Drained"
                self.record(reason, ObjectName("", request.node, "Node", ""))
            return progress
        if caller.is_constrained:
            raise Forbidden("only the leader can keep the limits of this impersonation: ask it directly")
        return pb.DrainProgress.FromString(await self._forwarding.unary(DRAINS, "Step", request, context))

    async def step_as_json(self, body: bytes) -> bytes:
        """Like `Step`, with both messages in protobuf's JSON form."""
        from google.protobuf import json_format

        # Nothing is parsed for a caller without rights.
        await CALLER.get().require(Attributes("list", "", "pods"))
        if len(body) > _JSON_BYTES_MAX:
            raise BadRequest("the request is too large")
        try:
            request = json_format.Parse(body, pb.DrainRequest())
        except (json_format.ParseError, UnicodeError) as error:
            raise BadRequest(f"the request is not valid: {str(error)[:200]}") from None
        return json_format.MessageToJson(await self.Step(request, None), indent=None).encode()


def add_drains(routes: "Routes", drains: DrainsService) -> None:
    """Adds the gRPC method Drains.Step as JSON, for the dashboard."""

    async def step(call: "RestCall") -> HttpResponse:
        progress = await drains.step_as_json(await call.read_body())
        return HttpResponse(200, (("content-type", "application/json"),), progress)

    routes.add_non_resource("/drains/v1/step", step, checks_rights=True, is_posted=True)
