"""An overview that is followed as changes stays what a new one would be."""

import asyncio
import random
from contextlib import asynccontextmanager, suppress

import pytest

from orchestra.base.errors import ApiError, BadRequest, Unavailable
from orchestra.control.controllers.framework.selector_index import PodSelectorIndex
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.features.diagnosis.control.overview import overview
from orchestra.features.diagnosis.control.publisher import OverviewPublisher
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD, REPLICA_SET, SERVICE
from orchestra.objects.pods.path_faults import PathFault, PathFaultType, describe_faults
from orchestra.pb import insight_v1_pb2 as pb
from tests.unit.control.agents.leaders import running
from tests.unit.store import samples

ALL = pb.Window(limit=200)


class Seen:
    """What a client has made of the updates."""

    def __init__(self):
        self.whole, self.cards, self.updates = pb.OverviewUpdate(), {}, []

    def take(self, update):
        self.updates.append(update)
        self.cards |= {card.key: card for card in update.cards}
        for field in ("summary", "nodes", "applications", "volumes"):
            if update.HasField(field):
                getattr(self.whole, field).CopyFrom(getattr(update, field))
        return self

    def shown(self, listing):
        return [self.cards[key] for key in getattr(self.whole, listing).keys]

    @property
    def state(self):
        whole = copy_of(self.whole)
        # Each publisher has seen a problem for the first time at another moment.
        for problem in whole.summary.problems:
            problem.ClearField("since")
        return whole, self.shown("nodes"), self.shown("applications")


@asynccontextmanager
async def board_of(hub, objects):
    sources = InsightSources(hub, PodSelectorIndex(hub.informers.of(POD)), lambda: None)
    board = OverviewPublisher(sources, MastersInfo("m1"), objects, ClusterHistory(0))
    task = asyncio.create_task(board.run())
    yield board
    task.cancel()
    await asyncio.wait([task])


@asynccontextmanager
async def following(board, **fields):
    seen = Seen()

    async def follow():
        async for update in overview(board, pb.OverviewRequest(watch=True, **fields)):
            seen.take(update)

    task = asyncio.create_task(follow())
    await asyncio.sleep(5)
    yield seen
    assert not task.done(), task.exception()
    task.cancel()
    await asyncio.wait([task])


def owned(obj, owner, kind):
    its = owner.metadata
    obj.metadata.ownerReferences.add(
        apiVersion="apps/v1", kind=kind, name=its.name, uid=its.uid, controller=True
    )
    return obj


async def change_something(objects, rng):
    app, node, pod = f"app-{rng.randrange(3)}", f"n{rng.randrange(3)}", f"pod-{rng.randrange(8)}"
    match rng.randrange(9):
        case 0:
            made = await objects.create(samples.deployment(app))
            await objects.create(owned(samples.sample(REPLICA_SET, f"{app}-1"), made, "Deployment"))
        case 1:
            await objects.create(samples.node(node))
        case 2 | 3:
            new = samples.pod(pod, app=app)
            new.spec.nodeName, new.spec.terminationGracePeriodSeconds = node, 0
            if rng.random() < 0.8:
                owned(new, await objects.get(REPLICA_SET, "default", f"{app}-1"), "ReplicaSet")
            await objects.create(new)
        case 4 | 5:
            found = copy_of(await objects.get(*rng.choice([(POD, "default", pod), (NODE, "", node)])))
            del found.status.conditions[:]
            found.status.conditions.add(type="Ready", status=rng.choice(["True", "False"]))
            await objects.update(found, subresource="status")
        case 6:
            made = samples.service(app)
            made.spec.selector["app"] = app
            await objects.create(made)
        case _:
            kind, name = rng.choice(
                [
                    (POD, pod),
                    (POD, pod),
                    (NODE, node),
                    (DEPLOYMENT, app),
                    (REPLICA_SET, f"{app}-1"),
                    (SERVICE, app),
                ]
            )
            await objects.delete(kind, "default" * kind.namespaced, name)


@pytest.mark.parametrize(
    "seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(4, 8))]
)
async def test_the_changes_add_up_to_a_new_overview(seed):
    rng = random.Random(seed)
    async with running() as cluster:
        hub, objects = await cluster.leader(), cluster.objects
        async with board_of(hub, objects) as board, following(board, nodes=ALL, applications=ALL) as seen:
            for _ in range(12):
                for _ in range(rng.randrange(1, 15)):
                    with suppress(ApiError):
                        await change_something(objects, rng)
                    await asyncio.sleep(rng.choice([0, 0, 0.1]))
                # A new Service without pods becomes a problem after ten seconds.
                await asyncio.sleep(20)
                async with (
                    board_of(hub, objects) as fresh,
                    following(fresh, nodes=ALL, applications=ALL) as new,
                ):
                    assert seen.state == new.state
            assert seen.cards


