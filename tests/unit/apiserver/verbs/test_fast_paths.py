"""Pods that are copied from a prototype, and statuses that are reported, against the general path."""

import asyncio
import random
from dataclasses import replace

import pytest

from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.base.errors import ApiError, Forbidden
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import NAMESPACE, POD, RESOURCE_QUOTA
from orchestra.objects.pods import token_volume
from orchestra.pb import core
from orchestra.store.mvcc.model import RangeResult
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.store import samples
from tests.webhook_servers import Servers, add, configuration, hook, patch, rule


def template(**spec):
    pod = samples.pod(app="web")
    pod.metadata.ClearField("name")
    pod.metadata.generateName = "web-"
    pod.spec.MergeFrom(core.PodSpec(**spec))
    return pod


async def new_store(clock, store=None):
    objects = ObjectStore(store or MemoryStore(clock=clock), clock=clock, rng=random.Random(7))
    await objects.ensure_namespaces()
    return objects


async def outcome(write):
    try:
        await write
    except ApiError as error:
        return type(error), str(error)
    return None


def limit_range():
    limit = {"type": "Container", "default": {"cpu": {"string": "1"}}}
    return core.LimitRange(metadata=samples.metadata("l", {}), spec={"limits": [limit]})


def without_identity(pod):
    """The pod with its random texts replaced, after a check that the mounts name the volume."""
    volume = token_volume.find_token_volume(pod.spec)
    data = pod.SerializeToString(deterministic=True)
    for text in (pod.metadata.name, pod.metadata.uid, volume.name if volume else ""):
        data = data.replace(text.encode(), b"x" * len(text))
    return data


def label_namespace(live):
    live.metadata.labels["pod-security.kubernetes.io/enforce"] = "restricted"


def quota():
    return core.ResourceQuota(metadata=samples.metadata("q", {}), spec={"hard": {"pods": {"string": "4"}}})


CHANGES = {
    "nothing": lambda objects: asyncio.sleep(0),
    "limits": lambda objects: objects.create(limit_range()),
    "quota": lambda objects: objects.create(quota()),
    "level": lambda objects: objects.mutate(NAMESPACE, "", "default", label_namespace),
    "account": lambda objects: objects.create(
        core.ServiceAccount(metadata=samples.metadata("default", {}), automountServiceAccountToken=False)
    ),
    "webhook": lambda objects: objects.create(configuration("Mutating", hook("h", rule("pods")))),
}
TEMPLATES = [
    template(),
    template(automountServiceAccountToken=False),
    template(volumes=[{"name": "kube-api-access-mine", "volumeSource": {"emptyDir": {}}}]),
    template(schedulingGates=[{"name": "a"}], initContainers=[{"name": "i", "command": ["true"]}]),
]


@pytest.mark.parametrize("pod", TEMPLATES, ids=["plain", "no token", "own volume", "gated"])
@pytest.mark.parametrize("change", [*CHANGES, "second"])
async def test_a_series_stores_what_single_creates_store(pod, change):
    async def stored(is_series):
        clock = ManualClock()
        objects = await new_store(clock)
        objects.remote.transport = servers = Servers()
        servers.handlers["h"] = lambda _: patch(add("/metadata/labels/seen", "yes"))
        series, ends = objects.series(pod), []
        for number in range(6):
            if number == 3 and change == "second":
                clock.advance(1)
            elif number == 3:
                await CHANGES[change](objects)
            ends.append(await outcome(series.create() if is_series else objects.create(pod)))
        pods = sorted((await objects.list(POD)).items, key=lambda each: int(each.metadata.resourceVersion))
        assert len({each.metadata.uid for each in pods}) == len(pods) >= 3
        used = [each.status.used for each in (await objects.list(RESOURCE_QUOTA)).items]
        refusals = [end and end[0] for end in ends]
        return list(map(without_identity, pods)), refusals, used, len(servers.seen("h"))

    assert await stored(True) == await stored(False)


async def test_copies_are_not_admitted_again_and_each_has_its_own_volume(objects, monkeypatch):
    series, mount, mounts = objects.series(template()), token_volume.mount, []
    monkeypatch.setattr(token_volume, "mount", lambda *given: mounts.append(mount(*given)))
    pods = [await series.create(), *await asyncio.gather(*(series.create() for _ in range(9)))]
    assert len(mounts) == 1
    assert len({token_volume.find_token_volume(each.spec).name for each in pods}) == 10


