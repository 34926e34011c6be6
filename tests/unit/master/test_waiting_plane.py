"""A master that follows keeps its control plane warm, writes nothing, and takes over where the leader was."""

import random

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.workqueue import BACKLOG_EVERY, WorkQueue
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Unavailable
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.master import control_plane
from orchestra.master.tree.control_plane import FullControlPlane, start_standby, start_term
from orchestra.objects.kinds import POD, REPLICA_SET
from tests.memory_store import MemoryStore
from tests.unit.control.controllers.cluster import replica_set
from tests.unit.master.test_control_plane import Agents, Election
from tests.unit.store.samples import pod
from tests.waiting import until


class Follower:
    def __init__(self, supervisor):
        self.store, self.supervisor = MemoryStore(), supervisor
        self.objects = ObjectStore(self.store, clock=SystemClock(), rng=random.Random(1))
        self.plane = FullControlPlane(self.objects, "m1", SystemClock(), ControllerSettings(), tuple)
        self.pods = self.plane.informers.of(POD)

    async def lead(self):
        await self.plane.catch_up(await Election(self.store).win())
        start_term(self.plane, self.supervisor, Agents())

    async def add_pods(self, owner, count):
        """Writes what the leader's controller would."""
        for at in range(count):
            made = pod(f"{owner.metadata.name}-{at}")
            made.metadata.labels.update(owner.spec.selector.matchLabels)
            made.metadata.ownerReferences.add(
                apiVersion="apps/v1", kind="ReplicaSet", name="web", uid=owner.metadata.uid, controller=True
            )
            await self.objects.create(made)


@pytest.fixture
async def follower():
    async with Supervisor("test") as supervisor:
        made = Follower(supervisor)
        await made.objects.ensure_namespaces()
        start_standby(made.plane, supervisor)
        await made.plane.informers.wait_synced()
        yield made
    made.plane.stop()


async def test_it_writes_nothing_before_its_term_and_lists_nothing_at_it(follower):
    await follower.objects.create(replica_set("web", 3))
    revision = follower.store.revision
    await follower.plane.informers.of(REPLICA_SET).wait_revision(revision)
    with pytest.raises(Unavailable):
        await follower.plane.objects.create(pod("early"))
    assert follower.store.revision == revision
    await follower.lead()
    await until(lambda: len(follower.pods) == 3, what="three pods")
    assert {informer.status().lists for informer in follower.plane.informers} == {1}


async def test_no_worker_starts_before_the_caches_have_the_last_leaders_writes(follower):
    await follower.add_pods(await follower.objects.create(replica_set("web", 300)), 300)
    await follower.lead()
    assert len(follower.pods) == 300


async def test_pods_that_the_last_leader_has_deleted_cause_no_back_off(follower):
    owner = await follower.objects.create(replica_set("web", 1))
    for _ in range(6):
        await follower.add_pods(owner, 1)
        await follower.objects.delete(POD, "default", "web-0")
    await follower.pods.wait_revision(follower.store.revision)
    assert follower.plane.recorder.status().queued == 0
    await follower.lead()
    await until(lambda: len(follower.pods) == 1, what="a pod")
    assert not (await follower.objects.get(REPLICA_SET, "default", "web")).status.conditions


async def test_it_is_worn_once_its_queues_are_mostly_keys_of_deleted_objects(follower, monkeypatch):
    monkeypatch.setattr(control_plane, "STALE_KEYS_MAX", 100)
    for at in range(256):
        assert not follower.plane.needs_replacement.is_set()
        await follower.objects.create(replica_set(f"gone-{at}"))
        await follower.objects.delete(REPLICA_SET, "default", f"gone-{at}")
    await until(follower.plane.needs_replacement.is_set, what="a worn plane")


async def test_new_keys_overtake_the_backlog_without_starving_it():
    queue = WorkQueue()
    queue.pause()
    for key in ("a", "b", "c", "a"):
        queue.add(key)
    assert await queue.get() == "a"
    for key in ("b", *range(BACKLOG_EVERY)):
        queue.add(key)
    assert [await queue.get() for _ in range(len(queue))] == ["b", 0, "c", 1, 2, 3]
