"""Runs the gRPC service Insight on the leader. Every master forwards its calls here."""

import asyncio
from collections import OrderedDict, defaultdict
from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest
from orchestra.control.agents.hub import AgentHub
from orchestra.features.diagnosis.control.history.queries import query_history
from orchestra.features.diagnosis.control.history.recorder import TimelineRecorder
from orchestra.features.diagnosis.control.history.sampler import UsageSampler
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.features.diagnosis.control.overview import overview
from orchestra.features.diagnosis.control.permissions import CallerPermissions
from orchestra.features.diagnosis.control.publisher import OverviewPublisher
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.features.diagnosis.control.visibility import visible
from orchestra.objects import kinds, volumes
from orchestra.objects.kinds import LEASE, SECRET
from orchestra.objects.nodes import LEASE_NAMESPACE
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.problems.problem import NOTIFICATION_SECRET_TYPE
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes, User

if TYPE_CHECKING:
    from orchestra.features.diagnosis.control.explanations.placement import UsageSource
    from orchestra.features.diagnosis.control.explanations.route_chain import RouteChain
    from orchestra.features.diagnosis.control.notifications.notifier import Notifier

# "Advice" is the step that says why no node takes a pod, and which changes would help. Finding it means
# simulating the scheduler on the whole cluster, so it is cached for this long.
_ADVICE_SECONDS: Final = 20.0
_ADVICE_CACHE_ENTRIES_MAX: Final = 64
_SYSTEM_NAMESPACE: Final = "kube-system"
CLAIMS_MAX: Final = 100


def _is_destination(secret: core.Secret) -> bool:
    return secret.type == NOTIFICATION_SECRET_TYPE and secret.metadata.namespace == _SYSTEM_NAMESPACE


