"""The mirrors of an agent's static pods."""

import asyncio
import contextlib

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.control.agents.nodes.registration import update_node_status, update_report
from orchestra.control.agents.reports.pods import PodReportWriter
from orchestra.features.diagnosis.model.nodes import node_problems
from orchestra.informers import Informers
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.static_pods import HASH, mirror_of, mirrored_hash
from orchestra.pb import agent_v1_pb2 as agent
from tests.memory_store import MemoryStore
from tests.unit.store.samples import node, pod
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


@contextlib.asynccontextmanager
async def reporting():
    """Yields the store, and a function that reports static pods and returns what the status says of them."""
    objects = ObjectStore(SlowStore(), clock=SystemClock())
    await objects.ensure_namespaces()
    ready = node("n1")
    ready.status.conditions.add(type="Ready", status="True")
    await objects.create(ready)
    informers = Informers(objects)
    writer = PodReportWriter(objects, informers.of(POD), "n1", asyncio.Semaphore(2), is_restricted=True)

    async def report(*pods, finished=False):
        writer.enqueue(
            agent.PodReport(
                namespace=each.metadata.namespace,
                name=each.metadata.name,
                uid=each.metadata.uid,
                manifest=each,
                finished=finished,
            )
            for each in pods
        )
        await writer.flushed()
        return hidden_on(await objects.get(NODE, "", "n1"))

    async with Supervisor("test") as tasks:
        tasks.start("informers", informers.run)
        tasks.start("writer", writer.run)
        writer.begin()
        yield objects, report


def hidden_on(found):
    problems = [each for each in node_problems([found], absent=()) if each.id == "node/staticpodshidden"]
    return "".join(each.cause for each in problems if not each.is_quiet)


def invalid(hash_):
    made = static(hash_)
    made.spec.hostAliases.add(ip="999.1.1.1", hostnames=["a"])
    return made


def with_secret(hash_):
    made = static(hash_)
    made.spec.volumes.add(name="keys").volumeSource.secret.secretName = "keys"
    return made


def in_missing_namespace(hash_):
    made = static(hash_)
    made.metadata.namespace = "absent"
    return made


@pytest.mark.parametrize(
    ("make", "why"),
    [(invalid, "999.1.1.1"), (with_secret, "cannot refer to Secrets"), (in_missing_namespace, "not found")],
)
async def test_the_status_says_why_a_mirror_is_refused_until_its_pod_has_ended(make, why):
    async with reporting() as (objects, report):
        said = await report(make("old"))
        assert "/web-n1: " in said
        assert why in said
        assert not (await objects.list(POD)).items
        assert not await report(make("old"), finished=True)


async def test_the_status_counts_hidden_pods_and_forgets_one_that_gets_its_mirror():
    other = invalid("other")
    other.metadata.name = "zoo-n1"
    async with reporting() as (objects, report):
        await objects.create(pod("web-n1"))
        assert "default/web-n1: another pod has its name (and 1 more)" in await report(static("web"), other)
        await objects.delete(POD, "default", "web-n1")
        said = await report(static("web"))
        assert "default/zoo-n1" in said
        assert "web-n1" not in said


async def test_a_hidden_pod_is_forgotten_at_a_registration_but_not_at_a_node_report():
    async with reporting() as (objects, report):
        await report(invalid("old"))
        found = await objects.get(NODE, "", "n1")
    update_report(found, agent.NodeReport())
    assert hidden_on(found)
    update_node_status(found, agent.Register())
    assert not hidden_on(found)
