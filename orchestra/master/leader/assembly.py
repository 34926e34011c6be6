"""Assembles the control plane of a master: the scheduler, the controllers and the agents' sessions.

The control plane runs only at the leader, the one elected master. The other masters keep their informers
synced, so that they can take over quickly. An agent is the daemon on each node, like the kubelet, and its
session is its connection to the leader. Insight is the service that computes the data of the dashboard and of
the diagnostic command `orchestra doctor`.

This module imports about a quarter of a master's code. It is therefore imported in a background thread, while
the API already answers requests.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import SystemClock
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.insight.service import InsightLeader
from orchestra.control.insight.sources import InsightSources, MastersInfo
from orchestra.master.backend import StoreBackend
from orchestra.master.control_plane import ControlPlane, LeaderRunner
from orchestra.master.leader.api_endpoints import MasterEndpoints
from orchestra.master.leader.component_metrics.loader import ComponentMetricsLoader
from orchestra.master.leader.maintenance import start_maintenance
from orchestra.master.leader.saved_history import SavedHistory
from orchestra.master.parts import MasterParts
from orchestra.master.settings import MasterSettings, host_of
from orchestra.pb.ledger_v1_pb2 import Report
from orchestra.security.access.admission.certificate_signing import MasterAuthority
from orchestra.store.events import Recorder

if TYPE_CHECKING:
    from orchestra.master.backups.reporting import BackupReporter


def leader_runner(parts: MasterParts) -> LeaderRunner:
    """Returns the runner that takes part in the election, and runs the control plane at the leader.

    It also begins to load the dashboard's saved history.
    """
    # The key-value store (the masters' own Raft group, or etcd), with the leader election.
    backend = parts.backend
    # The gRPC API server, to which the agents connect too. Its attributes are its services.
    server = parts.server
    # `live.value` has the master's current settings, some of which can change while it runs.
    settings = parts.live.value
    server.backup_ledger.reporter = lambda: _backup_reporter(backend, settings)
    saved_history = SavedHistory(server.insight.history, backend, settings, SystemClock())
    parts.save_history = saved_history.save
    parts.supervisor.start("saved-history", saved_history.run)

    async def copy_history() -> None:
        await saved_history.loaded.wait()
        await server.insight.follow(backend.election.changed)

    def lead(tasks: Supervisor, recorder: Recorder) -> None:
        # Starts the store's leader-only tasks, such as scheduled backups. A backup also includes the built-in
        # registry's images and the files in PersistentVolumes, which it reads through `server.backups`.
        backend.lead(tasks, recorder, server.backups)
        # This task re-encrypts Secrets with the newest key after a rotation.
        tasks.start("encryption", parts.secrets.keep_encrypted)

    def connect_plane(plane: ControlPlane, tasks: Supervisor) -> None:
        plane.hub.sites.api_endpoints = _master_endpoints(parts).all
        plane.hub.sites.peer_addresses = lambda: _peer_addresses(backend)
        loader = ComponentMetricsLoader(parts, plane, lambda: _master_endpoints(parts))
        tasks.start("component-metrics", loader.run)

    def start_maintenance_and_insight(plane: ControlPlane, tasks: Supervisor) -> None:
        # Maintenance means node reboots, the rebalancing of pods, and the node autoscaler.
        start_maintenance(backend, lambda: parts.live.value.maintenance, plane, tasks)
        # Sends the gateway of the VPN for laptops and phones its clients.
        tasks.start("vpn", lambda: plane.hub.vpn.run(backend.gate.credential_cache, backend.gate.authorizer))
        masters = _insight_masters(backend, settings)

        async def run_insight() -> None:
            await saved_history.loaded.wait()
            sources = InsightSources(
                # The server of the agents' sessions.
                hub=plane.hub,
                # An index of the pods that each label selector matches.
                selections=plane.controllers.context.selections,
                # The route table of the Ingress and Gateway controllers, once those have started.
                edge=lambda: plane.edge_loader.edge,
            )
            # `server.usage` serves the resource usage of nodes and pods.
            insight = InsightLeader(
                parts.objects, sources, server.insight.history, masters, server.usage, plane.objects
            )
            # While this master leads, `insight` answers the requests to the Insight service, and adds a
            # sample of the usage to `history` every `history_seconds`.
            await server.insight.lead(insight, settings.history_seconds)

        tasks.start("insight", run_insight)

    async def sign_in_provider() -> str:
        provider = await backend.gate.sign_in.default_provider()
        return "" if provider is None else f"{provider.settings.issuer} {provider.settings.client_id}"

    return LeaderRunner(
        election=backend.election,
        objects=parts.objects,
        agents=server,
        name=settings.name,
        clock=SystemClock(),
        settings=_controller_settings(settings),
        # Returns the API addresses of all masters, which are sent to the agents.
        masters=backend.addresses,
        # Returns the addresses behind the Service `kubernetes`.
        api_endpoints=_master_endpoints(parts),
        # Signs approved CertificateSigningRequests. `backend.gate` authenticates and authorizes the calls to
        # this master, and its `credential_cache` has the cluster's CA.
        authority=MasterAuthority(backend.gate.credential_cache),
        sign_in_provider=sign_in_provider,
        leader_tasks=lead,
        cluster=backend.cluster_id,
        # Returns True only in the first term of leadership after a graceful stop of all masters. A node that
        # has not reconnected yet is then assumed to be shut down too, so its volumes do not fail over to
        # other nodes. The lambda defers the lookup, because the master's start-up code assigns
        # `parts.consume_planned_stop` later.
        consume_planned_stop=lambda: parts.consume_planned_stop(),  # noqa: PLW0108
        maintenance=start_maintenance_and_insight,
        # While this master does not lead, it copies the leader's history of resource usage.
        standby=copy_history,
        on_created=connect_plane,
        # The members of the masters' Raft group, or None on etcd.
        members=backend.members,
        # A master is "cold" until its informers have synced. The election prefers masters that are not.
        set_cold=backend.set_cold,
    )


def _master_endpoints(parts: MasterParts) -> MasterEndpoints:
    settings = parts.live.value
    return MasterEndpoints(
        parts.backend,
        # The cluster's pod and Service address ranges.
        parts.network,
        own_address=lambda: settings.api_address(parts.port) or f":{parts.port}",
        # Whether the user has set this master's address with --advertise.
        is_advertised=bool(settings.advertise),
        losable_host=host_of(settings.advertise).strip("[]") if settings.follows_address else "",
    )


def _peer_addresses(backend: StoreBackend) -> dict[str, Sequence[str]]:
    """Returns each master's name with its addresses for Raft. Masters on an external etcd have none."""
    if backend.members is None:
        return dict.fromkeys(backend.names(), ())
    return {each.name: each.peer_addresses for each in backend.members.list_members().members}


