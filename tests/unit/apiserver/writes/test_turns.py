"""The writers of one object take turns: each does its work about once, and none can hold up the others."""

import asyncio
import itertools
import json
import random
from collections import Counter

import pytest

from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.apiserver.admission.contract import UPDATE, Plugin
from orchestra.base.clock import SystemClock
from orchestra.base.errors import DeadlineExceeded, NotFound
from orchestra.objects.kinds import DEPLOYMENT
from orchestra.store.mvcc.model import Txn, TxnResult
from tests.memory_store import MemoryStore
from tests.seeds import seeds
from tests.unit.store.samples import sample
from tests.webhook_servers import Servers, configuration, hang, hook, rule

WRITERS = 16
WORK_SECONDS = 0.03
WEB = (DEPLOYMENT, "default", "web")


def now() -> float:
    return asyncio.get_running_loop().time()


class Work(Plugin):
    """Makes each attempt take a while, as for a large object, and counts the attempts."""

    operations = (UPDATE,)
    subresources = None
    attempts = 0

    async def admit(self, request):
        self.attempts += 1
        await asyncio.sleep(WORK_SECONDS)


class Distant:
    """One master's way to the store, on which a transaction and its answer each take `seconds`."""

    def __init__(self, store: MemoryStore, seconds: float) -> None:
        self._store = store
        self._seconds = seconds
        self.is_down = False

    def __getattr__(self, name):
        return getattr(self._store, name)

    async def txn(self, request: Txn) -> TxnResult:
        if self.is_down:
            await asyncio.Event().wait()
        await asyncio.sleep(self._seconds)
        result = await self._store.txn(request)
        await asyncio.sleep(self._seconds)
        return result


async def masters(*seconds: float, seed: int = 0) -> tuple[Work, list[ObjectStore]]:
    store, work, rng = MemoryStore(), Work(), random.Random(seed)
    made = [
        ObjectStore(Distant(store, each), clock=SystemClock(), plugins=[work], rng=rng) for each in seconds
    ]
    await made[0].ensure_namespaces()
    await made[0].create(sample(DEPLOYMENT, "web"))
    return work, made


def patch(objects, key, value="x"):
    body = json.dumps({"metadata": {"annotations": {key: value}}}).encode()
    return objects.patch(*WEB, "merge", body, write_options=WriteOptions(key))


def json_patch(objects, key, value="x"):
    body = json.dumps([{"op": "add", "path": f"/spec/template/metadata/labels/{key}", "value": value}])
    return objects.patch(*WEB, "json", body.encode())


def apply(objects, key, value="x"):
    manifest = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}}
    manifest["metadata"]["annotations"] = {key: value}
    return objects.server_apply(*WEB, manifest, force=False, write_options=WriteOptions(key))


def status(objects, key, value="x"):
    def change(live):
        live.status.conditions.add(type=key + value, status="True")

    return objects.mutate(*WEB, change, subresource="status")


def scale(objects, key, value="x"):
    return objects.patch(
        *WEB, "merge", b'{"spec":{"replicas":%d}}' % (10 + int(key[1:])), subresource="scale"
    )


VERBS = (patch, json_patch, apply, status, scale)


@pytest.mark.parametrize(
    "verbs", [*([each] for each in VERBS), VERBS], ids=lambda verbs: "+".join(v.__name__ for v in verbs)
)
async def test_each_write_needs_one_attempt(verbs):
    work, (objects,) = await masters(0.002)
    verb = itertools.cycle(verbs)
    await asyncio.gather(*(next(verb)(objects, f"k{at}") for at in range(WRITERS)))
    assert work.attempts == WRITERS


@pytest.mark.parametrize("verb", [patch, json_patch])
@pytest.mark.parametrize("seed", seeds())
async def test_three_masters_share_an_object_although_one_is_nearest_to_the_store(verb, seed):
    work, three = await masters(0.001, 0.003, 0.004, seed=seed)
    writes, waits = Counter(), []

    async def keep_writing(at):
        while writes.total() < 150:
            began = now()
            await verb(three[at % 3], f"k{at}", f"v{writes.total()}")
            writes[at % 3] += 1
            waits.append(now() - began)

    await asyncio.gather(*map(keep_writing, range(WRITERS)))
    # A commit costs each other master one attempt at most.
    assert work.attempts < 3 * writes.total()
    assert min(writes.values()) > writes.total() / 10
    assert max(waits) < 10 * WRITERS * WORK_SECONDS


async def with_webhook(handler):
    work, (objects,) = await masters(0.002)
    objects.remote.transport = Servers(h=handler)
    await objects.create(configuration("Validating", hook("h", rule("deployments"), timeoutSeconds=30)))
    return work, objects


async def test_writers_take_turns_behind_a_quick_webhook():
    async def quick(request):
        await asyncio.sleep(0.01)
        return {}

    work, objects = await with_webhook(quick)
    # The first write finds the new configuration.
    await patch(objects, "first")
    work.attempts = 0
    await asyncio.gather(*(patch(objects, f"k{at}") for at in range(WRITERS)))
    assert work.attempts == WRITERS


async def test_writers_that_wait_for_a_hung_webhook_hold_up_no_other():
    _, objects = await with_webhook(hang)
    hung = [asyncio.create_task(patch(objects, f"k{at}")) for at in range(100)]
    await asyncio.sleep(0.001)
    began = now()
    await status(objects, "k")
    assert now() - began < 0.2
    for each in hung:
        each.cancel()


async def test_a_webhook_may_write_the_object_that_it_reviews():
    async def writing(request):
        if "status" not in request["object"] or not request["object"]["status"].get("conditions"):
            await status(objects, "reviewed")
        return {}

    _, objects = await with_webhook(writing)
    began = now()
    written = await patch(objects, "k")
    assert (len(written.status.conditions), written.metadata.annotations["k"]) == (1, "x")
    assert now() - began < 0.3


@pytest.mark.parametrize("verb", [patch, json_patch])
async def test_a_caller_that_is_cancelled_at_any_moment_holds_up_no_other(verb):
    _, (objects,) = await masters(0.002)
    for millisecond in range(0, 100, 2):
        first, second, third = (
            asyncio.create_task(verb(objects, f"k{at}", f"v{millisecond}")) for at in range(3)
        )
        await asyncio.sleep(millisecond / 1000)
        second.cancel()
        async with asyncio.timeout(0.3):
            await asyncio.gather(first, third)
    assert not objects._retrier._lines.by_key


async def test_the_timeouts_of_a_store_that_is_down_do_not_add_up():
    _, (objects,) = await masters(0.002)
    objects.store.is_down = True
    began = now()
    with pytest.raises(DeadlineExceeded):
        await json_patch(objects, "k")
    alone = now() - began
    ends = await asyncio.gather(
        *(json_patch(objects, f"k{at}") for at in range(WRITERS)), return_exceptions=True
    )
    assert {type(each) for each in ends} == {DeadlineExceeded}
    assert now() - began < 5 * alone


async def test_writers_behind_a_deletion_find_no_object():
    _, (objects,) = await masters(0.002)
    _, _, late = await asyncio.gather(
        patch(objects, "a"), objects.delete(*WEB), patch(objects, "b"), return_exceptions=True
    )
    assert isinstance(late, NotFound)
