"""The gRPC service Insight, which supplies the dashboard's overview, explanations and history.

Only the leader computes the answers. Followers forward each request to it, with the caller's identity. They
also keep a copy of the history, so that it survives a change of leader.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.contract import Context
from orchestra.aio.waiting import first_of
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.leader_service import LeaderService, on_leader, streams_on_leader
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, Forbidden, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.history.series import STEP_SECONDS
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.access.calls import CALLER, MasterCaller
from orchestra.security.auth.model import API_SERVER, MASTER_PREFIX, UNSECURED

if TYPE_CHECKING:
    from orchestra.features.diagnosis.control.service import InsightLeader

log = get_logger("insight")

INSIGHT: Final = pb.DESCRIPTOR.services_by_name["Insight"]
_RETRY_SECONDS: Final = 1.0


async def check_extensions(objects: ObjectStore) -> api.CheckExtensionsResponse:
    await import_in_thread("orchestra.features.diagnosis.control.checks.extensions")
    from orchestra.features.diagnosis.control.checks.extensions import ExtensionChecks

    response = api.CheckExtensionsResponse()
    for each in await ExtensionChecks(objects).problems():
        response.faults.add(problem=each.cause, remedy=each.remedy, fatal=each.is_fatal)
    return response


class Insight(LeaderService["InsightLeader"]):
    """The capitalized methods are the service's RPCs."""

    def __init__(self, objects: ObjectStore, forwarding: Forwarding) -> None:
        super().__init__(INSIGHT, forwarding)
        self._objects = objects
        self.history = ClusterHistory(self._now())
        # The object that answers requests while this master leads, and None while it does not.
        self._leader: InsightLeader | None = None

    def leading(self) -> "InsightLeader | None":
        """Raises Forbidden for a constrained impersonation, whose limits a follower cannot pass on."""
        if CALLER.get().is_constrained:
            raise Forbidden("this request shows all that a user may read, so it needs the verb impersonate")
        return self._leader

    def _now(self) -> float:
        return self._objects.clock.wall_ns() / NS_PER_SECOND

    async def lead(self, leader: "InsightLeader", interval_seconds: float) -> None:
        """Answers requests on this master, and samples resource usage every `interval_seconds`.

        `leader` is the local object that does both. The call is cancelled when this master stops leading.
        """
        self.history.resume(self._now())
        self._leader = leader
        try:
            await leader.run(interval_seconds)
        finally:
            self._leader = None

    async def follow(self, leader_changed: Callable[[], Awaitable[None]]) -> None:
        """Copies the history of whichever master leads. It ends only when cancelled."""
        CALLER.set(MasterCaller())
        while True:
            # When the leader changes, `first_of` cancels the copying, which then starts at the new leader.
            await first_of(self._copy_history(), leader_changed())

    async def _copy_history(self) -> None:
        # A history from this master's file may lack any series, so request all samples then.
        newest_sample_seconds = 0 if self.history.saved_at else self.history.series.newest
        # Request the ten minutes before our newest sample again, because our copy of them may be incomplete.
        request = pb.CopyRequest(since=max(0, newest_sample_seconds - 2 * STEP_SECONDS))
        try:
            async with aclosing(self.forwarding.stream(INSIGHT, "CopyHistory", request, None)) as parts:
                async for part in parts:
                    self.history.add_part(pb.HistoryPart.FromString(part))
        except ApiError as error:
            log.debug("cannot copy the history now", why=error)
        await asyncio.sleep(_RETRY_SECONDS)

    async def report_timeline_entries(self, entries: pb.HistoryPart) -> None:
        """Sends timeline entries to the leader, as this master and not as a user. Raises: ApiError."""
        CALLER.set(MasterCaller())
        await self.AddMarks(entries)

    @streams_on_leader
    async def Overview(
        self, leader: "InsightLeader", request: pb.OverviewRequest
    ) -> AsyncGenerator[bytes, None]:
        """Yields encoded updates of the cluster's overview. Raises: ApiError."""
        async with aclosing(leader.overview(request)) as updates:
            async for update in updates:
                yield update.SerializeToString(deterministic=True)

    @on_leader
    async def Why(self, leader: "InsightLeader", request: pb.Ref) -> pb.Explanation:
        """Explains the state of an object. Raises: ApiError."""
        return await leader.why(request)

    @on_leader
    async def WhyUrl(self, leader: "InsightLeader", request: pb.UrlRequest) -> pb.Explanation:
        """Explains how the cluster's routing rules handle a URL. Raises: ApiError."""
        return await leader.why_url(request.url)

    @on_leader
    async def History(self, leader: "InsightLeader", request: pb.HistoryRequest) -> pb.HistoryResponse:
        """Returns samples and timeline entries. Raises: ApiError."""
        return await leader.query_history(request, self._now())

    @on_leader
    async def Claims(self, leader: "InsightLeader", request: pb.ClaimsRequest) -> pb.ClaimsResponse:
        """Returns the disk usage of PersistentVolumeClaims. Raises: ApiError."""
        return await leader.claims(request)

    @on_leader
    async def ListTraffic(self, leader: "InsightLeader", request: pb.Ref) -> pb.TrafficResponse:
        """Returns the rates of routes' requests. Raises: ApiError."""
        return await leader.traffic(request)

    @on_leader
    async def AccessLog(self, leader: "InsightLeader", request: pb.AccessLogRequest) -> pb.AccessLogResponse:
        """Returns a route's latest log lines. Raises: ApiError."""
        return await leader.access_log(request)

    @on_leader
    async def Exposure(self, leader: "InsightLeader", request: pb.ExposureRequest) -> pb.ExposureResponse:
        """Returns what can be reached from where. Raises: ApiError."""
        return await leader.exposure()

    async def ListDestinations(
        self, request: pb.DestinationsRequest, context: Context
    ) -> pb.DestinationsResponse | bytes:
        """Returns the state of the destinations of notifications. A constrained impersonation may ask too."""
        if self._leader is None:
            return await self.forwarding.unary(INSIGHT, "ListDestinations", request, context)
        return self._leader.destinations()

    async def CopyHistory(self, request: pb.CopyRequest, context: Context) -> AsyncGenerator[Any, None]:
        """Streams the leader's history to a follower, which ends the call when the leader changes."""
        _require_master()
        if self._leader is None:
            raise Unavailable("this master does not lead", retry_after_ms=1000, not_done=True)
        async with aclosing(self.history.parts(request.since)) as parts:
            async for part in parts:
                yield part

    async def AddMarks(self, request: pb.HistoryPart, context: Context | None = None) -> pb.AddMarksResponse:
        """Adds another master's timeline entries to the history. Raises: ApiError."""
        _require_master()
        if self._leader is None:
            await self.forwarding.unary(INSIGHT, "AddMarks", request, context)
        else:
            for entry in request.marks:
                self._leader.timeline_recorder.add(entry)
        return pb.AddMarksResponse()


def _require_master() -> None:
    """Raises Forbidden unless a master calls on its own behalf. Users must not forge the history."""
    # If a master forwards Alice's request, the actor is the master and the user is Alice. In a master's own
    # calls, the user is API_SERVER.
    actor = CALLER.get().actor
    user = CALLER.get().user
    # With access control off, the actor is always the placeholder UNSECURED, even if a master calls.
    is_master = actor == UNSECURED or actor.name.startswith(MASTER_PREFIX)
    if not is_master or user.name != API_SERVER.name:
        raise Forbidden("only masters may call this")