def _controller_settings(settings: MasterSettings) -> ControllerSettings:
    return ControllerSettings(
        node_eviction_grace_ms=settings.node_eviction_grace_ms,
        # An agent that reaches no master for this long kills its pods that must never run on two nodes, such
        # as most StatefulSet pods, so that they can be replaced safely. No Lease object is involved.
        node_lease_ms=settings.node_lease_ms,
        site_cut_timeout_ms=settings.site_cut_timeout_ms,
        # Maintains the built-in objects, such as the default roles, ServiceAccounts and StorageClass.
        default_objects=True,
        # The ACME server, such as Let's Encrypt, from which TLS certificates are ordered.
        acme=settings.acme,
    )


async def _backup_reporter(backend: StoreBackend, settings: MasterSettings) -> "BackupReporter":
    module = await import_in_thread("orchestra.master.backups.reporting")
    reporter: BackupReporter = module.BackupReporter(
        backend.store, backend.cluster_id(), settings.backups, len(backend.names()), SystemClock()
    )
    return reporter


def _insight_masters(backend: StoreBackend, settings: MasterSettings) -> MastersInfo:
    """Returns this master's name, and functions for the Raft members and the state of the backups."""
    members = backend.members

    async def backups() -> Report:
        return await (await _backup_reporter(backend, settings)).summary()

    return MastersInfo(
        own_name=settings.name,
        members=lambda: () if members is None else members.list_members().members,
        backups=None if settings.backups is None else backups,
    )
