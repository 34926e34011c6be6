"""Nodes get their pod ranges when they register, and every agent hears of them."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Any

import pytest

from orchestra.control.agents.nodes.pod_cidrs import PodCidrAllocator
from orchestra.objects.kinds import NODE, SERVICE_CIDR
from orchestra.objects.network.ranges import POD_CIDR_LIMITS, POD_CIDRS
from orchestra.objects.pods.network import HOST, NETWORK_LABEL, POD_NETWORK, PODS, VXLAN, ZONE_LABEL
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core
from tests.integration.api_master import Master, serving
from tests.integration.scripted_agent import ScriptedAgent, agent_of
from tests.unit.store import samples

Join = Callable[..., Awaitable[ScriptedAgent]]


@pytest.fixture
async def master() -> AsyncIterator[Master]:
    async with serving() as made:
        yield made


@pytest.fixture
async def join(master: Master) -> AsyncIterator[Join]:
    """Connects an agent to a cluster that has room for 8 nodes."""
    await master.objects.create(samples.default_cidr(pods="10.244.0.0/21,fd00:1::/56"))
    async with AsyncExitStack() as stack:

        async def connect(name: str, network: str = PODS, **fields: Any) -> ScriptedAgent:
            made = await stack.enter_async_context(agent_of(master.address, name))
            await made.connect(**{"labels": {NETWORK_LABEL: network}, **fields})
            return made

        yield connect


def own(node: ScriptedAgent) -> str:
    return next(iter(node.networks[node.name].pod_cidrs), "")


async def test_the_snapshot_has_the_ranges(master: Master, join: Join) -> None:
    plain, first, second = await join("plain", HOST), await join("n1"), await join("n2", VXLAN)
    assert plain.cluster == agent.ClusterNetwork(
        pod_cidrs=["10.244.0.0/21", "fd00:1::/56"],
        service_cidrs=["10.96.0.0/16"],
        domain="cluster.local",
        load_balancer_pool="",
        nodes_without_cidrs=["127.77.0.10"],
    )
    assert second.networks["n2"] == agent.NodeNetwork(
        name="n2", address="127.77.0.10", pod_cidrs=["10.244.1.0/24", "fd00:1:0:1::/64"], vxlan=True
    )
    assert set(second.networks) == {"n1", "n2"}
    assert own(first) == own(await join("n1")) == "10.244.0.0/24"
    await master.objects.create(samples.service_cidr("more", "10.97.0.0/24"))
    await plain.until(lambda: plain.cluster.service_cidrs == ["10.96.0.0/16", "10.97.0.0/24"])


async def test_only_a_change_of_content_is_sent(master: Master, join: Join) -> None:
    node = await join("n1")
    earlier = len(node.received)
    for reason in ("Routes", "Mixed"):
        condition = core.NodeCondition(type=POD_NETWORK, status="True", reason=reason, message="same")
        with master.objects.watch(NODE, revision=master.store.revision) as watch:
            await node.send(node_report=agent.NodeReport(conditions=[condition]))
            assert (await anext(watch)).events[0].obj.status.conditions == [condition]
    await master.objects.mutate(NODE, "", "n1", lambda live: live.metadata.labels.update({ZONE_LABEL: "a"}))
    await node.until(lambda: node.networks["n1"].zone == "a")
    assert sum(each.HasField("orders") for each in node.received[earlier:]) == 1


async def test_a_freed_range_is_reused_last_or_by_its_node(master: Master, join: Join) -> None:
    await join("n1")
    second = await join("n2")
    await master.objects.delete(NODE, "", "n1")
    await second.until(lambda: "n1" not in second.networks)
    assert own(await join("n3", pod_cidrs=["10.244.1.0/24", "nonsense"])) == "10.244.2.0/24"
    assert own(await join("n4", pod_cidrs=["10.9.0.0/24", "10.244.4.0/22"])) == "10.244.3.0/24"
    assert own(await join("n1", pod_cidrs=["10.244.0.0/24"])) == "10.244.0.0/24"


async def test_nodes_wait_for_a_free_or_a_wider_range(master: Master, join: Join) -> None:
    nodes = await asyncio.gather(*(join(f"n{number}") for number in range(8)))
    assert {own(node) for node in nodes} == {f"10.244.{number}.0/24" for number in range(8)}
    late = await join("late")
    assert "every /24 of the pod range 10.244.0.0/21 is taken" in late.networks["late"].why_no_cidrs
    await master.objects.delete(NODE, "", "n3")
    await late.until(lambda: own(late) == own(nodes[3]))
    last, wider = await join("last"), {POD_CIDRS: "10.244.0.0/16"}
    await master.objects.mutate(
        SERVICE_CIDR, "", "kubernetes", lambda live: live.metadata.annotations.update(wider)
    )
    await last.until(lambda: own(last) == "10.244.8.0/24")


async def test_a_full_range_doubles_until_it_meets_a_node(master: Master, join: Join) -> None:
    limits = {POD_CIDR_LIMITS: "10.244.0.0/16"}
    await master.objects.mutate(
        SERVICE_CIDR, "", "kubernetes", lambda live: live.metadata.annotations.update(limits)
    )
    neighbour = samples.node("neighbour")
    neighbour.status.addresses.add(type="InternalIP", address="10.244.20.1")
    await master.objects.create(neighbour)
    nodes = await asyncio.gather(*(join(f"n{number}") for number in range(16)))
    assert {own(node) for node in nodes} == {f"10.244.{number}.0/24" for number in range(16)}
    await nodes[0].until(lambda: nodes[0].cluster.pod_cidrs == ["10.244.0.0/20", "fd00:1::/56"])
    late = await join("late")
    why = "cannot grow to 10.244.0.0/19 (node neighbour has the address 10.244.20.1)"
    assert why in late.networks["late"].why_no_cidrs
    await master.objects.delete(NODE, "", "neighbour")
    await late.until(lambda: own(late) == "10.244.16.0/24")


async def test_two_leaders_never_give_one_range_twice(master: Master, join: Join) -> None:
    registers = [agent.Register(name=f"n{number}", labels={NETWORK_LABEL: PODS}) for number in range(8)]
    for register in registers:
        await master.objects.create(samples.node(register.name))
    await asyncio.gather(
        *(PodCidrAllocator(master.objects, master.informers).assign(each) for each in registers)
    )
    assert len({node.spec.podCIDRs[0] for node in (await master.objects.list(NODE)).items}) == 8
