"""The memory limit of all pods on a small machine."""

from pathlib import Path

import pytest

from orchestra_agent.node.memory_reserve import next_limit, unreclaimable_bytes
from orchestra_agent.node.pressure import MIB, EvictionSignal, PressureReading

MEMORY = EvictionSignal.MEMORY


@pytest.mark.parametrize(
    ("available", "pods", "setting", "wanted"),
    [
        pytest.param(145, 150, "", 250, id="the growth of pods does not move the limit"),
        pytest.param(147, 150, "", 250, id="a small change is ignored"),
        pytest.param(105, 150, "", 210, id="another program has grown"),
        pytest.param(185, 150, "", 290, id="another program has ended"),
        pytest.param(30, 150, "", 250, id="the limit never falls below the pods' use"),
        pytest.param(145, 150, "20Mi", 280, id="a lower threshold lowers the reserve"),
        pytest.param(105, 150, "100%", 210, id="a higher threshold does not raise it"),
        pytest.param(145, 150, "0", 250, id="without eviction there is no reserve"),
    ],
)
def test_the_limit_leaves_45_of_400_mib(available: int, pods: int, setting: str, wanted: int) -> None:
    reading = PressureReading({MEMORY: 400 * MIB}, {MEMORY: available * MIB})
    settings = {MEMORY: setting} if setting else {}
    assert next_limit(reading, settings, pods * MIB, 250 * MIB) == wanted * MIB


@pytest.mark.parametrize(
    ("controller", "usage_file", "stat"),
    [
        (
            "memory",
            "memory.usage_in_bytes",
            "active_file 1\ntotal_active_file 100\ntotal_inactive_file 200\n",
        ),
        ("", "memory.current", "shmem 50\nactive_file 100\ninactive_file 170\nslab_reclaimable 30\n"),
    ],
)
def test_caches_do_not_count_as_used(tmp_path: Path, controller: str, usage_file: str, stat: str) -> None:
    folders = {controller: str(tmp_path)}
    assert unreclaimable_bytes({}) is None
    assert unreclaimable_bytes(folders) is None
    (tmp_path / usage_file).write_text("1000\n")
    (tmp_path / "memory.stat").write_text(stat)
    assert unreclaimable_bytes(folders) == 700
