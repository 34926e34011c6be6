"""The control plane: the scheduler, the controllers and the agents' sessions, which only the leader runs.

Every master keeps a `ControlPlane` on standby, with filled ("warm") caches, so that it can take over quickly.
`LeaderRunner` creates that control plane, takes part in the leader election, and activates the control plane
when this master wins. `leader/assembly.py` creates the runner.

A term is one period of leadership of one master. Its guards are the comparisons that are added to each
transaction, so that the store rejects the write once the term is over. An agent is Orchestra's kubelet, and
the hub (`AgentHub`) holds the streaming session of each agent. A `Supervisor` runs named background tasks,
and restarts those that crash. After `forget(name)`, it omits that task from `status()` once the task ends.

Unlike Kubernetes, Orchestra can scale a workload to zero while its Service is unused, and can keep copies of
a local volume on other nodes.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, Protocol, TypeVar

from orchestra.aio.backoff import Backoff
from orchestra.aio.supervisor import ActorStatus, Supervisor
from orchestra.aio.waiting import first_of, follow_clock_jumps
from orchestra.api.grpc.copy_streams import run_with_claims_limit
from orchestra.api.grpc.members import Members
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, DeadlineExceeded, Unavailable
from orchestra.base.log import get_logger
from orchestra.control.agents.health.lease_duration import LeaseDuration
from orchestra.control.agents.hub import AgentHub
from orchestra.control.agents.restore_detection import last_restore_ns
from orchestra.control.controllers.auth.certificates import Authority
from orchestra.control.controllers.framework.failover import FailoverPolicies
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.runner import end_all_delays
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.manager import ControllerGroup
from orchestra.control.controllers.network.kubernetes_service import ApiEndpoints
from orchestra.control.edge.loader import EdgeLoader, no_sign_in_provider
from orchestra.control.scheduling.scheduler import Scheduler
from orchestra.master.leader_handover import transfer_when_unreachable
from orchestra.objects.kinds import EVENT, NODE, POD, SERVICE_CIDR, ApiObject
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.store.change_detection import NO_PART
from orchestra.store.events import EventRecorder, Recorder
from orchestra.store.informer import Informers
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import NO_TERM, LeaderElection, LeaderTerm
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.encoding import UnreadableObject

log = get_logger("control-plane")

T = TypeVar("T")

# The controllers' work queues hold the keys (names) of objects to reconcile. On standby no worker empties
# them, so the keys of deleted objects pile up. The control plane is replaced when the queues hold more keys
# than STALE_KEYS_MAX, plus _KEYS_PER_OBJECT for each cached object.
STALE_KEYS_MAX: Final = 20_000
_KEYS_PER_OBJECT: Final = 4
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
    """The informers, scheduler, controllers and agent hub for one term of leadership.

    Until the term begins, the informers and their event handlers run, but no worker does. So a change of
    leader takes the same time however many objects there are. Each term gets a new instance, because the
    sessions and the in-memory state of an earlier term are outdated. All its writes carry the term's guards.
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
        # The guards NO_TERM never hold, so every write fails until `catch_up` sets those of a real term.
        self.objects = objects.guarded(NO_TERM)
        # Whether the masters create the default ServiceCIDR, which holds the cluster's address ranges.
        self._needs_ranges = settings.default_objects
        self.informers = Informers(self.objects, self._report_unreadable)
        # Tracks which nodes' agents are connected, and since when.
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
            # Has the agents copy the data of volumes between nodes.
            run_commands=None
            if api_endpoints is None
            else lambda commands: run_with_claims_limit(self.hub, objects, commands),
            # Returns why some pods could not move to a given node, or "" if they could.
            why_unplaced=self.scheduler.why_unplaced,
        )
        self.scheduler.binding_annotations = FailoverPolicies(self.controllers.context).binding_annotations
        # A workload that scales to zero gets new pods each time it is scaled up again. Its pods share one
        # rate limit for Events, because with a fresh limit for each pod the Events would pile up.
        self.recorder.rate_limit_group = self.controllers.scale_to_zero_index.event_rate_limit_group
        self.hub: AgentHub = AgentHub(
            self.objects,
            self.informers,
            self.liveness,
            self.recorder.for_component("kubelet"),
            master=name,
            masters=masters,
            lease_ms=settings.lease_ms,
            eviction_grace_ms=settings.grace_ms,
            # These three receive the agents' reports: the traffic of Services (for scale-to-zero), the CPU
            # and memory usage of pods (for autoscalers), and the nodes' free disk space (for new volumes).
            service_use=self.controllers.service_use,
            loads=self.controllers.context.loads,
            space=self.scheduler.space,
            published_ports=self.controllers.published_ports.record_report,
            # Above this number of nodes, agents connect to any master, which relays to the leader.
            large_nodes=settings.large_nodes,
            sites=self.controllers.context.sites,
            long_leases=self.controllers.context.long_leases,
        )
        self._lease_duration = LeaseDuration(
            self.objects, self.informers.of(NODE), self.liveness, settings.lease_ms
        )
        # The hub sends changes of Services and the like to all agents in batches, called rounds. It slows
        # them down during a "burst", which is a time in which the controllers create many pods at once.
        self.hub.rounds.is_burst = self.controllers.context.bursts.is_active
        # Imports and starts the controllers for Ingresses and Gateways ("the edge") when they are first
        # needed. `hub.routes` delivers their HTTP routing rules to the agents.
        self.edge_loader = EdgeLoader(self.controllers.context, self.hub.routes)
        # Set when the queues hold too many keys of deleted objects. A new control plane starts without them.
        self.needs_replacement = asyncio.Event()
        # Set when this control plane's term has begun, and its controllers have been started.
        self.is_leading = asyncio.Event()
        self._deletions = 0

    def start_caches(self, supervisor: Supervisor) -> None:
        """Starts the informers and their event handlers, for standby. Nothing is written to the store."""
        for controller in self.controllers.controllers:
            controller.pause()
        # The hub subscribes to the informers, but accepts no sessions yet.
        self.hub.follow()
        self.informers.of(POD).before_list = self._prepare_for_pods
        # On standby, changes of a pod in quick succession are merged into one, to save CPU.
        self.informers.of(POD).set_coalescing(is_on=True)
        # `parts` selects which updates of an object call the handler. NO_PART leaves only adds and deletes.
        self.informers.subscribe_all(lambda kind: kind is not EVENT, self._count_deletion, parts=NO_PART)
        # Watches the built-in image registry, and tells all agents the digest that each tag points to.
        supervisor.start("image-tags", self.hub.tags.run)
        supervisor.start("informers", self.informers.run)
        # Keeps the scheduler's model of the cluster current while another master leads.
        supervisor.start("scheduler-view", self.scheduler.follow)

    async def _prepare_for_pods(self) -> None:
        """Waits until all other built-in kinds are cached. The pod informer awaits this before it lists.

        So the pods' event handlers find each pod's node and owner already cached, which saves them work.
        """
        for informer in self.informers:
            if informer.kind.is_built_in and informer.kind is not POD:
                await informer.synced.wait()
        for controller in self.controllers.controllers:
            # Queues the keys of the controller's cached objects now, so that a takeover need not do it.
            await controller.prepare()

    def _count_deletion(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if new is None:
            self._deletions += 1
            if self._deletions % _CHECK_EVERY_DELETIONS == 0:
                keys = sum(len(controller.queue) for controller in self.controllers.controllers)
                if keys > STALE_KEYS_MAX + _KEYS_PER_OBJECT * sum(map(len, self.informers)):
                    self.needs_replacement.set()

    async def catch_up(self, term: LeaderTerm) -> None:
        """Begins a term. Returns once the caches contain everything that earlier leaders have written."""
        # Stop merging changes of pods, and deliver those that were held back. They were written under the
        # previous leader, and once the guards are set, handlers would take them for changes of this term.
        self.informers.of(POD).set_coalescing(is_on=False)
        await self.informers.of(POD).catch_up(self.objects.store.revision)
        self.objects.guarded_store.guards = tuple(term.guards)
        revision = await self._retry(self.objects.newest_revision, "the newest revision")
        for informer in self.informers:
            if informer.kind.is_built_in:
                await informer.catch_up(revision)
            elif informer.synced.is_set() and not informer.has_seen(revision):
                # The CustomResourceDefinition may be deleted meanwhile, so this wait has a deadline.
                with contextlib.suppress(DeadlineExceeded):
                    await informer.wait_revision(revision)
        # The leader grants each node a lease (not a Lease object), during which it does not replace the
        # node's StatefulSet pods. This leader must honor the leases that earlier leaders have granted, so it
        # reads from the store how long those may last.
        await self._retry(self._lease_duration.load, "the duration of node leases")
        await self._retry(self.hub.lease_extension.load, "the extension of node leases")

    async def run(self, supervisor: Supervisor, agents: AgentsEndpoint, cluster: str = "") -> None:
        """Starts the workers after catch_up(), and runs until cancelled. The caller stops the supervisor.

        `cluster` is the cluster id, as `LeaderRunner` describes it.
        """
        supervisor.start("namespaces", self._ensure_namespaces)
        if self.liveness.former_lease_ms:
            supervisor.start("lease-duration", self._lease_duration.run)
        supervisor.start("events", self.recorder.run)
        self.controllers.start(supervisor)
        supervisor.start("clock", partial(follow_clock_jumps, self.controllers.context.clock, end_all_delays))
        self.scheduler.start(supervisor)
        supervisor.start("edge", self.edge_loader.run)
        self.is_leading.set()
        await self._wait_for_ranges()
        # A reconnecting agent is sent only the changes since the last store revision that it has seen. That
        # revision is valid only if it was seen under the same cluster id, so the hub needs the id.
        self.hub.rounds.table.cluster = cluster
        if cluster:
            guards = self.objects.guarded_store.guards
            # The Unix time of the store's last restore from a backup, or None. Pods that were created after
            # the backup are missing from the store, but may still serve traffic. So the hub tells the agents
            # to keep them running for a short while.
            self.hub.restored_ns = await self._retry(
                partial(last_restore_ns, self.objects, self.informers, guards, cluster),
                "whether the store was restored",
            )
            self.liveness.restored_ns = self.hub.restored_ns
        try:
            agents.serve_agents(self.hub)
            await supervisor.wait_for_failure()
        finally:
            agents.stop_agents()

    def stop(self) -> None:
        """Ends the hub's sessions and background work. Call it after the supervisor has stopped."""
        self.hub.stop()

    async def release(self) -> None:
        """Frees the memory of a stopped control plane, yielding to the event loop in between.

        Its parts form reference cycles, so dropping the last reference would not free them.
        """
        for informer in self.informers:
            await informer.clear()
        self.scheduler.release()
        self.recorder.release()

    def _report_unreadable(self, error: UnreadableObject) -> None:
        log.warning("an object cannot be read", why=error)
        # The placeholder is an object of the same kind with only the name and the namespace.
        self.recorder.record(error.placeholder, "Warning", "Unreadable", error.message)

    async def _retry(self, operation: Callable[[], Awaitable[T]], description: str) -> T:
        """Retries a read from the store until it succeeds. `description` names the result for the log."""
        backoff = Backoff(50, 2000, rng=self.objects.rng)
        while True:
            try:
                return await operation()
            except (ApiError, StoreUnavailable) as error:
                log.info(f"cannot determine {description} yet", why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)

    async def _ensure_namespaces(self) -> None:
        # No Service can be created before its namespace. So waiting for the ServiceCIDR first ensures that a
        # new cluster's first Service can be given a cluster IP.
        await self._wait_for_ranges()
        await self.objects.ensure_namespaces()

    async def _wait_for_ranges(self) -> None:
        """Returns once the default ServiceCIDR exists. Every master tries to create it when it starts."""
        cidrs = self.informers.of(SERVICE_CIDR)
        changed = asyncio.Event()
        cidrs.subscribe(lambda old, new: changed.set())
        # KUBERNETES is the default ServiceCIDR's name.
        while self._needs_ranges and cidrs.get("", KUBERNETES) is None:
            changed.clear()
            await changed.wait()


class LeaderRunner:
    """Takes part in the leader election, and runs a control plane in each term that this master wins.

    The optional arguments are:

    - `masters` returns the API addresses of all masters, which are sent to agents.
    - `api_endpoints` returns the addresses behind the Service `kubernetes`.
    - `authority` signs approved CertificateSigningRequests.
    - `sign_in_provider` returns a text that identifies the provider with which browsers sign in, or "".
    - `leader_tasks` starts further tasks that only the leader runs.
    - `maintenance` starts node maintenance, such as reboots and the rebalancing of pods.
    - `cluster` returns the cluster id, which changes with each restore from a backup, or "" if there is none.
    - `consume_planned_stop` returns whether this is the first term after a graceful stop of all masters. A
      node that has not reconnected yet is then assumed to be shut down rather than crashed. This keeps its
      volumes from being replaced by their copies on other nodes, which may be older.
    - `members` is the masters' Raft group, or None if the cluster's store is etcd.
    - `set_cold` tells the election whether this master's caches are still being filled, so that it can
      prefer another master.
    - `standby` runs while this master does not lead, and copies the leader's history of resource usage.
    - `on_created` starts further tasks with each new control plane. They run on standby and during its term.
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
        sign_in_provider: Callable[[], Awaitable[str]] = no_sign_in_provider,
        leader_tasks: Callable[[Supervisor, Recorder], None] = lambda supervisor, recorder: None,
        maintenance: Callable[[ControlPlane, Supervisor], None] = lambda plane, supervisor: None,
        cluster: Callable[[], str] = lambda: "",
        consume_planned_stop: Callable[[], bool] = lambda: False,
        members: Members | None = None,
        set_cold: Callable[[bool], None] = lambda cold: None,
        standby: Callable[[], Awaitable[None]] | None = None,
        on_created: Callable[[ControlPlane, Supervisor], None] = lambda plane, supervisor: None,
    ) -> None:
        self._standby = standby
        self._on_created = on_created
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
        self._sign_in_provider = sign_in_provider
        self._leader_tasks = leader_tasks
        self._maintenance = maintenance
        self._cluster = cluster
        self._consume_planned_stop = consume_planned_stop
        self._supervisor: Supervisor | None = None
        # None while another master leads.
        self.control_plane: ControlPlane | None = None
        # Set once the caches of the first control plane have been filled.
        self.caches_filled = asyncio.Event()

    def actors(self) -> Sequence[ActorStatus]:
        """Returns the status of the control plane's tasks ("actors"), or nothing if another master leads."""
        return self._supervisor.status() if self._supervisor is not None else ()

    async def run(self) -> None:
        """Runs one control plane after another, and returns when the store closes or fails."""
        next_term: asyncio.Future[LeaderTerm] | None = None
        self._set_cold(True)
        try:
            while True:
                next_term = next_term or asyncio.ensure_future(self._election.won())
                if await self._run_plane(next_term):
                    next_term = None
        except StoreUnavailable as error:
            log.info("stopped standing for election", master=self._name, why=error)
        finally:
            if next_term is not None:
                next_term.cancel()
                await asyncio.gather(next_term, return_exceptions=True)

    async def _run_plane(self, next_term: "asyncio.Future[LeaderTerm]") -> bool:
        """Runs one control plane until its term has ended, or until it needs replacement on standby.

        `next_term` completes when this master wins the election. Returns whether that term was used.
        """
        plane = ControlPlane(
            self._objects,
            self._name,
            self._clock,
            self._settings,
            self._masters,
            self._api_endpoints,
            self._authority,
        )
        plane.edge_loader.sign_in_provider = self._sign_in_provider
        try:
            async with Supervisor("control-plane", rng=self._objects.rng) as supervisor:
                plane.start_caches(supervisor)
                self._on_created(plane, supervisor)
                supervisor.start("warming", partial(self._report_when_warm, plane))
                if self._standby is not None:
                    supervisor.start("standby", self._standby)
                # `first_of` waits until one of its arguments finishes, and cancels the others.
                await first_of(asyncio.wait((next_term,)), plane.needs_replacement.wait())
                if has_won := next_term.done():
                    if self._standby is not None:
                        supervisor.cancel("standby")
                    await self._run_term(plane, supervisor, next_term.result())
        finally:
            plane.stop()
        self._set_cold(True)
        await plane.release()
        return has_won

    async def _report_when_warm(self, plane: ControlPlane) -> None:
        await plane.informers.wait_synced()
        self._set_cold(False)
        self.caches_filled.set()

    async def _run_term(self, plane: ControlPlane, supervisor: Supervisor, term: LeaderTerm) -> None:
        log.info("leading", master=self._name)
        plane.liveness.after_planned_stop = self._consume_planned_stop()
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
            # Hands the leadership to another master if no agent can reach this one directly.
            supervisor.start("reach", partial(transfer_when_unreachable, plane.hub, self._members))
        await plane.run(supervisor, self._agents, self._cluster())
