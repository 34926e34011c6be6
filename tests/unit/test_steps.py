"""Splitting work into batches."""

from orchestra.base.steps import batches_by_weight


def test_a_batch_ends_at_its_size_or_its_weight() -> None:
    weights = [1, 1, 1, 1, 20, 9, 2, 1]
    assert list(batches_by_weight(weights, 3, int, 10)) == [[1, 1, 1], [1, 20], [9, 2], [1]]
    assert list(batches_by_weight([], 3, int, 10)) == []
