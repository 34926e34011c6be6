"""From real load on a real pod to a second pod that answers behind the Service."""

import asyncio

from orchestra.objects.kinds import DEPLOYMENT
from scripts.benchmarks.autoscaling import application, autoscaler, measured, until_another_pod_answers
from tests.integration.clusters import cluster_of
from tests.waiting import DEADLINE_SECONDS


async def test_load_on_a_pod_brings_another_one() -> None:
    async with cluster_of(1) as (cluster, client), asyncio.timeout(DEADLINE_SECONDS):
        caller = await application(cluster, client, "web")
        await client.create(autoscaler("Deployment", "web", 1, 2))
        await measured(client, "web")
        assert (await client.get(DEPLOYMENT, "default", "web")).spec.replicas == 1
        await until_another_pod_answers(caller)
