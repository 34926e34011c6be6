"""When a disk counts as slow or as failed."""

from collections.abc import Sequence

import pytest

from orchestra_agent.node.disk_health.detectors import FileSystemDetector, HangDetector, SlowDiskDetector
from orchestra_agent.node.disk_health.readings import DiskCounters, FileSystem, parse_counters

SDA = FileSystem(2049, "sda1")


def counters(completed: int, in_flight: int) -> DiskCounters:
    return DiskCounters(completed, in_flight, writes=completed, write_ms=0)


def hung_at(samples: Sequence[DiskCounters]) -> list[int]:
    """Returns the seconds at which the disk counts as hung, with a sample every two seconds."""
    detector = HangDetector()
    seconds = []
    for index, sample in enumerate(samples):
        detector.update(sample, 2 * index)
        if detector.is_hung:
            seconds.append(2 * index)
    return seconds


def reasons(*readings: FileSystem | None) -> list[str]:
    """Returns the reason after each reading, with one every 100 seconds."""
    detector = FileSystemDetector()
    found = []
    for index, reading in enumerate(readings):
        detector.update(reading, 100 * index)
        found.append(detector.failure.reason if detector.failure else "")
    return found


def test_a_disk_counts_as_slow_for_ten_minutes_after_slow_writes() -> None:
    detector = SlowDiskDetector()

    def is_slow(now: float, writes: int, total_ms: int) -> bool:
        return detector.update(parse_counters(f"9 0 72 5 {writes} 0 800 {total_ms} 0 10 20"), now)

    assert not detector.update(parse_counters(""), 1)
    assert not is_slow(5, 10, 90_000), "the time before the agent's start does not count"
    assert not is_slow(10, 10, 90_000)
    assert not is_slow(15, 110, 95_000)
    assert is_slow(20, 120, 99_000)
    assert is_slow(600, 130, 99_010)
    assert not is_slow(625, 140, 99_020)


def test_a_hang_counts_from_the_first_request_and_ends_soon_after_the_recovery() -> None:
    assert hung_at([counters(5, 0)] * 50 + [counters(5, 1)] * 17 + [counters(6, 0)] * 9) == [
        130,
        132,
        134,
        136,
    ]


def test_a_saturated_disk_that_completes_a_request_every_28_seconds_is_not_hung() -> None:
    assert hung_at([counters(index // 14, 128) for index in range(100)]) == []


def test_a_dying_disk_does_not_flap() -> None:
    assert hung_at([counters(index // 20, 8) for index in range(100)]) == list(range(30, 200, 2))


def test_the_time_for_which_the_machine_was_paused_does_not_count() -> None:
    detector = HangDetector()
    for now in (0, 2, 3600, 3602):
        detector.update(counters(5, 1), now)
    assert not detector.is_hung


def test_only_a_disk_that_has_recently_written_is_probed() -> None:
    detector = HangDetector()
    for now, completed, wanted in ((0, 5, False), (2, 5, False), (4, 6, False), (6, 6, True), (40, 6, False)):
        detector.update(counters(completed, 0), now)
        assert detector.needs_probe == wanted, now


def test_an_unanswered_probe_shows_a_hang_that_the_counters_miss() -> None:
    detector = HangDetector()
    detector.update(counters(5, 0), 0)
    detector.update(counters(6, 0), 2)
    for now in range(4, 34, 2):
        detector.update(counters(6, 0), now, is_probing=True)
        assert (detector.is_hung, detector.needs_probe) == (now == 32, False)


def test_an_old_error_bars_nothing_and_a_new_one_counts_for_five_minutes() -> None:
    old = SDA._replace(errors=7)
    new = SDA._replace(errors=8)
    assert reasons(old, old, new, new, new, new) == ["", "", *["FileSystemErrors"] * 3, ""]
    assert reasons(old, new, SDA) == ["", "FileSystemErrors", ""]


def test_a_newly_mounted_disk_starts_afresh() -> None:
    assert reasons(SDA, FileSystem(2065, "sdb1", errors=3), FileSystem(40, is_read_only=True)) == [""] * 3


@pytest.mark.parametrize(
    ("failed", "reason"),
    [
        (SDA._replace(is_read_only=True), "DiskReadOnly"),
        (SDA._replace(is_stopped=True, errors=1), "DiskReadOnly"),
        (SDA._replace(is_suspended=True), "DiskHung"),
    ],
)
def test_a_failure_lasts_until_the_recovery_or_until_a_present_disk_is_unmounted(
    failed: FileSystem, reason: str
) -> None:
    assert reasons(SDA, *[failed] * 5, SDA, failed, None) == ["", *[reason] * 5, "", reason, ""]


def test_a_folder_that_was_never_writable_has_failed_only_if_it_has_errors() -> None:
    assert reasons(SDA._replace(is_read_only=True)) == [""]
    assert reasons(SDA._replace(is_read_only=True, errors=1)) == ["DiskReadOnly"]


@pytest.mark.parametrize("unmounted", [None, SDA._replace(mount_point="/")], ids=["missing", "fallen back"])
@pytest.mark.parametrize("is_seen_mounted", [False, True])
def test_a_disk_that_drops_off_has_failed_until_it_is_mounted_again(
    unmounted: FileSystem | None, is_seen_mounted: bool
) -> None:
    usb = FileSystem(2065, "sdb1", mount_point="/mnt/usb")
    detector = FileSystemDetector()
    detector.update(usb, 0)
    detector.update(usb._replace(name="") if is_seen_mounted else unmounted, 10, is_disk_gone=True)
    for now in (20, 30, 40):
        assert detector.failure == ("DiskHung", "sdb1", "has been disconnected")
        detector.update(unmounted, now)
    detector.update(usb._replace(number=2081, name="sdc1"), 50)
    assert detector.failure is None
    detector.update(unmounted, 60)
    assert detector.failure is None, "an unmount of a disk that is still there is deliberate"
