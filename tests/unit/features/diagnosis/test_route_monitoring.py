"""The leader sums the nodes' requests and merges their log lines, for those who may see them."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from orchestra.base.errors import BadRequest, NotFound
from orchestra.features.diagnosis.control.route_monitoring import access_log, route_traffic
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.access.calls import CALLER, Caller, Denied
from orchestra_agent.features.ingress.monitoring.monitor import RouteMonitor
from tests.manual_clock import ManualClock
from tests.unit.control.agents.leaders import running
from tests.unit.features.diagnosis.test_overview import ALL, board_of, following
from tests.unit.features.ingress.agent.test_route_monitor import message
from tests.unit.features.ingress.control.leader import ingress
from tests.unit.store import samples

WEB = pb.Ref(kind="Ingress", namespace="default", name="web")


class Tenant(Caller):
    """May do everything in the namespace "default", except with some resources."""

    def __init__(self, *forbidden):
        self.forbidden = forbidden

    async def may(self, attributes):
        resource = f"{attributes.resource}/{attributes.subresource}".rstrip("/")
        return attributes.namespace == "default" and resource not in self.forbidden

    async def require(self, attributes):
        if not await self.may(attributes):
            raise Denied("no")


@asynccontextmanager
async def proxies():
    """Yields a cluster, its leader, and the monitors of the nodes n0 and n1. The agent of n2 is silent."""
    async with running() as cluster:
        hub = await cluster.leader()
        web = await cluster.objects.create(ingress("web", "a.org/ web"))
        clock = ManualClock(web.metadata.creationTimestamp.seconds * 10**9)
        monitors = {"n0": RouteMonitor(clock), "n1": RouteMonitor(clock)}

        def answer(node, measure):
            if node in monitors:
                report = monitors[node].report(measure.routes)
                hub.usage_queries.answered(wire.UsageReport(id=measure.id, routes=report))

        for agent in await cluster.connect(hub, 3):
            agent.on_measure = answer
            hub.routes.record_report(agent.name, b"\n\0")
        clock.advance(10)
        yield cluster, hub, clock, *monitors.values()


async def test_the_rates_of_the_nodes_are_summed():
    async with proxies() as (cluster, hub, _, first, second):
        first.consume(message(ms=20) * 80 + message("Ingress/other/web") + message("HTTPRoute/default/web"))
        second.consume(message(status=404, ms=20) * 10 + message(status=503, ms=400, backend="") * 10)
        CALLER.set(Tenant())
        answer = await route_traffic(hub, cluster.objects, pb.Ref(kind="Ingress", namespace="default"))
        assert answer == await route_traffic(hub, cluster.objects, WEB)
        (route,) = answer.routes
        assert answer.silent_nodes == ["n2"]
        figures = [value for _, value in route.traffic.ListFields()]
        assert figures == pytest.approx([10, 0.1, 0.1, 0.010 + 0.015 * 50 / 90, 0.375])
        for ref, error in (
            (pb.Ref(kind="Ingress"), Denied),
            (pb.Ref(kind="Ingress", namespace="other", name="web"), Denied),
            (pb.Ref(kind="Ingress", namespace="default", name="absent"), NotFound),
            (pb.Ref(kind="Pod", namespace="default"), BadRequest),
        ):
            with pytest.raises(error):
                await route_traffic(hub, cluster.objects, ref)


async def test_a_log_is_merged_and_followed_and_needs_the_right_to_read_logs():
    async with proxies() as (cluster, hub, clock, first, second):

        async def read(**fields):
            answer = await access_log(hub, cluster.objects, pb.AccessLogRequest(route=WEB, **fields))
            return [f"{line.node} {line.text.decode()}" for line in answer.lines], answer.positions

        for number, monitor in enumerate((first, second, first)):
            clock.advance(1)
            monitor.consume(message(line=number) + message("Ingress/other/web", line="foreign"))
        CALLER.set(Tenant())
        assert (await read())[0] == ["n0 0", "n1 1", "n0 2"]
        assert (await read(since=clock.wall_ns() / 1e9 - 0.5))[0] == ["n0 2"]
        lines, positions = await read(tail_lines=2)
        assert lines == ["n1 1", "n0 2"]
        second.consume(message(line=3))
        assert (await read(positions=positions))[0] == ["n1 3"]
        for forbidden in ("pods/log", "ingresses"):
            CALLER.set(Tenant(forbidden))
            with pytest.raises(Denied):
                await read()


async def test_a_route_does_not_get_the_lines_of_an_earlier_route_with_its_name():
    async with proxies() as (cluster, hub, clock, first, _):
        for seconds, line in ((-20, "of the earlier route"), (20, "its own")):
            clock.advance(seconds)
            first.consume(message(line=line))
        CALLER.set(Tenant())
        answer = await access_log(hub, cluster.objects, pb.AccessLogRequest(route=WEB))
        assert [line.text for line in answer.lines] == [b"its own"]


@pytest.mark.parametrize(("forbidden", "rate"), [("", 3), ("httproutes", 2), ("services", None)])
async def test_a_card_has_the_requests_to_its_services_through_the_routes_that_the_caller_sees(
    forbidden, rate
):
    async with proxies() as (cluster, hub, clock, first, _):
        for name in ("web", "quiet"):
            deployment = await cluster.objects.create(samples.deployment(name))
            service = samples.service(name)
            service.spec.selector.clear()
            service.spec.selector.update(deployment.spec.template.metadata.labels)
            await cluster.objects.create(service)
        routes = message() * 2 + message("HTTPRoute/default/web") + message("HTTPRoute/other/web")
        first.consume((routes + message(backend=">default/api/80")) * 10)
        async with board_of(hub, cluster.objects) as board:
            CALLER.set(Tenant(forbidden))
            async with following(board, namespace="default", applications=ALL) as seen:
                clock.advance(100)
                await asyncio.sleep(10)
        shown = [
            {key: traffic.requests_per_second for key, traffic in update.traffic.cards.items()}
            for update in seen.updates
            if update.HasField("traffic")
        ]
        assert shown == ([{"Deployment.apps/default/web": rate}, {}] if rate else [])
