"""The control plane: the scheduler, the controllers and the agents' sessions, which only the leader runs."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

from orchestra.aio.backoff import Backoff
from orchestra.aio.supervisor import ActorStatus, Supervisor
from orchestra.aio.waiting import first_of
from orchestra.api.grpc.copy_streams import run_commands
from orchestra.api.grpc.members import Members
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, DeadlineExceeded, Unavailable
from orchestra.base.log import get_logger
from orchestra.control.agents.hub import AgentHub
from orchestra.control.agents.restore_detection import last_restore_ns
from orchestra.control.controllers.auth.certificates import Authority
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.manager import ControllerGroup
from orchestra.control.controllers.network.kubernetes_service import ApiEndpoints
from orchestra.control.edge.loader import EdgeLoader
from orchestra.control.scheduling.scheduler import Scheduler
from orchestra.master.leader_handover import leave_when_unreached
from orchestra.objects.kinds import EVENT, POD, SERVICE_CIDR, ApiObject
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.store.change_detection import NO_PART
from orchestra.store.events import EventRecorder, Recorder
from orchestra.store.informer import Informers
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import NO_TERM, LeaderElection, LeaderTerm
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.encoding import UnreadableObject

if TYPE_CHECKING:
    pass

log = get_logger("control-plane")

T = TypeVar("T")

# A waiting plane is renewed when its queues hold this many keys more than its objects account for.
SPARE_KEYS: Final = 20_000
_CHECK_EVERY_DELETIONS: Final = 256


class AgentsEndpoint(Protocol):
    """The API server's Agents service, which accepts sessions only at the leader."""

    def serve_agents(self, hub: AgentHub) -> None:
        """Accepts sessions and hands them to the hub."""
        ...

    def stop_agents(self) -> None:
        """Closes all sessions and redirects agents to the leader."""
        ...