class InsightLeader:
    """The leader's implementation of the Insight service.

    Args:
        usage: returns the current resource usage of nodes and pods.
        guarded: the store for writes, which fail once this master no longer leads.
    """

    def __init__(
        self,
        objects: ObjectStore,
        sources: InsightSources,
        history: ClusterHistory,
        masters: MastersInfo,
        usage: "UsageSource",
        guarded: ObjectStore | None = None,
    ) -> None:
        self._guarded = guarded or objects
        self._destination_secrets: dict[str, core.Secret] = {}
        self._notifier: Notifier | None = None
        self._objects = objects
        self._sources = sources
        self._hub = sources.hub
        self._history = history
        self._masters = masters
        self._usage = usage
        self.publisher = OverviewPublisher(sources, masters, objects, history)
        self.timeline_recorder = TimelineRecorder(history, objects, self._hub.informers, masters.own_name)
        # Maps (caller, pod's uid, scheduler's message) to (expiry in the event loop's time, advice).
        self._advice: OrderedDict[tuple[User, str, str], tuple[float, pb.Step | None]] = OrderedDict()

    async def run(self, interval_seconds: float) -> None:
        """Runs until it is cancelled. It samples usage at this interval, or never if the interval is 0."""
        async with Supervisor("insight", rng=self._objects.rng) as supervisor:
            supervisor.start("overview", self.publisher.run)
            supervisor.start("marks", self.timeline_recorder.run)
            supervisor.start("notifications", self._notify)
            if interval_seconds:
                sampler = UsageSampler(self._history, self._hub, self._objects.clock, interval_seconds)
                supervisor.start("samples", sampler.run)
            # Waits until `run` is cancelled: a task that the supervisor restarts does not count as a failure.
            await supervisor.wait_for_failure()

    async def _notify(self) -> None:
        """Follows the destinations' Secrets, and loads the notifier with the first."""
        secrets = self._destination_secrets = {}
        changed = asyncio.Event()

        def secret_changed(old: core.Secret | None, new: core.Secret | None) -> None:
            if old is not None and _is_destination(old):
                secrets.pop(old.metadata.name, None)
                changed.set()
            if new is not None and _is_destination(new):
                secrets[new.metadata.name] = new
                changed.set()

        informer = self._hub.informers.of(SECRET)
        await informer.synced.wait()
        unsubscribe = informer.subscribe(secret_changed, replays=False)
        try:
            for name in informer.names(_SYSTEM_NAMESPACE):
                secret_changed(None, informer.get(_SYSTEM_NAMESPACE, name))
            await changed.wait()
            await import_in_thread("orchestra.features.diagnosis.control.notifications.notifier")
            from orchestra.features.diagnosis.control.notifications.notifier import Notifier

            notifier = self._notifier = Notifier(self._guarded, self.publisher, secrets, changed)
            await notifier.run()
        finally:
            self._notifier = None
            unsubscribe()

    def destinations(self) -> pb.DestinationsResponse:
        """Returns the destinations of notifications. One that is still being loaded has only its name."""
        known = {} if self._notifier is None else {each.secret: each for each in self._notifier.statuses()}
        statuses = [
            known.get(name, pb.Destination(secret=name)) for name in sorted(self._destination_secrets)
        ]
        return pb.DestinationsResponse(destinations=statuses)

    def overview(self, request: pb.OverviewRequest) -> AsyncGenerator[pb.OverviewUpdate, None]:
        """Yields the updates of the current caller's overview. Raises: ApiError."""
        return overview(self.publisher, request)

    async def query_history(self, request: pb.HistoryRequest, now_seconds: float) -> pb.HistoryResponse:
        """Returns the samples and timeline entries that the current caller may see.

        `now_seconds` is the current Unix time. Raises: ApiError.
        """
        return await query_history(self._history, self._objects, request, now_seconds)

    async def claims(self, request: pb.ClaimsRequest) -> pb.ClaimsResponse:
        """Returns the disk usage of PersistentVolumeClaims to the current caller. Raises: ApiError."""
        return await claim_usage(self._hub, request)

    async def traffic(self, ref: pb.Ref) -> pb.TrafficResponse:
        """Returns the rates of routes' requests to the current caller. Raises: ApiError."""
        await import_in_thread("orchestra.features.diagnosis.control.route_monitoring")
        from orchestra.features.diagnosis.control.route_monitoring import route_traffic

        return await route_traffic(self._hub, self._objects, ref)

    async def access_log(self, request: pb.AccessLogRequest) -> pb.AccessLogResponse:
        """Returns a route's latest log lines to the current caller. Raises: ApiError."""
        await import_in_thread("orchestra.features.diagnosis.control.route_monitoring")
        from orchestra.features.diagnosis.control.route_monitoring import access_log

        return await access_log(self._hub, self._objects, request)

    async def exposure(self) -> pb.ExposureResponse:
        """Returns to the current caller what can be reached from where. Raises: ApiError."""
        await import_in_thread("orchestra.features.diagnosis.control.exposure.listing")
        from orchestra.features.diagnosis.control.exposure.listing import list_exposure

        return await list_exposure(self._sources, self._masters)

    async def why(self, ref: pb.Ref) -> pb.Explanation:
        """Explains an object to the current caller. Raises: ApiError."""
        kind = self._objects.kinds.in_group(ref.group, ref.kind)
        if not ref.kind or not ref.name:
            raise BadRequest("name an object by its group, kind, namespace and name")
        if kind is None:
            # This master stores no such kind. It may be one that an aggregated API server serves.
            return pb.Explanation()
        namespace = ref.namespace if kind.namespaced else ""
        await CALLER.get().require(Attributes("get", kind.group, kind.plural, namespace, ref.name))
        if kind is LEASE and namespace == LEASE_NAMESPACE:
            from orchestra.apiserver.node_leases.reader import LeaseReader

            # A node's Lease is not stored, and has no causes of its own. This only checks that it exists.
            await LeaseReader(self._objects).get_encoded(kind, namespace, ref.name)
            return pb.Explanation()
        obj = await self._objects.get(kind, namespace, ref.name)
        permissions = CallerPermissions()
        explanation = await (await self._new_explainer(permissions)).explain(obj)
        return await self._with_problems(explanation, permissions, ObjectName.of(obj))

    async def why_url(self, url: str) -> pb.Explanation:
        """Explains to the current caller how requests for a URL are routed. Raises: ApiError."""
        permissions = CallerPermissions()
        explanation = await (await self._new_explainer(permissions)).explain_url(url)
        return await self._with_problems(explanation, permissions)

    async def _with_problems(
        self, explanation: pb.Explanation, permissions: CallerPermissions, *asked: ObjectName
    ) -> pb.Explanation:
        """Adds the problems that concern the objects of an explanation, or those that were asked about."""
        await import_in_thread("orchestra.features.diagnosis.control.explanations.known_problems")
        from orchestra.features.diagnosis.control.explanations.known_problems import add_problem, concerning

        names = [*asked, *(ObjectName.from_ref(step.ref) for step in explanation.steps)]
        # The chain has followed the explained problems. Those of other paths and Services do not count.
        roots = [ObjectName.from_ref(step.ref) for step in explanation.steps[:1] if step.state != pb.WELL]
        for problem in concerning(await self.publisher.problems(), names):
            if problem.is_explained and not concerning([problem], (*asked, *roots)):
                continue
            for each in await visible([problem], permissions, problem.namespace):
                add_problem(explanation, each)
        return explanation

    async def _new_explainer(self, permissions: CallerPermissions) -> "RouteChain":
        await import_in_thread("orchestra.features.diagnosis.control.explanations.route_chain")
        from orchestra.features.diagnosis.control.explanations.route_chain import RouteChain

        await import_in_thread("orchestra.features.diagnosis.control.route_checks.services")
        from orchestra.features.diagnosis.control.route_checks.services import wait_for_caches

        await wait_for_caches(self._hub.informers)
        return RouteChain(
            self._objects, self._sources, permissions, lambda pod: self._advise(pod, permissions)
        )

    async def _advise(self, pod: core.Pod, permissions: CallerPermissions) -> pb.Step | None:
        key = (CALLER.get().user, pod.metadata.uid, unscheduled_message(pod))
        now = asyncio.get_running_loop().time()
        cached = self._advice.get(key)
        if cached is None or cached[0] < now:
            await import_in_thread("orchestra.features.diagnosis.control.explanations.placement")
            from orchestra.features.diagnosis.control.explanations.placement import advise

            cached = (
                now + _ADVICE_SECONDS,
                await advise(self._objects, self._usage, permissions, pod),
            )
            self._advice[key] = cached
            if len(self._advice) > _ADVICE_CACHE_ENTRIES_MAX:
                self._advice.popitem(last=False)
        return cached[1]


