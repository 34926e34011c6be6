"""Runs the four reconcilers of the ingress controller: routing, status, fronts and session keys."""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from orchestra.aio.supervisor import Supervisor
from orchestra.control.controllers.framework.runner import Controller
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.control.ingresses.fronts import FrontsReconciler
from orchestra.features.ingress.control.ingresses.routing import RoutingReconciler
from orchestra.features.ingress.control.ingresses.seniority_store import restore_seniority, save_seniority
from orchestra.features.ingress.control.ingresses.session_keys import SessionKeysReconciler
from orchestra.features.ingress.control.ingresses.status import IngressStatusReconciler
from orchestra.features.ingress.control.ingresses.traefik_objects import TraefikObjects
from orchestra.features.ingress.model.annotations.traefik.names import API_GROUPS


async def run(edge: Edge, caught_up: Callable[[], None]) -> None:
    """Serves the Ingresses until it is cancelled.

    caught_up: called once the table has the routes of all existing Ingresses.
    """
    context = edge.context
    await restore_seniority(edge)
    fronts = FrontsReconciler(edge)
    status = IngressStatusReconciler(edge)
    session_keys = SessionKeysReconciler(edge)
    traefik = TraefikObjects()
    routing = RoutingReconciler(edge, fronts, status, traefik)
    edge.ingress_problems = status.problems_of
    with ExitStack() as subscriptions:
        for reconciler in (fronts, status, routing, session_keys):
            for unsubscribe in reconciler.subscribe():
                subscriptions.callback(unsubscribe)
        async with Supervisor("ingress", rng=context.rng) as tasks:
            for group in API_GROUPS:
                tasks.start(group, partial(traefik.run, context.objects, group))
            # An Ingress whose Middleware has not been read yet would be refused.
            await traefik.wait_synced()
            # There are two workers, so that the translation of a large Ingress does not delay small ones.
            tasks.start("routing", Controller(name="ingress", reconciler=routing, workers=2))
            await routing.caught_up.wait()
            fronts.update_table()
            caught_up()
            tasks.start("seniority", partial(save_seniority, edge))
            tasks.start("fronts", Controller("ingress", fronts, workers=2))
            tasks.start("session-keys", Controller("ingress", session_keys, workers=1))
            tasks.start("status", Controller("ingress", status, context.settings.workers))
            tasks.start("new", status.queue_new_when_applied)
            tasks.start("sweep", status.sweep)
            # All these tasks are restarted after a crash, so this wait ends only when `run` is cancelled.
            await tasks.wait_for_failure()
