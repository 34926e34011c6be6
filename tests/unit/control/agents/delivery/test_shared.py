"""What all agents are sent: by rounds, as Packs, and resumed at any leader. The hubs run on a store in memory."""

import asyncio
import random

import pytest

from orchestra.control.agents.delivery import rounds, shared_chunks, shared_table
from orchestra.control.controllers.plans.ownership import add_controller
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, POD, SERVICE
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import discovery
from tests.unit.control.agents.leaders import quiet, running
from tests.unit.control.controllers.cluster import replica_set


@pytest.fixture
def large(monkeypatch):
    """A round wakes one agent in each second."""
    monkeypatch.setattr(rounds, "AT_ONCE", 1)
    monkeypatch.setattr(rounds, "AGENT_SECONDS", 1.0)


async def change_something(cluster, rng, step):
    number, what = rng.randrange(4), rng.randrange(8)
    if what == 0:
        await cluster.service(f"service-{number}", rng.choice((80, 81)))
    elif what == 1:
        await cluster.node(number, rng.choice("ab"))
    elif what == 2:
        kind, prefix = rng.choice(((SERVICE, "service-"), (ENDPOINT_SLICE, "slice-"), (NODE, "far")))
        await cluster.remove(kind, f"{prefix}{number}")
    elif what == 3:
        await cluster.service(f"service-{number}", rng.choice((80, 81)))
        await cluster.pod(f"pod-{step}", rng.choice(cluster.agents).name)
    else:
        numbers = rng.sample(range(1, 12), rng.randrange(9))
        await cluster.slice(f"slice-{number}", sorted(numbers) if what % 2 else numbers)


