"""Collects the supervision trees of masters and agents."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from orchestra.aio.actor_reports import actors_report
from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.metadata import FORWARDED_BY
from orchestra.aio.supervisor import ActorStatus
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, BadRequest, NotFound, Unavailable
from orchestra.base.log import get_logger
from orchestra.objects.kinds import NODE
from orchestra.pb import api_v1_pb2 as api

log = get_logger("api")

_CLUSTER: Final = api.DESCRIPTOR.services_by_name["Cluster"]
_USER_SECONDS: Final = 4.0
# The overview waits for the other masters, so it asks them only so often, and gives them little time.
_OVERVIEW_INTERVAL_SECONDS: Final = 15.0
_OVERVIEW_SECONDS: Final = 0.5


class ActorTrees:
    """`addresses` returns the API addresses of the running masters, this one included."""

    def __init__(
        self,
        name: str,
        actors: Callable[[], Sequence[ActorStatus]],
        addresses: Callable[[], Awaitable[Sequence[str]]],
        objects: ObjectStore,
        agents: AgentsService,
        forwarding: Forwarding,
    ) -> None:
        self._name = name
        self._actors = actors
        self._addresses = addresses
        self._objects = objects
        self._agents = agents
        self._forwarding = forwarding
        self._others: Sequence[api.ActorsResponse] = ()
        self._others_expire_at = float("-inf")

    def own(self) -> api.ActorsResponse:
        return actors_report(f"master/{self._name}", self._actors())

    async def answer(self, request: api.ActorsRequest, context: Context) -> api.ActorsResponse | bytes:
        if request.master and request.node:
            raise BadRequest("name a master or a node, not both")
        if request.master:
            # A master that looks for another one by name asks all, since only the Raft group knows names.
            if request.master == self._name or FORWARDED_BY in dict(context.invocation_metadata()):
                return self.own()
            for tree in await self._ask_others(_USER_SECONDS):
                if tree.process == f"master/{request.master}":
                    return tree
            raise NotFound(f'no master "{request.master}" answers: `orchestra member list` shows the masters')
        hub = self._agents.hub
        if hub is None:
            return await self._forwarding.unary(_CLUSTER, "Actors", request, context)
        if not request.node:
            return self.own()
        await self._objects.get(NODE, "", request.node)
        session = hub.session(request.node)
        report = None if session is None else await hub.usage_queries.ask_actors(session)
        if report is None:
            raise Unavailable(f'the agent of node "{request.node}" does not answer')
        return report.actors

    async def of_masters(self) -> list[api.ActorsResponse]:
        """Returns this master's tree, and recent ones of the other masters that answer."""
        now = asyncio.get_running_loop().time()
        if now >= self._others_expire_at:
            self._others_expire_at = now + _OVERVIEW_INTERVAL_SECONDS
            self._others = await self._ask_others(_OVERVIEW_SECONDS)
        return [self.own(), *self._others]

    async def _ask_others(self, seconds: float) -> list[api.ActorsResponse]:
        try:
            async with asyncio.timeout(seconds):
                addresses = await self._addresses()
        except (ApiError, TimeoutError) as error:
            log.debug("cannot list the masters", why=error)
            return []
        if len(addresses) < 2:
            return []
        trees = await asyncio.gather(*(self._ask(address, seconds) for address in addresses))
        return [tree for tree in trees if tree is not None and tree.process != f"master/{self._name}"]

    async def _ask(self, address: str, seconds: float) -> api.ActorsResponse | None:
        request = api.ActorsRequest(master=self._name)
        try:
            answer = await self._forwarding.ask_master(address, _CLUSTER, "Actors", request, seconds)
        except (ApiError, TimeoutError) as error:
            # A master that is down is reported elsewhere.
            log.debug("a master does not tell its actors", address=address, why=error)
            return None
        return api.ActorsResponse.FromString(answer)