async def claim_usage(hub: AgentHub, request: pb.ClaimsRequest) -> pb.ClaimsResponse:
    """Returns the usage of the requested claims that are measured. Raises: BadRequest, Forbidden.

    The leader passes the question on to the agents of the nodes that hold the volumes, and stores nothing.
    Only volumes of Orchestra's built-in provisioner are measured.
    """
    if len(request.claims) > CLAIMS_MAX:
        raise BadRequest(f"a request names at most {CLAIMS_MAX} claims")
    kind = kinds.PERSISTENT_VOLUME_CLAIM
    # By node and then by the name of the volume, the entry of the response, which still lacks the usage.
    wanted: defaultdict[str, dict[str, pb.ClaimUsage]] = defaultdict(dict)
    for key in request.claims:
        namespace, _, name = key.partition("/")
        if not namespace or not name:
            raise BadRequest("name each claim as NAMESPACE/NAME")
        await CALLER.get().require(Attributes("get", kind.group, kind.plural, namespace, name))
        claim = hub.informers.find(kind, namespace, name)
        if claim is None:
            continue
        volume = hub.informers.find(kinds.PERSISTENT_VOLUME, "", claim.spec.volumeName)
        if volume is not None and volumes.are_bound(claim, volume):
            is_unlimited = volumes.has_unlimited_size(volume)
            size_bytes = 0 if is_unlimited else volumes.storage_bytes(volume.spec.capacity)
            # The node is "" for a volume that is not provisioned. No agent has that name.
            node = volumes.node_of(volume)
            wanted[node][volume.metadata.name] = pb.ClaimUsage(claim=key, size_bytes=size_bytes)
    answers = await asyncio.gather(*(_ask_node(hub, node, entries) for node, entries in wanted.items()))
    return pb.ClaimsResponse(claims=[entry for answer in answers for entry in answer])


async def _ask_node(hub: AgentHub, node: str, entries: dict[str, pb.ClaimUsage]) -> list[pb.ClaimUsage]:
    """Fills in and returns those of `entries`, keyed by volume name, that the node's agent reports."""
    session = hub.session(node)
    report = None if session is None else await hub.usage_queries.ask_volumes(session, entries)
    if report is None:
        return []
    measured = []
    for usage in report.volumes:
        if (entry := entries.pop(usage.name, None)) is not None:
            entry.used_bytes = usage.used_bytes
            entry.available_bytes = usage.available_bytes
            measured.append(entry)
    return measured
