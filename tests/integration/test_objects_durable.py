"""Typed objects on a member with a log on disk survive a restart."""

import asyncio
from pathlib import Path

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Invalid
from orchestra.informers import Informer
from orchestra.objects.kinds import POD, SERVICE
from orchestra.store.replication.member import Member
from tests.unit.store.samples import pod, service
from tests.waiting import DEADLINE_SECONDS


async def test_objects_outlive_the_process_that_wrote_them(tmp_path: Path) -> None:
    async with await Member.open(tmp_path / "m1") as member:
        objects = ObjectStore(member.store, clock=SystemClock())
        await objects.ensure_namespaces()
        await asyncio.gather(*(objects.create(pod(f"p{number}")) for number in range(100)))
        await objects.create(service("web", "NodePort", 30_080))
        await objects.bind("default", "p7", "", "n1")
        before = await objects.list(POD)
    async with await Member.open(tmp_path / "m1") as member:
        objects = ObjectStore(member.store, clock=SystemClock())
        await objects.ensure_namespaces()
        after = await objects.list(POD)
        assert (after.items, after.revision) == (before.items, before.revision)
        with pytest.raises(Invalid, match="already allocated"):
            await objects.create(service("other", "NodePort", 30_080))
        await objects.delete(SERVICE, "default", "web")
        await objects.create(service("other", "NodePort", 30_080))
        informer = Informer(objects, POD)
        task = asyncio.create_task(informer.run())
        try:
            async with asyncio.timeout(DEADLINE_SECONDS):
                await informer.synced.wait()
                made = await objects.create(pod("late"))
                await informer.wait_revision(int(made.metadata.resourceVersion))
            assert informer.get("default", "late") == made
            assert len(informer) == 101
        finally:
            task.cancel()
            await asyncio.wait([task])
