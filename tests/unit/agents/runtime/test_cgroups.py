"""Control groups of both versions, over ordinary files; tests/integration has real ones."""

from pathlib import Path

import pytest

from orchestra_agent.runtime.spawner.control_groups import cgroupfs, huge_pages
from orchestra_agent.runtime.spawner.control_groups.cgroupfs import preferred_versions
from orchestra_agent.runtime.spawner.control_groups.cgroups import (
    Cgroups,
    clear,
    group_of,
    node_group,
)
from orchestra_agent.runtime.spawner.control_groups.limit_files import shares_of, weight_of
from orchestra_agent.runtime.spawner.protocol.request_parts import LimitValues

TAG = 0xABC
NODE = node_group(TAG)
V1_FILES = {
    "memory": ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes"),
    "cpu": ("cpu.shares", "cpu.cfs_quota_us"),
    "cpuacct": (),
    "pids": ("pids.max",),
}
V2_FILES = (
    "cgroup.subtree_control",
    "cpu.weight",
    "cpu.max",
    "memory.max",
    "memory.swap.max",
    "memory.oom.group",
    "pids.max",
    "cgroup.kill",
)


def proc(root: Path, mounts: list[str], groups: list[str]) -> str:
    """A directory with the files mountinfo and cgroup of /proc/self."""
    folder = root / "proc"
    folder.mkdir(parents=True)
    (folder / "mountinfo").write_text("".join(f"{line}\n" for line in mounts))
    (folder / "cgroup").write_text("".join(f"{line}\n" for line in groups))
    return str(folder)


def folder_with(path: Path, names: tuple[str, ...]) -> Path:
    path.mkdir(parents=True, exist_ok=True)
    for name in names:
        (path / name).write_text("")
    return path


def first_version(root: Path) -> str:
    """A hierarchy for each controller, with this process in /service. The groups' files exist already."""
    mounts, groups = [], []
    for number, (name, files) in enumerate(V1_FILES.items()):
        mounts.append(f"3{number} 29 0:2{number} / {root}/{name} rw - cgroup cgroup rw,{name}")
        groups.append(f"{number + 1}:{name}:/service")
        for way in (NODE, f"{NODE}/pod", f"{NODE}/pod/main.1"):
            folder_with(root / name / "service" / way, files)
    return proc(root, mounts, groups)


def second_version(root: Path, own: str = "/", controllers: str = "cpuset cpu io memory pids") -> str:
    mounted = folder_with(root / "unified", ("cgroup.subtree_control", "cgroup.procs"))
    for way in (NODE, f"{NODE}/pod", f"{NODE}/pod/main.1"):
        folder_with(mounted / way, V2_FILES)
    for way in ("", NODE, f"{NODE}/pod"):
        (mounted / way / "cgroup.controllers").write_text(controllers)
        (mounted / way / "cgroup.subtree_control").write_text(controllers)
    return proc(root, [f"30 29 0:26 / {mounted} rw - cgroup2 cgroup2 rw"], [f"0::{own}"])


def test_v1_has_a_group_for_each_controller_below_the_agents_own(tmp_path: Path) -> None:
    groups = Cgroups.create(TAG, first_version(tmp_path))
    assert (groups.version, groups.missing) == (1, "")
    groups.make("pod", {"pids": 100})
    groups.make("pod/main.1", {"cpu_request": 500, "cpu_limit": 1500, "memory": 1 << 20})
    groups.limit("pod/main.1", {"pids": 0})

    def said(controller: str, name: str, way: str = "pod/main.1") -> str:
        return (tmp_path / controller / "service" / NODE / way / name).read_text()

    assert said("pids", "pids.max", "pod") == "100"
    assert said("pids", "pids.max") == "max"
    assert said("cpu", "cpu.shares") == "512"
    assert said("cpu", "cpu.cfs_quota_us") == "150000"
    assert (
        said("memory", "memory.limit_in_bytes") == said("memory", "memory.memsw.limit_in_bytes") == "1048576"
    )
    assert len(groups.join_files("pod/main.1")) == 4


@pytest.mark.parametrize(
    ("own", "may_use_top", "is_delegated", "is_in_container", "expected"),
    [
        ("/system.slice/orchestra-agent.service", True, False, False, False),
        ("/system.slice/orchestra-agent.service", True, False, True, False),
        ("/system.slice/orchestra-agent.service", True, True, True, True),
        ("/user.slice/session-1.scope", False, False, True, True),
        ("", True, False, True, True),
    ],
)
def test_pods_stay_out_of_a_unit_of_systemd_in_a_container_too(
    own: str, may_use_top: bool, is_delegated: bool, is_in_container: bool, expected: bool
) -> None:
    found = cgroupfs.may_use_own_group(
        own, may_use_top=may_use_top, is_delegated=is_delegated, is_in_container=is_in_container
    )
    assert found == expected


