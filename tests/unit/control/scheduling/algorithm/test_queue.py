"""The order in which pods are scheduled."""

from orchestra.base.units import NS_PER_MS
from orchestra.control.scheduling.algorithm.queue import (
    BACKLOG_FAILURES,
    BACKLOG_PAUSE_MS,
    BACKOFF_INITIAL_MS,
    UNSCHEDULABLE_LIMIT_MS,
    SchedulingQueue,
)

MS = NS_PER_MS


def test_order_by_priority_then_arrival() -> None:
    queue = SchedulingQueue()
    for key, priority in (("a", 0), ("b", 10), ("c", 0), ("d", 10)):
        queue.add(key, priority)
    assert [queue.pop(0) for _ in range(5)] == ["b", "d", "a", "c", None]
    assert len(queue) == 4, "tried is not done: only remove() forgets"


def test_a_change_activates_a_parked_pod_after_its_back_off() -> None:
    queue = SchedulingQueue()
    queue.add("a")
    assert queue.pop(0) == "a"
    queue.failed("a", 0, unschedulable=True)
    assert queue.pop(10_000 * MS) is None
    queue.retry_unschedulable(1 * MS)
    assert queue.pop(1 * MS) is None, "its back-off is not over"
    assert queue.next_ns() == BACKOFF_INITIAL_MS * MS
    assert queue.pop(BACKOFF_INITIAL_MS * MS) == "a"
    queue.failed("a", 0, unschedulable=True)
    queue.retry_unschedulable(10_000 * MS)
    assert queue.pop(10_000 * MS) == "a", "its back-off was over: tried at once"


def test_a_parked_pod_is_tried_again_without_a_change() -> None:
    queue = SchedulingQueue()
    queue.add("a")
    queue.pop(0)
    queue.failed("a", 0, unschedulable=True)
    assert queue.next_ns() == UNSCHEDULABLE_LIMIT_MS * MS
    assert queue.pop(UNSCHEDULABLE_LIMIT_MS * MS) == "a"


def test_the_back_off_grows_with_each_failure() -> None:
    queue = SchedulingQueue()
    queue.add("a")
    waits = []
    for _ in range(12):
        assert queue.pop(0 if not waits else waits[-1] * MS) == "a"
        queue.failed("a", 0, unschedulable=False)
        due = queue.next_ns()
        assert due is not None
        waits.append(due // MS)
    assert waits[:4] == [50, 100, 200, 400]
    assert waits[-1] == 10_000


def test_removed_pods_are_not_scheduled() -> None:
    queue = SchedulingQueue()
    queue.add("a")
    queue.add("b")
    queue.remove("a")
    assert queue.pop(0) == "b"
    queue.failed("b", 0, unschedulable=True)
    queue.remove("b")
    queue.retry_unschedulable(0)
    assert queue.pop(1 << 62) is None
    assert len(queue) == 0


def queue_with_backlog(size):
    queue = SchedulingQueue()
    for number in range(size):
        queue.add(f"old-{number}")
    queue.start_backlog()
    return queue


def fail_all_that_are_due(queue, now_ns):
    keys = []
    while key := queue.pop(now_ns):
        queue.failed(key, now_ns, unschedulable=True)
        keys.append(key)
    return keys


def test_a_backlog_of_pods_that_fit_keeps_its_order_and_never_pauses():
    queue = queue_with_backlog(1000)
    queue.add("new")
    queue.add("urgent", priority=1)
    queue.remove("old-0")
    old = [f"old-{number}" for number in range(1, 1000)]
    assert list(iter(lambda: queue.pop(0), None)) == ["urgent", *old, "new"]
    assert queue.next_ns() is None


def test_a_backlog_of_unschedulable_pods_pauses_for_new_pods_but_is_not_starved_by_them():
    queue = queue_with_backlog(BACKLOG_FAILURES + 1)
    assert len(fail_all_that_are_due(queue, 0)) == BACKLOG_FAILURES
    new = [f"new-{number}" for number in range(1000)]
    for key in new:
        queue.add(key)
    assert fail_all_that_are_due(queue, 1 * MS) == new
    assert queue.next_ns() == BACKLOG_PAUSE_MS * MS
    assert fail_all_that_are_due(queue, BACKLOG_PAUSE_MS * MS) == [f"old-{BACKLOG_FAILURES}"]
    assert queue.next_ns() == UNSCHEDULABLE_LIMIT_MS * MS
