"""What the container of an image finds at /, /etc, /dev, /sys and /sys/fs/cgroup."""

import os
import socket
import stat
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from orchestra_agent.pod_model.spec.security import ALL_CAPABILITIES, DEFAULT_CAPABILITIES, capability_mask
from orchestra_agent.runtime.contract import ResourceLimits, Root, Security, VolumeMount
from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from tests.images import Link, busybox, layer
from tests.integration.agents.runtime.nodes import node_with_version_2
from tests.integration.machine import SLEEP, Machine, groups_named
from tests.needs import needs_root

pytestmark = needs_root

PLAIN = Security(capabilities=DEFAULT_CAPABILITIES | capability_mask(["MKNOD"]))
CONFINED = Security(capabilities=DEFAULT_CAPABILITIES, confined=True)
READ_ONLY = Security(capabilities=DEFAULT_CAPABILITIES, read_only=True)
PRIVILEGED = Security(capabilities=ALL_CAPABILITIES, privileged=True, unmasked=True, seccomp="")
FILES = {"/etc/hosts": "hosts\n", "/etc/hostname": "name\n", "/etc/resolv.conf": "resolver\n"}


def unpacked(folder: Path, archive: bytes) -> str:
    folder.mkdir()
    subprocess.run(["tar", "-xC", folder], input=archive, check=True)
    return str(folder)


@pytest.fixture(scope="module")
def base(tmp_path_factory: pytest.TempPathFactory) -> str:
    return unpacked(tmp_path_factory.mktemp("image") / "base", busybox())


class Pod:
    """A pod whose containers sleep in an image. Its name is also that of its control groups."""

    def __init__(self, machine: Machine, base: str) -> None:
        self.machine = machine
        self.name = f"p{os.urandom(4).hex()}"
        self._base = base

    async def open(self, **words: Any) -> None:
        await self.machine.pod(self.name, **{"own_network": True, "files": FILES, **words})

    async def start(self, name: str, security: Security = PLAIN, top: Any = None, **words: Any) -> int:
        """top: the entries of a layer over busybox."""
        layers = [unpacked(self.machine.directory / f"{name}-layer", layer(top))] if top else []
        root, argv = Root("image", (self._base, *layers)), words.pop("argv", SLEEP)
        return await self.machine.start(self.name, argv, name, security=security, root=root, **words)

    async def sh(self, name: str, script: str) -> list[str]:
        result = await self.machine.runtime.exec_sync(f"{self.name}/{name}/1", ["sh", "-c", script], 100)
        return result.output.split()

    async def writable(self, name: str, paths: str) -> list[str]:
        return await self.sh(name, f"for each in {paths}; do touch $each 2>/dev/null && echo $each; done")


@pytest.fixture
def pod(isolated: Machine, base: str) -> Pod:
    return Pod(isolated, base)


@pytest.fixture
async def pod_in_version_2(tmp_path: Path, base: str) -> AsyncIterator[Pod]:
    async with node_with_version_2(tmp_path) as machine:
        assert machine.runtime.cgroups.version == 2
        yield Pod(machine, base)


async def test_directories_are_the_images_own(pod: Pod) -> None:
    await pod.open()
    await pod.start(
        "c", top={"/etc": (0o2775, 1000), "/run": (0o770, 7), "/tmp/kept": "", "/dev": Link("/tmp")}
    )
    assert await pod.sh("c", "stat -c %u:%a / /etc /run; ls /tmp; stat -fc %T /dev") == [
        "0:755", "1000:2775", "7:770", "kept", "tmpfs",
    ]  # fmt: skip
    # `du -x` and `tar --one-file-system` compare these.
    assert len(set(await pod.sh("c", "stat -c %d / /etc /etc/passwd /tmp/kept"))) == 1