def test_v2_has_one_group(tmp_path: Path) -> None:
    groups = Cgroups.create(TAG, second_version(tmp_path))
    assert (groups.version, groups.missing, groups.missing_controllers) == (2, "", [])
    groups.make("pod", {"memory": 0, "cpu_limit": 0})
    groups.limit("pod", {"memory": 0, "cpu_limit": 0})
    groups.make_container(
        "pod/main.1", {"cpu_request": 1000, "cpu_limit": 250, "memory": 4096}, (), as_docker=False
    )
    run = tmp_path / "unified" / NODE / "pod" / "main.1"
    said = {name: (run / name).read_text() for name in V2_FILES}
    assert said["cpu.weight"] == str(weight_of(1024)) == "39"
    assert said["cpu.max"] == "25000 100000"
    assert (said["memory.max"], said["memory.swap.max"], said["memory.oom.group"]) == ("4096", "0", "1")
    assert (run.parent / "memory.max").read_text() == "max"
    assert (run.parent / "cpu.max").read_text() == "max 100000"
    assert groups.kill("pod/main.1")
    assert (run / "cgroup.kill").read_text() == "1"
    assert groups.join_files("pod/main.1") == [f"{run}/cgroup.procs"]


@pytest.mark.parametrize(("as_docker", "expected"), [(False, "1"), (True, "")])
def test_an_oom_kill_ends_the_whole_container_unless_it_is_dockers(
    tmp_path: Path, as_docker: bool, expected: str
) -> None:
    groups = Cgroups.create(TAG, second_version(tmp_path))
    setting = tmp_path / "unified" / NODE / "pod" / "main.1" / "memory.oom.group"
    groups.make_container("pod/main.1", {"memory": 0}, (), as_docker=as_docker)
    assert setting.read_text() == expected
    groups.limit("pod/main.1", {"memory": 8192})
    assert setting.read_text() == expected


@pytest.mark.parametrize(("swap", "expected"), [(2048, "2048"), (-1, "max")])
def test_dockers_weight_and_swap_in_the_second_version(tmp_path: Path, swap: int, expected: str) -> None:
    groups = Cgroups.create(TAG, second_version(tmp_path))
    run = tmp_path / "unified" / NODE / "pod" / "main.1"
    limits: LimitValues = {"cpu_request": 0, "cpu_shares": 512, "memory": 4096, "swap": swap, "swappiness": 0}
    groups.make_container("pod/main.1", limits, (), as_docker=True)
    assert [(run / name).read_text() for name in ("cpu.weight", "memory.swap.max")] == ["50", expected]


@pytest.mark.parametrize(("as_docker", "unrequested"), [(False, "0"), (True, "")])
def test_a_container_gets_only_the_huge_pages_that_it_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, as_docker: bool, unrequested: str
) -> None:
    for kibibytes, pages in ((64, 0), (2048, 8), (1 << 20, 1)):
        pool = folder_with(tmp_path / "pools" / f"hugepages-{kibibytes}kB", ())
        (pool / "nr_hugepages").write_text(f"{pages}\n")
    monkeypatch.setattr(huge_pages, "POOLS", str(tmp_path / "pools"))
    assert huge_pages.pools() == {2 << 20: 16 << 20, 1 << 30: 1 << 30}
    groups = Cgroups.create(TAG, second_version(tmp_path))
    files = ("hugetlb.2MB.max", "hugetlb.2MB.rsvd.max", "hugetlb.1GB.max", "hugetlb.1GB.rsvd.max")
    pod = folder_with(tmp_path / "unified" / NODE / "pod", files)
    run = folder_with(pod / "main.1", files)
    groups.make_pod("pod", {}, [(2 << 20, 6 << 20)])
    groups.make_container("pod/main.1", {}, [(2 << 20, 4 << 20)], as_docker=as_docker)
    assert [(pod / name).read_text() for name in files] == ["6291456", "6291456", "", ""]
    assert [(run / name).read_text() for name in files] == ["4194304", "4194304", unrequested, unrequested]
    for parent in (pod, pod.parent, pod.parent.parent):
        assert (parent / "cgroup.subtree_control").read_text().startswith("+hugetlb")


