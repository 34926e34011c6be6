"""Read index requests whose answers are late, repeated or missing."""

import asyncio

import pytest

from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.raft.model import ReadState
from orchestra.store.replication.requests.read_index import ReadQueue


class Asked:
    """Records the read requests."""

    def __init__(self) -> None:
        self.ids: list[int] = []

    def read_index(self, id: int) -> None:
        self.ids.append(id)


def done(*answers: "asyncio.Future[None]") -> list[bool]:
    return [answer.done() for answer in answers]


async def test_a_late_answer_serves_the_reads_that_waited_for_its_request() -> None:
    # Every call of ask_again repeats the request.
    reads, core = ReadQueue(1, 60.0, 0.0), Asked()
    first = reads.add()
    reads.send_request(core)
    second = reads.add()
    reads.resend_if_due(core)
    third = reads.add()
    reads.resend_if_due(core)
    assert len(set(core.ids)) == 3
    reads.handle_answers([ReadState(core.ids[1], 7)], applied_index=7)
    await asyncio.sleep(0)
    assert done(first, second, third) == [True, True, False]
    # What it was asked before is void by now, and answers nobody.
    reads.handle_answers([ReadState(core.ids[0], 9)], applied_index=9)
    assert done(third) == [False]
    reads.handle_answers([ReadState(core.ids[2], 9)], applied_index=8)
    assert done(third) == [False]
    reads.set_applied_index(9)
    assert done(third) == [True]


async def test_a_dropped_read_request_is_repeated() -> None:
    reads, core = ReadQueue(1, 60.0, 60.0), Asked()
    answer = reads.add()
    reads.send_request(core)
    reads.resend_if_due(core)
    assert len(core.ids) == 1
    reads.handle_answers([ReadState(core.ids[0], None)], applied_index=0)
    reads.resend_if_due(core)
    assert len(core.ids) == 2
    reads.handle_answers([ReadState(core.ids[1], 0)], applied_index=0)
    assert done(answer) == [True]


async def test_expired_reads_fail_and_later_ones_are_answered() -> None:
    reads, core = ReadQueue(1, 0.0, 60.0), Asked()
    early = reads.add()
    reads.send_request(core)
    reads._timeout_seconds = 60.0
    late = reads.add()
    reads._requested_at = -60.0
    reads.resend_if_due(core)
    reads.expire(asyncio.get_running_loop().time())
    with pytest.raises(StoreUnavailable, match="no majority of masters answers"):
        await early
    reads.handle_answers([ReadState(core.ids[0], 1)], applied_index=1)
    assert done(late) == [False]
    reads.handle_answers([ReadState(core.ids[1], 1)], applied_index=1)
    assert done(late) == [True]
    assert len(reads) == 0


async def test_a_read_that_expires_on_a_member_that_is_behind_does_not_blame_the_others():
    reads = ReadQueue(first_id=1, timeout_seconds=0.0, resend_seconds=60.0)
    core = Asked()
    answer = reads.add()
    reads.send_request(core)
    reads.handle_answers([ReadState(core.ids[0], 900)], applied_index=7)
    reads.expire(asyncio.get_running_loop().time())
    with pytest.raises(StoreUnavailable, match="still applying earlier writes"):
        await answer
