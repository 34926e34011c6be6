"""A cache that gathers skips the states of a burst, and never claims changes that it lacks."""

import asyncio

import pytest

from orchestra.apiserver.watches import coalescing
from orchestra.informers import Informer
from orchestra.objects.kinds import POD
from tests.unit.informers.test_informer import running
from tests.unit.store.samples import pod


@pytest.mark.parametrize("end", ["time", "reader", "election", "bound"])
async def test_a_burst_is_merged_until_something_ends_that(objects, store, monkeypatch, end):
    monkeypatch.setattr(coalescing, "CHANGES_PER_SECOND", 1)
    monkeypatch.setattr(coalescing, "OBJECTS_MAX", 5)
    async with running(Informer(objects, POD)) as informer:
        informer.set_coalescing(is_on=True)
        for name in ("gone", "again"):
            await objects.create(pod(name))
            await asyncio.sleep(0.01)
            assert informer.get("default", name), "a few changes are taken at once"
        told = []
        informer.subscribe(
            lambda old, new: told.append(((new or old).metadata.name, bool(new))), replays=False
        )
        for name in ("new", "brief"):
            await objects.create(pod(name))
        await objects.bind("default", "new", "", "n1")
        for name in ("gone", "again", "brief"):
            await objects.delete(POD, "default", name)
        await objects.create(pod("again"))
        await asyncio.sleep(1)
        assert (told, informer.has_seen(store.revision)) == ([], False)
        if end == "reader":
            await informer.wait_revision(store.revision, 0.1)
        elif end == "election":
            informer.set_coalescing(is_on=False)
        elif end == "bound":
            await objects.create(pod("fifth"))
        await asyncio.sleep(coalescing.SECONDS_MAX if end == "time" else 0.01)
        assert told[:4] == [("new", True), ("gone", False), ("again", False), ("again", True)]
        assert sorted(informer.list(), key=lambda each: each.metadata.name) == (await objects.list(POD)).items
        assert informer.has_seen(store.revision)