def test_cached_files_do_not_block_a_lower_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    groups = Cgroups.create(TAG, second_version(tmp_path))
    pod = folder_with(tmp_path / "unified" / NODE / "pod", ("memory.reclaim",))
    (pod / "memory.stat").write_text(f"anon {10 << 20}\ninactive_file {60 << 20}\nactive_file {30 << 20}\n")

    def current(path: str) -> int:
        """Plays the kernel, which frees as much as it is asked to."""
        reclaimed = int((pod / "memory.reclaim").read_text() or 0)
        return (100 << 20) - reclaimed if path.endswith("memory.current") else 0

    monkeypatch.setattr(cgroupfs, "read_number", current)
    with pytest.raises(OSError, match="more memory is in use"):
        groups.limit("pod", {"memory": 8 << 20})
    assert not (pod / "memory.reclaim").read_text()
    groups.limit("pod", {"memory": 20 << 20})
    assert (pod / "memory.max").read_text() == str(20 << 20)


def test_a_limit_below_current_memory_usage_is_refused(tmp_path: Path) -> None:
    groups = Cgroups.create(TAG, second_version(tmp_path))
    (tmp_path / "unified" / NODE / "pod" / "memory.current").write_text("5000\n")
    with pytest.raises(OSError, match="more memory is in use"):
        groups.limit("pod", {"memory": 4096})


def test_v2_changes_the_cpu_limit_unless_a_lower_memory_limit_is_refused(tmp_path: Path) -> None:
    groups = Cgroups.create(TAG, second_version(tmp_path))
    run = tmp_path / "unified" / NODE / "pod" / "main.1"
    groups.limit("pod/main.1", {"cpu_limit": 600, "memory": 8192})
    (run / "memory.current").write_text("12288\n")
    with pytest.raises(OSError, match="more memory is in use"):
        groups.limit("pod/main.1", {"cpu_limit": 300, "memory": 4096})
    assert [(run / name).read_text() for name in ("cpu.max", "memory.max")] == ["60000 100000", "8192"]
    groups.limit("pod/main.1", {"cpu_limit": 300, "memory": 8192})
    assert (run / "cpu.max").read_text() == "30000 100000"


def test_v2_usage_and_oom_kills_are_read(tmp_path: Path) -> None:
    groups = Cgroups.create(TAG, second_version(tmp_path))
    run = tmp_path / "unified" / NODE / "pod" / "main.1"
    (run / "cpu.stat").write_text("usage_usec 2500000\nuser_usec 1\n")
    (run / "memory.current").write_text("9000\n")
    (run / "memory.stat").write_text("anon 1\ninactive_file 1000\n")
    (run / "memory.events").write_text("low 0\noom 3\noom_kill 2\n")
    (run / "pids.current").write_text("7\n")
    (run / "cgroup.procs").write_text("12\n13\n")
    assert groups.usage("pod/main.1") == (2500, 8000, 7)
    assert groups.oom_kills("pod/main.1") == 2
    assert groups.processes("pod/main.1") == [12, 13]


def test_a_missing_controller_is_named(tmp_path: Path) -> None:
    groups = Cgroups.create(TAG, second_version(tmp_path, controllers="memory pids"))
    assert (groups.version, groups.missing) == (2, "no cpu controller")


def test_other_controllers_are_used_without_a_memory_controller(tmp_path: Path) -> None:
    """The default of Raspberry Pi OS."""
    groups = Cgroups.create(TAG, second_version(tmp_path, controllers="cpuset cpu io pids"))
    assert (groups.version, groups.missing) == (2, "no memory controller")
    assert (groups.missing_controllers, groups.measures_usage) == (["memory"], False)
    groups.make("pod", {"pids": 100, "memory": 1 << 20})
    groups.make("pod/main.1", {"cpu_limit": 250, "memory": 1 << 20})
    pod = tmp_path / "unified" / NODE / "pod"
    assert (pod / "pids.max").read_text() == "100"
    assert (pod / "main.1" / "cpu.max").read_text() == "25000 100000"


def test_v1_works_with_a_missing_controller(tmp_path: Path) -> None:
    told = Path(first_version(tmp_path))
    lines = (told / "mountinfo").read_text().splitlines()
    (told / "mountinfo").write_text("\n".join(line for line in lines if not line.endswith(",cpuacct")))
    groups = Cgroups.create(TAG, str(told))
    # All limits are enforced, but cpu time is not counted.
    assert (groups.version, groups.missing_controllers, groups.measures_usage) == (1, [], False)
    (told / "mountinfo").write_text("\n".join(line for line in lines if not line.endswith(",memory")))
    groups = Cgroups.create(TAG, str(told))
    assert (groups.version, groups.missing_controllers) == (1, ["memory"])
    groups.make("pod/main.1", {"cpu_request": 500, "memory": 1 << 20, "pids": 7})
    assert (tmp_path / "pids" / "service" / NODE / "pod" / "main.1" / "pids.max").read_text() == "7"
    assert len(groups.join_files("pod/main.1")) == 3


