"""The rules for the stored records of faults. Times are in milliseconds since the Unix epoch."""

from collections.abc import Iterator
from typing import Final

from orchestra.base.errors import NotFound, PreconditionFailed
from orchestra.features.chaos.control.model import party_text
from orchestra.features.chaos.model.specs import describe
from orchestra.objects.problems.problem import Problem, Severity
from orchestra.objects.times import format_seconds
from orchestra.pb import faults_v1_holders_pb2 as pb
from orchestra.pb.faults_v1_pb2 import Fault

ACTIVE_MAX: Final = 32
ENDED_MAX: Final = 32
# A fault whose holder has not reported READY by then is never applied.
START_MS: Final = 20_000
# A fault counts as ended this long after its deadline, even without a report.
_END_MS: Final = 5_000
# From READY, a holder may need this long to apply its fault.
_APPLY_MS: Final = 30_000
_MESSAGE_CHARS_MAX: Final = 1024


def view(record: pb.Record, now_ms: int) -> Fault:
    """Returns the fault with its state at this time."""
    fault = Fault()
    fault.CopyFrom(record.fault)
    if record.stage == pb.STAGE_ORDERED and now_ms > fault.started_ms + START_MS:
        fault.state = Fault.FAILED
        fault.message = failure(fault, "its process has not reported to the masters")
        fault.ended_ms = fault.started_ms + START_MS
    elif record.stage in (pb.STAGE_READY, pb.STAGE_ACTIVE):
        slack_ms = _APPLY_MS if record.stage == pb.STAGE_READY else _END_MS
        if now_ms > fault.deadline_ms + slack_ms:
            fault.state = Fault.ENDED
            fault.message = "its machine has not confirmed the end"
            fault.ended_ms = fault.deadline_ms
    return fault


def failure(fault: Fault, why: str) -> str:
    return f"the {describe(fault.spec)} has not taken effect: {why}"


def is_over(fault: Fault) -> bool:
    return fault.state in (Fault.ENDED, Fault.FAILED)


def active_records(records: pb.Records, now_ms: int) -> list[pb.Record]:
    return [each for each in records.records if not is_over(view(each, now_ms))]


def find(records: pb.Records, fault_id: str) -> pb.Record | None:
    return next((each for each in records.records if each.fault.id == fault_id), None)


def get(records: pb.Records, fault_id: str) -> pb.Record:
    """Returns a fault's record. Raises: NotFound."""
    record = find(records, fault_id)
    if record is None:
        message = f'fault "{fault_id[:64]}" not found: `orchestra chaos list` shows the faults'
        raise NotFound(message, kind="faults", name=fault_id[:64])
    return record


def check_within_reach(records: pb.Records, party: str, now_ms: int) -> None:
    """Raises PreconditionFailed if an active fault has stopped this daemon."""
    for record in active_records(records, now_ms):
        if party in record.effect.stopped:
            raise out_of_reach(party, record.fault)


def out_of_reach(party: str, fault: Fault) -> PreconditionFailed:
    return PreconditionFailed(
        f"{party_text(party)} can take no further fault during the {describe(fault.spec)}: wait for its end, "
        f"or run `orchestra chaos undo {fault.id}`"
    )


def add(records: pb.Records, record: pb.Record, now_ms: int) -> None:
    """Adds a record, and drops the oldest that have ended. Raises: PreconditionFailed."""
    ended = [index for index, each in enumerate(records.records) if is_over(view(each, now_ms))]
    if len(records.records) - len(ended) >= ACTIVE_MAX:
        raise PreconditionFailed(f"{ACTIVE_MAX} faults are active already: undo some")
    for index in reversed(ended[:-ENDED_MAX]):
        del records.records[index]
    records.records.append(record)


def apply_report(record: pb.Record, report: pb.HolderReport, now_ms: int) -> None:
    """Advances a record. Reports may be repeated, come out of order, or skip a stage."""
    fault = record.fault
    if report.stage <= record.stage or record.stage >= pb.STAGE_ENDED:
        return
    if record.stage == pb.STAGE_ORDERED and is_over(view(record, now_ms)):
        return
    duration_ms = fault.deadline_ms - fault.started_ms
    if report.stage in (pb.STAGE_READY, pb.STAGE_ACTIVE):
        is_active = report.stage == pb.STAGE_ACTIVE
        fault.state = Fault.ACTIVE if is_active else Fault.STARTING
        fault.deadline_ms = now_ms + (min(report.remaining_ms, duration_ms) if is_active else duration_ms)
        fault.started_ms = fault.deadline_ms - duration_ms
    else:
        message = report.message[:_MESSAGE_CHARS_MAX]
        # A holder that was killed before READY has changed nothing.
        has_failed = report.stage != pb.STAGE_ENDED or record.stage == pb.STAGE_ORDERED
        fault.state = Fault.FAILED if has_failed else Fault.ENDED
        fault.message = failure(fault, message) if has_failed and record.stage < pb.STAGE_ACTIVE else message
        fault.ended_ms = now_ms
        record.ClearField("effect")
    record.stage = report.stage


def problems(records: pb.Records, now_ms: int) -> Iterator[Problem]:
    for record in active_records(records, now_ms):
        fault = record.fault
        yield Problem(
            f"fault/{fault.id}",
            Severity.WARNING,
            f"user {fault.user} has injected a {describe(fault.spec)}, "
            f"until {format_seconds(fault.deadline_ms // 1000)}",
            f"to end it now, run `orchestra chaos undo {fault.id}`",
            since=fault.started_ms // 1000,
            is_quiet=True,
        )
