"""Which entries of the history belong to the namespace that has their name now."""

import pytest

from orchestra.features.diagnosis.control.history.lifetimes import Lifetimes
from orchestra.pb import insight_v1_pb2 as pb
from tests.memory_store import MemoryStore
from tests.unit.migrations.old_stores import objects_of
from tests.unit.store import samples


@pytest.mark.parametrize(("seconds_later", "is_current"), [(-1, False), (0, False), (1, True)])
async def test_an_entry_without_a_revision_is_judged_by_its_time(seconds_later, is_current):
    objects = objects_of(MemoryStore())
    namespace = await objects.create(samples.namespace("shop"))
    entry = pb.Mark(time=namespace.metadata.creationTimestamp.seconds + seconds_later)
    entry.subject.namespace = "shop"
    assert await Lifetimes(objects).is_current(entry) == is_current
