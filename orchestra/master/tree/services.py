"""The control plane's actors that need the API server, the store's backend or the machine."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.actor import Actor, Factory, OnDemand, Runnable
from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Unavailable
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.features.backups.api.ledger import LedgerParts
from orchestra.features.backups.control.saved_flags import keep_saved
from orchestra.features.component_metrics.services import MetricsServices
from orchestra.features.diagnosis.control.saved_history import SavedHistory
from orchestra.features.diagnosis.control.service import InsightLeader
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.features.maintenance.control.setup import create_drainer, rebalancer, reboots_controller
from orchestra.master.api_endpoints import MasterEndpoints
from orchestra.master.control_plane import ControlPlane
from orchestra.master.parts import MasterParts
from orchestra.master.settings import host_of
from orchestra.master.tree.election import LeaderRunner
from orchestra.objects.findings.missing_data import GoodBackup
from orchestra.pb.ledger_v1_pb2 import Report
from orchestra.security.access.admission.certificate_signing import MasterAuthority
from orchestra.security.access.keyring.store_layout import BACKUP_SETTING
from orchestra.store.mvcc.model import Range

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra.features.backups.control.coverage.service import Coverage
    from orchestra.features.backups.control.enabling.switch import BackupSwitch
    from orchestra.features.backups.control.recovery.runner import RecoveryRunner
    from orchestra.features.backups.control.reporting import BackupReporter

# How long the overview waits for the sign-in provider.
_PROVIDER_SECONDS = 5


class MasterServices:
    """Connects each control plane of this master to its other parts."""

    def __init__(self, parts: MasterParts) -> None:
        self._parts = parts
        self._backend = parts.backend
        self._settings = parts.live.value
        self._history = SavedHistory(
            parts.server.insight.history, parts.backend, self._settings, SystemClock()
        )
        # Those of the current control plane.
        self._metrics_services: MetricsServices | None = None
        parts.server.backup_ledger.parts = LedgerParts(
            self._backup_reporter, self._backup_switch, self._backup_coverage
        )
        self._coverage: Coverage | None = None
        parts.server.recovery.recoverer = self._recoverer
        self._recovery: RecoveryRunner | None = None
        parts.save_history = self._history.save
        parts.metrics_sources.append(self._add_metrics)
        parts.supervisor.start("saved-history", self._history.run)
        if parts.backend.members is not None:
            parts.supervisor.start("saved-flags", partial(keep_saved, parts.backend.store, parts.live))

    def _start_standby(self, plane: ControlPlane, supervisor: Supervisor) -> None:
        plane.sign_in_provider = self._sign_in_provider
        plane.hub.sites.api_endpoints = self._endpoints().all
        plane.hub.sites.peer_addresses = self._peer_addresses
        services = self._metrics_services = MetricsServices(plane.informers)

        def component_metrics() -> Factory[Runnable]:
            from orchestra.features.component_metrics.ports import ComponentPorts

            ports = partial(ComponentPorts, self._parts, plane)
            return lambda: partial(ports().run, services.components.values(), services.changed)

        # Also on standby, because every master serves the metrics of its own member of the store.
        supervisor.start("component-metrics", OnDemand(component_metrics, services.first_seen))
        supervisor.start("history-copy", self._copy_history)

    def _start_term(self, plane: ControlPlane, supervisor: Supervisor) -> None:
        start = supervisor.start
        parts = self._parts
        backend = self._backend
        services = self._metrics_services
        assert services is not None
        supervisor.cancel("history-copy")
        plane.controllers.good_backups = self._good_backups
        backend.lead(supervisor, plane.recorder, parts.server.backups)
        start("encryption", parts.secrets.keep_encrypted)
        start("drains", partial(parts.server.drains.lead, partial(create_drainer, plane)))
        start("controller/reboot", reboots_controller(backend, lambda: parts.live.value.maintenance, plane))
        start("rebalancer", rebalancer(lambda: parts.live.value.maintenance, plane).run)
        if (autoscaler_settings := parts.live.value.node_autoscaler) is not None:

            def node_autoscaler() -> Factory[Runnable]:
                from orchestra.features.node_autoscaler.setup import create_node_autoscaler

                return lambda: lambda: create_node_autoscaler(backend, autoscaler_settings, plane).run()

            start("node-demand", OnDemand.at_once(node_autoscaler))
        start("vpn", partial(plane.hub.vpn.run, backend.gate.credential_cache, backend.gate.authorizer))
        start("insight", partial(self._run_insight, plane))

        def component_endpoints() -> Factory[Actor]:
            from orchestra.features.component_metrics.endpoints import (
                ComponentEndpointsReconciler,
                MasterAddresses,
            )

            def create() -> Actor:
                # Each needs its own `MasterEndpoints`, which caches only the hosts of its last call.
                masters = MasterAddresses(
                    leader=self._endpoints().own,
                    running=self._endpoints(),
                    store_members=None if backend.members is None else self._endpoints().all,
                )
                reconciler = ComponentEndpointsReconciler(plane.controllers.context, masters)
                return Controller("component-endpoints", reconciler, 1)

            return create

        start("controller/component-endpoints", OnDemand(component_endpoints, services.first_seen))
        # The leader has further ports.
        services.changed.set()

    def leader_runner(self) -> LeaderRunner:
        backend = self._backend
        settings = self._settings
        return LeaderRunner(
            election=backend.election,
            objects=self._parts.objects,
            agents=self._parts.server,
            name=settings.name,
            clock=SystemClock(),
            settings=ControllerSettings(
                node_eviction_grace_ms=settings.node_eviction_grace_ms,
                node_lease_ms=settings.node_lease_ms,
                site_cut_timeout_ms=settings.site_cut_timeout_ms,
                default_objects=True,
                acme=settings.acme,
            ),
            masters=backend.addresses,
            api_endpoints=self._endpoints(),
            authority=MasterAuthority(backend.gate.credential_cache),
            cluster=backend.cluster_id,
            consume_planned_stop=self._parts.planned_stop.consume,
            members=backend.members,
            set_cold=backend.set_cold,
            on_standby=self._start_standby,
            on_term=self._start_term,
        )

    async def _copy_history(self) -> None:
        await self._history.loaded.wait()
        await self._parts.server.insight.follow(self._backend.election.changed)

    async def _run_insight(self, plane: ControlPlane) -> None:
        await self._history.loaded.wait()
        server = self._parts.server
        members = self._backend.members
        context = plane.controllers.context
        sources = InsightSources(
            plane.hub, context.selections, lambda: plane.edge.actor, context.home, self._good_backups
        )
        masters = MastersInfo(
            own_name=self._settings.name,
            members=lambda: () if members is None else members.list_members().members,
            refusals=self._backend.refusals,
            actor_trees=server.cluster.actor_trees.of_masters,
            faults=server.faults.findings,
            sign_in_problem=self._sign_in_problem,
            backups=None if members is None else partial(self._backup_summary, plane),
        )
        insight = InsightLeader(
            self._parts.objects, sources, server.insight.history, masters, server.usage, plane.objects
        )
        await server.insight.lead(insight, self._settings.history_seconds)

    def _add_metrics(self, metrics: "Metrics") -> None:
        if self._metrics_services is not None:
            self._metrics_services.add_metrics(metrics)

    async def _sign_in_provider(self) -> str:
        provider = await self._backend.gate.sign_in.default_provider()
        return "" if provider is None else f"{provider.settings.issuer} {provider.settings.client_id}"

    async def _sign_in_problem(self) -> str:
        provider = await self._backend.gate.sign_in.default_provider()
        if provider is None:
            return ""
        try:
            await asyncio.wait_for(provider.check(), _PROVIDER_SECONDS)
        except TimeoutError:
            return f"{provider.settings.issuer} did not answer within {_PROVIDER_SECONDS} s"
        except Unavailable as error:
            return error.message
        return ""

    def _endpoints(self) -> MasterEndpoints:
        parts = self._parts
        settings = parts.live.value
        return MasterEndpoints(
            parts.backend,
            parts.network,
            own_address=lambda: settings.api_address(parts.port) or f":{parts.port}",
            is_advertised=bool(settings.advertise),
            losable_host=host_of(settings.advertise).strip("[]") if settings.follows_address else "",
        )

    def _peer_addresses(self) -> dict[str, Sequence[str]]:
        """Returns each master's name with its addresses for Raft. Masters on an external etcd have none."""
        if self._backend.members is None:
            return dict.fromkeys(self._backend.names(), ())
        return {each.name: each.peer_addresses for each in self._backend.members.list_members().members}

    async def _backup_reporter(self) -> "BackupReporter":
        await import_in_thread("orchestra.features.backups.control.reporting")
        from orchestra.features.backups.control.reporting import BackupReporter

        backend = self._backend
        return BackupReporter(
            backend.store,
            backend.cluster_id(),
            self._settings.backups,
            backend.gate.keys,
            len(backend.names()),
            SystemClock(),
            self._parts.server.backups.has_folder,
        )

    async def _backup_switch(self) -> "BackupSwitch":
        await import_in_thread("orchestra.features.backups.control.enabling.switch")
        from orchestra.features.backups.control.enabling.switch import BackupSwitch

        backend = self._backend
        masters = None
        if backend.members is not None:
            members = backend.members.list_members().members
            masters = {each.name: each.api_address for each in members if each.name}
        has_flags = self._settings.backups is not None
        return BackupSwitch(backend.store, backend.cluster_id(), backend.gate.keys, has_flags, masters)

    async def _recoverer(self) -> "RecoveryRunner":
        await import_in_thread("orchestra.features.backups.control.recovery.runner")
        from orchestra.features.backups.control.recovery.runner import RecoveryRunner

        if self._recovery is None:
            backend = self._backend
            settings = self._settings
            self._recovery = RecoveryRunner(
                backend.store,
                backend.election,
                backend.gate.keys,
                settings.backups,
                settings.data_dir,
                settings.local_api_address(self._parts.port),
            )
        return self._recovery

    async def _backup_coverage(self) -> "Coverage":
        await import_in_thread("orchestra.features.backups.control.coverage.service")
        from orchestra.features.backups.control.coverage.service import Coverage

        self._coverage = self._coverage or Coverage(self._parts.server.backups)
        return self._coverage

    async def _good_backups(self, namespace: str) -> Sequence[GoodBackup]:
        return await (await self._backup_reporter()).good_backups(namespace)

    async def _backup_summary(self, plane: ControlPlane) -> Report:
        """Imports nothing while backups are off."""
        setting = Range(BACKUP_SETTING, serializable=True)
        if self._settings.backups is None and not (await self._backend.store.range(setting)).kvs:
            return Report()
        of_data = partial((await self._backup_coverage()).problems, plane.informers)
        return await (await self._backup_reporter()).summary(of_data)
