"""The statistics of cgroup v2 and of volumes, from the kernel's text to the kubelet's pages."""

import pytest

from orchestra.kubelet.usage_pages import KubeletPages
from orchestra.pb import core
from orchestra.pb.metrics_v1_pb2 import Counters, NodeStats
from orchestra_agent.server.monitoring.counters import device_counters, pressure_counters
from orchestra_agent.volumes.stats import VolumeStats

PRESSURE = """some avg10=1.25 avg60=0.00 avg300=0.00 total=2500000
full avg10=0.00 avg60=0.00 avg300=0.00 total=7
"""


def test_reads_writes_and_pressure_reach_the_pages():
    container = Counters(uid="u", container="c", values=pressure_counters("io", PRESSURE))
    # No machine has these devices. The first has no fields, and lacks its line break.
    devices = device_counters(container, "4000:0 4000:1 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=0\n4000:2\n")
    pod = core.Pod(metadata={"name": "web", "namespace": "default", "uid": "u"})
    pages = KubeletPages("n", [pod], NodeStats(counters=[container, *devices]), 0)
    labels = 'container="c",id="/kubepods/podu/c",image="node",name="u/c",namespace="default",pod="web"'
    on_device = labels.replace(",id=", ',device="4000:1",id=')
    assert {line for line in pages.cadvisor().text().splitlines() if line[0] != "#"} == {
        f"container_pressure_io_waiting_seconds_total{{{labels}}} 2.5",
        f"container_pressure_io_stalled_seconds_total{{{labels}}} 7e-06",
        f"container_fs_reads_bytes_total{{{on_device}}} 1.0",
        f"container_fs_writes_bytes_total{{{on_device}}} 2.0",
        f"container_fs_reads_total{{{on_device}}} 3.0",
        f"container_fs_writes_total{{{on_device}}} 4.0",
    }
    some = pages.summary()["pods"][0]["containers"][0]["io"]["psi"]["some"]
    assert some == {"total": 2_500_000, "avg10": 1.25, "avg60": 0, "avg300": 0}


@pytest.mark.parametrize(
    ("size", "used", "free_on_disk", "expected"),
    [
        (100, 30, 500, (100, 70)),
        (100, 130, 500, (100, 0)),
        (100, 30, 2, (100, 2)),
        (9000, 30, 500, (1000, 500)),
    ],
)
def test_a_volume_is_full_at_its_size_or_with_its_disk(size, used, free_on_disk, expected):
    stats = VolumeStats(capacity_bytes=1000, available_bytes=free_on_disk, used_bytes=used).within(size)
    assert (stats.capacity_bytes, stats.available_bytes) == expected
