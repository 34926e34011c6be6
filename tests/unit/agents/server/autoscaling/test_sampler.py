"""The working set of a control group of version 2, from files like the kernel's."""

from pathlib import Path

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.server.autoscaling.sampler import ContainerCgroup, find_counter_files

MIB = 1 << 20


def test_the_working_set_leaves_out_idle_page_cache_and_follows_changes(tmp_path: Path) -> None:
    assert find_counter_files({"": str(tmp_path)}) is None
    (tmp_path / "memory.current").touch()
    (folder := tmp_path / "main.1").mkdir()
    group = ContainerCgroup(find_counter_files({"": str(tmp_path)}), "main.1", keeps_open=True)

    def working_set_mib(seconds: int, cpu_ms: int, usage_mib: int, inactive_mib: int) -> int:
        (folder / "cpu.stat").write_text(f"usage_usec {cpu_ms * 1000}\nuser_usec 1\n")
        (folder / "memory.current").write_text(f"{usage_mib * MIB}\n")
        (folder / "memory.stat").write_text(f"active_file 1\ninactive_file {inactive_mib * MIB}\n")
        cpu_ns, memory = group.read(seconds * NS_PER_SECOND)
        assert cpu_ns == cpu_ms * 1_000_000
        return memory // MIB

    assert working_set_mib(0, 10, 100, 60) == 40
    assert working_set_mib(1, 20, 500, 460) == 40
    assert working_set_mib(2, 30, 600, 460) == 140
    # The kernel moves pages between its lists while the container does nothing.
    assert working_set_mib(17, 30, 600, 500) == 100
    group.close()
