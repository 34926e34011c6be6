"""Which files of tests share a process, and the order in which they start."""

from scripts.testing.costs import Cost
from tests.runner.batches import batches_of, queue_order


def test_quick_files_of_the_first_tier_share_a_process_with_their_folder():
    cpu_seconds = {"unit/a/1": 0.1, "unit/a/slow": 5, "unit/b/1": 0.1, "unit/a/2": 0.2}
    cpu_seconds |= {"integration/1": 0.1, "integration/2": 0.1}
    recorded = {f"tests/{name}": Cost(seconds, seconds) for name, seconds in cpu_seconds.items()}
    assert batches_of([*recorded, "tests/unit/a/new"], {}, recorded) == [
        ["tests/unit/a/1", "tests/unit/a/2"],
        ["tests/unit/a/slow"],
        ["tests/unit/b/1"],
        ["tests/integration/1"],
        ["tests/integration/2"],
        ["tests/unit/a/new"],
    ]


def test_files_with_the_same_mark_share_a_process():
    marks = {"a": "apps", "c": "node", "d": "apps"}
    assert batches_of(["a", "b", "c", "d"], marks, {}) == [["a", "d"], ["b"], ["c"]]


def test_the_queue_has_the_slowest_batches_of_each_tier_at_its_ends():
    seconds = {"unit/quick": 1, "unit/slow": 50, "integration/quick": 2, "integration/slow": 90}
    seconds |= {"integration/1": 20, "integration/2": 20}
    recorded = {f"tests/{name}": Cost(1.0, elapsed) for name, elapsed in seconds.items()}
    marks = {"tests/integration/1": "both", "tests/integration/2": "both"}
    order = queue_order(batches_of([*recorded, "tests/integration/new"], marks, recorded), recorded)
    assert [batch[0].removeprefix("tests/") for batch in order] == [
        "integration/slow",
        "integration/1",
        "integration/new",
        "integration/quick",
        "unit/quick",
        "unit/slow",
    ]
