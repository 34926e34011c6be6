"""Runs the controllers of Ingresses."""

from collections.abc import Callable
from contextlib import ExitStack

from orchestra.aio.supervisor import Supervisor
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.edge.context import Edge
from orchestra.control.edge.ingress.fronts import FrontsReconciler
from orchestra.control.edge.ingress.routing import RoutingReconciler
from orchestra.control.edge.ingress.status import StatusReconciler


async def run(edge: Edge, caught_up: Callable[[], None]) -> None:
    """Serves the Ingresses until it is cancelled."""
    context = edge.context
    fronts = FrontsReconciler(edge)
    status = StatusReconciler(edge)
    routing = RoutingReconciler(edge, fronts, status)
    edge.ingress_problems = status.problems_of
    with ExitStack() as subscriptions:
        for unsubscribe in (*fronts.subscribe(), *status.subscribe(), *routing.subscribe()):
            subscriptions.callback(unsubscribe)
        async with Supervisor("ingress", rng=context.objects.rng) as tasks:
            # With a second worker, small Ingresses pass a large one.
            tasks.start("routing", Controller("ingress", routing, 2).run)
            await routing.caught_up.wait()
            fronts.put()
            caught_up()
            tasks.start("fronts", Controller("ingress", fronts, 2).run)
            tasks.start("status", Controller("ingress", status, context.settings.workers).run)
            tasks.start("new", status.await_nodes)
            tasks.start("sweep", status.sweep)
            await tasks.wait_for_failure()
