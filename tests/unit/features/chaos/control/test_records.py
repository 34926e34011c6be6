"""The life of a fault's record, and who may report on it."""

import pytest

from orchestra.base.errors import Forbidden, PreconditionFailed
from orchestra.features.chaos.api.holders import Holders, hash_of
from orchestra.features.chaos.control import records
from orchestra.pb import faults_v1_holders_pb2 as pb
from orchestra.pb.faults_v1_pb2 import Fault, FaultSpec
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore


def ordered(fault_id="a", now_ms=0):
    spec = FaultSpec(kind="KILL", node="n1")
    fault = Fault(id=fault_id, spec=spec, state="STARTING", started_ms=now_ms, deadline_ms=now_ms + 60_000)
    return pb.Record(fault=fault, secret_hash=hash_of(b"secret"))


def test_reports_only_advance_a_record():
    record = ordered()
    records.apply_report(record, pb.HolderReport(stage=pb.STAGE_ACTIVE, remaining_ms=59_000), 3000)
    records.apply_report(record, pb.HolderReport(stage=pb.STAGE_READY), 4000)
    assert (record.fault.state, record.fault.started_ms, record.fault.deadline_ms) == (
        Fault.ACTIVE,
        2000,
        62_000,
    )
    assert records.view(record, 100_000).message == "its machine has not confirmed the end"
    records.apply_report(record, pb.HolderReport(stage=pb.STAGE_ENDED), 100_000)
    records.apply_report(record, pb.HolderReport(stage=pb.STAGE_FAILED, message="late"), 101_000)
    assert (record.fault.state, record.fault.message) == (Fault.ENDED, "")


def test_the_records_are_bounded():
    stored = pb.Records()
    for number in range(200):
        now_ms = number * 2 * records.START_MS
        records.add(stored, ordered(str(number), now_ms), now_ms)
    assert len(stored.records) == records.ENDED_MAX + 1
    for _ in range(records.ACTIVE_MAX - 1):
        records.add(stored, ordered(now_ms=now_ms), now_ms)
    with pytest.raises(PreconditionFailed, match="active already"):
        records.add(stored, ordered(now_ms=now_ms), now_ms)


async def holders_with_a_fault(store, age_ms=0):
    holders = Holders(store, lambda: "first", ManualClock())
    record = ordered(now_ms=holders.store.now_ms() - age_ms)
    await holders.store.update(lambda current: current.records.append(record))
    return holders


def ready(secret=b"secret"):
    return pb.HolderReport(id="a", secret=secret, cluster="first", stage=pb.STAGE_READY)


async def test_a_report_needs_the_secret():
    holders = await holders_with_a_fault(MemoryStore())
    with pytest.raises(Forbidden):
        await holders.report(ready(b"other"))
    assert await holders.report(ready()) == pb.HolderReply(is_stored=True)


async def test_a_late_holder_must_not_begin():
    holders = await holders_with_a_fault(MemoryStore(), age_ms=records.START_MS + 1)
    assert (await holders.report(ready())).undo
    assert (await holders.get("a")).state == Fault.FAILED


async def test_a_restored_store_has_no_faults_and_ends_the_running_ones():
    store = MemoryStore()
    await holders_with_a_fault(store)
    restored = Holders(store, lambda: "second", ManualClock())
    assert await restored.all_faults() == []
    assert (await restored.report(ready())).undo
