"""Term: all that the leader runs for the service Insight during one term."""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.base.errors import BadRequest
from orchestra.control.insight.history.marker import Marker
from orchestra.control.insight.history.queries import look_back
from orchestra.control.insight.history.sampler import Sampler
from orchestra.control.insight.history.storage import History
from orchestra.control.insight.overview import overview
from orchestra.control.insight.permissions import Rights
from orchestra.control.insight.publisher import Board
from orchestra.control.insight.sources import Masters, Sources
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes, User
from orchestra.store.objects import ObjectStore

if TYPE_CHECKING:
    from orchestra.control.insight.why.route_chain import SiteChain

# Advice takes a rehearsal of the whole cluster, so a page that asks again gets the same for this long.
_ADVICE_SECONDS: Final = 20.0
_ADVICE_KEPT: Final = 64


class Term:
    """`usage` has the methods of the service Metrics."""

    def __init__(
        self, objects: ObjectStore, sources: Sources, history: History, masters: Masters, usage: Any
    ) -> None:
        self._objects = objects
        self._sources = sources
        self._hub = sources.hub
        self._history = history
        self._usage = usage
        self.board = Board(sources, masters, objects)
        self.marker = Marker(history, objects, self._hub.informers, masters.own_name)
        self._advice: OrderedDict[tuple[User, str, str], tuple[float, pb.Step | None]] = OrderedDict()

    async def run(self, interval_seconds: float) -> None:
        """Runs until it is cancelled. With an interval of 0 no samples are taken."""
        async with Supervisor("insight", rng=self._objects.rng) as supervisor:
            supervisor.start("overview", self.board.run)
            supervisor.start("marks", self.marker.run)
            if interval_seconds:
                sampler = Sampler(self._history, self._hub, self._objects.clock, interval_seconds)
                supervisor.start("samples", sampler.run)
            await supervisor.wait_for_failure()

    def overview(self, request: pb.OverviewRequest) -> AsyncGenerator[pb.OverviewUpdate, None]:
        """Yields the updates of the current caller's overview. Raises: ApiError."""
        return overview(self.board, request)

    async def look_back(self, request: pb.HistoryRequest, now_seconds: float) -> pb.HistoryResponse:
        """Returns the samples and marks that the current caller may see. Raises: ApiError."""
        return await look_back(self._history, self._objects, request, now_seconds)

    async def why(self, ref: pb.Ref) -> pb.Explanation:
        """Explains an object to the current caller. Raises: ApiError."""
        kind = self._objects.kinds.in_group(ref.group, ref.kind)
        if not ref.kind or not ref.name:
            raise BadRequest("name an object by its group, kind, namespace and name")
        if kind is None:
            # Another server may have the kind, or it is not stored.
            return pb.Explanation()
        namespace = ref.namespace if kind.namespaced else ""
        await CALLER.get().require(Attributes("get", kind.group, kind.plural, namespace, ref.name))
        obj = await self._objects.get(kind, namespace, ref.name)
        return await (await self._chain()).explain(obj)

    async def why_url(self, url: str) -> pb.Explanation:
        """Explains the rules for a URL to the current caller. Raises: ApiError."""
        return await (await self._chain()).explain_url(url)

    async def _chain(self) -> "SiteChain":
        module = await import_in_thread("orchestra.control.insight.why.route_chain")
        checks = await import_in_thread("orchestra.control.insight.route_checks.services")
        await checks.wait_for_caches(self._hub.informers)
        rights = Rights()
        chain: SiteChain = module.SiteChain(
            self._objects, self._sources, rights, lambda pod: self._advise(pod, rights)
        )
        return chain

    async def _advise(self, pod: core.Pod, rights: Rights) -> pb.Step | None:
        key = (CALLER.get().user, pod.metadata.uid, unscheduled_message(pod))
        now = asyncio.get_running_loop().time()
        known = self._advice.get(key)
        if known is None or known[0] < now:
            placement = await import_in_thread("orchestra.control.insight.why.placement")
            known = now + _ADVICE_SECONDS, await placement.advise(self._objects, self._usage, rights, pod)
            self._advice[key] = known
            if len(self._advice) > _ADVICE_KEPT:
                self._advice.popitem(last=False)
        return known[1]
