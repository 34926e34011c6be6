"""Creates the agent's components, and connects them to each other.

`reporter.record` sends an Event about its first argument, or about the node if that is None.
`reporter.node_changed` sends the Node's current status to the master.
"""

import asyncio
import os
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.actor import OnDemand
from orchestra.aio.rpc.services import channel_of
from orchestra.aio.supervisor import Escalation, Supervisor
from orchestra.base.clock import Clock
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS
from orchestra.objects.network.published_ports import publishes_ports
from orchestra.objects.pods.network import HOST
from orchestra.objects.pods.resources import amount_of
from orchestra.pb import core
from orchestra_agent.daemon import features
from orchestra_agent.daemon.health import HealthMonitor
from orchestra_agent.daemon.local_store import NodeStateStore, StoredState
from orchestra_agent.daemon.node_status import NodeStatus
from orchestra_agent.daemon.persistence import Persistence
from orchestra_agent.daemon.reporter import NodeReporter
from orchestra_agent.daemon.updates import UpdateHandler
from orchestra_agent.features.drbd.dependencies import DrbdDependencies
from orchestra_agent.features.drbd.support import DrbdSupport
from orchestra_agent.features.mesh.membership import MeshMembership, registered_address
from orchestra_agent.features.published_ports.sources import PublisherSources
from orchestra_agent.features.scale_to_zero.waker import ServiceWaker
from orchestra_agent.images.in_cluster import ClusterImages
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.masters.node_api import NodeApi
from orchestra_agent.masters.session.handler import SessionHandler
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.network.fallback.switch import Fallback
from orchestra_agent.network.netd.client import Netd
from orchestra_agent.network.netd.proxy_client import ProxyClient
from orchestra_agent.network.node_network import NetworkListener, NodeNetwork
from orchestra_agent.network.pod_network.host_ports import HostPortKey, PortReservations
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.node import facts, memory, user_ids
from orchestra_agent.node.address import LOOPBACK, NodeAddress
from orchestra_agent.node.data_dir import MESH_ADDRESS_FILE, MESH_FOLDER, boot_id
from orchestra_agent.node.disk_health.monitor import DiskMonitor
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.node.reboots import Rebooter
from orchestra_agent.plugins.discovery import NodePlugins
from orchestra_agent.plugins.node_devices import NodeDevices
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan
from orchestra_agent.pod_model.spec.environment import NodeFacts
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.managers.address_change import AddressChangeHandler
from orchestra_agent.pods.managers.allocatable import Allocatable
from orchestra_agent.pods.managers.evictions import EvictionManager
from orchestra_agent.pods.managers.lease import NodeLease
from orchestra_agent.pods.managers.static_pods import StaticPodManager
from orchestra_agent.pods.messages import NetworkChanged
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import RecoveredState
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.server.http.listener import KubeletApi
from orchestra_agent.server.monitoring.metering import PodMeter
from orchestra_agent.server.monitoring.usage_reports import UsageReporter
from orchestra_agent.server.streams.dispatcher import StreamServer
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.csi.dependencies import RECORDS_FOLDER, CsiDependencies
from orchestra_agent.volumes.kubelet_views import KubeletViews
from orchestra_agent.volumes.persistent_volumes.disk_meter import DiskMeter
from orchestra_agent.volumes.persistent_volumes.folders import DiskFolders
from orchestra_agent.volumes.persistent_volumes.known_volumes import KnownVolumes
from orchestra_agent.volumes.persistent_volumes.provisioner import VolumeProvisioner
from orchestra_agent.volumes.tokens.node_tokens import NodeTokens

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra_agent.plugins.contract import PluginHandler
    from orchestra_agent.pods.kept_logs.archiver import LogArchiver

log = get_logger("agent.network")