async def test_a_copy_whose_name_is_taken_gets_another(objects):
    series = objects.series(template())
    await series.create()
    state = objects.rng.getstate()
    first = await series.create()
    objects.rng.setstate(state)
    assert (await series.create()).metadata.name != first.metadata.name


async def test_no_copy_enters_a_namespace_that_is_ending(objects):
    await objects.create(samples.namespace("ending"))
    pod = template()
    pod.metadata.namespace = "ending"
    series = objects.series(pod)
    await series.create()
    await objects.delete(NAMESPACE, "", "ending")
    with pytest.raises(Forbidden, match="being terminated"):
        await series.create()


def random_status(rng):
    return core.PodStatus(
        phase=rng.choice(["Pending", "Running", "Running", "Failed", "Wrong"]),
        podIP=rng.choice([None, "", "10.0.0.1", "10.0.0.2", "10.0.0.256"]),
        qosClass=rng.choice([None, "Guaranteed"]),
        conditions=rng.choice([[], [], [{"type": "Ready", "status": "True"}], [{"type": "-"}]]),
    )


@pytest.mark.parametrize("has_webhook", [False, True])
@pytest.mark.parametrize("has_manager", [False, True])
async def test_a_report_stores_what_an_update_of_the_status_stores(has_manager, has_webhook):
    rng = random.Random(1)
    statuses = [random_status(rng) for _ in range(60)]

    async def stored(is_report):
        objects = await new_store(ManualClock())
        objects.remote.transport = servers = Servers()
        servers.handlers["h"] = lambda _: patch(
            add("/metadata/labels/seen", "yes"), add("/status/reason", "Seen")
        )
        uid, found = (await objects.create(samples.pod("p", app="web"))).metadata.uid, []
        if has_manager:
            body = b'{"status": {"podIP": "10.0.0.9"}}'
            await objects.patch(
                POD, "default", "p", "merge", body, subresource="status", write_options=WriteOptions("me")
            )
        if has_webhook:
            await objects.create(configuration("Mutating", hook("h", rule("pods/status"))))
        for status in statuses:
            if is_report:
                write = objects.report_status("default", "p", uid, lambda _, status=status: status)
            else:
                write = objects.mutate(
                    POD,
                    "default",
                    "p",
                    lambda pod, status=status: pod.status.CopyFrom(status),
                    subresource="status",
                )
            found += await outcome(write), await objects.get_encoded(POD, "default", "p")
        return found

    assert await stored(True) == await stored(False)


class Lagging(MemoryStore):
    """A member whose own copy of one key is outdated."""

    outdated: RangeResult | None = None

    async def range(self, request):
        if request.serializable and self.outdated is not None:
            return self.outdated
        return await super().range(replace(request, serializable=False))


@pytest.mark.parametrize("seen", ["nothing", "another pod", "the same phase", "an older pod"])
async def test_an_outdated_copy_of_the_store_decides_nothing(clock, seen):
    store = Lagging(clock=clock)
    objects = await new_store(clock, store)

    def running(pod):
        if pod.status.phase == "Running":
            return None
        status = copy_of(pod.status)
        status.phase = "Running"
        return status

    uid = (await objects.create(samples.pod("p"))).metadata.uid
    if seen == "the same phase":
        await objects.report_status("default", "p", uid, running)
    kv = await objects.guarded_store.get(POD.key("default", "p").encode())
    if seen == "another pod":
        await objects.delete(POD, "default", "p")
        uid = (await objects.create(samples.pod("p"))).metadata.uid
    newer = core.PodStatus(phase="Pending", reason="Newer")
    await objects.report_status("default", "p", uid, lambda _: newer)
    store.outdated = RangeResult(1, [] if seen == "nothing" else [kv], 1)
    await objects.bind("default", "p", uid, "n1")
    await objects.report_status("default", "p", uid, running)
    pod = await objects.get(POD, "default", "p")
    assert (pod.spec.nodeName, pod.status.phase, pod.status.reason) == ("n1", "Running", "Newer")
