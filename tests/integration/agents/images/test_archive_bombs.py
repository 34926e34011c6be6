"""A small archive that unpacks to gigabytes or to a million entries takes little of a real file system."""

import gzip
import tempfile
import tracemalloc
from pathlib import Path

import pytest

from tests.unit.agents.images.archives import archive, entry
from tests.unit.agents.images.test_hostile_archives import refuse


@pytest.mark.exhaustive
def test_10_gb_in_many_files_take_neither_memory_nor_disk(tmp_path):
    """CI has this limit at a small size, in tests/unit/agents/images/test_hostile_archives.py."""
    zeros = gzip.compress(bytes(20 << 20))
    chunks = (gzip.compress(archive(entry(str(n), size=20 << 20))) + zeros for n in range(500))
    tracemalloc.start()
    try:
        refuse(chunks, "unpacks to more than", tmp_path)
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()
    assert len(list(chunks)) > 430
    assert sum(each.stat().st_blocks for each in (tmp_path / "fs").iterdir()) * 512 < 8 << 20


@pytest.mark.parametrize(
    ("depth", "at_once"),
    [pytest.param(0, 1000, id="listed", marks=pytest.mark.exhaustive), pytest.param(19, 50, id="implied")],
)
def test_a_million_entries_are_refused_early(depth, at_once):
    batches = iter(range(1000))
    chunks = (
        gzip.compress(archive(*(entry(f"{n}-{m}" + "/d" * depth) for m in range(at_once))), 1)
        for n in batches
    )
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        refuse(chunks, "entries", Path(folder))
    assert next(batches) < 70
