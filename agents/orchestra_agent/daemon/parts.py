"""Creates the components of the agent (the node daemon, like the kubelet), and connects them to each other.

This module has no logic of its own, and `agent.py` runs the components. A "master" is a control plane
process, and the leading master is the one that runs the controllers. A "loader" imports and starts its
feature only when that is first needed.

`reporter.record` sends an Event about its first argument, or about the node if that is None.
`reporter.node_changed` sends the Node's current status to the master.
"""

import os
from collections.abc import Callable, Container, Iterable
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.rpc.services import channel_of
from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS
from orchestra.objects.pods.fencing import needs_long_lease
from orchestra.objects.pods.resources import amount_of
from orchestra_agent.daemon.local_store import NodeStateStore, boot_id
from orchestra_agent.daemon.node_status import NodeStatus
from orchestra_agent.daemon.persistence import Persistence
from orchestra_agent.daemon.reporter import NodeReporter
from orchestra_agent.daemon.updates import UpdateHandler
from orchestra_agent.images.in_cluster import ClusterImages
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.masters.node_api import NodeApi
from orchestra_agent.masters.session.handler import SessionHandler
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.network.fallback.loader import Fallback
from orchestra_agent.network.ingress.loader import IngressLoader
from orchestra_agent.network.node_network import NetworkListener, NodeNetwork
from orchestra_agent.network.pod_network.host_ports import HostPortKey, PortReservations
from orchestra_agent.network.published_ports.loader import PublishedPortsLoader
from orchestra_agent.network.published_ports.sources import PublisherSources
from orchestra_agent.network.scale_to_zero.loader import ScaleToZeroLoader
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.network.vpn.loader import VpnLoader
from orchestra_agent.node import facts, memory
from orchestra_agent.node.address import LOOPBACK, NodeAddress
from orchestra_agent.node.disk_health.monitor import DiskMonitor
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.node.mirror_support import MirrorSupport
from orchestra_agent.node.reboots import Rebooter
from orchestra_agent.plugins.device_loader import NodeDevices
from orchestra_agent.plugins.loader import NodePlugins
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan
from orchestra_agent.pod_model.spec.environment import NodeFacts
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.managers.address_change import AddressChangeHandler
from orchestra_agent.pods.managers.allocatable import Allocatable
from orchestra_agent.pods.managers.evictions import EvictionManager
from orchestra_agent.pods.managers.lease import NodeLease
from orchestra_agent.pods.managers.static_pods import StaticPodManager
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import RecoveredState
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.server.http.loader import KubeletApi
from orchestra_agent.server.monitoring.metering import PodMeter
from orchestra_agent.server.streams.dispatcher import StreamServer
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.csi.loader import RECORDS_FOLDER, CsiDependencies, CsiLoader
from orchestra_agent.volumes.kubelet_views import KubeletViews
from orchestra_agent.volumes.persistent_volumes.disk_meter import DiskMeter
from orchestra_agent.volumes.persistent_volumes.folders import DiskFolders
from orchestra_agent.volumes.persistent_volumes.known_volumes import KnownVolumes
from orchestra_agent.volumes.persistent_volumes.mirror_loader import MirrorDependencies, MirrorLoader
from orchestra_agent.volumes.persistent_volumes.provisioner import VolumeProvisioner
from orchestra_agent.volumes.tokens.node_tokens import NodeTokens

if TYPE_CHECKING:
    from orchestra_agent.daemon.sites import SiteSupport
    from orchestra_agent.masters.session.long_lease import LongLeaseHolder
    from orchestra_agent.pods.kept_logs.archiver import LogArchiver


