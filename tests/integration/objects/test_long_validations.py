"""A validation that takes too long for the loop is finished in a thread."""

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Invalid
from tests.memory_store import MemoryStore
from tests.unit.objects.schemas.making import TEXT, definition_of, having, list_of, ruled


async def test_many_fields_and_costly_rules_get_their_verdicts():
    objects = ObjectStore(MemoryStore(), clock=SystemClock())
    await objects.ensure_namespaces()
    fields = {f"field{number}": TEXT for number in range(3000)}
    costly = ruled(
        list_of({"type": "integer"}, maxItems=200, default=[1] * 150), "self.all(a, self.all(b, a == b))"
    )

    with pytest.raises(Invalid, match=r"properties\[last\].default.*must be of type string"):
        await objects.create(definition_of(having(**fields, last=TEXT | {"default": 1})))
    stored = await objects.create(definition_of(having(costly=costly)))

    assert stored.metadata.uid
