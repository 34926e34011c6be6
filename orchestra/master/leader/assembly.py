"""Assembles the control plane of a master: the scheduler, the controllers and the agents' sessions.

This module imports about a quarter of a master's code. `splitting.load_runner` loads it in a thread, so the
API answers meanwhile, and a process that only serves the API never loads it.

Insight is the service that computes the data of the dashboard and of `orchestra doctor` at the leader.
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
    backend = parts.backend
    server = parts.server
    # `live.value` has the master's current settings, some of which can change while it runs.
    settings = parts.live.value

    def lead(tasks: Supervisor, recorder: Recorder) -> None:
        backend.lead(tasks, recorder, server.backups)
        # This task re-encrypts Secrets with the newest key after a rotation.
        tasks.start("encryption", parts.secrets.keep_encrypted)

    def maintain(plane: ControlPlane, tasks: Supervisor) -> None:
        start_maintenance(backend, lambda: parts.live.value.maintenance, plane, tasks)
        masters = _insight_masters(backend, settings)

        async def run_insight() -> None:
            # The agents' sessions, the index of pods by selector, and the state of HTTP routing (the "edge").
            sources = InsightSources(
                plane.hub, plane.controllers.context.selections, lambda: plane.edge_loader.edge
            )
            term = InsightLeader(parts.objects, sources, server.insight.history, masters, server.usage)
            await server.insight.lead(term, settings.history_seconds)

        tasks.start("insight", run_insight)

    return LeaderRunner(
        backend.election,
        parts.objects,
        server,
        settings.name,
        SystemClock(),
        _controller_settings(settings),
        masters=backend.addresses,
        api_endpoints=MasterEndpoints(
            backend,
            parts.network,
            lambda: settings.api_address(parts.port) or f":{parts.port}",
            is_advertised=bool(settings.advertise),
        ),
        authority=MasterAuthority(backend.gate.credential_cache),
        leader_tasks=lead,
        cluster=backend.cluster_id,
        # The lambda is needed because `parts.consume_planned_stop` is replaced later.
        consume_planned_stop=lambda: parts.consume_planned_stop(),  # noqa: PLW0108
        maintenance=maintain,
        # Runs while this master does not lead.
        standby=partial(server.insight.follow, backend.election.changed),
        members=backend.members,
        # Informs the election whether this master's caches are still being filled.
        set_cold=backend.set_cold,
    )


def _controller_settings(settings: MasterSettings) -> ControllerSettings:
    return ControllerSettings(
        node_eviction_grace_ms=settings.node_eviction_grace_ms,
        node_lease_ms=settings.node_lease_ms,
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
