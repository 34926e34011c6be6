"""Every write takes the one chain: what plugins see, in which order, and what a slow one holds up."""

import asyncio

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.admission.contract import CREATE, DELETE, UPDATE, Plugin, Request
from orchestra.apiserver.reservations import NO_RESERVATIONS, ReservationSet
from orchestra.base.errors import Forbidden, Invalid, NotFound
from orchestra.objects.kinds import CONFIG_MAP, DEPLOYMENT, NAMESPACE, POD, RESOURCE_QUOTA
from orchestra.pb import autoscaling, core, meta
from orchestra.store.mvcc.model import Range, RangeResult
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.store.samples import deployment, pod


class Witness(Plugin):
    operations = (CREATE, UPDATE, DELETE)
    subresources = None

    def __init__(self) -> None:
        self.mutated: list[tuple[str, str, bool]] = []
        self.admitted: list[tuple[str, str, bool]] = []

    async def mutate(self, request: Request) -> None:
        self.mutated.append((request.operation, request.subresource, request.dry_run))

    async def admit(self, request: Request) -> None:
        self.admitted.append((request.operation, request.subresource, request.dry_run))


class CallersWitness(Witness):
    needs_caller = True


def config_map(name: str, namespace: str = "default") -> core.ConfigMap:
    return core.ConfigMap(metadata=meta.ObjectMeta(name=name, namespace=namespace))


async def label(node: core.Pod) -> ReservationSet:
    node.metadata.labels["range"] = "a"
    return NO_RESERVATIONS


@pytest.mark.parametrize("is_own", [False, True])
async def test_plugins_see_every_write(objects: ObjectStore, clock: ManualClock, is_own: bool) -> None:
    witness, callers = Witness(), CallersWitness()
    api = ObjectStore(objects.store, clock=clock, plugins=(witness, callers))
    writer = api.guarded(()) if is_own else api
    await writer.create(pod("a"), dry_run=True)
    await writer.create(pod("a"))
    await writer.patch(POD, "default", "a", "merge", b'{"metadata": {"labels": {"x": "y"}}}')
    await writer.bind("default", "a", "", "n1")
    await writer.mutate(
        POD, "default", "a", lambda it: setattr(it.status, "reason", "r"), subresource="status"
    )
    await writer.allocate(POD, "default", "a", label)
    await writer.evict("default", "a")
    await writer.delete_collection(POD, "default", options=meta.DeleteOptions(gracePeriodSeconds=0))
    await objects.create(deployment("web"))
    scale = autoscaling.Scale(metadata=meta.ObjectMeta(name="web"), spec=autoscaling.ScaleSpec(replicas=9))
    await writer.update_scale(DEPLOYMENT, scale)
    expected = [
        (CREATE, "", True),
        (CREATE, "", False),
        *((UPDATE, each, False) for each in ("", "binding", "status", "allocation")),
        (DELETE, "eviction", False),
        (DELETE, "", False),
        (UPDATE, "scale", False),
    ]
    assert witness.mutated == witness.admitted == expected
    assert callers.admitted == ([] if is_own else expected)


async def test_what_a_plugin_changes_is_validated(objects: ObjectStore, clock: ManualClock) -> None:
    class Spoiler(Witness):
        kinds = (CONFIG_MAP,)

        async def mutate(self, request: Request) -> None:
            request.obj.metadata.labels["no key"] = ""

    spoiler = Spoiler()
    api = ObjectStore(objects.store, clock=clock, plugins=[spoiler])
    await api.create(pod("a"))
    with pytest.raises(Invalid, match="no key"):
        await api.create(config_map("a"))
    assert spoiler.admitted == []


async def test_a_slow_plugin_holds_up_nobody_else_under_a_quota(
    objects: ObjectStore, clock: ManualClock
) -> None:
    release, asked = asyncio.Event(), []

    class Slow(Plugin):
        async def admit(self, request: Request) -> None:
            asked.append(request.name)
            if request.name == "slow":
                await release.wait()

    quota = core.ResourceQuota(metadata=meta.ObjectMeta(name="q"))
    quota.spec.hard["configmaps"].string = "3"
    await objects.create(quota)
    api = ObjectStore(objects.store, clock=clock, plugins=[Slow()])
    await api.create(config_map("first"))
    slow = asyncio.create_task(api.create(config_map("slow")))
    await asyncio.sleep(1)
    await api.create(config_map("quick"))
    release.set()
    await slow
    # Finding out about the quota has repeated the commit only.
    assert asked == ["first", "slow", "quick"]
    assert (await api.get(RESOURCE_QUOTA, "default", "q")).status.used["configmaps"].string == "3"


async def test_a_pods_create_reads_nothing(clock: ManualClock) -> None:
    class Counting(MemoryStore):
        reads = 0

        async def range(self, request: Range) -> RangeResult:
            self.reads += 1
            return await super().range(request)

    store = Counting(clock=clock)
    objects = ObjectStore(store, clock=clock)
    await objects.ensure_namespaces()
    await objects.create(pod("first"))
    store.reads = 0
    await objects.create(pod("second"))
    assert store.reads == 0


async def test_neither_a_write_nor_a_refusal_rests_on_what_is_outdated(
    objects: ObjectStore, clock: ManualClock
) -> None:
    there = ObjectStore(objects.store, clock=clock)
    with pytest.raises(NotFound):
        await objects.create(config_map("a", "team"))
    await there.create(core.Namespace(metadata=meta.ObjectMeta(name="team")))
    await objects.create(config_map("a", "team"))
    await there.delete(NAMESPACE, "", "team")
    with pytest.raises(Forbidden, match="being terminated") as caught:
        await objects.create(config_map("b", "team"))
    assert [(each.path, each.reason) for each in caught.value.violations] == [
        ("metadata.namespace", "NamespaceTerminating")
    ]
