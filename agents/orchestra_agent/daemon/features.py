"""Imports each optional part of the agent at its first use. Most functions load an `OnDemand` actor."""

from __future__ import annotations

import asyncio
import socket
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.actor import OnDemand
from orchestra.aio.loading import import_in_thread
from orchestra_agent.daemon.local_store import NodeStateStore
from orchestra_agent.node.data_dir import boot_id

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from orchestra.aio.actor import Factory
    from orchestra.base.clock import Clock
    from orchestra.pb import core
    from orchestra_agent.daemon.node_views import NodeViews
    from orchestra_agent.daemon.reporter import NodeReporter
    from orchestra_agent.daemon.updates import UpdateHandler
    from orchestra_agent.features.chaos.injector import FaultInjector
    from orchestra_agent.features.chaos.traffic_probes.runner import ProbeRunner
    from orchestra_agent.features.component_metrics.ports import ComponentPorts
    from orchestra_agent.features.compose.docker_socket.sockets import DockerSockets
    from orchestra_agent.features.compose.separator import Separator
    from orchestra_agent.features.drbd.dependencies import DrbdDependencies
    from orchestra_agent.features.drbd.manager import DrbdManager
    from orchestra_agent.features.ingress.manager import IngressManager
    from orchestra_agent.features.mesh.sites import SiteSupport
    from orchestra_agent.features.published_ports.publisher import PortPublisher
    from orchestra_agent.features.published_ports.sources import PublisherSources
    from orchestra_agent.features.scale_to_zero.waker import ServiceWaker
    from orchestra_agent.features.vpn.gateway import VpnGateway
    from orchestra_agent.masters.identity.node_identity import NodeIdentity
    from orchestra_agent.masters.node_api import NodeApi
    from orchestra_agent.masters.session.long_lease import LongLeaseHolder
    from orchestra_agent.masters.session.master_session import MasterSession
    from orchestra_agent.network.fallback.switch import Fallback
    from orchestra_agent.network.node_network import NodeNetwork
    from orchestra_agent.network.pod_network.host_ports import PortReservations
    from orchestra_agent.network.servers import ForwardingState
    from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
    from orchestra_agent.node.address import NodeAddress
    from orchestra_agent.pods.context import WorkerContext
    from orchestra_agent.pods.kept_logs.archiver import LogArchiver
    from orchestra_agent.pods.registry import PodRegistry
    from orchestra_agent.pods.worker import PodWorker
    from orchestra_agent.runtime.contract import LongLeaseState
    from orchestra_agent.runtime.local import LocalRuntime
    from orchestra_agent.server.autoscaling.reporter import LoadReporter
    from orchestra_agent.server.streams.call import StreamCall
    from orchestra_agent.settings import AgentSettings
    from orchestra_agent.volumes.certificates.manager import CertificateManager
    from orchestra_agent.volumes.csi.dependencies import CsiDependencies
    from orchestra_agent.volumes.csi.manager import CsiManager
    from orchestra_agent.volumes.persistent_volumes.folder_guard import FolderGuard

# The values of the labels `component` and `k8s-app` by which monitoring stacks select these components.
_MONITORED: Final = ("kube-scheduler", "kube-controller-manager", "etcd", "kube-proxy", "kube-dns")


def may_ask_for_component_metrics(service: core.Service) -> bool:
    is_system = service.metadata.namespace == "kube-system"
    return is_system and any(value in _MONITORED for value in service.spec.selector.values())


def component_metrics(
    network: NodeNetwork, address: NodeAddress, ports: PortReservations
) -> Factory[ComponentPorts]:
    from orchestra_agent.features.component_metrics.ports import ComponentPorts

    def listening_address(port: int) -> str:
        return "" if ports.has_tcp_host_port(port) else address.value

    return partial(
        ComponentPorts, network.catalog, network.pods.rules, network.servers.netd, listening_address
    )


def csi(dependencies: CsiDependencies) -> Factory[CsiManager]:
    from orchestra_agent.volumes.csi.manager import CsiManager

    return lambda: CsiManager.restored(dependencies)


def node_views(
    settings: AgentSettings,
    runtime: LocalRuntime,
    pods: Callable[[], list[core.Pod]],
    node_changed: Callable[[], None],
) -> Factory[NodeViews]:
    from orchestra_agent.daemon.node_views import NodeViews

    return partial(NodeViews, settings, runtime, pods, node_changed)


def docker_sockets(
    context: WorkerContext, runtime: LocalRuntime, identity: NodeIdentity, session: MasterSession
) -> Factory[DockerSockets]:
    from orchestra_agent.features.compose.docker_socket.feeds import Master
    from orchestra_agent.features.compose.docker_socket.sockets import DockerSockets

    def master() -> Master | None:
        return Master(session.registration.master, identity.tls) if session.connected else None

    return partial(DockerSockets, context, runtime, master)


def add_compose_networks(network: NodeNetwork) -> OnDemand[Separator]:
    """Gives Compose pods their networks and names. Returns the actor that keeps the networks apart."""
    links = network.pods

    def load_separator() -> Factory[Separator]:
        from orchestra_agent.features.compose.separator import Separator

        return lambda: Separator(network.catalog, lambda: links.layout)

    def join(pod: core.Pod, addresses: Sequence[str], namespaces: list[str]) -> None:
        from orchestra_agent.features.compose.directory import local_pod

        links.compose_pods.add_local(local_pod(pod, addresses, namespaces))
        separator.needed.set()

    separator = links.separator = OnDemand(load_separator)
    links.join_compose_networks = join
    return separator


