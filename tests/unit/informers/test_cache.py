"""A cache that keeps few objects decoded answers as one that keeps all, also while it is filled in slices."""

import asyncio
import random

import pytest

from orchestra.aio.time_slicing import SLICE_STEPS
from orchestra.informers import BY_NODE, Informer, owner_uids
from orchestra.informers.cache import ObjectCache
from orchestra.informers.change_detection import METADATA, NO_PART, SPEC, STATUS, changed_parts
from orchestra.objects.kinds import POD
from orchestra.pb import core, meta
from tests.unit.informers.test_informer import running
from tests.unit.store.samples import pod

MANY = 4 * SLICE_STEPS
INDEXES = {
    "labels": (lambda obj: sorted(obj.metadata.labels.values()), {}),
    "node": (lambda obj: [obj.spec.nodeName] if obj.spec.nodeName else [], {"sparse": True}),
    "owner": (owner_uids, {"of_metadata": True}),
}


def names(objects):
    return sorted((obj.metadata.namespace, obj.metadata.name, obj.metadata.generation) for obj in objects)


@pytest.mark.parametrize("seed", range(5))
def test_every_read_equals_a_pass_over_all_objects(seed):
    rng, model = random.Random(seed), {}
    cache = ObjectCache(
        has_spec=True, decode=lambda stored, revision: core.Pod.FromString(stored), decoded_max=2
    )
    for name, (by, how) in INDEXES.items():
        cache.add_index(name, by, **how)
    for revision in range(1, 300):
        key = rng.choice("ab"), rng.choice("pqrs")
        if rng.random() < 0.2:
            model.pop(key, None)
            cache.put(key, None)
        else:
            made = model[key] = core.Pod(
                metadata={"namespace": key[0], "name": key[1], "generation": revision}
            )
            made.metadata.labels.update({label: rng.choice("xy") for label in "kl" if rng.random() < 0.6})
            made.spec.nodeName = rng.choice(["", "x", "y"])
            for uid in rng.choice(["", "x", "xy"]):
                made.metadata.ownerReferences.add(uid=uid)
            cache.put(key, made, made.SerializeToString(), revision)
        assert (len(cache), cache.get(*key)) == (len(model), model.get(key))
        assert names(cache.list()) == names(model.values())
        name, value = rng.choice(list(INDEXES)), rng.choice("xy")
        wanted = [obj for obj in model.values() if value in INDEXES[name][0](obj)]
        assert names(cache.by_index(name, value)) == names(wanted)
        assert sorted(cache.revisions_by_index(name, value)) == sorted(
            obj.metadata.generation for obj in wanted
        )


def test_old_and_new_index_values_are_not_compared_in_pairs():
    comparisons = 0

    class CountingValue(str):
        __hash__ = str.__hash__

        def __eq__(self, other):
            nonlocal comparisons
            comparisons += 1
            return super().__eq__(other)

    cache = ObjectCache(has_spec=True)
    cache.add_index("finalizers", lambda obj: [CountingValue(each) for each in obj.metadata.finalizers])
    for first in (0, 1):
        finalizers = [str(number) for number in range(first, first + 200)]
        cache.put(("a", "p"), core.Pod(metadata={"namespace": "a", "name": "p", "finalizers": finalizers}))
        assert len(cache.by_index("finalizers", finalizers[-1])) == 1
    assert not cache.by_index("finalizers", "0")
    assert comparisons < 5 * 200


async def test_an_object_that_is_decoded_again_equals_the_written_one(objects):
    written = [await objects.create(pod(f"p{at}")) for at in range(3)]
    async with running(Informer(objects, POD, decoded_max=1)) as informer:
        again = informer.by_index(BY_NODE, "")
    assert again == written
    assert again[0] is not written[0]


async def test_a_long_list_takes_several_turns(objects):
    for at in range(MANY):
        await objects.create(pod(f"p{at}"))
    informer, sizes = Informer(objects, POD), set()
    task = asyncio.create_task(informer.run())
    while not informer.synced.is_set():
        sizes.add(len(informer))
        await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    assert len(sizes) >= MANY // SLICE_STEPS


async def test_a_revision_counts_as_seen_only_when_its_whole_batch_is_applied(objects, store):
    async with running(Informer(objects, POD)) as informer:
        await asyncio.gather(*(objects.create(pod(f"p{at}")) for at in range(MANY)))
        while not informer.has_seen(store.revision):  # noqa: ASYNC110 - it looks in every turn
            await asyncio.sleep(0)
        assert len(informer) == MANY


async def test_a_late_subscriber_and_a_late_index_miss_no_change(objects, store):
    for at in range(MANY):
        await objects.create(pod(f"p{at:03}"))
    told, wrong = {}, []

    def handler(old, new):
        name = (old or new).metadata.name
        if told.pop(name, None) != old:
            wrong.append(name)
        if new is not None:
            told[name] = new

    async def churn():
        for at in (MANY - 1, 0, MANY - 3):
            await objects.delete(POD, "default", f"p{at:03}")
        for at in (MANY - 2, 1):
            await objects.mutate(POD, "default", f"p{at:03}", lambda it: not it.metadata.labels.update(a="b"))
        await objects.create(pod("p000"))

    async with running(Informer(objects, POD)) as informer:
        await asyncio.gather(informer.subscribe_time_sliced(handler), churn())
        await informer.wait_revision(store.revision)
        assert not wrong
        assert told == {obj.metadata.name: obj for obj in informer.list()}


async def test_a_subscriber_is_spared_the_updates_of_other_parts(objects, store):
    told = {part: [] for part in (NO_PART, METADATA, SPEC, STATUS)}
    async with running(Informer(objects, POD)) as informer:
        for part, seen in told.items():
            informer.subscribe(lambda old, new, seen=seen: seen.append(informer.changed_parts), parts=part)
        uid = (await objects.create(pod("a"))).metadata.uid
        await objects.mutate(POD, "default", "a", lambda it: not it.metadata.labels.update(a="b"))
        await objects.bind("default", "a", uid, "n1")
        await objects.mutate(
            POD, "default", "a", lambda it: not setattr(it.status, "message", "m"), subresource="status"
        )
        await objects.delete(POD, "default", "a", meta.DeleteOptions(gracePeriodSeconds=0))
        await informer.wait_revision(store.revision)
    updates = {part: seen[1:-1] for part, seen in told.items()}
    assert updates == {
        NO_PART: [],
        METADATA: [METADATA],
        SPEC: [SPEC | STATUS],
        STATUS: [SPEC | STATUS, STATUS],
    }


@pytest.mark.parametrize("seed", range(3))
def test_no_change_hides_in_bytes_of_any_order(seed):
    rng = random.Random(seed)
    pieces = [
        core.Pod(**{part: {field: value}}).SerializeToString()
        for part, field in (("metadata", "name"), ("spec", "nodeName"), ("status", "phase"))
        for value in ("a", "b" * 200)
    ]
    for _ in range(2000):
        old, new = (b"".join(rng.choices(pieces, k=rng.randrange(1, 5))) for _ in range(2))
        parts, before, after = changed_parts(old, new), core.Pod.FromString(old), core.Pod.FromString(new)
        for bit, part in ((METADATA, "metadata"), (SPEC, "spec"), (STATUS, "status")):
            assert parts & bit or getattr(before, part) == getattr(after, part)
        changed_parts(old[: rng.randrange(len(old))], rng.randbytes(8))