class AgentParts:
    """The components of one agent. Those that need the container runtime exist only after `assemble`."""

    def __init__(
        self,
        settings: AgentSettings,
        clock: Clock,
        make_handler: Callable[["AgentParts"], SessionHandler],
        escalation: Escalation | None,
    ) -> None:
        """`make_handler` creates the object that dispatches the master's messages to these components."""
        self.settings = settings
        self.clock = clock
        # Returns the agent's flags, for /flagz.
        self.flags: Callable[[], dict[str, str]] = dict
        self.reporter = NodeReporter(self)
        # A random id of this agent process. It lets a master detect two agents with the same node name.
        self.instance = os.urandom(8).hex()
        self._health_changed = asyncio.Event()
        self.root = Supervisor(
            f"agent/{settings.name}", on_crash=self._health_changed.set, escalation=escalation
        )
        # Set once the agent has taken over the running pods and their stored routes.
        self.has_recovered = asyncio.Event()
        self.registry = PodRegistry()
        self.ports = PortReservations(settings.port_range)
        catalog = ServiceCatalog()
        self.netd = Netd(settings.name, SpawnerFiles(settings.data_dir), catalog)
        self._proxy_client = ProxyClient(self.netd)
        self.node_port_proxy = NodePortProxy(
            settings.name, settings.address or LOOPBACK, catalog, self._proxy_client
        )
        self.identity = identity = NodeIdentity(settings)
        self.tokens = NodeTokens(identity)
        self.session = MasterSession(
            (settings.local_master, *settings.masters) if settings.local_master else settings.masters,
            make_handler(self),
            stored_masters=identity.masters,
            on_unauthorized=identity.on_unauthorized,
            dial=identity.dial,
            wait_until_silent=lambda stub: channel_of(stub).wait_until_unresponsive(),
            # Whether the connection also carries logs or exec, which a switch to another master would end.
            has_streams=lambda: self.streams.is_busy,
        )
        self.api = NodeApi(identity, self.session)
        self.plugins = NodePlugins(KubeletRoot.of(settings.data_dir))
        self.plugins.add_socket("pods-api/pods-api.sock", partial(features.serve_pods_api, self.registry))
        self.devices = NodeDevices(
            settings.name,
            settings.data_dir,
            self.plugins,
            self.api,
            pods=self.registry.pods,
            is_ending=self.registry.is_ending,
            health_changed=self.registry.report_device_health,
            node_changed=self.reporter.node_changed,
        )
        self.waker = self.netd.targets["waker"] = ServiceWaker(catalog, self.session.outbox)
        self.waker.add_source(self._proxy_client.idle_ms)
        self.images = ClusterImages(settings, self.session, identity, self.reporter.node_changed)
        self.kubelet_api: KubeletApi = KubeletApi(self)
        self.streams: StreamServer = StreamServer(
            self.registry.get,
            self.images,
            lambda: self.context,
            self.kubelet_api.relay,
            self._execute_fault,
            features.copy_volume,
        )
        self.store = NodeStateStore(settings.data_dir / "kept")
        self.fallback = Fallback(
            settings,
            self.node_port_proxy,
            self.registry.on_host_network,
            self.reporter.record,
            self.store.save_loopback,
        )
        self.memory_trimmer = memory.MemoryTrimmer()
        self.drbd_support = DrbdSupport(self.reporter.node_changed)
        self.disk_monitor = DiskMonitor(settings.data_dir, self.reporter.node_changed)
        self.rebooter = Rebooter(settings.reboot_command, boot_id(), self.reporter.node_changed)

    async def create_address(self, stored: StoredState, *, idle: bool) -> NodeAddress:
        """If no container is running (`idle`), a node that finds no address may fall back to 127.0.0.1."""
        settings = self.settings
        return NodeAddress(
            configured=settings.address,
            masters=settings.masters,
            former=stored.address,
            idle=idle,
            mesh_file=settings.data_dir / MESH_FOLDER / MESH_ADDRESS_FILE,
            registered=await asyncio.to_thread(registered_address, settings, stored.network),
            can_use_mesh=user_ids.owns_network() and settings.network != HOST,
        )

    def assemble(
        self, runtime: LocalRuntime, address: NodeAddress, recovered: RecoveredState, stored: StoredState
    ) -> None:
        """Creates the components that need the container runtime and the node's address."""
        settings = self.settings
        self.runtime = runtime
        self.health = HealthMonitor(
            self.root.status, runtime, self.registry, self._health_changed, self.reporter.node_changed
        )
        runtime.follow_responsiveness(self._health_changed.set, lambda: self.disk_monitor.has_data_dir_failed)
        self.node_views = OnDemand(
            partial(features.node_views, settings, runtime, self.registry.pods, self.reporter.node_changed)
        )
        runtime.on_view = self.node_views.needed.set
        self.address = address
        capacity = facts.capacity(settings.capacity, settings.data_dir)
        self.allocatable = Allocatable(capacity, settings.reserved, self.registry)
        self.allocatable.device_resources = lambda: self.devices.capacity
        node_facts = NodeFacts(
            settings.name,
            self.address.value,
            cpu_millis=self.allocatable.amounts["cpu"],
            memory_bytes=self.allocatable.amounts["memory"],
            base=facts.base_environment(),
            storage_bytes=self.allocatable.amounts["ephemeral-storage"],
            memory_capacity_bytes=amount_of("memory", capacity["memory"]),
        )
        listener = NetworkListener(
            conditions_changed=self.reporter.node_changed,
            topology_changed=self._topology_changed,
            save_policies=self.store.save_policies,
            record_event=self.reporter.record,
            ranges_changed=self._pod_cidrs_changed,
            is_connected=lambda: self.reporter.connected,
            answer_as_witness=self.session.answer_as_witness,
        )
        self.network = NodeNetwork(
            settings, runtime, self.address, self.netd, self.node_port_proxy, self.fallback, listener
        )
        self._proxy_client.read_screen = self.network.policies.screen
        self.network.policies.screen_changed = self._proxy_client.screen_changed
        self.network.policies.unprotected = lambda uid: self.registry.tell_by_uid(uid, NetworkChanged())
        self.network.pods.leader = lambda: self.session.stub
        self.mesh = self.network.mesh = MeshMembership.of(settings, address, self.network)
        self.vpn = OnDemand(partial(features.vpn, settings, self.network, self.session.synced))
        self.sites = OnDemand(partial(features.sites, settings, self.session, self.network))
        self.traffic_probes = OnDemand(
            partial(features.traffic_probes, settings.name, self.network, self.fallback, self.node_port_proxy)
        )
        self.component_metrics = OnDemand(
            partial(features.component_metrics, self.network, address, self.ports)
        )
        self.long_lease = OnDemand(
            partial(
                features.long_lease,
                settings.name,
                self.session,
                self.registry,
                runtime,
                self.network,
                recovered.long_lease,
            )
        )
        self.ports.on_host_ports_changed = self._yield_host_ports
        lease = NodeLease(self.session, runtime, self.registry, recovered.lease_ns)
        backoff = BackoffPlan(
            settings.backoff_initial_ms * NS_PER_MS,
            settings.backoff_max_ms * NS_PER_MS,
            settings.backoff_reset_ms * NS_PER_MS,
        )
        self.context: WorkerContext = WorkerContext(
            settings,
            runtime,
            node_facts,
            self.ports,
            self.reporter,
            self.clock,
            backoff,
            services=self.node_port_proxy.catalog.services,
            # Takes a pod's uid. Returns the allocatable resources, and the requests of all other pods.
            resources_for=self.allocatable.resources_for,
            finished_pod=self.registry.finished_pod,
            pod_resized=self.allocatable.retry_resizes,
            why_unseen=self.health.why_unseen,
            wait_for_lease=lease.wait_until_held,
            wait_for_long_lease=self._wait_for_long_lease,
            runtime_handler=self.api.runtime_handler,
            address_assigned=self.address.assigned,
            tokens=self.tokens,
            devices=self.devices,
            images=self.images,
            mount_namespace=runtime.mount_namespace,
            volume_views=KubeletViews(settings.data_dir, runtime.mount_namespace),
            network=self.network.pods,
            loopback_addresses=self.fallback.proxy_ports,
            write_service_names=self.fallback.write_names,
            keep_logs=self._keep_logs,
            log_archiver=lambda: self.kept_logs.actor,
        )
        self.kept_logs: OnDemand[LogArchiver] = OnDemand(
            partial(features.kept_logs, self.context, self.session)
        )
        self.docker_sockets = OnDemand(
            partial(features.docker_sockets, self.context, runtime, self.identity, self.session)
        )
        self.compose_networks = features.add_compose_networks(self.network)
        self.context.open_docker_socket = self._open_docker_socket
        self.context.close_docker_socket = self._close_docker_socket
        self.loads = OnDemand(partial(features.loads, runtime, self.registry, self.clock, self.session))
        self.faults = OnDemand(partial(features.faults, settings, runtime, self.identity, self.session))
        csi = CsiDependencies(
            settings.name,
            self.plugins.root,
            settings.data_dir / RECORDS_FOLDER,
            self.context.volumes,
            self.clock,
            self.identity,
            api=self.api.client,
            is_connected=lambda: self.session.connected,
            send_volumes_in_use=self.session.outbox.report_volumes_in_use,
            record=self.reporter.record_about,
        )
        self.csi = self.context.csi = OnDemand(partial(features.csi, csi))
        self.pod_certificates = self.context.certificates = OnDemand(
            partial(features.pod_certificates, settings.name, self.api, self.identity)
        )
        self.plugins.handlers["CSIPlugin"] = self._csi_drivers
        self.address_change = AddressChangeHandler(self.address, self.registry, self.reporter.record)
        self.lease = lease
        self.known_volumes = KnownVolumes(
            settings.name, settings.data_dir, self.context.volumes, self.session.outbox.report_volume
        )
        drbd = DrbdDependencies(
            settings,
            self.context.volumes,
            running_pod=self.registry.running_pod,
            is_fenced=self.registry.is_fenced,
            kill_pod=self.registry.kill,
            has_cgroups=lambda: bool(runtime.cgroups.version),
            save_volume=self.known_volumes.save,
            send_reports=self.session.outbox.report_drbd_volumes,
            accept_packets=partial(self.network.firewall.accept, "mirrors"),
        )
        self.drbd = self.context.drbd = OnDemand(partial(features.drbd, drbd))
        self.folder_guard = OnDemand(partial(features.folder_guard, self.context, self.session))
        self.context.folder_guard = self.folder_guard
        # `spawner_root` is "" if the spawner shares the agent's mount namespace. Otherwise containers get
        # their volumes by bind mounts.
        folders = DiskFolders(settings.data_dir, are_mounted=bool(runtime.spawner_root), drbd=self.drbd)
        self.provisioner = VolumeProvisioner(
            settings.name, self.context.volumes, folders, self.session.outbox.report_volume
        )
        self.disks = DiskMeter(self.session.outbox.report_disks)
        self.updates = UpdateHandler(self.context, self.registry, self.network, self.session.outbox.report)
        self.ingress = OnDemand(
            partial(
                features.ingress,
                self.context,
                self.registry,
                self.network,
                self.store,
                self.session,
                self.waker,
                self.updates,
                self.reporter,
            )
        )
        self.context.prepare_proxy = self._prepare_proxy
        publisher_sources = PublisherSources(
            settings.name,
            self.address,
            self.network,
            self.node_port_proxy,
            pods=lambda: [(each.pod, each.network.shares_network) for each in self.registry.active_workers()],
            ingress_addresses=lambda: self.ingress.actor.addresses() if self.ingress.actor else (),
            hold_locks=self.runtime.hold_locks,
            report=self.session.outbox.report_published_ports,
            save_taken_ports=self.store.save_taken_ports,
        )
        self.published_ports = OnDemand(
            partial(features.published_ports, publisher_sources, stored.taken_ports)
        )
        self.context.update_published_ports = self.update_published_ports
        self.network.catalog.subscribe(self._service_changed)
        self.static_pods = StaticPodManager(
            settings.manifest_dir or settings.data_dir / "manifests",
            settings.name,
            self.registry,
            self.updates.stored,
            self.updates.start_static,
            partial(self.reporter.record, None),
        )
        self.pod_meter: PodMeter = PodMeter(self)
        self.usage_reporter: UsageReporter = UsageReporter(self, self.root.status)
        self.evictions = EvictionManager(
            self.context, self.registry, self.allocatable, self.reporter.node_changed
        )
        self.context.pressure_conditions = lambda: self.evictions.current() | self.disk_monitor.current()
        self.status = NodeStatus(
            settings,
            runtime,
            self.allocatable.capacity,
            self.allocatable.quantities,
            self.address,
            self.network,
            self.clock,
            lambda: [
                *self.evictions.conditions(),
                self.disk_monitor.condition(self.clock.wall_ns()),
                *self.rebooter.conditions(self.clock.wall_ns()),
                self.drbd_support.condition(self.clock.wall_ns()),
                *self.health.conditions(self.clock.wall_ns()),
                *(self.node_views.actor.conditions(self.clock.wall_ns()) if self.node_views.actor else ()),
            ],
            self.images.report,
            self.devices,
            self.kubelet_api.listen,
            lambda: self.disk_monitor.failed_folders,
        )
        self.persistence = Persistence(
            self.store,
            self.updates,
            self.context.configs,
            self.context.volumes,
            self.node_port_proxy.catalog,
            self.session,
            settings.master_wait_seconds,
        )

    async def open_network(self, stored: StoredState, *, has_pods: bool) -> None:
        """Sets up the network from the state that the previous agent has saved."""
        self.network.restore_topology(stored.network)
        # The Service rules must avoid a site that is cut off from their first version on.
        if self.network.topology.has_several_sites:
            await self.sites.get()
        await self.network.open(stored.policies, has_pods=has_pods)
        # With an empty catalog, or before the publisher has added its ports, this would close ports that the
        # previous agent left open.
        if stored.services and not self.published_ports.needed.is_set():
            await self.node_port_proxy.sync()

    def add_feature_metrics(self, metrics: "Metrics") -> None:
        if self.ingress.actor is not None:
            self.ingress.actor.monitor.add_metrics(metrics)

    def move_listeners(self) -> None:
        """Makes the features check again at which addresses and ports they may listen."""
        if self.component_metrics.actor is not None:
            self.component_metrics.actor.changed.set()

    def _service_changed(self, key: ServiceKey) -> None:
        """Starts the features that a Service needs."""
        catalog = self.network.catalog
        service = catalog.service(key)
        if service is None:
            return
        if publishes_ports(service):
            self.published_ports.needed.set()
        if features.may_ask_for_component_metrics(service):
            self.component_metrics.needed.set()
        rules = self.network.pods.rules
        # The next update of the rules needs the holder, so it cannot be loaded in the background.
        if rules.holder is None and catalog.scales_to_zero(key):
            from orchestra_agent.features.scale_to_zero.packet_holder import PacketHolder

            rules.holder = PacketHolder(self.waker, catalog, rules, partial(self.reporter.record, None))

    async def _topology_changed(self) -> None:
        self.store.save_network(self.network.topology.dump)
        if self.sites.actor is not None or self.network.topology.has_several_sites:
            (await self.sites.get()).topology_changed()

    async def update_published_ports(self) -> None:
        """Brings the published ports up to date, such as before a pod starts that needs one of them."""
        if not self.published_ports.needed.is_set() or not self.has_recovered.is_set():
            return
        try:
            publisher = await self.published_ports.get()
            if publisher.services:
                await publisher.update()
        except OSError as error:
            # The agent or the pod can start without this update, and the publisher retries it.
            log.warning("cannot update the published ports", why=error)

    async def _prepare_proxy(self, pod: core.Pod) -> None:
        await self.has_recovered.wait()
        await (await self.ingress.get()).prepare(pod)

    async def _open_docker_socket(self, pod: core.Pod) -> None:
        await (await self.docker_sockets.get()).open(pod)

    def _close_docker_socket(self, uid: str) -> None:
        if self.docker_sockets.actor is not None:
            self.docker_sockets.actor.close(uid)

    async def _csi_drivers(self) -> "PluginHandler":
        # For a driver that runs outside of pods, no pod has done this. Done later, the bind mount would cover
        # the driver's mounts, which then could not be unmounted.
        await asyncio.to_thread(self.plugins.root.share)
        return (await self.csi.get()).registry

    async def _wait_for_long_lease(self, uid: str) -> None:
        await (await self.long_lease.get()).admit(uid)

    async def _execute_fault(self, command: bytes) -> bytes:
        return await (await self.faults.get()).execute(command)

    async def _keep_logs(self, pod: core.Pod, status: core.PodStatus) -> None:
        await (await self.kept_logs.get()).keep(pod, status)

    def _yield_host_ports(self, host_ports: Iterable[HostPortKey]) -> None:
        """Closes a port for health checks, metrics or the kubelet's API if a pod needs it as a hostPort."""
        self.network.health_ports.yield_to(host_ports)
        self.move_listeners()
        if self.kubelet_api.yield_to(host_ports):
            self.reporter.node_changed()

    async def _pod_cidrs_changed(self) -> None:
        """Fails the pods whose IP addresses are no longer valid after a change of the node's pod CIDRs."""
        if self.vpn.actor is not None:
            self.vpn.actor.wake()
        await self.updates.follow_pod_network()
