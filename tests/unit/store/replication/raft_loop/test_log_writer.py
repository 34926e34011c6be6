"""When the disk of the log counts as slow."""

from orchestra.store.replication.raft_loop.log_writer import POLL_SECONDS, DiskLatency


def write(latency, began, seconds):
    latency.begin(began)
    for step in range(1, int(seconds / POLL_SECONDS) + 1):
        latency.poll(began + step * POLL_SECONDS)
    latency.end(began + seconds)


def test_a_disk_is_slow_from_the_third_slow_write_of_a_minute():
    latency = DiskLatency()
    write(latency, 0, 4)
    write(latency, 10, 0.5)
    write(latency, 20, 1.5)
    assert latency.slowest_recent_seconds(30) == 0
    write(latency, 30, 1)
    assert latency.slowest_recent_seconds(31) == 4
    assert latency.slowest_recent_seconds(65) == 0
    assert latency.slow_writes == 3


def test_a_disk_is_slow_for_a_minute_after_it_has_hung():
    latency = DiskLatency()
    write(latency, 0, 20)
    assert [latency.slowest_recent_seconds(now) for now in (20, 79, 80)] == [20, 20, 0]
