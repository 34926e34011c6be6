"""The leases of Events."""

from collections import Counter

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.writes import commit
from orchestra.objects.kinds import EVENT
from orchestra.pb import core
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range


async def test_a_lease_holds_only_so_many_events(objects: ObjectStore, store, monkeypatch) -> None:
    monkeypatch.setattr(commit, "EVENTS_MAX", 3)
    for number in range(7):
        event = core.Event(reason="Tested")
        event.metadata.name, event.metadata.namespace = f"e{number}", "default"
        event.involvedObject.namespace = "default"
        await objects.create(event)
    prefix = EVENT.prefix.encode()
    stored = await store.range(Range(prefix, prefix_end(prefix)))
    assert list(Counter(kv.lease for kv in stored.kvs).values()) == [3, 3, 1]
