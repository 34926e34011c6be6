"""How much of the log stays in memory for a follower that is behind."""

import pytest

from orchestra.store.raft.model import Entry, EntryKind
from orchestra.store.replication.raft_loop.snapshots import LogTrimmer
from orchestra.store.replication.settings import MemberSettings

SETTINGS = MemberSettings(
    snapshot_catch_up_entries=8, snapshot_catch_up_bytes=8000, snapshot_catch_up_bytes_max=20_000
)


@pytest.mark.parametrize(
    ("works", "snapshot_bytes", "kept"), [(True, 60_000, 60), (True, 0, 20), (False, 60_000, 20)]
)
def test_the_log_is_kept_up_to_a_snapshots_size_for_a_follower_that_works(
    works: bool, snapshot_bytes: int, kept: int
) -> None:
    trimming, trimmed = LogTrimmer(0, SETTINGS), 0
    for index in range(1, 101):
        trimming.record_applied([Entry(1, index, EntryKind.NORMAL, bytes(800))])
        reached = 0 if works else index
        trimmed = trimming.next_trim_index(0, lambda reached=reached: (reached, snapshot_bytes)) or trimmed  # type: ignore[misc]
    assert 100 - trimmed == kept
