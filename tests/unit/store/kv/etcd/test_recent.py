"""RecentHistory: its bounds, compaction and gaps."""

from orchestra.store.kv.etcd.watch import RECENT_EVENTS, RECENT_VALUE_BYTES, RecentHistory
from orchestra.store.mvcc.model import Event, EventType, KeyValue


def change(revision: int, value: bytes = b"v") -> Event:
    before = KeyValue(b"k", b"old", 1, revision - 1, 1)
    return Event(EventType.PUT, KeyValue(b"k", value, 1, revision, 2), before)


def revisions(recent: RecentHistory, revision: int) -> list[int]:
    events, following = recent.events_since(revision, b"k")
    assert following is None
    return [event.kv.mod_revision for event in events]


def test_the_number_of_events_is_bounded() -> None:
    recent = RecentHistory(10)
    assert (recent.revision, recent.compact_revision) == (10, 11)
    for revision in range(11, 11 + 3 * RECENT_EVENTS):
        recent.add([change(revision)])
    assert len(recent.history) <= 2 * RECENT_EVENTS
    oldest = recent.compact_revision
    events, _ = recent.events_since(oldest, b"k")
    assert [event.kv.mod_revision for event in events] == list(range(oldest, recent.revision + 1))
    # Events have their previous state.
    assert all(event.prev_kv is not None for event in events)


def test_the_size_of_values_is_bounded() -> None:
    recent = RecentHistory(0)
    size = RECENT_VALUE_BYTES // 4
    for revision in range(1, 30):
        recent.add([change(revision, bytes(size))])
        assert recent.history.value_bytes <= RECENT_VALUE_BYTES + size
    recent.add([change(30, bytes(2 * RECENT_VALUE_BYTES))])
    recent.add([change(31)])
    assert recent.revision == 31
    assert revisions(recent, recent.compact_revision) in ([31], [])


def test_a_compaction_stops_at_the_newest_event() -> None:
    recent = RecentHistory(10)
    recent.compacted(20)
    assert recent.compact_revision == 11
    recent.add([change(11), change(12), change(13)])
    recent.compacted(12)
    assert recent.compact_revision == 12
    assert revisions(recent, 12) == [12, 13]
    recent.compacted(11)
    assert recent.compact_revision == 12


def test_after_a_jump_older_revisions_are_compacted() -> None:
    recent = RecentHistory(10)
    recent.add([change(11)])
    recent.jump(20)
    assert (recent.revision, recent.compact_revision, len(recent.history)) == (20, 21, 0)
    recent.add([change(21)])
    assert revisions(recent, 21) == [21]