async def test_the_containers_of_a_pod_share_its_files_in_etc(pod: Pod, tmp_path: Path) -> None:
    (tmp_path / "volume").mkdir()
    (tmp_path / "own").write_text("own\n")
    volume, own = str(tmp_path / "volume"), str(tmp_path / "own")
    await pod.open()
    await pod.start("plain", top={"/etc/hosts": "of the image"})
    await pod.start("link", top={"/etc/resolv.conf": Link("../run/systemd/resolve/stub-resolv.conf")})
    await pod.start("outside", top={"/etc/resolv.conf": Link(own)})
    await pod.start("covered", mounts=(VolumeMount(volume, "/etc", False, volume),))
    await pod.start("read-only", READ_ONLY)
    await pod.start("own", mounts=(VolumeMount(own, "/etc/resolv.conf", False, own),))
    await pod.sh("link", "echo changed >/etc/resolv.conf")
    for name in ("plain", "link", "outside", "covered", "read-only"):
        assert await pod.sh(name, f"cat {' '.join(FILES)}") == ["hosts", "name", "changed"], name
    assert await pod.sh("own", "cat /etc/resolv.conf") == ["own"]
    assert await pod.writable("read-only", f"{' '.join(FILES)} /f /tmp/f /run/f /dev/f /dev/shm/f") == [
        "/etc/hosts", "/dev/f", "/dev/shm/f",
    ]  # fmt: skip


async def test_an_image_in_the_nodes_network_has_its_names_and_links(pod: Pod) -> None:
    await pod.open(own_network=False, host_names=True, files={})
    await pod.start("c")
    assert await pod.sh("c", "cat /etc/hostname /etc/hosts; ls /sys/class/net") == [
        os.uname().nodename, *Path("/etc/hosts").read_text().split(), *sorted(name for _, name in socket.if_nameindex()),
    ]  # fmt: skip


async def test_mounts_have_containerds_options_with_and_without_a_preforked_process(pod: Pod) -> None:
    await pod.open()
    await pod.machine.preforked()
    await pod.start("first")
    await pod.start("second", target=f"{pod.name}/first/1")
    for name in ("first", "second"):
        words = await pod.sh(name, "cut -d' ' -f2-4 /proc/mounts")
        options = {
            path: {kind, *rest.split(",")} for path, kind, rest in zip(*[iter(words)] * 3, strict=True)
        }
        assert options["/dev"] >= {"tmpfs", "rw", "nosuid", "size=65536k", "mode=755"}
        assert options["/dev/pts"] >= {"devpts", "gid=5", "mode=620", "ptmxmode=666"}
        assert options["/dev/shm"] >= {"tmpfs", "rw", "nosuid", "nodev", "noexec"}
        assert options["/sys"] >= {"sysfs", "ro", "nosuid", "nodev", "noexec"}
        assert await pod.sh(name, "ls /sys/firmware/* /sys/class/net/* -d 2>/dev/null") == [
            "/sys/class/net/lo"
        ]
        assert await pod.sh(name, "mknod /dev/mine c 1 5 && head -c 3 /dev/mine | wc -c") == ["3"]


async def test_a_privileged_container_has_its_own_files_for_the_nodes_devices(pod: Pod) -> None:
    await pod.open()
    await pod.start("plain")
    pid = await pod.start("c", PRIVILEGED)
    theirs, own = os.stat("/dev/loop-control"), os.stat(f"/proc/{pid}/root/dev/loop-control")
    assert stat.S_ISCHR(own.st_mode)
    assert (own.st_rdev, own.st_mode, own.st_gid) == (theirs.st_rdev, theirs.st_mode, theirs.st_gid)
    assert not os.path.samestat(own, theirs)
    change = "echo 1400 2>/dev/null >/sys/class/net/lo/mtu; cat /sys/class/net/lo/mtu"
    assert (await pod.sh("plain", f"({change}) 2>/dev/null"), await pod.sh("c", change)) == (
        ["65536"],
        ["1400"],
    )