ALL = ["cpuset", "cpu", "io", "memory", "pids"]


@pytest.mark.parametrize(
    ("unified", "apart", "order"),
    [
        (ALL, [], [2]),
        ([], ["memory", "cpu", "cpuacct", "pids"], [1]),
        # The default of Raspberry Pi OS, and systemd's hybrid layout.
        (["cpuset", "cpu", "io", "pids"], [], [2]),
        ([], ["cpu", "cpuacct", "pids"], [1]),
        (["cpu"], ["cpu", "cpuacct", "pids"], [1, 2]),
        (["cpu", "pids"], ["memory"], [1, 2]),
        (["memory"], ["cpu", "pids"], [2, 1]),
        (["pids"], ["pids"], [2, 1]),
        (["cpuset", "io"], ["cpuacct"], []),
        ([], [], []),
    ],
)
def test_the_version_with_more_controllers_is_preferred(
    unified: list[str], apart: list[str], order: list[int]
) -> None:
    assert preferred_versions(unified, apart) == order


def test_the_other_version_is_used_when_one_fails(tmp_path: Path) -> None:
    told = Path(first_version(tmp_path))
    unified = folder_with(tmp_path / "unified", ("cgroup.subtree_control",))
    (unified / "cgroup.controllers").write_text(" ".join(ALL))
    # A file is in the place of the node's group.
    (unified / NODE).write_text("")
    with (told / "mountinfo").open("a") as mounts, (told / "cgroup").open("a") as own:
        mounts.write(f"40 29 0:30 / {unified} rw - cgroup2 cgroup2 rw\n")
        own.write("0::/\n")
    groups = Cgroups.create(TAG, str(told))
    assert (groups.version, groups.missing) == (1, "")


def test_without_control_groups_all_methods_do_nothing(tmp_path: Path) -> None:
    groups = Cgroups.create(TAG, proc(tmp_path, [], ["0::/"]))
    assert (groups.version, groups.measures_usage) == (0, False)
    assert groups.missing == "no control groups are mounted"
    groups.make("pod", {"memory": 1})
    assert groups.join_files("pod") == []
    assert groups.processes("pod") == []
    assert not groups.finish("pod")
    assert not groups.kill("pod")


def test_groups_of_a_dead_spawner_are_removed_from_every_hierarchy(tmp_path: Path) -> None:
    mounted = tmp_path / "memory"
    left = mounted / "system.slice" / "orchestra-agent.service" / NODE
    (left / "pod" / "main.1").mkdir(parents=True)
    other = mounted / node_group(TAG + 1)
    other.mkdir()
    clear(TAG, proc(tmp_path, [f"30 29 0:26 / {mounted} rw - cgroup cgroup rw,memory"], ["1:memory:/"]))
    assert left.parent.exists()
    assert not left.exists()
    assert other.exists()


@pytest.mark.parametrize("runs_in_its_pod", [False, True])
def test_only_an_agent_in_another_nodes_pod_searches_that_node(tmp_path: Path, runs_in_its_pod: bool) -> None:
    mounted = tmp_path / "memory"
    container = f"{node_group(TAG + 1)}/pod/main.1"
    (mounted / container / NODE).mkdir(parents=True)
    own = f"1:memory:/{container if runs_in_its_pod else ''}"
    clear(TAG, proc(tmp_path, [f"30 29 0:26 / {mounted} rw - cgroup cgroup rw,memory"], [own]))
    assert (mounted / container / NODE).exists() != runs_in_its_pod


@pytest.mark.parametrize(
    ("millis", "shares", "weight"), [(0, 2, 1), (100, 102, 4), (1000, 1024, 39), (10**9, 262_144, 10_000)]
)
def test_shares_and_weights_equal_the_kubelets(millis: int, shares: int, weight: int) -> None:
    assert (shares_of(millis), weight_of(shares)) == (shares, weight)


@pytest.mark.parametrize(("millis", "weight"), [(1, "1"), (1000, "100"), (4000, "400"), (256_000, "10000")])
def test_each_core_of_the_node_weighs_as_much_as_a_service(tmp_path: Path, millis: int, weight: str) -> None:
    Cgroups.create(TAG, second_version(tmp_path)).limit("", {"cpu_request": millis})
    assert (tmp_path / "unified" / NODE / "cpu.weight").read_text() == weight


def test_each_run_has_a_group_below_its_pods() -> None:
    assert group_of("uid/main/12") == "uid/main.12"
