"""Starts the edge's actors. Each loads its code once the cluster needs it."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.actor import Factory, OnDemand, Runnable
from orchestra.aio.supervisor import Supervisor
from orchestra.features.ingress.control.demand import EdgeDemand, EdgePart

if TYPE_CHECKING:
    from orchestra.features.ingress.control.context import Edge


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
