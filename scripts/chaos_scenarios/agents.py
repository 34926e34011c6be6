"""Agents that are killed or cut off, and rolling upgrades while masters are killed."""

import contextlib
import os
import signal

from scripts.chaos_scenarios import pods
from scripts.chaos_scenarios.cluster import READY_SECONDS
from scripts.chaos_scenarios.survivors import Survivors
from scripts.chaos_scenarios.trial import Scenario, Trial


async def kill_agent(trial: Trial) -> None:
    """kill -9 of an agent. Its pods keep running, and the next agent takes them over."""
    for _ in trial.rounds():
        agent = trial.cluster.agents[trial.rng.choice(sorted(trial.cluster.agents))]
        await agent.kill()
        trial.fault(f"kill -9 of {agent.name}, its pods keep running")
        # Less than the eviction grace.
        await trial.pause(0.0, 0.5)
        await agent.start()
        await trial.pause(0.5, 1.5)
        await trial.wait_for_pods()


async def kill_agent_often(trial: Trial) -> None:
    """kill -9 of an agent at random moments, while most of its fifty pods restart, end or are deleted."""
    name = sorted(trial.cluster.agents)[0]
    agent = trial.cluster.agents[name]
    survivors = Survivors(name, trial.folder / "marks")
    async with trial.cluster.client() as client:
        await survivors.deploy(client)
        for number in trial.rounds():
            await agent.kill()
            trial.fault(f"kill -9 of {name}")
            if number % 5 == 0:
                await survivors.delete_one(client)
            await agent.start()
            if number % 4:
                # Three of four agents get to take the pods over. The fourth is killed while it starts.
                await agent.wait_for_log("agent started", READY_SECONDS)
            await trial.pause(0.0, 0.7)
        trial.findings.violations += await survivors.check(client)
        trial.findings.seen.append("50 pods with a log or marks")
        await survivors.remove(client)


async def kill_machine(trial: Trial) -> None:
    """kill -9 of an agent and of every process of its machine."""
    for _ in trial.rounds():
        name = trial.rng.choice(sorted(trial.cluster.agents))
        agent = trial.cluster.agents[name]
        for pid in trial.network.processes(name):
            if pid != agent.pid:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        await agent.kill()
        trial.cluster.lose_network(name)
        trial.fault(f"kill -9 of {name} and its pods")
        await trial.pause(0.0, 4.0)
        await agent.start()
        await trial.wait_for_pods()


async def partition_agents(trial: Trial) -> None:
    """Cuts all agents off from the leading master, or one agent off from all masters."""
    masters = sorted(trial.cluster.masters)
    agents = sorted(trial.cluster.agents)
    for number in trial.rounds():
        if number % 2:
            agent = trial.rng.choice(agents)
            # The cut lasts long enough for the agent's pods to get temporary replicas.
            trial.network.cut([agent], masters)
            trial.fault(f"{agent} is cut off from all masters")
            await trial.pause(4.0, 7.0)
        else:
            leader = await trial.cluster.leader()
            trial.network.cut(agents, [leader])
            trial.fault(f"agents are cut off from {leader}, which leads")
            await trial.pause(0.3, 1.0)
        trial.network.heal()
        await trial.wait_for_pods()


async def upgrade(trial: Trial) -> None:
    """Rolling upgrades, in each of which the leading master is killed."""
    cluster = trial.cluster
    for number in trial.rounds():
        async with cluster.client() as client:
            await pods.upgrade(client, number + 2)
        await trial.pause(0.1, 1.0)
        leader = cluster.masters[await cluster.leader()]
        await leader.kill()
        trial.fault(f"kill -9 of {leader.name}, which leads, in upgrade {number}")
        await trial.pause(0.1, 1.0)
        await leader.start()
        await trial.wait_for_pods()
    async with cluster.client() as client:
        for pod in (await client.list("pods", "default", labels="app=sleepers")).items:
            version = next(each.value for each in pod.spec.containers[0].env if each.name == "VERSION")
            if version != str(number + 2):
                trial.findings.violations.append(f"{pod.metadata.name} is of version {version}")


SCENARIOS = (
    Scenario("agent-killed", "kill -9 of an agent, whose pods run on", kill_agent, grace="5m"),
    Scenario(
        "agent-killed-often",
        "kill -9 of an agent, again and again, while its fifty pods count, end and restart",
        kill_agent_often,
        # Hardly any of its lives is long enough for the master to count the node as alive.
        grace="1h",
        pods_only=True,
        rounds=10,
    ),
    Scenario(
        "agent-machine-killed",
        "kill -9 of an agent with all its pods",
        kill_machine,
        same_pods=False,
    ),
    Scenario(
        "agents-partitioned",
        "agents are cut off from masters",
        partition_agents,
        same_pods=False,
    ),
    Scenario("upgrade", "rolling upgrades, the leading master killed in each", upgrade, same_pods=False),
)