@pytest.mark.parametrize("seed", range(8))
async def test_an_agent_that_resumes_at_any_point_and_any_leader_has_what_the_store_has(seed, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setattr(rounds, "AT_ONCE", rng.choice((1, 32)))
    monkeypatch.setattr(rounds, "AGENT_SECONDS", 0.05)
    monkeypatch.setattr(rounds, "_UNSEALED_MAX", 5)
    monkeypatch.setattr(shared_table, "REMOVALS_MAX", rng.choice((1, 100)))
    monkeypatch.setattr(shared_chunks, "PACK_BYTES", rng.choice((1, 10_000)))
    monkeypatch.setattr(
        "orchestra.control.agents.delivery.outbox.PACKED_ORDERS_BYTES", rng.choice((1, 10_000))
    )
    async with running() as cluster:
        await cluster.node(9, "a")
        hub, following = await cluster.leader(), await cluster.follower()
        agents = await cluster.connect(hub, 4)
        for step in range(120):
            agent, what = rng.choice(agents), rng.randrange(20)
            if what == 0:
                hub.stop()
                hub, following = following, await cluster.follower()
                hub.start()
            elif what == 1:
                following.stop()
                following = await cluster.follower()
            elif what == 2:
                await agent.disconnect()
            elif what == 3:
                (agent.reading.clear if agent.reading.is_set() else agent.reading.set)()
            elif what < 7:
                await agent.connect(hub)
            else:
                await change_something(cluster, rng, step)
            for _ in range(rng.randrange(12)):
                await asyncio.sleep(rng.choice((0,) * 15 + (0.05,)))
            if step % 20 == 19:
                # The second pass is for sessions that end because their agents have missed too much.
                for _ in range(2):
                    for each in agents:
                        each.reading.set()
                        if each.task.done():
                            await each.connect(hub)
                    await quiet()
                assert [each.view() for each in agents] == [cluster.view(hub)] * len(agents)


async def test_a_new_leader_sends_only_what_has_changed():
    async with running() as cluster:
        for name in "abc":
            await cluster.service(name)
        hub, following = await cluster.leader(), await cluster.follower()
        (agent,) = await cluster.connect(hub, 1)
        hub.stop()
        await cluster.service("b", 81)
        await cluster.remove(SERVICE, "c")
        following.start()
        await agent.connect(following)
        await quiet()
        assert sorted(agent.orders) == [("service", "b"), ("service", "c")]
        assert agent.view() == ({}, {"a": [80], "b": [81]})


async def test_a_master_that_has_just_started_sends_nothing_to_an_agent_that_has_everything():
    async with running() as cluster:
        await cluster.slice("a", [1, 2])
        await cluster.node(1, "a")
        (agent,) = await cluster.connect(await cluster.leader(), 1)
        await cluster.pod("other", "elsewhere")
        await agent.connect(hub := await cluster.leader())
        await quiet()
        assert (agent.orders, agent.messages[0].resumed, agent.view()) == ([], True, cluster.view(hub))


@pytest.mark.parametrize("why", ["another cluster", "no id", "restored", "nonsense"])
async def test_an_agent_gets_everything_if_its_bookmark_cannot_be_trusted(why):
    async with running() as cluster:
        await cluster.service("a")
        hub = await cluster.leader("" if why == "no id" else "c1")
        following = await cluster.follower({"another cluster": "c2", "no id": ""}.get(why, "c1"))
        (agent,) = await cluster.connect(hub, 1)
        hub.stop()
        await cluster.service("b")
        if why == "restored":
            following.restored_ns = cluster.objects.clock.wall_ns()
        elif why == "nonsense":
            agent.shared.end(wire.Orders(bookmark=b"\xff" * 17))
        following.start()
        await agent.connect(following)
        await quiet()
        assert (agent.orders, agent.messages[0].resumed) == ([("service", "a"), ("service", "b")], False)


async def test_a_changed_slice_costs_only_its_difference_and_no_acknowledgement():
    async with running() as cluster:
        await cluster.slice("a", range(1, 96))
        (agent,) = await cluster.connect(hub := await cluster.leader(), 1)
        await cluster.slice("a", range(1, 101))
        await quiet()
        whole, patch = agent.messages
        assert patch.ByteSize() < whole.ByteSize() / 2
        assert patch.sequence == whole.sequence
        assert agent.view() == cluster.view(hub)


async def test_an_agent_learns_that_a_custom_slice_is_labelled_headless():
    label = "service.kubernetes.io/headless"
    async with running() as cluster:
        await cluster.slice("a", [1])
        (agent,) = await cluster.connect(await cluster.leader(), 1)
        await cluster.objects.mutate(
            ENDPOINT_SLICE, "default", "a", lambda live: live.metadata.labels.update({label: ""})
        )
        await quiet()
        (received,) = agent.objects.values()
        assert label in received.metadata.labels


async def test_a_patch_that_does_not_fit_ends_the_session_and_the_next_one_gets_everything():
    async with running() as cluster:
        await cluster.slice("a", [1, 2, 3, 4, 5])
        (agent,) = await cluster.connect(hub := await cluster.leader(), 1)
        agent.shared._slices["default/a"] = agent.shared._slices["default/a"].replace(b"10.1", b"10.9")
        await cluster.slice("a", range(1, 11))
        with pytest.raises(ConnectionResetError, match="does not fit"):
            await agent.task
        agent.task = None
        await agent.connect(hub)
        await quiet()
        assert (agent.messages[0].resumed, agent.view()) == (False, cluster.view(hub))


@pytest.mark.usefixtures("large")
async def test_changes_within_a_round_share_the_next_one_but_a_pod_gets_its_services_at_once():
    async with running() as cluster:
        agents = await cluster.connect(await cluster.leader(), 4)
        await cluster.slice("first", [1])
        await asyncio.sleep(0.1)
        for port in range(80, 90):
            await cluster.service("near", port)
            await cluster.service("far", port, "kube-system")
        await cluster.pod("web", "n3")
        await asyncio.sleep(0.1)
        first, near = ("endpoint_slice", "first"), ("service", "near")
        assert [each.orders for each in agents] == [[first], [], [], [first, near, ("pod", "web")]]
        assert agents[3].objects[near].spec.ports[0].port == 89
        await quiet()
        assert agents[1].orders == [first, near, ("service", "far")]


@pytest.mark.usefixtures("large")
async def test_a_pod_is_drained_only_after_the_round_that_withdraws_it_however_long_that_takes():
    async with running() as cluster:
        agents = await cluster.connect(await cluster.leader(), 5)
        uid = (await cluster.pod("web", "n0")).metadata.uid
        await cluster.slice("web", [1], uid)
        await quiet()
        await cluster.service("begins-a-round")
        await asyncio.sleep(0.1)
        await cluster.objects.delete(POD, "default", "web")
        await cluster.slice("web", [])
        await asyncio.sleep(8.5)
        assert (agents[0].drained, len(agents[4].objects["endpoint_slice", "web"].endpoints)) == ([], 1)
        assert agents[0].messages[-1].drain_delay_ms > 9000
        await asyncio.sleep(0.5)
        assert (agents[0].drained, len(agents[4].objects["endpoint_slice", "web"].endpoints)) == ([uid], 0)


@pytest.mark.usefixtures("large")
async def test_waiting_for_an_agent_covers_changes_that_wait_for_a_round():
    async with running() as cluster:
        agents = await cluster.connect(hub := await cluster.leader(), 3)
        for name in "ab":
            await cluster.service(name)
            await asyncio.sleep(0.1)
        await hub.session("n2").outbox.applied()
        assert agents[2].view() == cluster.view(hub)
        assert hub.session("n2").outbox.applied().done()


@pytest.mark.usefixtures("large")
async def test_a_service_that_came_with_a_pod_goes_although_the_next_leader_has_never_seen_it():
    async with running() as cluster:
        agents = await cluster.connect(hub := await cluster.leader(), 3)
        await cluster.service("begins-a-round")
        await asyncio.sleep(0.1)
        await cluster.service("brief")
        await cluster.pod("web", "n2")
        await asyncio.sleep(0.1)
        assert ("service", "brief") in agents[2].objects
        hub.stop()
        await cluster.remove(SERVICE, "brief")
        await agents[2].connect(hub := await cluster.leader())
        await quiet()
        assert agents[2].view() == cluster.view(hub)


@pytest.mark.parametrize(
    ("numbers", "is_awaited", "is_slow"),
    [([1, 2], False, True), ([2], False, False), ([1, 2], True, False)],
)
async def test_a_burst_slows_only_the_rounds_for_which_nothing_waits(large, numbers, is_awaited, is_slow):
    async with running() as cluster:
        await cluster.slice("a", [1])
        agents = await cluster.connect(hub := await cluster.leader(), 3)
        hub.rounds.is_burst = lambda: True
        await cluster.service("first")
        await asyncio.sleep(0.1)
        await cluster.slice("a", numbers)
        await asyncio.sleep(0.1)
        if is_awaited:
            hub.session(agents[0].name).outbox.applied()
        await asyncio.sleep(10)
        assert any(each.view() != cluster.view(hub) for each in agents) == is_slow
        await asyncio.sleep(20)
        assert all(each.view() == cluster.view(hub) for each in agents)


@pytest.mark.parametrize("replicas", [1, 0])
async def test_the_last_pod_of_a_service_is_drained_only_when_its_replacement_is_ready(replicas):
    async with running() as cluster:
        objects = cluster.objects
        (agent,) = await cluster.connect(await cluster.leader(), 1)
        owner = await objects.create(replica_set("web", replicas))
        uid = (await cluster.pod("web", "n0")).metadata.uid
        await objects.mutate(POD, "default", "web", lambda live: add_controller(live.metadata, owner))

        def slice_of(name, pod_uid):
            labels = {"kubernetes.io/service-name": "web"}
            target = {"namespace": "default", "name": name, "uid": pod_uid}
            return discovery.EndpointSlice(
                metadata={"namespace": "default", "name": name, "labels": labels},
                addressType="IPv4",
                endpoints=[{"addresses": ["10.0.0.1"], "targetRef": target}],
            )

        def terminate(live):
            live.endpoints[0].conditions.MergeFrom(
                discovery.EndpointConditions(ready=False, serving=True, terminating=True)
            )

        await objects.create(slice_of("web", uid))
        await asyncio.sleep(0.1)
        await objects.delete(POD, "default", "web")
        await objects.mutate(ENDPOINT_SLICE, "default", "web", terminate)
        await asyncio.sleep(0.5)
        assert agent.drained == ([] if replicas else [uid])
        await objects.create(slice_of("next", "next-uid"))
        await asyncio.sleep(0.5)
        assert agent.drained == [uid]
