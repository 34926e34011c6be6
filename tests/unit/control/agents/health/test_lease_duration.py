"""A leader honors the longer --node-lease of earlier leaders until their leases have expired."""

import asyncio

import pytest

from orchestra.control.agents.health.lease_duration import LeaseDuration
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.objects.kinds import NODE
from orchestra.objects.pods.fencing import LEASE_MS, SITE_LEASE
from orchestra.pb import core
from tests.unit.control.agents import leaders


async def elect(cluster, lease_ms):
    """Returns a new leader's component, and its `Liveness`."""
    nodes = (await cluster.follower()).informers.of(NODE)
    liveness = Liveness()
    duration = LeaseDuration(cluster.objects, nodes, liveness, lease_ms)
    await duration.load()
    return duration, liveness


async def former_ms(cluster, lease_ms):
    _, liveness = await elect(cluster, lease_ms)
    return liveness.former_lease_ms


async def test_the_default_costs_no_write():
    async with leaders.running() as cluster:
        revision = cluster.objects.store.revision
        assert await former_ms(cluster, LEASE_MS) == 0
        assert cluster.objects.store.revision == revision


async def test_only_a_longer_duration_that_a_node_may_have_is_honored():
    async with leaders.running() as cluster:
        assert await former_ms(cluster, 5000) == 0
        await cluster.objects.create(core.Node(metadata={"name": "n1"}))
        found = [await former_ms(cluster, each) for each in (5000, 60_000, LEASE_MS, 5000, 60_000)]
        assert found == [0, 0, 60_000, 60_000, 0]


@pytest.mark.parametrize(("annotations", "seconds"), [({}, 120), ({SITE_LEASE: "900000,n2"}, 1020)])
async def test_the_lower_duration_applies_once_the_longer_leases_have_expired(annotations, seconds):
    async with leaders.running() as cluster:
        await cluster.objects.create(core.Node(metadata={"name": "n1", "annotations": annotations}))
        duration, liveness = await elect(cluster, 5000)
        task = asyncio.create_task(duration.run())
        await asyncio.sleep(seconds)
        assert liveness.former_lease_ms == await former_ms(cluster, 5000) == LEASE_MS
        await asyncio.sleep(30)
        assert task.done()
        assert liveness.former_lease_ms == await former_ms(cluster, 5000) == 0
