"""The actors of a control plane: those that run on standby, and those that its term adds."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.actor import Factory, OnDemand, Runnable
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import follow_clock_jumps
from orchestra.control.controllers.framework.runner import end_all_delays
from orchestra.features.ingress.control.demand import EdgeDemand, EdgePart
from orchestra.master.control_plane import AgentsEndpoint, ControlPlane
from orchestra.master.tree.controllers import declare_controllers

if TYPE_CHECKING:
    from orchestra.features.ingress.control.context import Edge


def start_standby(plane: ControlPlane, supervisor: Supervisor) -> None:
    """Starts what keeps the caches warm. None of it writes to the store."""
    declare_controllers(plane.controllers)
    plane.subscribe()
    supervisor.start("image-tags", plane.hub.tags.run)
    supervisor.start("informers", plane.informers.run)
    supervisor.start("scheduler-view", plane.scheduler.follow)


def start_term(
    plane: ControlPlane, supervisor: Supervisor, agents: AgentsEndpoint, cluster: str = ""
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


def start_edge(demand: EdgeDemand, edge: "OnDemand[Edge]", supervisor: Supervisor) -> None:
    def ingresses() -> Factory[Runnable]:
        from orchestra.features.ingress.control.ingresses.controllers import run

        return lambda: partial(with_edge, run, demand.ingresses)

    def gateways() -> Factory[Runnable]:
        from orchestra.features.ingress.control.gateways.controllers import run

        return lambda: partial(with_edge, run, demand.gateways)

    def certificates() -> Factory[Runnable]:
        from orchestra.features.ingress.control.certificates.controllers import run

        return lambda: partial(with_edge, run, demand.certificates)

    async def with_edge(run: "Callable[[Edge, Callable[[], None]], Awaitable[None]]", part: EdgePart) -> None:
        await run(await edge.get(), part.caught_up.set)

    async def wait_flushed() -> None:
        await (await edge.get()).wait_flushed()

    supervisor.start("edge/demand", partial(demand.run, wait_flushed))
    supervisor.start("edge/route-table", edge)
    supervisor.start("edge/ingresses", OnDemand(ingresses, demand.ingresses.needed))
    supervisor.start("edge/gateways", OnDemand(gateways, demand.gateways.needed))
    supervisor.start("edge/certificates", OnDemand(certificates, demand.certificates.needed))
