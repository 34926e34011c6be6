"""The lessor's deadlines."""

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.store.mvcc.errors import LeaseNotFound
from orchestra.store.mvcc.leases import LeaseDeadlines


def test_leases_become_due_in_order_and_once() -> None:
    book = LeaseDeadlines()
    for lease, seconds in ((1, 30), (2, 10), (3, 20)):
        book.start(lease, seconds, 0)
    assert book.next_deadline_ns() == 10 * NS_PER_SECOND
    assert list(book.take_due(10 * NS_PER_SECOND - 1, 10)) == []
    assert list(book.take_due(25 * NS_PER_SECOND, 10)) == [2, 3]
    assert list(book.take_due(25 * NS_PER_SECOND, 10)) == []
    assert book.next_deadline_ns() == 30 * NS_PER_SECOND


def test_take_due_respects_its_limit() -> None:
    book = LeaseDeadlines()
    for lease in range(5):
        book.start(lease, 1, 0)
    taken = [list(book.take_due(NS_PER_SECOND, 2)) for _ in range(4)]
    assert taken == [[0, 1], [2, 3], [4], []]


def test_a_renewed_lease_is_due_later() -> None:
    book = LeaseDeadlines()
    book.start(1, 10, 0)
    book.renew(1, 10, 9 * NS_PER_SECOND)
    assert list(book.take_due(18 * NS_PER_SECOND, 10)) == []
    assert book.remaining_seconds(1, 18 * NS_PER_SECOND) == 1
    assert list(book.take_due(19 * NS_PER_SECOND, 10)) == [1]


def test_an_expiring_lease_cannot_be_renewed() -> None:
    book = LeaseDeadlines()
    book.start(1, 1, 0)
    assert list(book.take_due(NS_PER_SECOND, 10)) == [1]
    with pytest.raises(LeaseNotFound):
        book.renew(1, 1, NS_PER_SECOND)
    # The proposal failed.
    book.mark_due_again([1])
    assert list(book.take_due(NS_PER_SECOND, 10)) == [1]
    book.forget(1)
    assert book.next_deadline_ns() is None
    with pytest.raises(LeaseNotFound):
        book.remaining_seconds(1, 0)


def test_renewals_use_bounded_memory() -> None:
    book = LeaseDeadlines()
    book.start(1, 10, 0)
    for now in range(10_000):
        book.renew(1, 10, now)
    assert len(book._heap) < 100
    assert book.next_deadline_ns() == 9_999 + 10 * NS_PER_SECOND


@pytest.mark.parametrize(("now", "left"), [(0, 10), (1, 10), (NS_PER_SECOND, 9), (10 * NS_PER_SECOND, 0)])
def test_remaining_seconds_are_rounded_up(now: int, left: int) -> None:
    book = LeaseDeadlines()
    book.start(1, 10, 0)
    assert book.remaining_seconds(1, now) == left
