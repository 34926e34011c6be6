"""The mirrors of an agent's static pods."""

import asyncio

from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import SystemClock
from orchestra.control.agents.reports.pods import PodReportWriter
from orchestra.objects.kinds import POD
from orchestra.objects.pods.static_pods import HASH, mirror_of, mirrored_hash
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.informer import Informers
from orchestra.store.objects import ObjectStore
from tests.memory_store import MemoryStore
from tests.unit.store.samples import pod
from tests.waiting import until


class SlowStore(MemoryStore):
    """Its writes take time, as those of a replicated store do."""

    async def txn(self, *arguments, **options):
        await asyncio.sleep(0.01)
        return await super().txn(*arguments, **options)


def static(hash_):
    made = pod("web-n1")
    made.metadata.uid = made.metadata.annotations[HASH] = hash_
    made.spec.nodeName = "n1"
    return made


async def test_a_new_manifest_gets_its_mirror_while_the_old_mirror_is_reported_as_finished():
    objects = ObjectStore(SlowStore(), clock=SystemClock())
    await objects.ensure_namespaces()
    old, informers = await objects.create(mirror_of(static("old"))), Informers(objects)
    pods, named = informers.of(POD), {"namespace": "default", "name": "web-n1"}
    writer = PodReportWriter(objects, pods, "n1", asyncio.Semaphore(2))
    async with Supervisor("test") as tasks:
        tasks.start("informers", informers.run)
        tasks.start("writer", writer.run)
        await until(pods.list)
        finished = agent.PodReport(**named, uid=old.metadata.uid, finished=True)
        writer.enqueue([finished, agent.PodReport(**named, uid="new", manifest=static("new"))])
        writer.begin()
        await writer.flushed()
    assert [mirrored_hash(each) for each in (await objects.list(POD)).items] == ["new"]
