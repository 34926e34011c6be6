"""During a burst of pods, reports of progress wait in line, and what must not wait does not."""

import asyncio

import pytest

from orchestra.control.controllers.framework import pod_bursts, status_throttle
from orchestra.control.controllers.framework.status_throttle import StatusThrottle
from orchestra.objects.kinds import POD, REPLICA_SET, SERVICE
from tests.manual_clock import ManualClock
from tests.unit.control.controllers.cluster import replica_set, set_ready
from tests.unit.control.controllers.framework.test_pod_bursts import change
from tests.unit.control.controllers.network.test_endpoint_slices import endpoints
from tests.unit.control.controllers.test_costs import add_pod, cluster


@pytest.mark.parametrize("lasts", [True, False])
async def test_keys_are_called_in_order_and_all_at_the_end_of_the_burst_or_of_their_patience(lasts):
    clock, called, is_burst = ManualClock(), [], True
    lane = StatusThrottle(clock, lambda: is_burst, called.append)
    assert [key for key in range(1000) if lane.may_write(key)] == list(range(100))
    lane.forget(100)
    clock.advance(1)
    await asyncio.sleep(1)
    assert called == list(range(101, 111))
    assert (lane.may_write(101), lane.may_write(101)) == (True, False)
    is_burst = lasts
    clock.advance(30 * lasts)
    await asyncio.sleep(1)
    assert called == [*range(101, 1000), 101]


@pytest.fixture
def jammed(monkeypatch):
    """A burst never ends, and a key leaves the line only when its patience does."""
    monkeypatch.setattr(status_throttle, "TOKENS_MAX", 0)
    monkeypatch.setattr(pod_bursts, "BURST_END_CHANGES", 0)


async def test_a_further_endpoint_waits_and_neither_the_first_nor_a_stopping_one_does(jammed):
    async with cluster(1) as world:
        change(world.group.context.bursts, 1000)
        for name in "ab":
            await add_pod(world, name)
            await asyncio.sleep(5)
            assert endpoints(world) == {"a"}
        await world.objects.delete(POD, "default", "a")
        await asyncio.sleep(0.01)
        assert endpoints(world) == {"b"}
        await add_pod(world, "c")
        await asyncio.sleep(31)
        assert endpoints(world) == {"b", "c"}


async def test_counts_wait_and_neither_an_outage_nor_completion_does(jammed):
    async with cluster(1) as world:
        await world.objects.create(replica_set("web", 2))
        await asyncio.sleep(5)
        change(world.group.context.bursts, 1000)
        one, other = (pod.metadata.name for pod in world.active(app="web"))

        async def ready_after(name, is_ready, seconds=2):
            await world.objects.mutate(
                POD, "default", name, lambda pod: set_ready(pod, is_ready, 0), subresource="status"
            )
            await asyncio.sleep(seconds)
            return world.informers.of(REPLICA_SET).get("default", "web").status.readyReplicas

        assert await ready_after(one, False) == 2
        assert await ready_after(other, False) == 0
        assert await ready_after(one, True, 31) == 1
        assert await ready_after(other, True) == 2


@pytest.mark.parametrize(("other_replicas", "ready"), [(1, 1), (0, 2)])
async def test_counts_do_not_wait_while_another_set_of_the_owner_has_pods(jammed, other_replicas, ready):
    async with cluster(1) as world:
        uid = (await world.objects.get(SERVICE, "default", "web")).metadata.uid
        for made in (replica_set("web", 2), replica_set("other", other_replicas)):
            made.metadata.ownerReferences.add(
                apiVersion="v1", kind="Service", name="web", uid=uid, controller=True
            )
            await world.objects.create(made)
        await asyncio.sleep(5)
        change(world.group.context.bursts, 1000)
        name = world.active(app="web")[0].metadata.name
        await world.objects.mutate(
            POD, "default", name, lambda pod: set_ready(pod, False, 0), subresource="status"
        )
        await asyncio.sleep(2)
        assert world.informers.of(REPLICA_SET).get("default", "web").status.readyReplicas == ready
