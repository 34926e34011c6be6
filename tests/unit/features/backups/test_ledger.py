"""Retention, retries and problems, over simulated nights."""

import random
from pathlib import Path, PurePath

import pytest

from orchestra.base.system.mount_tables import mount_point_of, parse_mounts
from orchestra.features.backups.control.ledger import entries, listing, mounts, retention, turns
from orchestra.features.backups.control.ledger.problems import find_problems, shrinkage
from orchestra.features.backups.control.parts.custody import due_for_check
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.restic.layout import SnapshotReference, VolumeInBackup
from orchestra.features.backups.control.restic.scrubbing import next_share
from orchestra.features.backups.control.settings import KEEP, KEEP_PERIODS, BackupSettings, Periods
from orchestra.features.backups.control.survey import adopt, enter_backup, forget_future
from orchestra.objects.schedules import parse_schedule
from orchestra.objects.volumes.backups import DataSource, SavedVolume
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import HostFolder
from orchestra.pb.ledger_v1_pb2 import Activity, Copy, Destination, Ledger, Source, StoredBackup

HOUR, DAY = 3600, 86400
HOLD = 30 * DAY
GOOD = VolumeInBackup(1000, "")
FAILED = VolumeInBackup(0, "its node is away")
FLAWED = VolumeInBackup(1000, "", inconsistency="it was busy")
EMPTY = VolumeInBackup(10, "")
A, B = SavedVolume("shop", "a", "pv-a"), SavedVolume("shop", "b", "pv-b")


def in_restic(data, snapshot):
    return data if data.problem else data._replace(reference=SnapshotReference("", snapshot, data.size))


