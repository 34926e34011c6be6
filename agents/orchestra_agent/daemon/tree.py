"""The agent's supervision tree. Actors start in the order of this file, and stop in the opposite order.

An `OnDemand` entry stays dormant until its feature is first used. An actor is `vital` if the node must
get no more pods without it.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable
from functools import partial

from orchestra.aio.supervisor import Branch
from orchestra.objects import volumes
from orchestra.objects.pods.fencing import needs_long_lease
from orchestra.objects.pods.isolation import DOCKER_SOCKET
from orchestra.objects.pods.static_pods import is_ingress_proxy
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.daemon import features, reactions
from orchestra_agent.daemon.local_store import StoredState
from orchestra_agent.daemon.parts import AgentParts
from orchestra_agent.masters.session.death_notice import DeathNoticeUpdater
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netd.client import NetdFailed
from orchestra_agent.node.data_dir import (
    DELETED_PODS_FOLDER,
    FAULTS_FOLDER,
    RESTORES_FOLDER,
    VPN_CONFIG_FILE,
    VPN_FOLDER,
)
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.pods.managers.failed_disk import release_deleted_pods
from orchestra_agent.runtime.contract import RecoveredState, RuntimeFailure
from orchestra_agent.volumes.csi.dependencies import RECORDS_FOLDER

_RESTORES_CHECK_SECONDS = 300


async def start_tree(
    parts: AgentParts, recovered: RecoveredState, stored: StoredState, death_notice: DeathNoticeUpdater
) -> None:
    """Starts all actors under `parts.root`, and takes over what the previous agent has left."""
    start = parts.root.start
    start("health", parts.health)
    if any((parts.settings.data_dir / FAULTS_FOLDER).glob("*")):
        parts.faults.needed.set()
    start("faults", parts.faults)

    # The pods' workers use these, also while they stop.
    start("images", parts.images.flush_in_background)
    start("device-plugins", parts.devices.devices)
    start("resource-claims", parts.devices.claims)
    start("csi", parts.csi)
    start("pod-certificates", parts.pod_certificates)
    start("long-lease", parts.long_lease, vital=True)
    start("kept-logs", parts.kept_logs)
    start("docker-sockets", parts.docker_sockets)
    start("node-views", parts.node_views)
    start("pods", parts.registry)
    await _take_over_pods(parts, recovered)

    # The remaining actors rely on knowing the pods that run.
    start("network", _network(parts))
    start("sites", parts.sites)
    parts.persistence.restore(stored)
    start("store", parts.store.run)
    start("store-services", parts.persistence.store_services)
    start("start-without-master", parts.persistence.start_without_master)
    await _take_over_features(parts, stored)
    start("proxy", parts.ingress)
    start("vpn", parts.vpn)
    start("published-ports", parts.published_ports)
    start("address", reactions.AddressFollower(parts, stored.address), vital=True)
    start("address-change", parts.address_change.run)
    # It fails when the spawner has died, and the agent then exits too.
    start("exits", partial(reactions.pass_on_exits, parts), restart=False)
    start("lease", parts.lease.run, vital=True)
    start("death-notice", death_notice.run)
    start("session-holder", death_notice.share_connection)
    start("pulse", death_notice.send_pulses)
    start("name", partial(reactions.stop_if_displaced, parts), vital=True)

    # Without the static pods, the agent would remove their mirror pods when the master sends them.
    await parts.static_pods.sync()
    start("static", parts.static_pods.run)
    start("session", parts.session.run, vital=True)
    start("masters", partial(parts.identity.remember_masters, parts.session.registration))
    start("identity", partial(parts.identity.run, parts.session, renew_tokens=parts.tokens.renew), vital=True)
    start("plugins", parts.plugins)
    start("cdi-specs", parts.devices.follow_cdi_specs)
    start("volumes", parts.provisioner.run)
    start("copy-checks", partial(_check_copies, parts))
    start("disks", parts.disks.run)
    start("disk-health", parts.disk_monitor.run)
    start("failed-disk-pods", partial(release_deleted_pods, parts.disk_monitor, parts.registry))
    start("known-volumes", parts.known_volumes.run)
    start("host-folders", parts.folder_guard)
    start("unfinished-restores", partial(_remove_abandoned_restores, parts))
    start("mirrors", parts.drbd)
    start("first-mirror", partial(_wait_for_first_drbd_volume, parts))
    start("mirror-support", parts.drbd_support.run)
    start("restore-grace", parts.updates.run)
    start("own-endpoints", parts.updates.follow_own_endpoints)
    start("scale-to-zero", parts.waker)
    start("traffic-probes", parts.traffic_probes)
    start("loads", parts.loads)
    start("pressure", parts.evictions.run, vital=True)
    if parts.settings.reboot_command:
        start("reboots", parts.rebooter.run)
    if parts.settings.metrics_listen:
        start("metrics", partial(_serve_metrics, parts), restart=False)


async def _take_over_features(parts: AgentParts, stored: StoredState) -> None:
    """Resumes the features that have saved state. Call it after `_take_over_pods`, and before the session."""
    data_dir = parts.settings.data_dir
    if (data_dir / VPN_FOLDER / VPN_CONFIG_FILE).exists():
        (await parts.vpn.get()).restore()
    if (data_dir / DELETED_PODS_FOLDER).exists():
        await parts.kept_logs.get()
    if stored.ingress or any(is_ingress_proxy(each.pod) for each in parts.registry):
        (await parts.ingress.get()).route_entries.handle(wire.Orders.FromString(stored.ingress))
    parts.has_recovered.set()
    # The first update from a master rewrites the nftables rules, which must then have the published ports.
    await parts.update_published_ports()


def _network(parts: AgentParts) -> Branch:
    network = parts.network
    is_rootless = netns.pod_network.is_rootless
    branch = Branch("network")
    start = branch.start

    def start_with_layout(name: str, run: Callable[[], Awaitable[None]]) -> None:
        start(name, partial(network.run_with_layout, run))

    start("netd", partial(_run_netd, parts), vital=True)
    start("dns-flows", network.pods.rules.delete_stale_dns_flows)
    if not is_rootless:
        announcer = partial(features.announcer, parts.settings.name, network, parts.reporter)
        start("load-balancers", partial(network.servers.run_announcer, announcer))
    start("fallback", parts.fallback)
    start("port-guards", network.pods.run_port_guards)
    start("recovery", partial(network.recover, label_changed=parts.session.replace_stream))
    start("exposure", network.exposure)
    start("health", network.health_ports.run)
    start("mesh", parts.mesh.node)
    start("component-metrics", parts.component_metrics)
    start("policies", network.policies.enforcer, vital=True)
    if is_rootless:
        from orchestra_agent.network.rootless.setup import supervise_holder

        start("namespace-holder", supervise_holder)
    start("compose-networks", parts.compose_networks)
    start("rules", partial(network.run_with_layout, network.pods.rules.run), vital=True)
    start_with_layout("peers", network.routes.watch_kernel)
    start_with_layout("probes", network.routes.check_paths)
    start_with_layout("paths", network.routes.apply_check_results)
    if not is_rootless:
        # Lets programs outside pods reach cluster IPs. Of a machine's nodes, only one does this.
        start_with_layout("host", network.routes.serve_host)
        start_with_layout("firewall", partial(network.firewall.run, network.layout_lock))
        start_with_layout("shadowed-ports", network.shadowed_ports.run)
        # Keeps hostPorts from taking over ports on which a program listens at a loopback address. For
        # example, a pod with hostPort 53 must not get the queries for a resolver at 127.0.0.53.
        start_with_layout("loopback", network.pods.loopback.run)
    if network.pods.host_namespace is not None:
        start_with_layout("host-namespace", network.pods.host_namespace.run)
    return branch


async def _run_netd(parts: AgentParts) -> None:
    try:
        await parts.netd.run(partial(_wait_until_current, parts))
    except NetdFailed as error:
        parts.reporter.record(None, RecordEvent("Warning", "NetdFailed", str(error), container=""))
        raise


async def _wait_until_current(parts: AgentParts) -> None:
    await parts.session.synced.wait()
    # The condition PoliciesEnforced reports a failure.
    with contextlib.suppress(OSError):
        await parts.network.policies.sync()


async def _wait_for_first_drbd_volume(parts: AgentParts) -> None:
    catalog = parts.context.volumes
    await catalog.wait_for(lambda: any(map(volumes.is_mirrored, catalog.volumes.values())))
    parts.drbd.needed.set()


async def _check_copies(parts: AgentParts) -> None:
    catalog = parts.context.volumes
    await catalog.wait_for(lambda: bool(catalog.volumes))
    from orchestra_agent.volumes.persistent_volumes.copy_checks import check_copies
    from orchestra_agent.volumes.persistent_volumes.data_folders import DataFolders

    name = parts.context.settings.name
    data_dir = parts.context.settings.data_dir
    proc_directories = parts.context.runtime.proc_directories
    folders = DataFolders(name, data_dir, catalog, parts.registry.running_pod, proc_directories)
    await check_copies(name, data_dir, catalog, parts.session.outbox.report_volume, folders)


async def _remove_abandoned_restores(parts: AgentParts) -> None:
    data_dir = parts.settings.data_dir
    while True:
        await asyncio.sleep(_RESTORES_CHECK_SECONDS)
        if (data_dir / RESTORES_FOLDER).exists():
            from orchestra_agent.features.backups.unfinished_restores import remove_abandoned

            await asyncio.to_thread(remove_abandoned, data_dir, time.time())


async def _serve_metrics(parts: AgentParts) -> None:
    from orchestra_agent.server.monitoring.prometheus import serve

    await serve(parts, parts.settings.metrics_listen)


async def _take_over_pods(parts: AgentParts, recovered: RecoveredState) -> None:
    """Restores the pods' devices and CSI volumes, and then gives each running pod a worker."""
    await parts.devices.restore()
    csi_records = parts.settings.data_dir / RECORDS_FOLDER
    if csi_records.is_dir() and os.listdir(csi_records):
        await parts.csi.get()
    if recovered.checkpoints or recovered.sandboxes:
        from orchestra_agent.pods.managers.recovery import recover_pods

        await recover_pods(recovered, parts.context, parts.registry)
        if recovered.running:
            (await parts.node_views.get()).adopt(recovered)
        for pod in filter(needs_long_lease, parts.registry.pods()):
            if pod.metadata.uid in recovered.sandboxes:
                (await parts.long_lease.get()).adopt(pod.metadata.uid)
        for pod in parts.registry.pods():
            if DOCKER_SOCKET in pod.metadata.annotations and pod.metadata.uid in recovered.sandboxes:
                await _resume_docker_socket(parts, pod)
    # Pods whose IP addresses are no longer routable fail, so that controllers replace them.
    await parts.updates.follow_pod_network()


async def _resume_docker_socket(parts: AgentParts, pod: core.Pod) -> None:
    try:
        await parts.context.open_docker_socket(pod)
    except (RuntimeFailure, OSError) as error:
        parts.context.record(pod, "Warning", "FailedMount", f"Docker's socket is not served: {error}")
