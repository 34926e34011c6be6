"""What the leader reports about the nodes' proxies and network policies."""

import asyncio

from orchestra.features.diagnosis.control.checks import nodes
from orchestra.objects.kinds import NODE
from orchestra.objects.problems.problem import Severity
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.diagnosis.checking import run_checks, sources_of
from tests.unit.features.diagnosis.route_checks.test_route_checks import policy, site
from tests.unit.features.ingress.control.leader import leading


async def test_only_a_fault_of_a_proxy_that_lasts_is_reported():
    async with leading() as leader:
        agents = {name: await leader.join(name) for name in ("a", "b", "c", "gone")}
        await leader.create(site("web"))
        for name, agent in agents.items():
            agent.report = routes.ProxyReport(problem=f"{name} fails")
            agent.send_report()
        await asyncio.sleep(1)
        agents["a"].report = None
        agents["a"].send_report()
        await agents["gone"].disconnect()
        await asyncio.sleep(1)
        (problem,) = await run_checks(sources_of(leader), nodes.proxies)
    assert (problem.subject.name, problem.severity) == ("b", Severity.WARNING)
    assert problem.cause == "it cannot serve routes: b fails. The same holds for c"


async def test_nodes_that_cannot_enforce_policies():
    def enforce(node):
        node.status.conditions.add(type="PoliciesEnforced", status="True")

    async with leading() as leader:
        for name in ("a", "old"):
            await leader.join(name)
        await leader.objects.mutate(NODE, "", "a", enforce, subresource="status")
        await leader.create(core.Node(metadata={"name": "away"}))
        assert not await run_checks(sources_of(leader), nodes.policies)
        await leader.create(policy("closed", "web"))
        (problem,) = await run_checks(sources_of(leader), nodes.policies)
    assert ([each.name for each in problem.affects], problem.severity) == (["old"], Severity.WARNING)
    assert problem.cause.startswith("it cannot enforce network policies")
    assert problem.cause.endswith("no agent has reported on this node")