class Nights:
    def __init__(self, keep, periods=None):
        self.keep = keep
        self.periods = periods or Periods()
        self.ledger = Ledger()
        self.now = 0
        # The destination: each file's volumes, by its time.
        self.files = {}
        self.unreadable = set()

    def back_up(self, volumes, days=1, lacks=(), stopped=(), **fields):
        self.now += round(days * DAY)
        horizon = forget_future(self.ledger, self.now)
        for taken in sorted(
            self.files.keys() - self.unreadable - {each.taken for each in self.ledger.backups}
        ):
            if taken <= horizon:
                adopt(self.ledger, Backup(taken, ""), self.files[taken], [], self.now)
        self.files[self.now] = volumes
        entries.enroll(self.ledger, volumes)
        entries.mark_gone(self.ledger, volumes, self.now, stopped)
        enter_backup(
            self.ledger, StoredBackup(taken=self.now, round=self.now, lacks=lacks, **fields), volumes
        )
        retention.trim(self.ledger, self.periods)
        expired = retention.expired(self.ledger, self.keep, self.periods, HOLD)
        entries.forget_backups(self.ledger, expired)
        for taken in expired:
            del self.files[taken]

    def retry(self, saved):
        previous = self.ledger.backups[-1].taken
        taken = previous + 60
        self.files[taken] = self.files[previous] | {saved: in_restic(GOOD, f"r{taken // 60:x}")}
        enter_backup(self.ledger, StoredBackup(taken=taken, round=self.now), self.files[taken])
        return taken

    def days(self):
        return sorted({taken // DAY for taken in self.files})

    def problems(self, later=0, activity=None, **options):
        found = find_problems(self.ledger, activity, parse_schedule("@daily"), self.now + later, **options)
        return {each.id: each.text for each in found}


@pytest.mark.parametrize("seed", range(60))
@pytest.mark.parametrize("fault", ["none", "ledger", "clock"])
def test_no_last_good_backup_is_lost_and_the_rest_expires(seed, fault):
    rng = random.Random(seed)
    nights = Nights(keep=rng.choice((1, 2, 3, 7)))
    nights.now = 5000 * DAY
    state = {}
    # By volume: the times of its good copies, those of all with its data, and (time, night) of its deletion.
    good, filled, deleted = {}, {}, {}
    # How far the clock is behind.
    lag = 0
    for night in range(120 if fault == "none" else 60):
        if fault == "ledger" and rng.random() < 0.1:
            nights.ledger = Ledger()
        if fault == "clock" and night == 20:
            lag = rng.choice((2, 10, 50, 4000)) * DAY + HOUR
            nights.now -= lag
        elif lag and max(nights.files) > nights.now + DAY and rng.random() < 0.15:
            nights.now += lag
            lag = 0
        days = rng.choice((40, 400)) if rng.random() < 0.04 else 1
        for claim in "abc":
            saved = next((each for each in state if each.claim == claim), None)
            if saved and rng.random() < 0.04:
                del state[saved]
                deleted[saved] = nights.now + lag + days * DAY, night
                saved = None
            if saved is None and rng.random() < 0.3:
                state[SavedVolume("shop", claim, f"pv{night}")] = rng.choice((GOOD, EMPTY, FAILED))
            elif saved and rng.random() < 0.15:
                state[saved] = rng.choice((GOOD, GOOD, FAILED, FLAWED, EMPTY))
        nights.back_up({saved: in_restic(data, str(night)) for saved, data in state.items()}, days)
        for saved, data in state.items():
            is_retried = data is FAILED and rng.random() < 0.2
            taken = nights.retry(saved) if is_retried else nights.now
            if is_retried or data is GOOD:
                good.setdefault(saved, []).append(taken)
            if is_retried or data in (GOOD, FLAWED):
                filled.setdefault(saved, []).append(taken)
        for saved, times in good.items():
            if saved in state:
                # The older copies expire by their times, even if those are wrong.
                newest = () if fault == "clock" else filled[saved][-nights.keep :]
                assert {times[-1], *newest} <= nights.files.keys()
            elif nights.now + lag < deleted[saved][0] + HOLD or night < deleted[saved][1] + nights.keep:
                assert times[-1] in nights.files
    nights.now += lag
    for _ in range(31):
        nights.back_up(dict.fromkeys(state, GOOD))
    assert (len(nights.files), len(nights.ledger.sources), nights.problems()) == (nights.keep, len(state), {})


@pytest.mark.parametrize(("data", "kept"), [(FAILED, [2, 3]), (EMPTY, [2, 3]), (FLAWED, [3])])
def test_one_broken_volume_keeps_its_good_backups_and_no_others(data, kept):
    nights = Nights(keep=2)
    for night in range(200):
        nights.back_up({A: GOOD if night < 3 else data, B: GOOD})
    assert nights.days() == [*kept, 199, 200]
    (text,) = nights.problems().values()
    assert "claim shop/a" in text
    assert "(last good backup 197d ago)" in text
    assert nights.problems(with_sources=False) == {}


@pytest.mark.parametrize("later", [{}, {A: EMPTY}, {A: FAILED}, {A._replace(volume="new"): GOOD}])
def test_a_last_good_backup_stays_when_it_becomes_readable(later):
    nights = Nights(keep=1)
    nights.back_up({A: GOOD})
    nights.ledger = Ledger()
    nights.unreadable = {DAY}
    nights.back_up(later)
    nights.unreadable = set()
    nights.back_up(later, days=40)
    assert nights.days() == [1, 42]


def test_by_default_a_year_leaves_a_week_and_the_first_of_weeks_and_months():
    nights = Nights(KEEP, KEEP_PERIODS)
    for _ in range(364):
        nights.back_up({A: GOOD})
    # Day 181 is 1 July 1970, and day 333 a Monday.
    months, weeks = [181, 212, 243, 273, 304, 334], [333, 340, 347, 354]
    assert nights.days() == sorted([*months, *weeks, *range(358, 365)])


@pytest.mark.parametrize("seed", range(10))
def test_a_good_backup_from_a_week_a_month_and_three_months_ago_is_always_there(seed):
    rng = random.Random(seed)
    nights = Nights(KEEP, KEEP_PERIODS)
    nights.back_up({A: GOOD, B: GOOD})
    for _ in range(250):
        nights.back_up({A: rng.choice((GOOD, GOOD, FAILED, FLAWED, EMPTY)), B: GOOD})
        good = [taken for taken, volumes in nights.files.items() if volumes[A] is GOOD]
        for age, slack in ((7, 21), (30, 45), (90, 45)):
            moment = nights.now - age * DAY
            assert moment < DAY or any(moment - slack * DAY < taken <= moment for taken in good)
        assert len(nights.files) < 36


@pytest.mark.parametrize("data", [GOOD, FAILED, EMPTY])
def test_backups_by_hand_push_out_only_each_other_and_then_age(data):
    nights = Nights(keep=3)
    for _ in range(5):
        nights.back_up({A: GOOD})
    for _ in range(10):
        nights.back_up({A: data}, days=0.01, is_by_hand=True)
    assert (nights.days(), len(nights.files)) == ([3, 4, 5], 6)
    for _ in range(40):
        nights.back_up({A: GOOD})
    assert nights.days() == [43, 44, 45]


def test_a_fresh_database_is_reported_until_it_is_accepted():
    nights = Nights(keep=1)
    fresh = {A._replace(volume="new"): VolumeInBackup(800, "")}
    nights.back_up({A: GOOD})
    nights.back_up(fresh)
    assert "came back with 80% of its size" in nights.problems()["backups/emptied/shop/a"]
    nights.ledger.sources[0].title = "./data"
    assert not entries.emptied_sources(nights.ledger, "other/./data")
    (emptied,) = entries.emptied_sources(nights.ledger, "shop/./data")
    entries.accept_emptied(emptied, nights.now)
    nights.back_up(fresh, days=29)
    assert (nights.days(), nights.problems()) == ([1, 31], {})
    nights.back_up(fresh)
    assert nights.days() == [32]


def test_a_folder_that_was_created_anew_is_like_a_new_volume():
    nights = Nights(keep=1)
    nights.back_up({A: VolumeInBackup(1000, "", folder=HostFolder(origins=["first"]))})
    nights.back_up({A: VolumeInBackup(990, "", folder=HostFolder(origins=["second"]))})
    assert (nights.days(), nights.problems()) == ([1, 2], {})


def test_a_stopped_workload_keeps_its_last_dump_until_it_is_deleted():
    nights = Nights(keep=1)
    nights.back_up({A: GOOD})
    for _ in range(3):
        nights.back_up({}, days=40, stopped={A})
    assert nights.days() == [1, 121]
    nights.back_up({}, days=40)
    assert nights.days() == [161]


@pytest.mark.parametrize(("full_size", "is_emptied"), [(200, False), (200_000, True)])
def test_a_change_to_restic_does_not_make_an_unused_volume_emptied(full_size, is_emptied):
    source = Source(copies=[Copy(taken=1, size=full_size)])
    entries.add_copy(source, Copy(taken=2, size=0, snapshot="1234abcd"))
    assert entries.is_emptied(source) == is_emptied


def test_a_folder_without_its_inner_disk_is_no_good_backup_until_that_is_accepted():
    ledger = Ledger(series="a" * 12)
    saved = SavedVolume("media", "folder_files", "")

    def back_up(day, *disks):
        data = VolumeInBackup(100, "", folder=HostFolder(title="./files", inner_mounts=disks))
        enter_backup(ledger, StoredBackup(taken=day * DAY, round=day * DAY), {saved: data})
        return entries.last_good(ledger.sources[0]).taken // DAY

    assert [back_up(1, "ext"), back_up(2), back_up(3), back_up(4, "ext"), back_up(5)] == [1, 1, 1, 4, 4]
    assert shrinkage(ledger.sources[0]) == "lacks the disk that was mounted at ext"
    entries.accept_emptied(ledger.sources[0], 5 * DAY)
    assert back_up(6) == 6


@pytest.mark.parametrize(
    ("status", "since", "retries"), [("Unknown", 150, 0), ("True", 50, 0), ("True", 150, 1), ("True", DAY, 0)]
)
def test_a_node_that_comes_back_ends_the_back_off(status, since, retries):
    ledger = Ledger(sources=[Source(node=node, error="away", failures=9, tried=100) for node in ("n1", "n2")])
    node = core.Node(metadata={"name": "n1"})
    node.status.conditions.add(type="Ready", status=status, lastTransitionTime={"seconds": since})
    turns.end_backoff(ledger, node, now=200)
    assert len(turns.to_retry(ledger, 200, is_round_due=False)) == retries


def test_a_problem_does_not_quote_a_dump_command():
    nights = Nights(keep=1)
    nights.back_up({A: VolumeInBackup(0, "its command has failed: password hunter2 is wrong")})
    (text,) = nights.problems().values()
    assert text.endswith("(no good backup): its command has failed.")


def test_one_cause_is_one_problem_and_the_last_backup_with_keys_stays():
    nights = Nights(keep=1)
    nights.back_up({})
    nights.back_up(dict.fromkeys((A, B), VolumeInBackup(0, "no password")), lacks=["the keys: no password"])
    assert (list(nights.problems()), nights.days()) == (["backups/incomplete"], [1, 2])


def test_an_overdue_a_stalled_and_a_failing_backup_are_the_same_problem():
    nights = Nights(keep=1)
    nights.back_up({})
    running = Activity(step="saving", changed=2 * DAY)
    assert nights.problems(DAY + 60) == nights.problems(DAY + HOUR, running) == {}
    assert "overdue" in nights.problems(DAY + HOUR)["backups/missed"]
    assert "saving for 3h" in nights.problems(DAY + 3 * HOUR, running)["backups/missed"]
    restarted = Activity(step="saving", changed=5 * DAY)
    assert "overdue" in nights.problems(4 * DAY, restarted)["backups/missed"]
    nights.ledger.failure = "no room"
    assert nights.problems(DAY, running) == {
        "backups/missed": "Backups fail: no room. The last backup was 24h ago."
    }


def test_long_uploads_take_turns_with_each_other_and_with_rounds():
    slow = {"error": "slow", "timeouts": 1, "is_unfinished": True}
    quick = Source(claim="quick", error="away", failures=3, tried=100)
    ledger = Ledger(
        sources=[Source(claim="films", tried=9, **slow), Source(claim="photos", tried=5, **slow), quick]
    )

    def chosen(now, is_round_due=False):
        return [each.claim for each in turns.to_retry(ledger, now, is_round_due=is_round_due)]

    assert (chosen(219), chosen(220), chosen(220, is_round_due=True)) == (["photos"], ["quick"], ["photos"])
    ledger.last_was_retry = True
    assert chosen(220, is_round_due=True) == []
    limits = [
        turns.turn_seconds(ledger.sources[0], can_resume=True, until_next_round=left)
        for left in (None, -5, 5 * HOUR, DAY)
    ]
    assert limits == [HOUR, HOUR, 5 * HOUR, 18 * HOUR]
    assert turns.retry_delay(10**6) == 2 * HOUR


def test_a_month_of_shares_reads_every_file_once():
    sizes = {f"{number:04}": 4 << 20 for number in range(3000)}
    read = ["1234"]
    for _ in range(30):
        read += next_share(sizes, read[-1], DAY)
    assert sorted(read[1:]) == sorted(sizes)
    assert len(next_share(sizes, "", 400 * DAY)) == 2048


def test_a_share_is_never_larger_than_its_time_allows():
    sizes = {"a": 4 << 20, "b": 4 << 20}
    assert [next_share(sizes, "", days * DAY) for days in (1, 15, 30)] == [[], ["a"], ["a", "b"]]


def test_a_month_of_backups_checks_each_part_of_an_image_once():
    names = [f"{number:024x}-0" for number in range(300)]
    checked = [name for day in range(30) for name in due_for_check(names, day * DAY + 5, (day + 1) * DAY + 5)]
    assert sorted(checked) == names


def test_mount_tables():
    table = "#a /mnt ext4\nUUID=1 / ext4 rw\nnas:/b /mnt/my\\040nas/ nfs\nswap none swap\nsystemd-1 /media/usb autofs\nx"
    found = parse_mounts(table)
    assert found == {PurePath("/"): "ext4", PurePath("/mnt/my nas"): "nfs"}
    assert str(mount_point_of(PurePath("/mnt/my nas/b"), found)) == "/mnt/my nas"
    rng = random.Random(1)
    for _ in range(500):
        damaged = "".join(rng.choice("\\7 \n/#\0") if rng.random() < 0.1 else char for char in table)
        assert all(path.is_absolute() for path in parse_mounts(damaged))


@pytest.mark.parametrize(
    ("master", "file_system", "is_lost"), [("m1", "ext4", True), ("m2", "nfs4", True), ("m2", "ext4", False)]
)
def test_a_folder_falls_through_to_the_root_disk(master, file_system, is_lost):
    before = Destination(
        location="/mnt/nas/b", master=master, mount_point="/mnt/nas", file_system=file_system
    )
    now = Destination(location="/mnt/nas/b", master="m1", mount_point="/", file_system="ext4")
    assert (mounts.has_lost_mount(before, now), mounts.has_lost_mount(now, before)) == (is_lost, False)
    assert (mounts.looks_unmounted(now), mounts.looks_unmounted(before)) == (True, False)


def test_a_node_tries_to_download_restic_once_in_a_job():
    error = "it has no restic 0.18, and cannot download it (no route)"
    failed = [Source(node="n1", error=error), Source(node="n2", error="its disk is full")]
    later = [Source(node="n1"), Source(node="n1", type="dump"), Source(node="n2"), Source()]
    assert [turns.foreseen_failure(each, failed) for each in later] == [error, "", "", ""]


def test_no_source_counts_as_saved_while_the_destination_is_empty():
    saved = SavedVolume("shop", "data", "pv")
    ledger = Ledger(series="a" * 12)
    enter_backup(ledger, StoredBackup(taken=DAY, round=DAY), {saved: VolumeInBackup(1, "")})
    inventory = [DataSource(saved, "volume", "a volume", "n1", "", None, "", frozenset(), "running", False)]
    settings = BackupSettings(parse_schedule("@daily"), Path("/mnt/backups"), KEEP, volumes=True)
    for failure, expected in (("", ("Saved", DAY)), (f"{entries.ALL_ARE_GONE}: /mnt/backups", ("Failed", 0))):
        ledger.failure = failure
        (row,) = listing.source_reports(inventory, ledger, settings, None, DAY, {})
        assert (row.state, row.good_time) == expected