def announcer(
    node: str, network: NodeNetwork, reporter: NodeReporter
) -> Callable[[ForwardingState | None], None]:
    from orchestra_agent.features.load_balancers.netd_client import AnnouncerClient

    # When another node seems to have become unreachable, the paths are probed at once.
    return AnnouncerClient(network.servers.netd, node, reporter.record, network.routes.probe_now).update


async def copy_volume(
    call: StreamCall, encoded: bytes, context: WorkerContext, worker_of: Callable[[str], PodWorker]
) -> None:
    from orchestra.pb.copies_v1_pb2 import CopyCommand
    from orchestra_agent.features.backups import streams as backups
    from orchestra_agent.features.volume_copies import streams

    command = CopyCommand.FromString(encoded)
    if await backups.serve(call, command, context, worker_of):
        return
    await streams.run_command(call, command, context)


def ingress(
    context: WorkerContext,
    registry: PodRegistry,
    network: NodeNetwork,
    store: NodeStateStore,
    session: MasterSession,
    waker: ServiceWaker,
    updates: UpdateHandler,
    reporter: NodeReporter,
) -> Factory[IngressManager]:
    from orchestra_agent.features.ingress.manager import IngressManager

    return lambda: IngressManager(
        context,
        registry,
        network,
        store.save_ingress,
        session.outbox,
        waker,
        updates.start_static,
        reporter.record,
    )


def kept_logs(context: WorkerContext, session: MasterSession) -> Factory[LogArchiver]:
    from orchestra_agent.pods.kept_logs.archiver import LogArchiver

    return partial(LogArchiver, context, lambda: session.stub)


def faults(
    settings: AgentSettings, runtime: LocalRuntime, identity: NodeIdentity, session: MasterSession
) -> Factory[FaultInjector]:
    from orchestra_agent.features.chaos.injector import Contact, FaultInjector

    def contact() -> Contact:
        registration = session.registration
        masters = [registration.master, *(registration.masters or settings.masters)]
        ports = [each for each in (settings.kubelet_port, settings.health_port) if each]
        return Contact(masters, identity.tls, ports)

    return partial(
        FaultInjector, settings.data_dir, settings.name, contact, is_local=settings.is_local, runtime=runtime
    )


def loads(
    runtime: LocalRuntime, registry: PodRegistry, clock: Clock, session: MasterSession
) -> Factory[LoadReporter]:
    from orchestra_agent.server.autoscaling.reporter import LoadReporter
    from orchestra_agent.server.autoscaling.sampler import NodeSampler, running_containers

    containers = partial(running_containers, registry, clock)
    return lambda: LoadReporter(NodeSampler(runtime, containers, clock), clock, session.outbox.report_loads)


def long_lease(
    node: str,
    session: MasterSession,
    registry: PodRegistry,
    runtime: LocalRuntime,
    network: NodeNetwork,
    saved: LongLeaseState | None,
) -> Factory[LongLeaseHolder]:
    from orchestra_agent.daemon.long_lease import AgentLeaseHost
    from orchestra_agent.masters.session.long_lease import LongLeaseHolder

    return lambda: LongLeaseHolder(session, AgentLeaseHost(node, registry, runtime, network), saved)


def folder_guard(context: WorkerContext, session: MasterSession) -> Factory[FolderGuard]:
    from orchestra_agent.volumes.persistent_volumes.folder_guard import FolderGuard

    node = context.settings.name
    report = session.outbox.report_folder
    return partial(
        FolderGuard,
        node,
        context.configs,
        context.volumes,
        report,
        lambda: session.connected,
        context.runtime.proc_directories,
    )


def drbd(dependencies: DrbdDependencies) -> Factory[DrbdManager]:
    from orchestra_agent.features.drbd.manager import DrbdManager

    return partial(DrbdManager, dependencies)


def pod_certificates(node: str, api: NodeApi, identity: NodeIdentity) -> Factory[CertificateManager]:
    from orchestra_agent.volumes.certificates.manager import CertificateManager

    return partial(CertificateManager, node, api.client, identity.master_clock.now_seconds)


def published_ports(sources: PublisherSources, taken_ports: bytes) -> Factory[PortPublisher]:
    from orchestra_agent.features.published_ports.publisher import PortPublisher

    return partial(PortPublisher, sources, taken_ports)


def sites(settings: AgentSettings, session: MasterSession, network: NodeNetwork) -> Factory[SiteSupport]:
    from orchestra_agent.features.mesh.sites import SiteSupport

    return lambda: SiteSupport(settings.name, session, network, settings.data_dir / "kept", boot_id())


def traffic_probes(
    node: str, network: NodeNetwork, fallback: Fallback, proxy: NodePortProxy
) -> Factory[ProbeRunner]:
    from orchestra_agent.features.chaos.traffic_probes.dialing import ServiceDialer
    from orchestra_agent.features.chaos.traffic_probes.runner import ProbeRunner

    return partial(ProbeRunner, ServiceDialer(node, network, fallback, proxy).connect)


def vpn(settings: AgentSettings, network: NodeNetwork, synced: asyncio.Event) -> Factory[VpnGateway]:
    from orchestra_agent.features.vpn.gateway import VpnGateway

    return partial(VpnGateway, settings, network, synced)


async def serve_pods_api(registry: PodRegistry, listener: socket.socket) -> None:
    with listener:
        await import_in_thread("orchestra_agent.server.pods_api")
        from orchestra_agent.server.pods_api import serve

        await serve(listener, registry)
