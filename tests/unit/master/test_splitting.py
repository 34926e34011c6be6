"""How many processes a master chooses to be, and what they add up."""

import pytest

from orchestra.aio.prometheus import Metrics
from orchestra.base.errors import TooManyRequests
from orchestra.master.processes.metrics import merge_metrics
from orchestra.master.splitting import MachineResources, machine_resources, process_count_for
from orchestra.security.auth.limits import CallerLimits, CallerUsage, Charges
from orchestra.security.auth.model import User

GIB = 1 << 30


@pytest.mark.parametrize(
    ("cores", "gib", "count"),
    [(2, 64, 1), (3.5, 64, 1), (4, 2, 1), (4, 4, 3), (4, 8, 4), (16, 6, 5), (64, 256, 6)],
)
def test_the_number_of_processes_follows_cores_and_memory(cores, gib, count):
    assert process_count_for(MachineResources(cores, gib * GIB)) == count


@pytest.mark.parametrize(
    ("own", "files"),
    [
        (
            "0::/a/b",
            {"a/cpu.max": "50000 100000", "a/b/cpu.max": "max 100000", "a/b/memory.max": "4096"},
        ),
        (
            "3:cpu,cpuacct:/a\n2:memory:/a/b\n1:name=systemd:/",
            {
                "cpu,cpuacct/cpu.cfs_quota_us": "-1",
                "cpu,cpuacct/cpu.cfs_period_us": "100000",
                "cpu,cpuacct/a/cpu.cfs_quota_us": "50000",
                "cpu,cpuacct/a/cpu.cfs_period_us": "100000",
                "memory/a/memory.limit_in_bytes": "4096",
            },
        ),
    ],
)
def test_the_tightest_control_group_above_the_master_counts(tmp_path, own, files):
    for name, text in {"own": own, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    assert machine_resources(tmp_path, tmp_path / "own") == MachineResources(0.5, 4096)


def test_what_a_caller_uses_at_one_process_counts_at_another():
    ada, limits = User("ada"), CallerLimits(requests_per_second=2, streams=1)
    one, other = CallerUsage(limits), CallerUsage(limits)
    one.unshared = Charges()
    for _ in range(4):
        one.count_request(ada, 0)
    one.open_stream(ada)
    other.add(one.take_unshared(), 0)
    with pytest.raises(TooManyRequests, match="requests a second"):
        other.count_request(ada, 0)
    with pytest.raises(TooManyRequests, match="streams open"):
        other.open_stream(ada)
    one.close_stream(ada)
    other.add(one.take_unshared(), 1)
    other.count_request(ada, 1)
    other.open_stream(ada)


def test_a_scrape_has_the_master_once_and_each_process_by_its_name():
    scrapes = {name: Metrics() for name in ("store", "api-1", "controllers")}
    for name, scrape in scrapes.items():
        scrape.gauge("etcd_server_is_leader", "Leads.", int(name == "controllers"))
        scrape.gauge("orchestra_streams", "Open.", len(name))
    scrapes["api-1"].counter("calls_total", "Calls.", 7, code="a {b} c")
    assert [line for line in merge_metrics(scrapes).text().splitlines() if not line.startswith("#")] == [
        "etcd_server_is_leader 1",
        'orchestra_streams{process="store"} 5',
        'orchestra_streams{process="api-1"} 5',
        'orchestra_streams{process="controllers"} 11',
        'calls_total{process="api-1",code="a {b} c"} 7',
    ]
