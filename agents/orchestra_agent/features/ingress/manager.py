"""Reconciles the node's ingress proxy, HAProxy in a static pod, with the routes, Services and free ports.

The proxy keeps running when the agent restarts. The agent's copy of the routes on disk may be older than what
the proxy already serves, and applying that copy would undo changes. So a restarted agent leaves the proxy
unchanged until a master has sent the current routes and Services.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.actor import Actor
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import wait_until_set
from orchestra.base.log import get_logger
from orchestra.features.ingress.model.haproxy_program import HAProxyProgram, NoHAProxy, find_haproxy
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.objects.pods.static_pods import PROXY, RELAY
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress import manifest, relay, reports
from orchestra_agent.features.ingress.acknowledgements import ProxyProgress
from orchestra_agent.features.ingress.auth_servers import AuthServerMonitor
from orchestra_agent.features.ingress.confinement import detect_environment
from orchestra_agent.features.ingress.contract import LocalPods, NodeContext, SaveRoutes
from orchestra_agent.features.ingress.endpoints import (
    EndpointCache,
    NodeRoutingFacts,
    hand_written_backends,
    scale_to_zero_backends,
)
from orchestra_agent.features.ingress.haproxy.desired import DesiredConfig, RequestCounters
from orchestra_agent.features.ingress.haproxy.exposure import private_sources
from orchestra_agent.features.ingress.haproxy.proxy import HAProxyController
from orchestra_agent.features.ingress.haproxy.request_log.follower import RecordFollower
from orchestra_agent.features.ingress.haproxy.sockets import ProxyError
from orchestra_agent.features.ingress.listening import ListeningPorts, listeners
from orchestra_agent.features.ingress.monitoring.monitor import RouteMonitor
from orchestra_agent.features.ingress.pod import ProxyPod
from orchestra_agent.features.ingress.ports import PortAssignment
from orchestra_agent.features.ingress.protected_destinations import withhold_protected_destinations
from orchestra_agent.features.ingress.protected_pods import may_lead_to_other_pods, withhold_protected_pods
from orchestra_agent.features.ingress.route_entries import RouteEntries
from orchestra_agent.features.scale_to_zero.waker import ServiceWaker
from orchestra_agent.masters.session.outbox import AgentOutbox
from orchestra_agent.network.dns.proxy_link import ServedByProxy
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

if TYPE_CHECKING:
    from orchestra_agent.features.ingress.sleeping import SleepingRoutes

log = get_logger("agent.proxy")

# The longest pause between two reconciliations.
_TICK_S = 1.0
# The shortest pause, which applies while the proxy's or the relay's pod starts.
_FAST_TICK_S = 0.004
# A failure is reported only when it has lasted this long. A proxy that has crashed is back much sooner.
_REPORT_FAILURE_AFTER_S: Final = 5.0


class IngressManager(Actor):
    """Manages the ingress proxy of one node."""

    def __init__(
        self,
        context: NodeContext,
        registry: LocalPods,
        network: NodeNetwork,
        save_routes: SaveRoutes,
        outbox: AgentOutbox,
        waker: ServiceWaker,
        start_pod: Callable[[core.Pod], None],
        record: Callable[[None, RecordEvent], None],
    ) -> None:
        # Falsy while there are no routes.
        self.route_entries = RouteEntries()
        self._context = context
        self._registry = registry
        self._network = network
        self._save_routes = save_routes
        self._outbox = outbox
        self._waker = waker
        # Holds requests for Services that are scaled to zero. It is created with the first route to such a
        # Service.
        self._sleeping: SleepingRoutes | None = None
        # Records an Event. Its first argument is the involved object, where None stands for the node.
        self._record = record
        self._node = context.settings.name
        self._now = asyncio.get_running_loop().time
        self._folder = context.settings.data_dir.absolute() / "proxy"
        self.monitor = RouteMonitor(context.clock)
        self._records = RecordFollower(self.monitor)
        make_controller = partial(HAProxyController, records=self._records)
        self._proxy = ProxyPod(PROXY, self._folder / "state", make_controller, context, registry, start_pod)
        self._relay = ProxyPod(
            RELAY, self._folder / "relay", relay.RelayController, context, registry, start_pod
        )
        self._listening = ListeningPorts(
            context.settings,
            self._folder / "ports",
            network.firewall,
            self._record_event,
            network.published_tcp_ports,
        )
        # The HAProxy binary, or None if it has to be looked up.
        self._program: HAProxyProgram | None = None
        self._endpoints = EndpointCache(network.catalog)
        # Why a route may not use one of its backends, by the route's KIND/NAMESPACE/NAME.
        self._withheld: dict[str, str] = {}
        self._progress = ProxyProgress()
        self._auth_servers = AuthServerMonitor(network.catalog)
        self._node_facts = NodeRoutingFacts(node="", address="")
        # The desired configuration is cached with its inputs: the number of changes so far, the ports, and
        # `_node_facts`. -1 as the number invalidates it.
        self._desired = DesiredConfig()
        self._desired_inputs = (-1, PortAssignment(), self._node_facts)
        # The last report to the master.
        self._report: routes.ProxyReport | None = None
        # Whether the routes and the Services are at least as new as the configuration of a running proxy.
        self._is_current = False
        self._failing_since: float | None = None
        # The uid of a pod for which `prepare` has failed. Its next attempt is delayed.
        self._failed_prepare_uid = ""
        self._program_found_at = self._now()
        # When the proxy's or the relay's pod last began to start. `run` polls often at first, and less often
        # the longer ago this is.
        self._starting_since = self._now()
        self._lock = asyncio.Lock()
        self._wake = asyncio.Event()
        network.catalog.subscribe(self._service_changed)
        network.catalog.exposure.on_change.append(self._changed)
        network.proxy_link.routes = self.route_entries
        network.proxy_link.has_private_route = self._has_private_route
        network.proxy_link.reconfigure = self._changed

    def handle(self, orders: wire.Orders, pending: asyncio.Task[None] | None) -> asyncio.Task[None] | None:
        """Applies the routes in a batch of updates.

        The agent acknowledges the batch to the master only when the returned task ends, or at once for None.
        That task waits until the proxy has applied the batch, and also for `pending`, which is the caller's
        task that puts the batch's changes of Services into effect, if there are any.
        """
        if not self.route_entries:
            self._starting_since = self._now()
        has_changed = self.route_entries.handle(orders)
        if has_changed:
            self._save_routes(self.route_entries.dump if self.route_entries else None)
            self._changed()
        if self.route_entries.is_listing:
            # The master sends a full list of Services and routes after each connect. Some routes are missing
            # so far. `is_synced` means that everything else has arrived. A newly elected leader may send its
            # routes much later, because it has to compute them first.
            if self.route_entries.is_synced and self._is_current:
                # Meanwhile the proxy keeps its old routes, but must follow changes of their endpoints.
                return self._progress.task_until_applied(pending)
            return pending
        if not self._is_current:
            self._is_current = True
            self._changed()
        return self._progress.task_until_applied(pending)

    def _service_changed(self, key: ServiceKey) -> None:
        if self._endpoints.forget(key):
            self._changed()
        elif self.route_entries.protected and may_lead_to_other_pods(self._network.catalog, key):
            # A route may name this Service's cluster IP, and so reach protected pods through it.
            self._changed()

    def _changed(self) -> None:
        self._progress.requested_changes += 1
        self._wake.set()

    # -- reconciliation ----------------------------------------------------------------------------

    async def run(self) -> None:
        """Reconciles after each change, and once a second while there are routes, until it is cancelled."""
        async with contextlib.AsyncExitStack() as ending:
            ending.callback(self._listening.close)
            ending.callback(self._abort_held_requests)
            ending.callback(self._records.close)
            tasks = await ending.enter_async_context(Supervisor("proxy"))
            tasks.start("auth-servers", self._auth_servers.run)
            while True:
                async with self._lock:
                    self._wake.clear()
                    requested_changes = self._progress.requested_changes
                    pause = _TICK_S
                    if await self._reconcile():
                        self._progress.mark_applied(requested_changes)
                    else:
                        pause = min(max((self._now() - self._starting_since) / 10, _FAST_TICK_S), _TICK_S)
                    self._confirm_to_vpn()
                await wait_until_set(self._wake, pause if self.route_entries else None)

    def _has_private_route(self, host: routes.Host) -> bool:
        return bool(private_sources(host, self._network.catalog.exposure.view))

    def _confirm_to_vpn(self) -> None:
        """Tells the VPN's gateway what the proxy enforces. A failing proxy may have any older settings."""
        if self._failing_since is not None or (self._is_current and self._program is None):
            self._network.proxy_link.confirm(ServedByProxy(None, {}))
        elif self._is_current:
            listening = {name: each.addresses for name, each in self._desired.listeners.items()}
            self._network.proxy_link.confirm(ServedByProxy(self._desired.vpn, listening))

    async def _reconcile(self) -> bool:
        """Reconciles once. Returns False if it should be repeated soon, for example while a pod starts."""
        if not self.route_entries:
            if self._is_current:
                await self._stop()
            return True
        try:
            return await self._reconcile_pods(self._program or await self._find_program())
        except NoHAProxy as error:
            self._failing_since = None
            self._send_report(routes.ProxyReport(problem=str(error)))
            return True
        except (ProxyError, OSError) as error:
            # `run` pauses for a tenth of the time since `_starting_since`. Make that time at least _TICK_S,
            # so that an error is not retried at the fastest rate.
            self._starting_since = min(self._starting_since, self._now() - _TICK_S)
            if self._record_failure(f"HAProxy does not take changes: {error}"):
                # The HAProxy binary in a pod's manifest may have been removed. Look for it again, and replace
                # the pods whose manifest is outdated.
                self._program = None
                for pod in (each for each in self._pods if each.is_outdated):
                    await pod.stop()
            return False

    @property
    def _pods(self) -> tuple[ProxyPod, ...]:
        """The proxy's pod, and then the relay's if one is needed. Clients connect to the last of these."""
        # `layout` is None while the node has no pod network.
        needs_relay = netns.pod_network.is_rootless and self._network.pods.layout is not None
        return (self._proxy, self._relay) if needs_relay else (self._proxy,)

    async def _reconcile_pods(self, program: HAProxyProgram) -> bool:
        """Starts missing pods, and configures those in which HAProxy answers. Returns whether all answer."""
        pods = self._pods
        environment = self._environment(program)
        if self._relay not in pods:
            await self._relay.stop(at_once=True)
        ready = [pod for pod in pods if await pod.reconcile(program, environment)]
        # Even without current routes, reconfigure a proxy that listens on a former IP address of the node.
        if ready and (self._is_current or self._listening.is_at_stale_address(self._context.node.address)):
            assignment = self._listening.assignment
            if pods[-1] in ready:
                assignment = await self._choose_ports(is_bound=True)
            for pod in ready:
                await self._apply(pod, self._desired_config(pod, assignment))
            self._listening.confirm(assignment)
        if down := [pod for pod in pods if pod not in ready]:
            self._record_failure(down[0].why_down())
            return False
        self._failing_since = None
        if self._is_current:
            report = reports.report_of(self._listening.assignment, self._withheld | self._proxy.refused)
            report.auth_failures.extend(self._auth_servers.failures)
            self._send_report(report)
        return True

    async def _apply(self, pod: ProxyPod, desired: DesiredConfig) -> None:
        # `release` lets the held requests continue for those Services that now have endpoints.
        holder = self._sleeping.holder if self._sleeping is not None and pod is self._proxy else None
        if holder is not None:
            await holder.listen(desired)
        if removed_endpoints := await pod.apply(desired):
            # The batch of updates is acknowledged only after the requests to these endpoints have ended.
            self._progress.finish_in_background(pod.wait_for_open_requests(removed_endpoints))
        if holder is not None:
            holder.release()

    async def prepare(self, starting_pod: core.Pod) -> None:
        """Writes the configuration with which the proxy's or the relay's container is about to start.

        Raises: OSError.
        """
        if self._failed_prepare_uid == starting_pod.metadata.uid:
            await asyncio.sleep(_TICK_S)
        async with self._lock:
            try:
                is_proxy_pod = self._proxy.is_own(starting_pod)
                await self._prepare(self._proxy if is_proxy_pod else self._relay)
            except (NoHAProxy, ProxyError, OSError) as error:
                self._failed_prepare_uid = starting_pod.metadata.uid
                raise OSError(str(error)) from None
            self._failed_prepare_uid = ""
            self._starting_since = self._now()
            self._wake.set()

    async def _prepare(self, pod: ProxyPod) -> None:
        if not self.route_entries:
            raise OSError("the node has no routes")
        # No proxy runs, so nothing is newer than the routes that this agent has.
        self._is_current = True
        program = self._program
        if program is None or self._now() > self._program_found_at + _TICK_S:
            program = await self._find_program()
        environment = self._environment(program)
        # This call updates `pod.is_outdated`.
        pod.desired_manifest(program, environment)
        if pod.is_outdated:
            await pod.stop(at_once=True)
            self._starting_since = self._now()
            self._wake.set()
            raise OSError("a pod with a newer manifest takes its place")
        assignment = self._listening.assignment
        # `listening` is empty if no port has been chosen yet.
        if pod is self._pods[-1] or not assignment.listening:
            assignment = await self._choose_ports(is_bound=False)
        await pod.prepare(program, self._desired_config(pod, assignment))
        self._listening.confirm(assignment)

    async def _stop(self) -> None:
        await self._relay.stop()
        await self._proxy.stop()
        self._records.close()
        self.monitor.expect({}, routes.AccessLog())
        self._listening.end()
        self._network.exposure.set_proxy_ports(frozenset())
        self._abort_held_requests()
        # Empty the cache of endpoints.
        self._endpoints.refresh((), self._node_facts)
        self._desired = DesiredConfig()
        self._auth_servers.follow(self._desired)
        self._program = None
        self._failing_since = None
        self._send_report(routes.ProxyReport())

    def _abort_held_requests(self) -> None:
        """Aborts the requests that are waiting for a Service to scale up from zero."""
        if self._sleeping is not None:
            self._sleeping.close()
            self._desired_inputs = (-1, PortAssignment(), self._node_facts)

    # -- the desired configuration -----------------------------------------------------------------

    async def _find_program(self) -> HAProxyProgram:
        """Returns the installed HAProxy, or else the one that a running pod uses. Raises: NoHAProxy."""
        try:
            self._program = await asyncio.to_thread(find_haproxy)
        except NoHAProxy:
            self._program = self._proxy.program
            if self._program is None:
                await self._relay.stop(at_once=True)
                await self._proxy.stop(at_once=True)
                raise
        self._program_found_at = self._now()
        return self._program

    def _environment(self, program: HAProxyProgram) -> manifest.ProxyEnvironment:
        is_isolated = self._context.runtime.isolation == NAMESPACES
        return detect_environment(
            self._node, program, self._folder, is_isolated, has_relay=self._relay in self._pods
        )

    def addresses(self) -> list[tuple[str, int]]:
        """Returns each address and port that is assigned to the proxy."""
        return [each for addresses in self._listening.assignment.listening.values() for each in addresses]

    async def _choose_ports(self, *, is_bound: bool) -> PortAssignment:
        """Chooses the port of each front. `is_bound` means that a proxy listens on the confirmed ports."""
        fronts = self.route_entries.fronts.values()
        address = self._context.node.address
        chosen = await self._listening.choose(fronts, address, self._registry.pods(), is_bound=is_bound)
        ports = frozenset(port for addresses in chosen.listening.values() for _, port in addresses)
        self._network.exposure.set_proxy_ports(ports)
        return chosen

    def _desired_config(self, pod: ProxyPod, assignment: PortAssignment) -> DesiredConfig:
        """Returns the desired configuration of one of the pods."""
        network = self._network
        route_entries = self.route_entries
        layout = self._network.pods.layout
        # Without a pod network, pods on other nodes are reached through node ports on those nodes.
        nodes = () if layout else tuple(network.topology.nodes.values())
        unreachable_nodes = frozenset(network.pods.rules.unreachable_nodes)
        node_facts = NodeRoutingFacts(
            self._node,
            self._context.node.address,
            layout,
            unreachable_nodes,
            nodes,
            domain=network.pods.domain,
        )
        # Keep the old object if it is equal, because it caches derived values.
        if node_facts != self._node_facts:
            self._node_facts = node_facts
        inputs = (self._progress.requested_changes, assignment, self._node_facts)
        if inputs != self._desired_inputs:
            families = layout.families if layout and not netns.pod_network.is_rootless else ()
            self._desired_inputs = inputs
            self._desired = DesiredConfig(
                listeners(route_entries.fronts, assignment),
                dict(route_entries.hosts),
                dict(route_entries.certificates),
                self._endpoints.refresh(route_entries.backends, self._node_facts),
                hand_written=hand_written_backends(
                    network.catalog, route_entries.backends, node_facts.domain
                ),
                # The proxy connects to pods from these addresses, so that NetworkPolicies can recognize it.
                sources=tuple(str(family.proxy_address) for family in families),
                cluster_ranges=self._node_facts.cluster_ranges,
                exposure=network.catalog.exposure.view,
                clients=network.catalog.exposure.clients,
                vpn=network.proxy_link.restrictions(),
            )
            self._desired, self._withheld = withhold_protected_pods(
                self._desired, route_entries.protected, network.catalog, self._node_facts.domain
            )
            self._desired, forbidden_subrequests = withhold_protected_destinations(
                self._desired, route_entries.protected, network.catalog, self._node_facts.domain
            )
            self._withheld |= forbidden_subrequests
            self._add_scale_to_zero()
            self._auth_servers.follow(self._desired)
        if pod is self._relay:
            return DesiredConfig(self._desired.listeners)
        return self._desired if pod is self._pods[-1] else relay.config_behind_relay(self._desired)

    def _add_scale_to_zero(self) -> None:
        """Extends the desired configuration to hold the requests for Services that are scaled to zero."""
        catalog = self._network.catalog
        scalable_backends = (
            scale_to_zero_backends(catalog, self.route_entries.backends, self._node_facts.domain)
            if self._waker.is_used
            else {}
        )
        if scalable_backends and self._sleeping is None:
            from orchestra_agent.features.ingress.sleeping import SleepingRoutes

            folder = self._proxy.folder
            self._sleeping = SleepingRoutes(self._waker, catalog, folder, self._counters, self._changed)
        if self._sleeping is not None:
            self._desired = self._sleeping.extend_config(self._desired, scalable_backends)

    async def _counters(self) -> RequestCounters | None:
        """Returns HAProxy's request counters, which show how long a Service has been idle."""
        # Before the leader scales a workload to zero, it removes the workload's endpoints, and then asks the
        # nodes whether a request has arrived in the meantime. So apply pending changes first.
        if (applying := self._progress.task_until_applied(None)) is not None:
            await asyncio.wait([applying])
        return await self._proxy.counters()

    # -- reports and Events ------------------------------------------------------------------------

    def _record_failure(self, why: str) -> bool:
        """Records a failure. Reports it, and returns True, once failures have lasted for some seconds."""
        self._failing_since = self._failing_since or self._now()
        if is_lasting := self._now() > self._failing_since + _REPORT_FAILURE_AFTER_S:
            self._send_report(routes.ProxyReport(problem=why))
        return is_lasting

    def _send_report(self, report: routes.ProxyReport) -> None:
        """Sends a changed report to the master, and records an Event if its problem has changed."""
        before, self._report = self._report, report
        if report != before:
            self._outbox.report_proxy(report.SerializeToString())
            if self.route_entries and report.problem != (before.problem if before else ""):
                self._record_event(reports.problem_event(self._node, report.problem))

    def _record_event(self, event: RecordEvent) -> None:
        (log.warning if event.type == "Warning" else log.info)(event.message)
        self._record(None, event)
