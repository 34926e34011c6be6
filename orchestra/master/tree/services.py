"""The control plane's actors that need the API server, the store's backend or the machine."""

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.actor import Actor, Factory, OnDemand, Runnable
from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import SystemClock
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.features.component_metrics.services import MetricsServices
from orchestra.features.diagnosis.setup import MasterDiagnosis
from orchestra.features.maintenance.control.setup import create_drainer, rebalancer, reboots_controller
from orchestra.features.mesh.control.assigner import assigner_of
from orchestra.features.sign_in.api.loader import provider_identity
from orchestra.master.api_endpoints import MasterEndpoints
from orchestra.master.parts import MasterParts
from orchestra.master.settings import host_of
from orchestra.master.tree.control_plane import FullControlPlane
from orchestra.master.tree.election import LeaderRunner
from orchestra.security.access.admission.certificate_signing import MasterAuthority

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics


class MasterServices:
    """Connects each control plane of this master to its other parts."""

    def __init__(self, parts: MasterParts) -> None:
        self._parts = parts
        self._backend = parts.backend
        self._settings = parts.live.value
        services = parts.services
        self._diagnosis = MasterDiagnosis(
            parts.server, services.insight, parts.backend, self._settings, parts.backups, services.faults
        )
        parts.save_history = self._diagnosis.history.save
        parts.supervisor.start("saved-history", self._diagnosis.history.run)
        # Those of the current control plane.
        self._metrics_services: MetricsServices | None = None
        parts.metrics_sources.append(self._add_metrics)
        parts.backups.start(parts.supervisor)

    def _start_standby(self, plane: FullControlPlane, supervisor: Supervisor) -> None:
        plane.sign_in_provider = partial(provider_identity, self._backend.gate)
        sites = assigner_of(plane.hub)
        sites.api_endpoints = self._endpoints().all
        sites.peer_addresses = self._peer_addresses
        services = self._metrics_services = MetricsServices(plane.informers)

        def component_metrics() -> Factory[Runnable]:
            from orchestra.features.component_metrics.ports import ComponentPorts

            ports = partial(ComponentPorts, self._backend, self._parts.live, plane)
            return lambda: partial(ports().run, services.components.values(), services.changed)

        # Also on standby, because every master serves the metrics of its own member of the store.
        supervisor.start("component-metrics", OnDemand(component_metrics, services.first_seen))
        supervisor.start("history-copy", self._diagnosis.copy_history)

    def _start_term(self, plane: FullControlPlane, supervisor: Supervisor) -> None:
        start = supervisor.start
        parts = self._parts
        backend = self._backend
        services = self._metrics_services
        assert services is not None
        supervisor.cancel("history-copy")
        backend.lead(supervisor, plane.recorder)
        parts.backups.lead(plane, supervisor)
        start("encryption", parts.secrets.keep_encrypted)
        volumes = plane.volume_observer
        start("drains", partial(parts.services.drains.lead, partial(create_drainer, plane, volumes)))
        start(
            "controller/reboot",
            reboots_controller(backend, lambda: parts.live.value.maintenance, plane, volumes),
        )
        start("rebalancer", rebalancer(lambda: parts.live.value.maintenance, plane).run)
        if (autoscaler_settings := parts.live.value.node_autoscaler) is not None:

            def node_autoscaler() -> Factory[Runnable]:
                from orchestra.features.node_autoscaler.setup import create_node_autoscaler

                return lambda: lambda: create_node_autoscaler(backend, autoscaler_settings, plane).run()

            start("node-demand", OnDemand.at_once(node_autoscaler))
        start("vpn", partial(plane.vpn.run, backend.gate.credential_cache, backend.gate.authorizer))
        start("insight", partial(self._diagnosis.lead, plane, lambda: plane.edge.actor, plane.vpn.nodes))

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
            ),
            masters=backend.addresses,
            api_endpoints=self._endpoints(),
            authority=MasterAuthority(backend.gate.credential_cache),
            acme=settings.acme,
            cluster=backend.cluster_id,
            consume_planned_stop=self._parts.planned_stop.consume,
            members=backend.members,
            set_cold=backend.set_cold,
            on_standby=self._start_standby,
            on_term=self._start_term,
        )

    def _add_metrics(self, metrics: "Metrics") -> None:
        if self._metrics_services is not None:
            self._metrics_services.add_metrics(metrics)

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
