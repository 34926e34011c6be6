"""A real, secure cluster in which a node does not reach the leader, and then a master hears no other."""

import io
import re
from collections.abc import Iterator

import pytest

from orchestra.cli.main import run
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import CONFIG_MAP, NODE, POD
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core, meta
from tests.integration.clusters import PATIENT_COMMAND, cluster_of, patient_client
from tests.integration.link_faults import breakable_network, cut_off, drop, heal
from tests.needs import needs_pod_network
from tests.waiting import Wait, until

pytestmark = needs_pod_network


@pytest.fixture(autouse=True)
def own_network() -> Iterator[None]:
    with breakable_network():
        yield


async def said(server: str, *words: str) -> str:
    out = io.StringIO()
    await run([PATIENT_COMMAND, "--server", server, *words], out=out, err=out)
    return out.getvalue()


async def test_the_cluster_works_around_broken_links_and_the_doctor_names_them() -> None:
    async with cluster_of(2, masters=3, keep=False, agent_flags=["--network=host"]) as (cluster, client):
        await until(client.members, lambda answer: all(each.started for each in answer.members))
        await relayed_node(cluster)
        await deaf_master(cluster)


async def relayed_node(cluster: LocalCluster) -> None:
    leader = cluster.servers[(await cluster.leader()).name]
    one, other = (address for address in cluster.servers.values() if address != leader)
    async with patient_client(one) as client, patient_client(other) as second:
        # This opens the followers' connections to the leader, which the cut spares.
        await client.status()
        await second.status()
        cut_off(cluster.agents["n1"].pid, leader)
        (detour,) = await until(lambda: _detours(one))
        assert (detour.node, list(detour.unreached), bool(detour.relay)) == ("n1", [leader], True)

        pod = core.Pod(metadata=meta.ObjectMeta(name="far", namespace="default"))
        pod.spec.nodeName, pod.spec.terminationGracePeriodSeconds = "n1", 0
        pod.spec.containers.add(name="main", command=["sh", "-c", "echo hello; exec sleep 1000"])
        await client.create(pod)
        await until(lambda: client.get(POD, "default", "far"), is_ready)
        await until(lambda: said(one, "logs", "far"), lambda text: text == "hello\n")
        assert await said(one, "exec", "far", "--", "echo", "inside") == "inside\n"
        await until(client.pod_usage, lambda answer: answer.pods)
        assert f"Node n1 does not reach master m{list(cluster.servers.values()).index(leader) + 1}" in (
            await said(one, "doctor")
        )

        # The spawner's death notice takes the same way, and so does the next agent.
        cluster.kill(cluster.agents["n1"])
        await until(lambda: client.get(NODE, "", "n1"), lambda node: "AgentRestarting" in _reasons(node))
        await cluster.restart(cluster.agents["n1"])
        await until(lambda: client.get(NODE, "", "n1"), lambda node: "AgentReady" in _reasons(node))
        await until(lambda: _detours(one))

        heal()
        await until(lambda: _detours(one), lambda found: not found)


def _reasons(node: core.Node) -> list[str]:
    return [each.reason for each in node.status.conditions]


async def _detours(server: str) -> list[api.Detour]:
    async with patient_client(server) as client:
        return list((await client.status()).detours)


async def deaf_master(cluster: LocalCluster) -> None:
    async with patient_client(cluster.server) as client:
        members = sorted((await client.members()).members, key=lambda each: each.leader)
    deaf = members[0]
    servers = ",".join(each.api_address for each in members)
    async with patient_client(servers) as client, client.watch(CONFIG_MAP, "default") as watch:
        await client.create(core.ConfigMap(metadata=meta.ObjectMeta(name="before", namespace="default")))
        await anext(watch)
        drop(deaf.peer_addresses[0])
        wanted = rf"master m\d does not reach master {deaf.name} at {deaf.peer_addresses[0]}"
        found = await until(lambda: said(servers, "doctor"), lambda text: re.search(wanted, text))
        assert "no master leads" not in found
        await client.create(core.ConfigMap(metadata=meta.ObjectMeta(name="after", namespace="default")))
        async with Wait(lambda name: name == "after", "the watch") as wait:
            async for event in watch:
                if wait.is_over(event.obj.metadata.name):
                    break
