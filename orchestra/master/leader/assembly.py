"""Assembles the control plane of a master: the scheduler, the controllers and the agents' sessions.

The control plane runs only at the leader, the one elected master. An agent is the daemon on each node, like
the kubelet, and its session is its connection to the leader. Insight is the service that computes the data of
the dashboard and of the diagnostic command `orchestra doctor`.

This module imports about a quarter of a master's code. `splitting.load_runner` loads it in a thread, so the
API answers meanwhile, and a process that only serves the API never loads it.
"""

from functools import partial

from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import SystemClock
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.insight.service import InsightLeader
from orchestra.control.insight.sources import InsightSources, MastersInfo
from orchestra.master.backend import StoreBackend
from orchestra.master.control_plane import ControlPlane, LeaderRunner
from orchestra.master.leader.api_endpoints import MasterEndpoints
from orchestra.master.leader.maintenance import start_maintenance
from orchestra.master.parts import MasterParts
from orchestra.master.settings import MasterSettings
from orchestra.security.access.admission.certificate_signing import MasterAuthority
from orchestra.store.events import Recorder


def leader_runner(parts: MasterParts) -> LeaderRunner:
    """Returns the runner that takes part in the election, and runs the control plane at the leader."""
    # The key-value store (the masters' own Raft group, or etcd), with the leader election.
    backend = parts.backend
    # The gRPC API server, whose attributes are its services.
    server = parts.server
    # `live.value` has the master's current settings, some of which can change while it runs.
    settings = parts.live.value

    def lead(tasks: Supervisor, recorder: Recorder) -> None:
        # Starts the store's leader-only tasks, such as scheduled backups. `server.backups` gives those access
        # to the data outside the store: the built-in registry's images, and the files in PersistentVolumes.
        backend.lead(tasks, recorder, server.backups)
        # This task re-encrypts Secrets with the newest key after a rotation.
        tasks.start("encryption", parts.secrets.keep_encrypted)

    def maintain(plane: ControlPlane, tasks: Supervisor) -> None:
        # Maintenance means node reboots, the rebalancing of pods, and the node autoscaler.
        start_maintenance(backend, lambda: parts.live.value.maintenance, plane, tasks)
        masters = _insight_masters(backend, settings)

        async def run_insight() -> None:
            # The agents' sessions, the index of pods by selector, and the state of HTTP routing (the "edge").
            sources = InsightSources(
                plane.hub, plane.controllers.context.selections, lambda: plane.edge_loader.edge
            )
            # `server.usage` serves the resource usage of nodes and pods. A sample of that usage is
            # added to `history` every `history_seconds`.
            insight = InsightLeader(parts.objects, sources, server.insight.history, masters, server.usage)
            await server.insight.lead(insight, settings.history_seconds)

        tasks.start("insight", run_insight)

    return LeaderRunner(
        backend.election,
        parts.objects,
        server,
        settings.name,
        SystemClock(),
        _controller_settings(settings),
        masters=backend.addresses,
        # Returns the addresses behind the Service `kubernetes`.
        api_endpoints=MasterEndpoints(
            backend,
            # The cluster's pod and Service address ranges.
            parts.network,
            lambda: settings.api_address(parts.port) or f":{parts.port}",
            is_advertised=bool(settings.advertise),
        ),
        # Signs approved CertificateSigningRequests. `backend.gate` authenticates and authorizes the calls to
        # this master, and its `credential_cache` has the cluster's CA.
        authority=MasterAuthority(backend.gate.credential_cache),
        leader_tasks=lead,
        cluster=backend.cluster_id,
        # Returns True if all masters were stopped gracefully and none has led since. Nodes that have not
        # reconnected then do not count as crashed. The runner calls it each time this master is elected. The
        # lambda is needed because the master's start-up code sets `parts.consume_planned_stop` later.
        consume_planned_stop=lambda: parts.consume_planned_stop(),  # noqa: PLW0108
        maintenance=maintain,
        # While this master does not lead, it copies the leader's history of resource usage.
        standby=partial(server.insight.follow, backend.election.changed),
        # The members of the masters' Raft group, or None on etcd.
        members=backend.members,
        # Sets whether this master's caches are still being filled. A Raft election then prefers the others.
        set_cold=backend.set_cold,
    )


def _controller_settings(settings: MasterSettings) -> ControllerSettings:
    return ControllerSettings(
        node_eviction_grace_ms=settings.node_eviction_grace_ms,
        node_lease_ms=settings.node_lease_ms,
        # Maintains the built-in objects, such as the default roles, ServiceAccounts and StorageClass.
        default_objects=True,
        acme=settings.acme,
    )


def _insight_masters(backend: StoreBackend, settings: MasterSettings) -> MastersInfo:
    """Returns what the Insight service needs to know about the masters: their members and backups."""
    members = backend.members

    async def last_backup() -> int:
        # Imported here, so that a master without scheduled backups does not load their code.
        from orchestra.master.backups.progress import last_taken

        return await last_taken(backend.store, backend.cluster_id())

    return MastersInfo(
        settings.name,
        lambda: () if members is None else members.list_members().members,
        None if settings.backups is None else last_backup,
    )
