"""Agents that are killed or cut off, and rolling upgrades while masters are killed."""

from scripts.chaos_scenarios import pods
from scripts.chaos_scenarios.survivors import Survivors
from scripts.chaos_scenarios.trial import Scenario, Trial
from scripts.chaos_scenarios.waiting import restart_agent
from scripts.chaos_scenarios.writer import SHORT_LEASE, WRITER, running_writer


async def kill_agent(trial: Trial) -> None:
    """kill -9 of an agent. Its pods keep running, and the next agent takes them over."""
    for _ in trial.rounds():
        kill = await trial.cluster.kill(trial.rng.choice(trial.cluster.nodes))
        trial.fault(f"kill -9 of {kill.machine}, its pods keep running")
        # Less than the eviction grace.
        await trial.pause(0.0, 0.5)
        await kill.undo(wait=False)
        await trial.pause(0.5, 1.5)
        await trial.wait_for_pods()


async def kill_agent_often(trial: Trial) -> None:
    """kill -9 of an agent at random moments, while most of its fifty pods restart, end or are deleted."""
    name = trial.cluster.nodes[0]
    survivors = Survivors(name, trial.folder / "marks")
    async with trial.client() as client:
        await survivors.deploy(client)
        for number in trial.rounds():
            kill = await trial.cluster.kill(name)
            trial.fault(f"kill -9 of {name}")
            if number % 5 == 0:
                await survivors.delete_one(client)
            if number % 4:
                # Three of four agents get to take the pods over. The fourth is killed while it starts.
                await restart_agent(trial.cluster, kill)
            else:
                await kill.undo(wait=False)
            await trial.pause(0.0, 0.7)
        trial.findings.violations += await survivors.check(client)
        trial.findings.seen.append("50 pods with a log or marks")
        await survivors.remove(client)


async def kill_machine(trial: Trial) -> None:
    """kill -9 of an agent and of every process of its machine."""
    for _ in trial.rounds():
        power_cut = await trial.cluster.power_off(trial.rng.choice(trial.cluster.nodes))
        trial.fault(f"kill -9 of {power_cut.machine} and its pods")
        await trial.pause(0.0, 4.0)
        await power_cut.undo(wait=False)
        await trial.wait_for_pods()


async def partition_agents(trial: Trial) -> None:
    """Cuts all agents off from the leading master, or one agent off from all masters."""
    cluster = trial.cluster
    for number in trial.rounds():
        if number % 2:
            agent = trial.rng.choice(cluster.nodes)
            # The cut lasts long enough for the agent's pods to get temporary replicas.
            await cluster.partition(agent, cluster.masters)
            trial.fault(f"{agent} is cut off from all masters")
            await trial.pause(4.0, 7.0)
        else:
            leader = await cluster.leader()
            await cluster.partition(leader, cluster.nodes)
            trial.fault(f"agents are cut off from {leader}, which leads")
            await trial.pause(0.3, 1.0)
        await cluster.heal(wait=False)
        await trial.wait_for_pods()


async def partition_writer(trial: Trial) -> None:
    """Cuts the node of a pod with a lease off from the masters, until the pod runs on another node."""
    async with running_writer(trial) as beat:
        for _ in trial.rounds():
            await trial.cluster.partition(beat.node, trial.cluster.masters)
            trial.fault(f"{beat.node}, which runs {WRITER}, is cut off from all masters")
            beat = await trial.heartbeats.next_beat(WRITER, not_on=beat.node)
            await trial.cluster.heal(wait=False)
            await trial.wait_for_pods()


async def upgrade(trial: Trial) -> None:
    """Rolling upgrades, in each of which the leading master is killed."""
    for number in trial.rounds():
        async with trial.client() as client:
            await pods.upgrade(client, number + 2)
        await trial.pause(0.1, 1.0)
        kill = await trial.cluster.kill_leader()
        trial.fault(f"kill -9 of {kill.machine}, which leads, in upgrade {number}")
        await trial.pause(0.1, 1.0)
        await kill.undo(wait=False)
        await trial.wait_for_pods()
    async with trial.client() as client:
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
    Scenario(
        "writer-partitioned",
        "the node of a pod that must not run twice is cut off for longer than its lease",
        partition_writer,
        same_pods=False,
        pods_only=True,
        master_flags=[SHORT_LEASE],
    ),
    Scenario("upgrade", "rolling upgrades, the leading master killed in each", upgrade, same_pods=False),
)
