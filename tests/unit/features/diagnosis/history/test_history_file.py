"""The history's file: what comes back from it, what is refused, and how gaps are recorded."""

import errno
import math
import shutil
import stat
from types import SimpleNamespace

import pytest

from orchestra.features.diagnosis.control.history.history_file import (
    StorePosition,
    UnusableHistoryFile,
    read_history,
    write_history,
)
from orchestra.features.diagnosis.control.history.series import (
    CLUSTER,
    KEPT_SECONDS,
    UsageSample,
    pack,
    unpack,
)
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.pb import insight_v1_pb2 as pb

STORE = StorePosition("cluster", 100)
BEGINS = 1_800_000_000
SAVED = BEGINS + 7200
SUBJECTS = [CLUSTER, ("Pod", "shop", "ended"), ("Pod", "shop", "web")]


def two_hours():
    history = ClusterHistory(BEGINS)
    for time in range(BEGINS, SAVED + 1, 120):
        for subject in SUBJECTS:
            history.series.add(subject, pack(UsageSample(time, 1, 1 << 20)))
        history.add_entry(pb.Mark(id=str(time), time=time, type=pb.Mark.CHANGE, revision=7))
    history.add_gaps([pb.HistoryGap(since=BEGINS + 10, until=BEGINS + 20)])
    return history


@pytest.fixture
def path(tmp_path):
    path = tmp_path / "history"
    assert write_history(path, two_hours(), STORE, SAVED, math.inf) == 0
    return path


def contents(history):
    series = [(name, each.between(0), each.downsampled) for name, each in history.series.by_importance()]
    return history.begins, history.gaps, history.timeline.after(0), series, history.series.newest


def sample_times(history):
    return [sample.time for sample in unpack(history.series.get(CLUSTER).between(0))]


def entry_times(history):
    return [pb.Mark.FromString(each).time for each in history.timeline.after(0)]


def gaps(history):
    return [(gap.since, gap.until) for gap in history.gaps]


def test_everything_comes_back_from_a_private_file(path):
    assert contents(read_history(path, STORE, SAVED + 60)) == contents(two_hours())
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert list(path.parent.iterdir()) == [path]


def test_what_has_expired_meanwhile_is_dropped(path):
    history = read_history(path, STORE, SAVED + KEPT_SECONDS - 120)
    assert sample_times(history) == entry_times(history) == [SAVED - 120, SAVED]
    assert history.series.get(CLUSTER).downsampled == 0
    assert history.gaps == []


def test_a_clock_that_has_gone_back_drops_the_future_and_takes_new_samples(path):
    history = read_history(path, STORE, SAVED - 200)
    history.resume(SAVED - 200)
    history.series.add(CLUSTER, pack(UsageSample(SAVED - 190)))
    assert sample_times(history)[-2:] == [SAVED - 240, SAVED - 190]
    assert entry_times(history)[-1] == SAVED - 240
    assert gaps(history) == gaps(two_hours())
    assert contents(read_history(path, STORE, 1000)) == contents(ClusterHistory(1000))


@pytest.mark.parametrize(
    ("store", "now", "why"),
    [
        (StorePosition("restored", 100), SAVED, "another cluster"),
        (StorePosition("cluster", 99), SAVED, "newer than the store"),
        (STORE, SAVED + KEPT_SECONDS + 1, "older than 24 hours"),
    ],
)
def test_a_file_of_other_data_is_refused(path, store, now, why):
    with pytest.raises(UnusableHistoryFile, match=why):
        read_history(path, store, now)


def test_a_cut_or_changed_file_is_refused(path):
    whole = path.read_bytes()
    for at in (*range(70), *range(70, len(whole), 97), *range(len(whole) - 9, len(whole))):
        for damaged in (whole[:at], whole[:at] + bytes([whole[at] ^ 0x80]) + whole[at + 1 :]):
            path.write_bytes(damaged)
            with pytest.raises(UnusableHistoryFile):
                read_history(path, STORE, SAVED)


def test_a_file_whose_blocks_never_reached_the_disk_is_refused(path):
    whole = path.read_bytes()
    # Zeros from the start of a frame on look like an empty frame.
    for at in range(20, 60):
        path.write_bytes(whole[:at].ljust(len(whole), b"\0"))
        with pytest.raises(UnusableHistoryFile):
            read_history(path, STORE, SAVED)


@pytest.mark.parametrize(("deadline", "free_bytes"), [(0, 1 << 30), (math.inf, 1000)])
def test_without_time_or_space_the_entries_are_still_saved(path, monkeypatch, deadline, free_bytes):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free_bytes))
    assert write_history(path, two_hours(), STORE, SAVED, deadline) == len(SUBJECTS)
    history = read_history(path, STORE, SAVED)
    assert entry_times(history) == entry_times(two_hours())
    assert history.series.by_importance() == []


def test_a_full_disk_leaves_the_earlier_file_and_nothing_else(path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    before = path.read_bytes()
    path.with_name("history.tmp").write_text("left by a killed master")
    monkeypatch.setattr(type(path), "replace", refuse)
    with pytest.raises(OSError, match="No space"):
        write_history(path, ClusterHistory(SAVED), STORE, SAVED, math.inf)
    assert list(path.parent.iterdir()) == [path]
    assert path.read_bytes() == before


def test_a_gap_lasts_until_some_master_has_recorded_again(path):
    earlier = gaps(two_hours())
    leader, rejoining, follower, late = (read_history(path, STORE, SAVED + 50) for _ in range(4))
    leader.resume(SAVED + 50)
    leader.resume(SAVED + 90)
    assert gaps(leader) == [*earlier, (SAVED, SAVED + 50)]
    follower.add_part(pb.HistoryPart(begins=leader.begins, gaps=leader.gaps))
    assert gaps(follower) == gaps(leader)
    # This leader has never stopped.
    rejoining.add_part(pb.HistoryPart(begins=BEGINS))
    rejoining.resume(SAVED + 90)
    assert gaps(rejoining) == earlier
    # This leader has started without a file.
    late.add_part(pb.HistoryPart(begins=SAVED + 30))
    assert (late.begins, gaps(late)) == (BEGINS, [*earlier, (SAVED, SAVED + 30)])