class ControlPlane:
    """What a master runs during one term, and keeps warm while it waits for that term.

    Until then its caches and their handlers run, but no worker does. So a change of leader takes the same
    time however many objects there are. Each term has a new one, because the sessions and the memories of an
    earlier term are outdated. All its writes carry the term's guards.
    """

    def __init__(
        self,
        objects: ObjectStore,
        name: str,
        clock: Clock,
        settings: ControllerSettings,
        masters: Callable[[], Sequence[str]],
        api_endpoints: ApiEndpoints | None = None,
        authority: Authority | None = None,
    ) -> None:
        self.objects = objects.guarded(NO_TERM)
        self._needs_ranges = settings.default_objects
        self.informers = Informers(self.objects, self._report_unreadable)
        # No agent has connected yet: every node gets the full grace period to do so.
        self.liveness = Liveness()
        self.recorder = EventRecorder(self.objects, "master", host=name)
        self.scheduler = Scheduler(
            self.objects, self.informers, self.recorder.for_component("default-scheduler"), clock
        )
        self.controllers = ControllerGroup(
            self.objects,
            self.informers,
            self.liveness,
            self.recorder.for_component,
            clock,
            settings,
            api_endpoints,
            authority,
            None if api_endpoints is None else lambda commands: run_commands(self.hub, commands),
            self.scheduler.why_unplaced,
        )
        self.recorder.rate_limit_group = self.controllers.sleepers.event_subject
        self.hub: AgentHub = AgentHub(
            self.objects,
            self.informers,
            self.liveness,
            self.recorder.for_component("kubelet"),
            master=name,
            masters=masters,
            lease_ms=settings.node_lease_ms,
            eviction_grace_ms=settings.node_eviction_grace_ms,
            service_use=self.controllers.service_use,
            loads=self.controllers.context.loads,
            space=self.scheduler.space,
            large_nodes=settings.large_nodes,
        )
        self.hub.rounds.is_burst = self.controllers.context.bursts.is_active
        self.edge_loader = EdgeLoader(self.controllers.context, self.hub.routes)
        # It is set when a waiting plane holds so many keys of deleted objects that a new one is cheaper.
        self.is_worn = asyncio.Event()
        self._deletions = 0

    def warm(self, supervisor: Supervisor) -> None:
        """Starts the caches and all that follows them. Nothing is written."""
        for controller in self.controllers.controllers:
            controller.pause()
        self.hub.follow()
        self.informers.of(POD).before_list = self._prepare
        self.informers.of(POD).set_coalescing(is_on=True)
        self.informers.subscribe_all(lambda kind: kind is not EVENT, self._count_deletion, NO_PART)
        supervisor.start("image-tags", self.hub.tags.run)
        supervisor.start("informers", self.informers.run)
        supervisor.start("scheduler-view", self.scheduler.follow)
        supervisor.forget("scheduler-view")

    async def _prepare(self) -> None:
        """Runs before the pods are listed: a pod whose node and owner are known costs handlers no work."""
        for informer in self.informers:
            if informer.kind.is_built_in and informer.kind is not POD:
                await informer.synced.wait()
        for controller in self.controllers.controllers:
            await controller.prepare()

    def _count_deletion(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if new is None:
            self._deletions += 1
            if not self._deletions % _CHECK_EVERY_DELETIONS:
                keys = sum(len(controller.queue) for controller in self.controllers.controllers)
                if keys > SPARE_KEYS + 4 * sum(map(len, self.informers)):
                    self.is_worn.set()

    async def catch_up(self, term: LeaderTerm) -> None:
        """Takes over a term. Returns once the caches have all that earlier leaders have written."""
        # Handlers must not take what the last leader has done to pods for events of this term.
        self.informers.of(POD).set_coalescing(is_on=False)
        await self.informers.of(POD).catch_up(self.objects.store.revision)
        self.objects.guarded_store.guards = tuple(term.guards)
        revision = await self._retrying(self.objects.newest_revision, "what the newest revision is")
        await self._retrying(self.hub.lease_extension.load, "how long the leases of nodes are")
        for informer in self.informers:
            if informer.kind.is_built_in:
                await informer.catch_up(revision)
            elif informer.synced.is_set() and not informer.has_seen(revision):
                # Its kind may go meanwhile, so the wait has an end.
                with contextlib.suppress(DeadlineExceeded):
                    await informer.wait_revision(revision)

    async def run(self, supervisor: Supervisor, agents: AgentsEndpoint, cluster: str = "") -> None:
        """Starts the workers after catch_up(), and runs until cancelled. The caller stops the supervisor.

        `cluster` is the id of the store's cluster, if it has one.
        """
        supervisor.start("namespaces", self._ensure_namespaces)
        supervisor.forget("namespaces")
        supervisor.start("events", self.recorder.run)
        self.controllers.start(supervisor)
        self.scheduler.start(supervisor)
        supervisor.start("edge", self.edge_loader.run)
        await self._wait_for_ranges()
        self.hub.rounds.table.cluster = cluster
        if cluster:
            guards = self.objects.guarded_store.guards
            self.hub.restored_ns = await self._retrying(
                partial(last_restore_ns, self.objects, self.informers, guards, cluster),
                "whether the store was restored",
            )
        try:
            agents.serve_agents(self.hub)
            await supervisor.wait_for_failure()
        finally:
            agents.stop_agents()

    def stop(self) -> None:
        """Ends what handlers have started. Call it after the supervisor has stopped."""
        self.hub.stop()

    async def release(self) -> None:
        """Frees the memory of a stopped plane in slices. Its parts refer to each other, so it would stay."""
        for informer in self.informers:
            await informer.clear()
        self.scheduler.release()

    def _report_unreadable(self, error: UnreadableObject) -> None:
        log.warning("an object cannot be read", why=error)
        self.recorder.record(error.placeholder, "Warning", "Unreadable", error.message)

    async def _retrying(self, ask: Callable[[], Awaitable[T]], what: str) -> T:
        backoff = Backoff(50, 2000, rng=self.objects.rng)
        while True:
            try:
                return await ask()
            except (ApiError, StoreUnavailable) as error:
                log.info(f"cannot tell yet {what}", why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)

    async def _ensure_namespaces(self) -> None:
        # In this order, the first Service of a new cluster gets its address with its create.
        await self._wait_for_ranges()
        await self.objects.ensure_namespaces()

    async def _wait_for_ranges(self) -> None:
        """Returns once a master has stored the cluster's ranges, which each tries from its start on."""
        cidrs = self.informers.of(SERVICE_CIDR)
        changed = asyncio.Event()
        cidrs.subscribe(lambda old, new: changed.set())
        while self._needs_ranges and cidrs.get("", KUBERNETES) is None:
            changed.clear()
            await changed.wait()


class LeaderRunner:
    """Stands for election with a warm control plane, and runs it in the term that this master wins.

    masters: the API addresses of all masters, for agents. leader_tasks: starts more tasks that only the
    leader runs. api_endpoints: the masters behind the Service `kubernetes`. maintenance: starts reboots and
    rebalancing. cluster: the id of the store's cluster, which a restore changes. ends_planned_stop: see
    PlannedStop.ends.
    members: the masters' group, if they have one. set_cold: see Backend.set_cold. standby: runs while
    this master does not lead.
    """

    def __init__(
        self,
        election: LeaderElection,
        objects: ObjectStore,
        agents: AgentsEndpoint,
        name: str,
        clock: Clock,
        settings: ControllerSettings | None = None,
        *,
        masters: Callable[[], Sequence[str]] = lambda: (),
        api_endpoints: ApiEndpoints | None = None,
        authority: Authority | None = None,
        leader_tasks: Callable[[Supervisor, Recorder], None] = lambda supervisor, recorder: None,
        maintenance: Callable[[ControlPlane, Supervisor], None] = lambda plane, supervisor: None,
        cluster: Callable[[], str] = lambda: "",
        ends_planned_stop: Callable[[], bool] = lambda: False,
        members: Members | None = None,
        set_cold: Callable[[bool], None] = lambda cold: None,
        standby: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._standby = standby
        self._members = members
        self._set_cold = set_cold
        self._election = election
        self._objects = objects
        self._agents = agents
        self._name = name
        self._clock = clock
        self._settings = settings or ControllerSettings()
        self._masters = masters
        self._api_endpoints = api_endpoints
        self._authority = authority
        self._leader_tasks = leader_tasks
        self._maintenance = maintenance
        self._cluster = cluster
        self._ends_planned_stop = ends_planned_stop
        self._supervisor: Supervisor | None = None
        # None while another master leads.
        self.control_plane: ControlPlane | None = None
        # It is set once the caches of a plane have been filled.
        self.warmed = asyncio.Event()

    def actors(self) -> Sequence[ActorStatus]:
        """The status of the control plane's actors; empty while another master leads."""
        return self._supervisor.status() if self._supervisor is not None else ()

    async def run(self) -> None:
        """Returns when the store has closed; the store's owner reports the reason."""
        winning: asyncio.Future[LeaderTerm] | None = None
        self._set_cold(True)
        try:
            while True:
                winning = winning or asyncio.ensure_future(self._election.won())
                if await self._run_plane(winning):
                    winning = None
        except StoreUnavailable as error:
            log.info("stopped standing for election", master=self._name, why=error)
        finally:
            if winning is not None:
                winning.cancel()
                await asyncio.gather(winning, return_exceptions=True)

    async def _run_plane(self, winning: "asyncio.Future[LeaderTerm]") -> bool:
        """Keeps one plane until its term has ended, or until it is worn. Returns whether it had a term."""
        plane = ControlPlane(
            self._objects,
            self._name,
            self._clock,
            self._settings,
            self._masters,
            self._api_endpoints,
            self._authority,
        )
        try:
            async with Supervisor("control-plane", rng=self._objects.rng) as supervisor:
                plane.warm(supervisor)
                supervisor.start("warming", partial(self._note_warmth, plane))
                supervisor.forget("warming")
                if self._standby is not None:
                    supervisor.start("standby", self._standby)
                await first_of(asyncio.wait((winning,)), plane.is_worn.wait())
                if has_won := winning.done():
                    if self._standby is not None:
                        supervisor.cancel("standby")
                    await self._run_term(plane, supervisor, winning.result())
        finally:
            plane.stop()
        self._set_cold(True)
        await plane.release()
        return has_won

    async def _note_warmth(self, plane: ControlPlane) -> None:
        await plane.informers.wait_synced()
        self._set_cold(False)
        self.warmed.set()

    async def _run_term(self, plane: ControlPlane, supervisor: Supervisor, term: LeaderTerm) -> None:
        log.info("leading", master=self._name)
        plane.liveness.after_planned_stop = self._ends_planned_stop()
        self.control_plane = plane
        self._supervisor = supervisor
        try:
            await first_of(term.over(), self._lead(plane, supervisor, term))
        except Unavailable as error:
            # The store refused a write because another master leads; the election reports it later.
            log.info("lost leadership during a write", master=self._name, why=error)
        finally:
            self.control_plane = self._supervisor = None
        log.info("stopped leading", master=self._name)

    async def _lead(self, plane: ControlPlane, supervisor: Supervisor, term: LeaderTerm) -> None:
        await plane.catch_up(term)
        self._leader_tasks(supervisor, plane.recorder)
        self._maintenance(plane, supervisor)
        if self._members is not None:
            supervisor.start("reach", partial(leave_when_unreached, plane.hub, self._members))
        await plane.run(supervisor, self._agents, self._cluster())
