"""Which files of tests share a process, and the order in which they start."""

from tests.runner.batches import batches_of, queue_order


def test_unit_tests_share_a_process_with_their_folder():
    names = ["unit/a/1", "unit/b/1", "unit/a/2", "integration/1", "integration/2"]
    assert batches_of([f"tests/{name}" for name in names], {}) == [
        ["tests/unit/a/1", "tests/unit/a/2"],
        ["tests/unit/b/1"],
        ["tests/integration/1"],
        ["tests/integration/2"],
    ]


def test_files_with_the_same_mark_share_a_process():
    marks = {"a": "apps", "c": "node", "d": "apps"}
    assert batches_of(["a", "b", "c", "d"], marks) == [["a", "d"], ["b"], ["c"]]


def test_the_queue_begins_with_the_slow_folders_and_ends_with_the_first_tier():
    names = ["contract/a", "integration/a", "integration/fleet/a", "released/a", "unit/a", "mission/a"]
    order = queue_order([[f"tests/{name}"] for name in names])
    assert [batch[0].removeprefix("tests/") for batch in order] == [
        "integration/fleet/a",
        "released/a",
        "integration/a",
        "mission/a",
        "contract/a",
        "unit/a",
    ]
