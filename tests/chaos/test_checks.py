"""The checks of chaos find what they look for."""

import time

import pytest

from orchestra.store.kv.contract import WatchBatch
from orchestra.store.mvcc.model import (
    Event,
    EventType,
    KeyValue,
    Put,
    PutResult,
    Range,
    RangeResult,
    Txn,
    TxnResult,
)
from scripts.chaos_scenarios.calls import CallLog, longest_gap
from scripts.chaos_scenarios.heartbeats import Beat, Sighting, ready_but_dead, two_writers
from scripts.chaos_scenarios.history import Findings, WatchedRecord, check_calls, check_leases, check_watches
from scripts.chaos_scenarios.leasing import HeldLease
from scripts.chaos_scenarios.services import half_done
from scripts.chaos_scenarios.watching import PREFIX, PREFIX_END
from tests.simulation.group.history import Call
from tests.simulation.group.record import Violation
from tests.simulation.group.watches import Watched

KEY = b"chaos/k"


def kv(revision: int, value: bytes) -> KeyValue:
    return KeyValue(KEY, value, 2, revision, revision - 1)


def put(revision: int) -> Event:
    return Event(EventType.PUT, kv(revision, b"%d" % revision), None)


def told(*revisions: int) -> WatchedRecord:
    record = WatchedRecord()
    record.append([put(revision) for revision in revisions])
    return record


def wrote(revision: int, value: bytes, asked: float) -> Call:
    result = TxnResult(revision, True, (PutResult(revision),))
    return Call("c", Txn((), (Put(KEY, value),)), asked, asked + 0.1, result)


def read(revision: int, asked: float) -> Call:
    return Call(
        "c", Range(KEY), asked, asked + 0.1, RangeResult(revision, (kv(revision, b"%d" % revision),), 1)
    )


def found(record: WatchedRecord, *calls: Call) -> list[str]:
    call_log, findings = CallLog(), Findings()
    call_log.history.calls += calls
    check_calls([call_log], record, findings)
    return findings.violations


WRITES = (wrote(2, b"2", 1.0), wrote(3, b"3", 2.0))


def test_a_correct_history_has_no_violation() -> None:
    assert found(told(2, 3), *WRITES, read(3, 3.0)) == []


@pytest.mark.parametrize(
    ("record", "calls", "says"),
    [
        (told(2), WRITES, "nothing was"),
        (told(2, 3), (*WRITES, read(2, 3.0)), "answered from the past"),
        (told(2, 3), WRITES[:1], "no client wrote"),
    ],
    ids=["an acknowledged write is lost", "a stale read", "an invented write"],
)
def test_of_calls(record: WatchedRecord, calls: tuple[Call, ...], says: str) -> None:
    assert any(says in violation for violation in found(record, *calls))


def test_a_write_that_was_done_twice() -> None:
    record = WatchedRecord()
    record.append([put(2), Event(EventType.PUT, kv(3, b"2"), None)])
    assert any("more than once" in violation for violation in found(record, WRITES[0]))


def test_a_refused_write_that_was_done() -> None:
    refused = Call("c", WRITES[1].request, 2.0, refused="no", void=True)
    assert any("said not to be done" in each for each in found(told(2, 3), WRITES[0], refused))


@pytest.mark.parametrize("revisions", [(3,), (2, 4), (2, 3, 2)])
def test_a_history_with_a_hole_or_out_of_turn(revisions: tuple[int, ...]) -> None:
    with pytest.raises(Violation):
        told(*revisions)


def test_a_watch_that_missed_an_event() -> None:
    watched, findings = Watched("w", PREFIX, PREFIX_END, False, 1), Findings()
    watched.took(WatchBatch(3, [put(3)]))
    check_watches([watched], told(2, 3), 1, findings)
    assert findings.violations


@pytest.mark.parametrize("early", [False, True])
def test_a_lease_that_ended_while_it_was_kept_alive(early: bool) -> None:
    call_log, findings, now = CallLog(), Findings(), time.monotonic()
    call_log.gone[KEY, 5] = now
    check_leases([HeldLease(1, KEY, now + (0.5 if early else -0.5))], call_log, findings)
    assert bool(findings.violations) is early


def test_the_longest_gap() -> None:
    assert longest_gap([1.0, 2.0, 5.0], 0.5, 6.0) == 3.0


def test_a_mix_of_two_versions_of_a_service_is_found() -> None:
    maps = {"whole": (2, {0: 1002, 1: 1002}), "mixed": (2, {0: 1002, 1: 1009}), "short": (2, {0: 1002})}
    assert [each.split()[0] for each in half_done(maps, [*maps, "gone"])] == ["mixed", "short", "gone"]


def beat(run: str, at: float, name: str = "db-0") -> Beat:
    return Beat(name, f"uid of {run}", f"node of {run}", run, at)


@pytest.mark.parametrize(
    ("beats", "ready_at", "is_found"),
    [
        ([beat("a", 0), beat("a", 9)], [5, 19], False),
        ([beat("a", 0), beat("a", 9)], [5, 20], True),
        ([beat("a", 0), beat("a", 30)], [11, 31], True),
        ([beat("a", 0), beat("b", 19)], [20], True),
        ([], [50, 55], False),
        ([], [50, 61], True),
    ],
    ids=["in time", "too late", "alive again", "only its successor lives", "starting", "never alive"],
)
def test_a_ready_pod_that_is_dead(beats: list[Beat], ready_at: list[float], is_found: bool) -> None:
    sightings = [Sighting("db-0", "uid of a", at) for at in ready_at]
    assert bool(ready_but_dead(beats, sightings, 10)) is is_found


def test_a_writer_that_outlives_the_start_of_its_successor() -> None:
    in_turn = [beat("a", 1), beat("other", 2, "db-1"), beat("a", 3), beat("b", 4), beat("b", 5)]
    assert two_writers(in_turn) == []
    (violation,) = two_writers([*in_turn, beat("a", 6), beat("b", 7), beat("a", 8)])
    assert "node of a still wrote 4.00 s after the one on node of b" in violation