@pytest.mark.parametrize("security", [PLAIN, CONFINED, PRIVILEGED], ids=["plain", "confined", "privileged"])
async def test_a_container_finds_its_limits_and_is_in_each_group_that_it_sees(
    pod: Pod, security: Security
) -> None:
    await pod.open()
    await pod.start("c", security, limits=ResourceLimits(memory=128 << 20, cpu_limit=500))
    limits = "memory.max memory/memory.limit_in_bytes cpu.max cpu/cpu.cfs_quota_us"
    assert (await pod.sh("c", f"cd /sys/fs/cgroup; cat {limits} 2>/dev/null"))[:2] == [
        str(128 << 20),
        "50000",
    ]
    assert await pod.sh("c", "cd /sys/fs/cgroup; cat cpuset.cpus.effective cpuset/cpuset.cpus 2>/dev/null")
    # The JVM and Go find their limits by comparing these two files.
    points = await pod.sh("c", "awk '/ - cgroup2? / {print $5}' /proc/self/mountinfo")
    roots = await pod.sh("c", "awk '/ - cgroup2? / {print $4}' /proc/self/mountinfo")
    assert set(roots) <= set(await pod.sh("c", "cut -d: -f3 /proc/self/cgroup"))
    for point in points:
        assert await pod.sh("c", f"grep -qx $$ {point}/cgroup.procs && echo in") == ["in"], point
    if security is not PLAIN:
        assert await pod.sh("c", f"find {' '.join(points)} -mindepth 1 -type d") == []
    made = await pod.sh(
        "c", f"for each in {' '.join(points)}; do mkdir $each/g 2>/dev/null && echo $each; done"
    )
    assert made == (points if security is PRIVILEGED else [])
    await pod.machine.runtime.close_sandbox(pod.name)
    assert groups_named(pod.name) == []


# As an init system does, it moves into a child of its group in each hierarchy. It also freezes a process.
INIT = """
for top in $(awk '/ - cgroup2? / {print $5}' /proc/self/mountinfo); do
    mkdir $top/init $top/paused
    for file in cpuset.cpus cpuset.mems; do [ ! -e $top/tasks -o ! -e $top/$file ] || cat $top/$file >$top/init/$file; done
    echo $$ >$top/init/cgroup.procs
done
sleep 1000 &
cd /sys/fs/cgroup
if [ -d freezer ]; then echo $! >freezer/paused/tasks; echo FROZEN >freezer/paused/freezer.state; fi
echo up
exec sleep 1000
"""


async def check_init_system(pod: Pod) -> None:
    await pod.open()
    pid = await pod.start("c", PRIVILEGED, argv=["sh", "-ec", INIT])
    await pod.machine.until_said(pod.name, "up", "c")
    mounted = cgroupfs.own_groups(f"/proc/{pod.machine.runtime.spawner_pid}", every=True)
    for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines():
        _, names, path = line.split(":", 2)
        assert f"/{pod.name}/c.1" in path or names.split(",")[0] not in mounted, line
    assert await pod.sh("c", "echo inside") == ["inside"]
    assert (await pod.machine.runtime.stats(pod.name))[f"{pod.name}/c/1"].processes >= 2


async def check_nothing_is_left(pod: Pod) -> None:
    await pod.machine.runtime.kill(f"{pod.name}/c/1")
    await pod.machine.exit()
    await pod.machine.runtime.close_sandbox(pod.name)
    assert groups_named(pod.name) == []


async def test_an_init_system_manages_groups_below_its_own(pod: Pod) -> None:
    await check_init_system(pod)
    await check_nothing_is_left(pod)


async def test_in_version_2_a_command_joins_the_init_system(pod_in_version_2: Pod) -> None:
    await check_init_system(pod_in_version_2)
    assert await pod_in_version_2.sh("c", "grep ^0: /proc/self/cgroup") == ["0::/init"]
    await check_nothing_is_left(pod_in_version_2)


async def test_in_version_2_only_an_agent_for_the_node_sees_its_groups(pod_in_version_2: Pod) -> None:
    pod = pod_in_version_2
    await pod.open()
    await pod.start("plain")
    await pod.start("agent", PRIVILEGED, mounts=(VolumeMount("/sys", "/host/sys", True, "/sys"),))
    assert await pod.sh("plain", "grep ^0: /proc/self/cgroup; stat -fc %t /sys/fs/cgroup") == [
        "0::/",
        "63677270",
    ]
    assert await pod.sh("plain", "grep -cx $$ /sys/fs/cgroup/cgroup.procs") == ["1"]
    assert await pod.writable("plain", "/sys/fs/cgroup/cgroup.procs") == []
    (path,) = await pod.sh("agent", "sed -n s/^0:://p /proc/self/cgroup")
    assert path.endswith(f"/{pod.name}/agent.1")
    assert await pod.sh("agent", f"grep -cx $$ /sys/fs/cgroup{path}/cgroup.procs") == ["1"]
