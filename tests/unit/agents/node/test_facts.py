"""Facts about the machine."""

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.pb import core
from orchestra_agent.node import facts, program_platform


def test_reserved_resources_are_not_allocatable() -> None:
    capacity = {"cpu": "4", "memory": "8Gi", "pods": "110"}
    found = facts.allocatable(capacity, {"cpu": "500m", "memory": "1Gi"})
    assert found == {"cpu": "3500m", "memory": "7Gi", "pods": "110"}
    with pytest.raises(OrchestraError, match="--reserved cpu=5 is more than the node has: 4"):
        facts.allocatable(capacity, {"cpu": "5"})


def test_huge_pages_are_not_allocatable_as_memory() -> None:
    capacity = {"memory": "8Gi", "hugepages-2Mi": "512Mi", "hugepages-1Gi": "2Gi"}
    assert facts.allocatable(capacity, {"memory": "512Mi"}) == capacity | {"memory": "5Gi"}


@pytest.mark.parametrize(
    ("machine", "bits", "said"),
    [
        ("x86_64", 64, "amd64"),
        ("x86_64", 32, "386"),
        ("i686", 32, "386"),
        ("aarch64", 64, "arm64"),
        # 32-bit Raspberry Pi OS on its 64-bit kernel, which may report either machine.
        ("aarch64", 32, "arm/v8"),
        ("armv8l", 32, "arm/v8"),
        ("armv7l", 32, "arm/v7"),
        ("armv6l", 32, "arm/v6"),
        ("riscv64", 64, "riscv64"),
        ("ppc64le", 64, "ppc64le"),
    ],
)
def test_architecture_of_programs(machine: str, bits: int, said: str) -> None:
    assert str(program_platform.platform_of_programs(machine, bits)) == f"linux/{said}"


def test_swap_is_reported_only_by_a_machine_that_has_some() -> None:
    meminfo = "MemTotal: 8000 kB\nSwapCached: 4 kB\nSwapTotal:    {} kB\nSwapFree: 8 kB\n"
    assert facts.swap_status(meminfo.format(2048)) == core.NodeSwapStatus(capacity=2 << 20)
    assert facts.swap_status(meminfo.format(0)) is None
    assert facts.swap_status("") is None