async def test_a_window_gets_only_its_own_cards_and_a_bad_one_moves_to_the_front():
    async with running() as cluster:
        hub, objects = await cluster.leader(), cluster.objects

        async def set_ready(name, status):
            node = copy_of(await objects.get(NODE, "", name))
            del node.status.conditions[:]
            node.status.conditions.add(type="Ready", status=status)
            await objects.update(node, subresource="status")

        for number in range(10):
            await objects.create(samples.node(f"n{number}"))
            await set_ready(f"n{number}", "True")
        async with board_of(hub, objects) as board, following(board, nodes=pb.Window(limit=2)) as seen:
            seen.updates.clear()
            await objects.create(
                owned(samples.pod("p"), await objects.create(samples.deployment("d")), "Deployment")
            )
            await set_ready("n7", "False")
            await asyncio.sleep(5)
            assert [card.ref.name for update in seen.updates for card in update.cards] == ["n7"]
            assert [card.ref.name for card in seen.shown("nodes")] == ["n7", "n0"]
            assert (seen.whole.nodes.total, dict(seen.whole.summary.nodes)) == (10, {"WELL": 9, "BAD": 1})


async def test_the_network_is_blamed_only_for_a_node_that_is_connected():
    async with running() as cluster:
        hub, objects = await cluster.leader(), cluster.objects
        (agent,) = await cluster.connect(hub, 1)
        await objects.create(samples.node("off"))

        async def report(name, peer):
            reason, message = describe_faults([PathFault(PathFaultType.PodAddressesDropped, peer)])
            node = copy_of(await objects.get(NODE, "", name))
            del node.status.conditions[:]
            node.status.conditions.add(type="Ready", status="True")
            node.status.conditions.add(type="PodNetwork", status="False", reason=reason, message=message)
            await objects.update(node, subresource="status")

        await report(agent.name, "off")
        await report("off", agent.name)
        async with board_of(hub, objects) as board, following(board) as seen:

            def said():
                return [each.text for each in seen.whole.summary.problems if each.id.startswith("network/")]

            assert said() == ["Neither the masters nor other nodes are in touch with off."]
            await objects.delete(NODE, "", "off")
            other = (await cluster.connect(hub, 2))[1]
            await report(other.name, agent.name)
            await report(agent.name, other.name)
            await asyncio.sleep(5)
            assert ["drops pods' addresses" in each for each in said()] == [True]


@pytest.mark.parametrize("count", [2, 210])
async def test_the_problems_follow_few_machines_and_many(count):
    async with running() as cluster:
        hub, objects = await cluster.leader(), cluster.objects
        for number in range(count):
            node = await objects.create(samples.node(f"n{number}"))
            ready = copy_of(node)
            del ready.status.conditions[:]
            ready.status.conditions.add(type="Ready", status="True")
            await objects.update(ready, subresource="status")
        async with board_of(hub, objects) as board, following(board) as seen:
            for is_cordoned in (True, False):
                node = copy_of(await objects.get(NODE, "", "n1"))
                node.spec.unschedulable = is_cordoned
                await objects.update(node)
                await asyncio.sleep(5)
                said = [(problem.subject.name, problem.text) for problem in seen.whole.summary.problems]
                assert (("n1", "It is cordoned.") in said) == is_cordoned


async def test_the_index_is_dropped_without_viewers_and_a_stream_ends_with_the_term():
    async with running() as cluster:
        hub, objects = await cluster.leader(), cluster.objects
        await objects.create(samples.pod("p"))
        async with board_of(hub, objects) as board:
            with pytest.raises(BadRequest, match="at most 200"):
                await anext(overview(board, pb.OverviewRequest(nodes=pb.Window(limit=201))))
            async with following(board):
                assert board.index.applications.by_name
            await asyncio.sleep(70)
            assert not board.index.applications.by_name
            updates = overview(board, pb.OverviewRequest(watch=True))
            assert (await anext(updates)).summary.pods == {"BUSY": 1}
        with pytest.raises(Unavailable):
            await anext(updates)


async def test_the_addresses_of_a_pod_without_a_workload_follow_its_labels():
    async with running() as cluster:
        hub, objects = await cluster.leader(), cluster.objects
        await objects.create(samples.service("web"))
        await objects.create(samples.pod("p", app="other"))
        async with board_of(hub, objects) as board, following(board, applications=ALL) as seen:
            assert not seen.shown("applications")[0].addresses
            await objects.mutate(POD, "default", "p", lambda pod: pod.metadata.labels.update(app="web"))
            await asyncio.sleep(5)
            assert seen.shown("applications")[0].addresses == ["web.default:80"]
