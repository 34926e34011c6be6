"""The parts of a control plane, and how they are connected.

Every master keeps one on standby with warm caches, so that it can take over quickly. A term is one period of
leadership of one master. Its guards are the comparisons that are added to each transaction, so that the store
rejects the write once the term is over.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, Protocol, TypeVar

from orchestra.aio.backoff import Backoff
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import UnreadableObject
from orchestra.apiserver.recorder import EventRecorder
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, DeadlineExceeded, OrchestraError
from orchestra.base.log import get_logger
from orchestra.control.agents.health.lease_duration import LeaseDuration
from orchestra.control.agents.hub import AgentHub
from orchestra.control.agents.restore_detection import last_restore_ns
from orchestra.control.controllers.auth.certificates import Authority
from orchestra.control.controllers.framework.failover import FailoverPolicies
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.manager import ControllerGroup
from orchestra.control.controllers.network.kubernetes_service import ApiEndpoints
from orchestra.control.scheduling.scheduler import Scheduler
from orchestra.informers import Informers
from orchestra.informers.change_detection import NO_PART
from orchestra.objects.kinds import EVENT, NODE, POD, SERVICE_CIDR, ApiObject
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import NO_TERM, LeaderTerm

log = get_logger("control-plane")

T = TypeVar("T")

# On standby no worker empties the work queues, so the keys of deleted objects pile up. The control plane is
# replaced when the queues hold more keys than STALE_KEYS_MAX, plus _KEYS_PER_OBJECT for each cached object.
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
        # Every write fails until `catch_up` sets those of a real term.
        self.objects = objects.guarded(NO_TERM)
        # Whether the masters create the default ServiceCIDR, which holds the cluster's address ranges.
        self._needs_ranges = settings.default_objects
        self.informers = Informers(self.objects, self._report_unreadable)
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
            why_unplaced=self.scheduler.why_unplaced,
            home=self.scheduler.home,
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
            service_use=self.controllers.service_use,
            loads=self.controllers.context.loads,
            space=self.scheduler.space,
            published_ports=self.controllers.published_ports.record_report,
            large_nodes=settings.large_nodes,
            sites=self.controllers.context.sites,
            long_leases=self.controllers.context.long_leases,
        )
        self.lease_duration = LeaseDuration(
            self.objects, self.informers.of(NODE), self.liveness, settings.lease_ms
        )
        self.hub.rounds.is_burst = self.controllers.context.bursts.is_active
        self.scheduler.home.has_all_routes = self.hub.routes.completed.is_set
        # Set when the queues hold too many keys of deleted objects. A new control plane starts without them.
        self.needs_replacement = asyncio.Event()
        # Set when this control plane's term has begun, and its controllers have been started.
        self.is_leading = asyncio.Event()
        self._deletions = 0

    def subscribe(self) -> None:
        """Prepares for standby. Call it once all controllers are declared, and before the informers run."""
        for controller in self.controllers.controllers:
            controller.pause()
        # The hub subscribes to the informers, but accepts no sessions yet.
        self.hub.follow()
        self.informers.of(POD).before_list = self._prepare_for_pods
        # On standby, changes of a pod in quick succession are merged into one, to save CPU.
        self.informers.of(POD).set_coalescing(is_on=True)
        self.informers.subscribe_all(lambda kind: kind is not EVENT, self._count_deletion, parts=NO_PART)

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
                keys = sum(len(controller.mailbox) for controller in self.controllers.controllers)
                if keys > STALE_KEYS_MAX + _KEYS_PER_OBJECT * sum(map(len, self.informers)):
                    self.needs_replacement.set()

    async def catch_up(self, term: LeaderTerm) -> None:
        """Begins a term. Returns once the caches contain everything that earlier leaders have written."""
        await self.objects.guarded_store.barrier.wait()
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
        # This leader must honor the node leases that earlier leaders have granted, so it reads how long those
        # may last.
        await self._retry(self.lease_duration.load, "the duration of node leases")
        await self._retry(self.hub.lease_extension.load, "the extension of node leases")

    async def serve_agents(self, agents: AgentsEndpoint, cluster: str) -> None:
        """Lets the hub accept sessions until it is cancelled. `cluster` is the cluster id, or ""."""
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
        async with self.hub.supervisor:
            try:
                agents.serve_agents(self.hub)
                await self.hub.has_failed.wait()
                raise OrchestraError("a task that updates the agents has failed: see the master's log")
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

    async def ensure_namespaces(self) -> None:
        # No Service can be created before its namespace. So waiting for the ServiceCIDR first ensures that a
        # new cluster's first Service can be given a cluster IP.
        await self._wait_for_ranges()
        await self.objects.ensure_namespaces()

    async def _wait_for_ranges(self) -> None:
        """Returns once the default ServiceCIDR exists. Every master tries to create it when it starts."""
        cidrs = self.informers.of(SERVICE_CIDR)
        changed = asyncio.Event()
        cidrs.subscribe(lambda old, new: changed.set())
        while self._needs_ranges and cidrs.get("", KUBERNETES) is None:
            changed.clear()
            await changed.wait()