class AgentParts:
    """The components of one agent. Those that need the container runtime exist only after `assemble`."""

    def __init__(
        self, settings: AgentSettings, clock: Clock, make_handler: Callable[["AgentParts"], SessionHandler]
    ) -> None:
        """`make_handler` creates the object that dispatches the master's messages to these components."""
        self.settings = settings
        self.clock = clock
        self.reporter = NodeReporter(self)
        # A random id of this agent process. It lets a master detect two agents with the same node name.
        self.instance = os.urandom(8).hex()
        # Runs the background tasks, and restarts those that crash.
        self.supervisor = Supervisor(f"agent/{settings.name}")
        # Holds the pod workers, each of which runs one pod.
        self.registry = PodRegistry(self.supervisor)
        # The node's ports that are reserved for pods, such as their hostPorts.
        self.ports = PortReservations(settings.port_range)
        # A userspace proxy for Services. Its `catalog` is the node's copy of all Services and EndpointSlices.
        self.node_port_proxy = NodePortProxy(settings.name, settings.address or LOOPBACK)
        # The node's credentials, with which it connects to the masters.
        self.identity = identity = NodeIdentity(settings)
        # The pods' ServiceAccount tokens.
        self.tokens = NodeTokens(identity)
        # The gRPC stream to the leading master. Its `outbox` queues everything that the agent reports.
        self.session = MasterSession(
            (settings.local_master, *settings.masters) if settings.local_master else settings.masters,
            make_handler(self),
            # The masters' addresses that an earlier agent process on this node has saved.
            stored_masters=identity.masters,
            on_unauthorized=identity.on_unauthorized,
            dial=identity.dial,
            # Returns once the master has stopped answering pings.
            wait_until_silent=lambda stub: channel_of(stub).wait_until_unresponsive(),
            # Whether the connection also carries logs or exec, which a switch to another master would end.
            has_streams=lambda: self.streams.is_busy,
        )
        # Calls the cluster's API with the node's credentials.
        self.api = NodeApi(identity, self.session)
        # Waits for CSI drivers, device plugins and DRA drivers.
        self.plugins = NodePlugins(KubeletRoot.of(settings.data_dir))
        # Gives pods the devices of device plugins and of DRA drivers.
        self.devices = NodeDevices(
            settings.name,
            settings.data_dir,
            self.plugins,
            self.api,
            self.supervisor,
            pods=self.registry.pods,
            is_ending=self.registry.is_ending,
            node_changed=self.reporter.node_changed,
        )
        # Orchestra can scale an idle workload to zero. `scale_to_zero.waker` is the component that asks the
        # master to start such a workload again when traffic arrives for it.
        self.scale_to_zero = ScaleToZeroLoader(self.node_port_proxy.catalog, self.session.outbox)
        self.node_port_proxy.enable_scale_to_zero(lambda: self.scale_to_zero.waker)
        # The node's image store, which also shares images with other nodes.
        self.images = ClusterImages(settings, self.session, identity, self.reporter.node_changed)
        # Serves the kubelet's API, at the node's own port and through the masters.
        self.kubelet_api: KubeletApi = KubeletApi(self)
        # Serves logs, exec, attach and port-forward, and requests to manage images or to copy volumes' files.
        self.streams: StreamServer = StreamServer(
            self.registry.get, self.images, lambda: self.context, self.kubelet_api.relay
        )
        # The on-disk copy of the node's pods, Services and so on. With it, the agent can start the pods even
        # if no master is reachable.
        self.store = NodeStateStore(settings.data_dir / "kept")
        # If hostNetwork pods cannot reach cluster IPs, this gives each Service a loopback address instead,
        # and writes the Services' names into those pods' /etc/hosts.
        self.fallback = Fallback(
            settings,
            self.node_port_proxy,
            # Returns the pods that have no network namespace of their own.
            self.registry.on_host_network,
            self.reporter.record,
            self.store.save_loopback,
        )
        # None until the cluster has several sites.
        self._sites: SiteSupport | None = None
        self._has_site_tasks = False
        # None until a pod needs the long lease.
        self._long_lease: LongLeaseHolder | None = None
        # None until a pod has been deleted here.
        self._log_archiver: LogArchiver | None = None
        # Returns this process's free memory to the operating system.
        self.memory_trimmer = memory.MemoryTrimmer()
        # Reports whether the machine has what mirrored volumes need.
        self.mirror_support = MirrorSupport(self.reporter.node_changed)
        self.disk_monitor = DiskMonitor(settings.data_dir, self.reporter.node_changed)
        # Reboots the machine on the master's request.
        self.rebooter = Rebooter(settings.reboot_command, boot_id(), self.reporter.node_changed)

    def assemble(self, runtime: LocalRuntime, address: NodeAddress, recovered: RecoveredState) -> None:
        """Creates the components that need the container runtime and the node's address."""
        self._saved_long_lease = recovered.long_lease
        settings = self.settings
        self.runtime = runtime
        self.address = address
        capacity = facts.capacity(settings.capacity, settings.data_dir)
        self.allocatable = Allocatable(capacity, settings.reserved, self.registry)
        self.allocatable.device_resources = lambda: self.devices.capacity
        # The values from which the environment variables of containers are computed.
        node_facts = NodeFacts(
            settings.name,
            self.address.value,
            cpu_millis=self.allocatable.amounts["cpu"],
            memory_bytes=self.allocatable.amounts["memory"],
            # The variables that containers inherit from the agent, such as PATH.
            base=facts.base_environment(),
            storage_bytes=self.allocatable.amounts["ephemeral-storage"],
            memory_capacity_bytes=amount_of("memory", capacity["memory"]),
        )
        listener = NetworkListener(
            conditions_changed=self.reporter.node_changed,
            save_topology=self._topology_changed,
            save_policies=self.store.save_policies,
            record_event=self.reporter.record,
            ranges_changed=self._pod_cidrs_changed,
            is_connected=lambda: self.reporter.connected,
            answer_as_witness=self.session.answer_as_witness,
        )
        self.network = NodeNetwork(
            settings, runtime, self.address, self.node_port_proxy, self.fallback, listener
        )
        # Makes this node the gateway of the VPN for laptops and phones, if the leading master chooses it.
        self.vpn = VpnLoader(settings, self.network, self.supervisor, self.session.synced)
        self.ports.on_host_ports_changed = self._yield_host_ports
        # The packet holder delays the packets to a Service that is scaled to zero until it has a pod again.
        # `network.pods.rules` writes the nftables rules of Services, and triggers the packets' release.
        self.scale_to_zero.install_packet_holder(self.network.pods.rules, partial(self.reporter.record, None))
        lease = NodeLease(self.session, runtime, self.registry, recovered.lease_ns)
        backoff = BackoffPlan(
            settings.backoff_initial_ms * NS_PER_MS,
            settings.backoff_max_ms * NS_PER_MS,
            settings.backoff_reset_ms * NS_PER_MS,
        )
        # What all pod workers share. Its attribute `configs` has the pods' ConfigMaps and Secrets, and
        # `volumes` has their PersistentVolumes.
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
            pod_resized=self.allocatable.retry_resizes,
            wait_for_lease=lease.wait_until_held,
            wait_for_long_lease=lambda uid: self._start_long_lease().admit(uid),
            # An asyncio.Event that is set while this machine has the node's IP address.
            address_assigned=self.address.assigned,
            tokens=self.tokens,
            devices=self.devices,
            images=self.images,
            mount_namespace=runtime.mount_namespace,
            volume_views=KubeletViews(settings.data_dir, runtime.mount_namespace),
            network=self.network.pods,
            # Returns the loopback address and port at which pods reach each port of a Service.
            loopback_addresses=self.fallback.places,
            write_service_names=self.fallback.write_names,
            keep_logs=lambda pod, status: self.start_log_archiver().keep(pod, status),
            log_archiver=lambda: self._log_archiver,
        )
        # Mounts the volumes of CSI drivers.
        self.csi = self.context.csi = CsiLoader(
            CsiDependencies(
                settings.name,
                self.plugins.root,
                settings.data_dir / RECORDS_FOLDER,
                self.context.volumes,
                self.supervisor,
                self.clock,
                self.identity,
                api=self.api.client,
                is_connected=lambda: self.session.connected,
                send_volumes_in_use=self.session.outbox.report_volumes_in_use,
                record=self.reporter.record_about,
            )
        )
        self.context.csi_volume_stats = self.csi.volume_stats
        self.plugins.handlers["CSIPlugin"] = self.csi.plugin_handler
        # Restarts containers after the node's IP address has changed.
        self.address_change = AddressChangeHandler(self.address, self.registry, self.reporter.record)
        self.lease = lease
        # Keeps on disk a copy of the PersistentVolume object of each volume on this node. If the cluster is
        # restored from a backup that lacks an object or has an older version, it sends the master its copy.
        self.known_volumes = KnownVolumes(
            settings.name, settings.data_dir, self.context.volumes, self.session.outbox.report_volume
        )
        # Replicates volumes synchronously to other nodes.
        self.mirrors = self.context.mirrors = MirrorLoader(
            MirrorDependencies(
                settings,
                self.context.volumes,
                running_pod=self.registry.running_pod,
                is_fenced=self.registry.is_fenced,
                kill_pod=self.registry.kill,
                has_cgroups=lambda: bool(runtime.cgroups.version),
                save_volume=self.known_volumes.save,
                send_reports=self.session.outbox.report_mirrors,
                accept_packets=partial(self.network.firewall.accept, "mirrors"),
            )
        )
        # `spawner_root` is a path prefix that leads into the mount namespace of the spawner, the parent
        # process of all containers. It is "" if the spawner shares the agent's mount namespace. Otherwise
        # containers get their volumes by bind mounts.
        folders = DiskFolders(settings.data_dir, are_mounted=bool(runtime.spawner_root), mirrors=self.mirrors)
        self.provisioner = VolumeProvisioner(
            settings.name, self.context.volumes, folders, self.session.outbox.report_volume
        )
        # Reports the size and the free space of the disks that hold PersistentVolumes.
        self.disks = DiskMeter(self.session.outbox.report_disks)
        # Starts and stops pods as the master's updates demand, and passes Services on to the network.
        self.updates = UpdateHandler(self.context, self.registry, self.network, self.session.outbox.report)
        # The node serves Ingresses and Gateways with HAProxy, which runs in a static pod.
        self.ingress = IngressLoader(
            self.context,
            self.registry,
            self.network,
            self.store.save_ingress,
            self.session.outbox,
            self.scale_to_zero,
        )
        # This callback writes HAProxy's configuration before each start of its container.
        self.context.prepare_proxy = self.ingress.prepare
        # Serves the ports of Services that ask for their own port numbers on every node.
        self.published_ports = PublishedPortsLoader(
            PublisherSources(
                settings.name,
                self.address,
                self.network,
                self.node_port_proxy,
                pods=lambda: [
                    (each.pod, each.network.shares_network) for each in self.registry.active_workers()
                ],
                ingress_addresses=self.ingress.addresses,
                report=self.session.outbox.report_published_ports,
                save_taken_ports=self.store.save_taken_ports,
            )
        )
        self.context.free_published_ports = self.published_ports.update
        # `updates.stored(uid)` returns a pod that was loaded from `self.store` and is not started yet.
        self.static_pods = StaticPodManager(
            settings.manifest_dir or settings.data_dir / "manifests",
            settings.name,
            self.registry,
            self.updates.stored,
            self.updates.start_static,
            partial(self.reporter.record, None),
        )
        # Measures the pods' resource usage.
        self.pod_meter: PodMeter = PodMeter(self)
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
                self.mirror_support.condition(self.clock.wall_ns()),
            ],
            self.images.report,
            self.devices,
            self.kubelet_api.listen,
        )
        # Saves the state of these components in `store`, and loads it when the agent starts.
        self.persistence = Persistence(
            self.store,
            self.updates,
            self.context.configs,
            self.context.volumes,
            self.node_port_proxy.catalog,
            self.session,
            settings.master_wait_seconds,
        )

    def _topology_changed(self, dump: Callable[[], bytes]) -> None:
        self.store.save_network(dump)
        if self._sites is not None:
            self._sites.topology_changed()
        self.start_site_support()

    def load_site_support(self) -> "SiteSupport | None":
        """Returns the component for a cluster of several sites, which it creates once there are several."""
        if self._sites is None and self.network.topology.has_several_sites:
            from orchestra_agent.daemon.sites import SiteSupport

            folder = self.settings.data_dir / "kept"
            self._sites = SiteSupport(self.settings.name, self.session, self.network, folder, boot_id())
        return self._sites

    def start_site_support(self) -> None:
        """Starts that component's tasks, if it is needed and they do not run yet."""
        sites = self.load_site_support()
        if sites is not None and not self._has_site_tasks:
            self._has_site_tasks = True
            self.supervisor.start("sites", sites.run)
            self.supervisor.start("sites-first-probes", sites.probe_until_synced)
            self.supervisor.start("site-lease", sites.lease.run)

    def resume_long_lease(self, sandboxes: Container[str]) -> None:
        """Covers the adopted pods that need the long lease. `sandboxes` has the uids of the started pods."""
        for pod in filter(needs_long_lease, self.registry.pods()):
            if pod.metadata.uid in sandboxes:
                self._start_long_lease().adopt(pod.metadata.uid)

    async def give_up_long_lease(self) -> None:
        """Ends the long lease, also for the next agent process."""
        await self._start_long_lease().give_up()

    def _start_long_lease(self) -> "LongLeaseHolder":
        if self._long_lease is None:
            from orchestra_agent.daemon.long_lease import AgentLeaseHost
            from orchestra_agent.masters.session.long_lease import LongLeaseHolder

            host = AgentLeaseHost(self.settings.name, self.registry, self.runtime, self.network)
            self._long_lease = LongLeaseHolder(self.session, host, self._saved_long_lease)
            self.supervisor.start("long-lease", self._long_lease.run)
        return self._long_lease

    def start_log_archiver(self) -> "LogArchiver":
        """Returns the archiver of deleted pods' logs, which it starts at the first call."""
        if self._log_archiver is None:
            from orchestra_agent.pods.kept_logs.archiver import LogArchiver

            self._log_archiver = LogArchiver(self.context, lambda: self.session.stub)
            self.supervisor.start("kept-logs", self._log_archiver.run)
        return self._log_archiver

    def _yield_host_ports(self, host_ports: Iterable[HostPortKey]) -> None:
        """Closes a port for health checks, metrics or the kubelet's API if a pod needs it as a hostPort."""
        self.network.health_ports.yield_to(host_ports)
        self.network.component_metrics.yield_to(host_ports)
        if self.kubelet_api.yield_to(host_ports):
            self.reporter.node_changed()

    async def _pod_cidrs_changed(self) -> None:
        """Fails the pods whose IP addresses are no longer valid after a change of the node's pod CIDRs."""
        self.vpn.network_changed()
        await self.updates.fail_unroutable_pods()
