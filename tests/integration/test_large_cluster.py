"""A real, secure cluster that is just large: its held agents live through the loss of any master."""

import asyncio

import pytest

from orchestra.client import Client
from orchestra.control.agents.heartbeat_intervals import LARGE_NODES
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.readiness import is_ready
from scripts.harness.simulated.agents import SimulatedAgent, address_of, run_agents
from tests.integration.clusters import cluster_of, patient_client, until_objects
from tests.integration.scripted_agent import pod_on
from tests.integration.test_broken_links import said
from tests.waiting import until


@pytest.mark.exhaustive
async def test_held_agents_live_through_handovers_and_the_end_of_masters() -> None:
    """CI has large clusters in tests/simulation/cluster."""
    async with cluster_of(1, masters=3, keep=False, agent_flags=["--network=host"]) as (cluster, client):
        await until(client.members, lambda answer: all(each.started for each in answer.members))
        first = cluster.server.partition(",")[0]
        agents = [SimulatedAgent(f"sim-{i}", address_of(i), first) for i in range(LARGE_NODES + 20)]
        running = asyncio.create_task(run_agents(agents, first))
        try:
            await _fill(client, agents)
            before = await _versions(client)
            await _hand_over(cluster, client, agents)
            assert await _versions(client) == before
            await _kill_masters(cluster, client, agents)
            assert await _versions(client) == before
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)


async def _fill(client: Client, agents: list[SimulatedAgent]) -> None:
    await until_objects(client, NODE, "", lambda nodes: sum(map(is_ready, nodes.values())) > len(agents))
    pod = pod_on("n1", "real", terminationGracePeriodSeconds=0)
    pod.spec.containers[0].command[:] = ["sh", "-c", "echo hello; exec sleep 1000"]
    for each in (pod, *(pod_on(agent.name, agent.name) for agent in agents[::10])):
        await client.create(each)
    await until_objects(client, POD, "default", lambda pods: all(map(is_ready, pods.values())))
    # Those that came while the cluster was small hear of its size with their next heartbeat.
    await until(lambda: all(each.session._masters.is_large_cluster for each in agents))


async def _versions(client: Client) -> dict[str, object]:
    """Each pod's version, and each node's condition Ready."""
    pods = {pod.metadata.uid: pod.metadata.resourceVersion for pod in await client.list(POD, "default")}
    return pods | {
        node.metadata.name: [each for each in node.status.conditions if each.type == "Ready"]
        for node in await client.list(NODE, "")
    }


async def _all_are_back(client: Client, agents: list[SimulatedAgent], sessions: list[int]) -> None:
    """Waits until each agent has had a further session, and the leader has all."""
    await until(lambda: all(now > before for now, before in zip(_sessions(agents), sessions, strict=True)))
    await until(client.status, lambda status: status.agents_connected > len(agents))


def _sessions(agents: list[SimulatedAgent]) -> list[int]:
    return [each.session.registration.sessions for each in agents]


async def _hand_over(cluster: LocalCluster, client: Client, agents: list[SimulatedAgent]) -> None:
    """Each master leads once, and the first one last: it holds most agents, whose loss is the hardest."""
    connections = [each.connections for each in agents]
    for _ in cluster.servers:
        # The masters may have moved the lead by themselves, and a handover to the leader changes nothing.
        names = list(cluster.servers)
        name = names[names.index((await cluster.leader()).name) - 1]
        sessions = _sessions(agents)
        await client.move_leader(name)
        await _all_are_back(client, agents, sessions)
        assert await said(cluster.server, "exec", "real", "--", "echo", "inside") == "inside\n"
        assert await said(cluster.server, "logs", "real") == "hello\n"
        assert not (await client.status()).detours
    assert [each.connections for each in agents] == connections


async def _kill_masters(cluster: LocalCluster, client: Client, agents: list[SimulatedAgent]) -> None:
    """Kills the leader, and then a follower with agents. Only their own agents dial again."""
    killed = await cluster.leader()
    for leads in (True, False):
        address = cluster.servers[killed.name]
        stay = {each: each.connections for each in agents if each.session.registration.master != address}
        sessions = [
            n - (not leads and each in stay) for each, n in zip(agents, _sessions(agents), strict=True)
        ]
        cluster.kill_machine(killed)
        await _all_are_back(client, agents, sessions)
        assert {each: each.connections for each in stay} == stay
        if leads:
            await cluster.restart(killed)
            async with patient_client(address) as restarted:
                await restarted.list(NODE, "")
            leader = await cluster.leader()
            (killed,) = (each for each in cluster.masters.values() if each not in (killed, leader))
