"""The last status of a deleted pod, which the master writes before it removes the pod."""

import asyncio

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.control.agents.reports.pods import PodReportWriter
from orchestra.informers import Informers
from orchestra.objects.kinds import POD
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, meta
from tests.memory_store import MemoryStore
from tests.unit.store.samples import pod
from tests.waiting import until


async def test_the_terminal_phase_is_written_although_the_finished_report_replaces_its_report():
    objects = ObjectStore(MemoryStore(), clock=SystemClock())
    await objects.ensure_namespaces()
    wanted = pod("web")
    wanted.spec.nodeName = "n1"
    uid = (await objects.create(wanted)).metadata.uid
    await objects.delete(POD, "default", "web", meta.DeleteOptions(gracePeriodSeconds=30))
    informers = Informers(objects)
    pods = informers.of(POD)
    phases = []
    pods.subscribe(lambda old, new: phases.append((new or old).status.phase))
    writer = PodReportWriter(objects, pods, "n1", asyncio.Semaphore(2))
    ended = {"namespace": "default", "name": "web", "uid": uid, "status": core.PodStatus(phase="Failed")}
    async with Supervisor("test") as tasks:
        tasks.start("informers", informers.run)
        tasks.start("writer", writer.run)
        await until(pods.list)
        writer.enqueue([agent.PodReport(**ended), agent.PodReport(**ended, finished=True)])
        writer.begin()
        await until(lambda: not pods.list())
    assert phases[-1] == "Failed"
