"""The mission end to end, with real masters, agents and pods. It needs neither root nor any other program."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import grpc.aio

from orchestra.client import Client
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import wait_for_node_ports
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD, SERVICE
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import api_v1_pb2_grpc as api_grpc
from orchestra.security.auth.model import SUPERUSERS
from scripts.harness.load import Load, ask
from scripts.harness.tour import until_old_pods_are_gone
from tests.integration.clusters import cluster_of, quiet, until_objects
from tests.integration.examples import apply
from tests.integration.test_cluster import LIGHT_LOAD_PAUSE_SECONDS, alive, ready
from tests.integration.test_masters import Writer, typed
from tests.waiting import DEADLINE_SECONDS, until

# The host and the node port of each node.
Targets = list[tuple[str, int]]


@asynccontextmanager
async def web_cluster(agents: int, **options) -> AsyncIterator[tuple[LocalCluster, Client, Targets]]:
    """Runs a cluster in which the three pods of examples/web.yaml answer on every node."""
    async with cluster_of(agents, keep=False, **options) as (cluster, client):
        for obj in await apply(client, "web.yaml"):
            await wait_for_object(client, obj, quiet)
        yield cluster, client, await wait_for_node_ports(cluster, await client.get(SERVICE, "default", "web"))


async def until_answered_by(targets: Targets, pods) -> None:
    """Sends requests until each of these pods has answered through each node."""
    for target in targets:
        waiting = {pod.metadata.name for pod in pods}

        async def ask_once(target=target, waiting=waiting) -> set[str]:
            answer = await ask(*target)
            waiting -= {name for name in waiting if name in answer}
            return waiting

        await until(ask_once, lambda waiting: not waiting)


async def finish_rollout(cluster: LocalCluster, client: Client) -> None:
    said = await typed(cluster.server, "rollout", "status", "deployment/web")
    assert "successfully rolled out" in said
    await until_old_pods_are_gone(client)


async def test_an_application_is_scheduled_served_and_rolled_out_and_back_without_a_failed_request():
    async with web_cluster(3) as (cluster, client, targets):
        pods = await ready(client, "web", 3)
        assert {pod.spec.nodeName for pod in pods} == set(cluster.agents)
        await until_answered_by(targets, pods)

        async with Load(targets, pause_seconds=LIGHT_LOAD_PAUSE_SECONDS) as load:
            await apply(client, "web-v2.yaml")
            await finish_rollout(cluster, client)
            for target in targets:
                assert "version 2" in await ask(*target)

            await typed(cluster.server, "rollout", "undo", "deployment/web")
            await finish_rollout(cluster, client)
            for target in targets:
                assert "version 1" in await ask(*target)
        assert load.tally.failures == []
        assert load.tally.answers["version 2"] > 0


async def test_another_service_scales_an_application_with_plain_grpc():
    async with (
        web_cluster(1) as (cluster, client, targets),
        grpc.aio.insecure_channel(cluster.server) as channel,
    ):
        objects = api_grpc.ObjectsStub(channel)
        user = await client.create_user("scaler", [SUPERUSERS])
        options = {"timeout": DEADLINE_SECONDS, "metadata": [("authorization", f"Bearer {user.token}")]}
        web = api.GetRequest(kind=api.DEPLOYMENT, namespace="default", name="web")
        scale = await objects.GetScale(web, **options)
        assert scale.spec.replicas == 3

        scale.spec.replicas = 4
        scale.metadata.ClearField("resourceVersion")
        update = api.UpdateScaleRequest(kind=api.DEPLOYMENT, scale=scale)
        await objects.UpdateScale(update, **options)
        await until_answered_by(targets, await ready(client, "web", 4))


async def test_the_pods_of_a_killed_agent_are_replaced_on_another_node():
    async with web_cluster(2, master_flags=()) as (cluster, client, targets):
        victim = (await ready(client, "web", 3))[0].spec.nodeName
        survivors = [target for target in targets if target[0] != cluster.address(victim)]
        assert len(survivors) == 1
        cluster.kill_machine(cluster.agents[victim])

        def replaced(pods) -> bool:
            found = alive(pods, "web")
            return len(found) == 3 and all(is_ready(pod) and pod.spec.nodeName != victim for pod in found)

        await until_objects(client, POD, "default", replaced)
        assert not is_ready(await client.get(NODE, "", victim))
        await until_answered_by(survivors, await ready(client, "web", 3))


async def test_a_killed_leader_costs_no_request_no_write_and_no_rollout():
    async with web_cluster(2, masters=3) as (cluster, client, targets):
        leader = await cluster.leader()
        async with Load(targets, pause_seconds=LIGHT_LOAD_PAUSE_SECONDS) as load, Writer(client) as writer:
            await writer.goes_on()
            await apply(client, "web-v2.yaml")
            cluster.kill(leader)
            await cluster.leader(but=leader.name)
            await writer.goes_on()
            await wait_for_object(client, await client.get(DEPLOYMENT, "default", "web"), quiet)
            await until_old_pods_are_gone(client)
            assert "version 2" in await ask(*targets[0])
        assert load.tally.failures == []
        stored = {service.metadata.name for service in (await client.list(SERVICE, "default")).items}
        assert set(writer.acknowledged) <= stored
