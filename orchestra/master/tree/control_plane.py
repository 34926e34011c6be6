"""Adds the features to a control plane, and starts its actors: first on standby, and then as the leader."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.actor import Factory, OnDemand
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import follow_clock_jumps
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import Clock
from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.auth.certificates import Authority
from orchestra.control.controllers.framework.runner import end_all_delays
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.network.kubernetes_service import ApiEndpoints
from orchestra.features.compose.setup import load_pod_feed
from orchestra.features.ingress.control.demand import EdgeDemand
from orchestra.features.ingress.control.setup import start_edge
from orchestra.features.mesh.control.assigner import assign_sites
from orchestra.features.volume_copies.control.inputs import VolumeObserver
from orchestra.features.volume_copies.copy_streams import run_with_claims_limit
from orchestra.features.vpn.control.feed import VpnFeed
from orchestra.master.control_plane import AgentsEndpoint, ControlPlane
from orchestra.master.tree.controllers import declare_controllers
from orchestra.security.pki.acme_settings import AcmeSettings

if TYPE_CHECKING:
    from orchestra.features.ingress.control.context import Edge


def add_feeds(hub: AgentHub) -> None:
    """Adds the features' feeds to a hub that does not follow its informers yet."""
    hub.feed.load_project_pods = load_pod_feed
    assign_sites(hub)


class FullControlPlane(ControlPlane):
    """A control plane with the features' objects that live as long as it does."""

    def __init__(
        self,
        objects: ObjectStore,
        name: str,
        clock: Clock,
        settings: ControllerSettings,
        masters: Callable[[], Sequence[str]],
        api_endpoints: ApiEndpoints | None = None,
        authority: Authority | None = None,
        acme: AcmeSettings | None = None,
    ) -> None:
        super().__init__(objects, name, clock, settings, masters, api_endpoints, authority)
        hub = self.hub
        context = self.controllers.context
        add_feeds(hub)
        self.vpn = VpnFeed(hub)
        self.run_commands = None if api_endpoints is None else partial(run_with_claims_limit, hub, objects)
        self.volume_observer: VolumeObserver | None = None

        def load_edge() -> "Factory[Edge]":
            from orchestra.features.ingress.control.context import Edge

            return lambda: Edge(context, hub.routes, self.sign_in_provider, self.scheduler.home, acme)

        self.edge_demand = EdgeDemand(context, hub.routes)
        self.edge: OnDemand[Edge] = OnDemand(load_edge)
        # Returns a text that identifies the provider with which browsers sign in, or "".
        self.sign_in_provider: Callable[[], Awaitable[str]] = lambda: asyncio.sleep(0, "")


def start_standby(plane: FullControlPlane, supervisor: Supervisor) -> None:
    """Starts what keeps the caches warm. None of it writes to the store."""
    plane.volume_observer = declare_controllers(plane.controllers, plane.run_commands)
    plane.subscribe()
    supervisor.start("image-tags", plane.hub.tags.run, vital=True)
    supervisor.start("informers", plane.informers.run, vital=True)
    supervisor.start("scheduler-view", plane.scheduler.follow, vital=True)


def start_term(
    plane: FullControlPlane, supervisor: Supervisor, agents: AgentsEndpoint, cluster: str = ""
) -> None:
    """Starts the workers, after `ControlPlane.catch_up`."""
    start = supervisor.start
    context = plane.controllers.context
    start("namespaces", plane.ensure_namespaces)
    if plane.liveness.former_lease_ms:
        start("lease-duration", plane.lease_duration.run)
    start("events", plane.recorder.run)
    plane.controllers.start(supervisor)
    start("clock", partial(follow_clock_jumps, context.clock, end_all_delays))
    plane.scheduler.start(supervisor)
    start_edge(plane.edge_demand, plane.edge, supervisor)
    plane.is_leading.set()
    # The hub comes last, so that it is the first to stop. Its sessions cannot be resumed, so its crash
    # replaces the whole control plane.
    serve_agents = partial(plane.serve_agents, agents, cluster)
    start("hub", serve_agents, restart=False, mailbox=plane.hub.registrations)
