"""A real agent whose actors crash."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from orchestra.aio import supervisor
from orchestra.aio.supervisor import ActorStatus
from orchestra.client import Client
from orchestra.objects.nodes.agent_failure import ACTORS_CRASHING
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core
from orchestra_agent.agent import Agent
from orchestra_agent.settings import AgentSettings
from tests.crashing_actors import crash_despite_timeouts
from tests.integration.clusters import PATIENT_COMMAND, cluster_of
from tests.integration.test_agent import (
    ISOLATIONS,
    is_running,
    main_of,
    pod,
    running,
)
from tests.waiting import until

SLEEP = ["sleep", "1000"]
# Its crash means that the spawner has died, and ends the agent.
ESSENTIAL = "exits"
# They end by themselves once the node has a master, or its first plugin.
TRANSIENT = {"start-without-master", "sites/first-probes", "plugins/first-plugin"}


def actors_of(agent: Agent) -> dict[str, ActorStatus]:
    return {"/".join((*each.ancestors, each.name)): each for each in agent.parts.root.status()}


def task_of(path: str) -> asyncio.Task[None]:
    (task,) = (each for each in asyncio.all_tasks() if each.get_name() in (path, f"agent/n1/{path}"))
    return task


async def crash_and_wait(agent: Agent, path: str) -> None:
    restarts = actors_of(agent)[path].restarts
    await crash_despite_timeouts(task_of(path))
    await until(lambda: actors_of(agent)[path].restarts > restarts, what=f"the crash of {path}")
    await until(lambda: not is_backing_off(task_of(path)), what=f"the restart of {path}")


def is_backing_off(task: asyncio.Task[None]) -> bool:
    return task.get_coro().cr_await.cr_code is asyncio.sleep.__code__


async def wake_all(agent: Agent) -> None:
    parts = agent.parts
    (parts.plugins.root.path / "plugins_registry/driver").mkdir()
    features = (
        *(parts.devices.devices, parts.devices.claims, parts.csi, parts.drbd, parts.long_lease),
        *(parts.kept_logs, parts.loads, parts.sites, parts.ingress, parts.vpn, parts.published_ports),
        *(parts.component_metrics, parts.mesh.node, parts.network.policies.enforcer),
        *(parts.traffic_probes, parts.faults, parts.docker_sockets, parts.compose_networks),
        *(parts.pod_certificates, parts.node_views, parts.folder_guard),
    )
    for feature in features:
        await feature.get()
    await until(
        lambda: [path for path, each in actors_of(agent).items() if each.dormant], lambda paths: not paths
    )
    await until(lambda: {"csi/node-objects", "sites/view"} <= actors_of(agent).keys())


def settings_for(server: str, folder: Path, isolation: str = "host") -> AgentSettings:
    return AgentSettings(
        "n1", [server], folder, address="127.0.0.1", runtime=isolation, stop_pods_on_exit=True
    )


async def run_new_pod(client: Client, name: str) -> core.Pod:
    await client.create(pod(name, SLEEP))
    return await until(lambda: client.get("pods", "default", name), is_running)


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_the_node_converges_after_a_crash_of_each_actor(tmp_path: Path, isolation: str) -> None:
    async with (
        cluster_of(0) as (cluster, client),
        running(settings_for(cluster.server, tmp_path, isolation)) as agent,
    ):
        await until(agent.parts.session.synced.is_set)
        first = await run_new_pod(client, "stays")
        await run_new_pod(client, "old")
        assert (agent.parts.network.pods.layout is not None) == (isolation == "namespaces")
        assert actors_of(agent)["csi"].dormant
        await wake_all(agent)
        paths = [path for path in actors_of(agent) if path != ESSENTIAL and path not in TRANSIENT]
        assert {"session", "network/netd", f"pods/pod/{first.metadata.uid}"} < set(paths)

        # The actors of a branch come before it, because its restart resets their counts.
        for path in reversed(paths):
            await crash_and_wait(agent, path)
            assert {each.last_error for each in actors_of(agent).values()} <= {"", "CancelledError: "}, path

        await run_new_pod(client, "new")
        await client.delete("pods", "default", "old")
        await until(lambda: client.list("pods", "default"), lambda found: len(found.items) == 2)
        assert sorted(agent.pods()) == ["default/new", "default/stays"]
        stays = await client.get("pods", "default", "stays")
        assert is_running(stays)
        assert (main_of(stays).containerID, main_of(stays).restartCount) == (main_of(first).containerID, 0)
        actors = actors_of(agent)
        assert [path for path in paths if path not in actors and not path.startswith("pods/")] == []
        assert [path for path, each in actors.items() if each.restarts > 1] == []
        assert {each.last_error for each in actors.values()} == {"", "CancelledError: "}


async def output_of(server: str, *words: str) -> str:
    command = [sys.executable, "-m", "orchestra", *words, f"--server={server}", PATIENT_COMMAND]
    done = await asyncio.to_thread(subprocess.run, command, stdout=subprocess.PIPE, check=False, text=True)
    return " ".join(done.stdout.split())


async def test_an_actor_that_keeps_crashing_is_a_problem_until_it_recovers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    problem = "node/n1: An actor of the agent keeps crashing: network/health: CancelledError"
    monkeypatch.setattr(supervisor, "HEALTHY_SECONDS", 3600.0)
    async with cluster_of(0) as (cluster, client):

        async def has_condition() -> bool:
            nodes = await client.list("nodes")
            return any(
                each.type == ACTORS_CRASHING for node in nodes.items for each in node.status.conditions
            )

        async with running(settings_for(cluster.server, tmp_path)) as agent:
            await until(agent.parts.session.synced.is_set)
            assert not await has_condition()
            for _ in range(supervisor.CRASH_LOOP_COUNT):
                await crash_and_wait(agent, "network/health")
            await until(lambda: output_of(cluster.server, "status"), lambda text: problem in text)
            report = await client.actors(node="n1")
            assert report.process == "node/n1"
            crashing = [(*each.ancestors, each.name) for each in report.actors if each.keeps_crashing]
            assert crashing == [("network", "health")]

            # A pod is not ready while its worker is exhausted, but the node is.
            monkeypatch.setattr(supervisor, "RESTART_INTENSITY", supervisor.CRASH_LOOP_COUNT)
            uid = (await run_new_pod(client, "poisoned")).metadata.uid
            for _ in range(supervisor.CRASH_LOOP_COUNT):
                await crash_and_wait(agent, f"pods/pod/{uid}")
            await until(lambda: client.get("pods", "default", "poisoned"), lambda found: not is_ready(found))
            assert is_ready(await client.get("nodes", "", "n1"))

            monkeypatch.setattr(supervisor, "HEALTHY_SECONDS", 0.0)
            await until(has_condition, lambda found: not found)
            await until(lambda: client.get("pods", "default", "poisoned"), is_ready)
