"""CompactionPlanner: when etcd's history is compacted, and to which revision."""

from orchestra.store.kv.etcd.compactor import CompactionPlanner
from orchestra.store.mvcc.retention import Retention


def test_compacts_at_a_tenth_too_many_revisions() -> None:
    planner = CompactionPlanner(Retention(revisions=100), 0)
    planned = []
    for revision in range(1, 400):
        planner.wrote(revision, 1)
        if (plan := planner.plan()) is not None:
            planned.append((revision, plan))
            planner.compacted(plan)
    assert planned == [(at, at - 100) for at in range(111, 400, 11)]


def test_revisions_before_the_start_count() -> None:
    assert CompactionPlanner(Retention(revisions=100), 5000).plan() == 4900
    assert CompactionPlanner(Retention(revisions=100), 90).plan() is None


def test_compacts_half_of_too_many_bytes() -> None:
    planner = CompactionPlanner(Retention(revisions=1000, value_bytes=1000), 0)
    for revision in range(1, 11):
        planner.wrote(revision, 100)
    assert planner.plan() is None
    planner.wrote(11, 100)
    # Half of the bytes are kept.
    assert planner.plan() == 6
    planner.compacted(6)
    assert planner.plan() is None


def test_a_single_large_value_is_kept() -> None:
    planner = CompactionPlanner(Retention(revisions=1000, value_bytes=1000), 5)
    planner.wrote(6, 5000)
    assert planner.plan() == 6
    planner.compacted(6)
    assert planner.plan() is None


def test_a_compaction_by_another_client_counts() -> None:
    planner = CompactionPlanner(Retention(revisions=100), 500)
    assert planner.plan() == 400
    planner.compacted(450)
    assert planner.plan() is None
