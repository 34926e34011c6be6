"""Memory limits and devices on nodes that lack control groups, or have another version of them."""

import os
import stat
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from orchestra_agent.pod_model.spec.security import ALL_CAPABILITIES, DEFAULT_CAPABILITIES, capability_mask
from orchestra_agent.runtime.contract import ResourceLimits, Root, RuntimeFailure, Security, VolumeMount
from orchestra_agent.runtime.spawner.control_groups import cgroupfs, device_rules
from tests.images import busybox
from tests.integration.agents.runtime.nodes import node_without
from tests.integration.machine import SLEEP, Machine
from tests.needs import needs_root

pytestmark = needs_root

MIB = 1 << 20
MAY_MKNOD = DEFAULT_CAPABILITIES | capability_mask(["MKNOD"])


# -- memory ----------------------------------------------------------------------------------------


def python(code: str) -> list[str]:
    return [
        sys.executable,
        "-S",
        "-c",
        f"import mmap, os, time; {code}; print('full', flush=True); time.sleep(1000)",
    ]


# Version 2 goes too, because it may have the controller.
@pytest.fixture(params=[{"memory", ""}, None], ids=["other controllers", "no control groups"])
async def pi(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Machine]:
    async with node_without(request.param, tmp_path) as machine:
        assert "memory" in machine.runtime.cgroups.missing_controllers
        yield machine


async def test_only_memory_in_use_counts(pi: Machine) -> None:
    await pi.pod("p")
    limits = ResourceLimits(memory=64 * MIB)
    modest = {
        "reserves": "m = mmap.mmap(-1, 1 << 30, mmap.MAP_PRIVATE)",
        "forks": "b = b'x' * (30 << 20); os.fork(); os.fork()",
    }
    for name, code in modest.items():
        await pi.start("p", python(code), name, limits=limits)
        await pi.until_said("p", "full", name)
    # Each of its processes is within the limit.
    await pi.start("p", python("os.fork(); b = b'x' * (40 << 20)"), "greedy", limits=limits)
    ended = await pi.exit()
    assert (ended.container, ended.code, ended.oom_killed) == ("p/greedy/1", 137, True)
    # The measurement that found it has seen the others too.
    for name in modest:
        await pi.runtime.kill(f"p/{name}/1")
        assert not (await pi.exit()).oom_killed


async def test_a_resized_limit_holds_and_one_below_the_use_is_refused(pi: Machine) -> None:
    await pi.pod("p")
    await pi.start("p", python("b = b'x' * (30 << 20)"))
    await pi.until_said("p", "full")
    with pytest.raises(RuntimeFailure, match="more memory is in use"):
        await pi.runtime.set_limits("p/main/1", ResourceLimits(memory=20 * MIB))
    await pi.runtime.set_limits("p/main/1", ResourceLimits(memory=50 * MIB))
    await pi.runtime.exec_sync("p/main/1", python("b = b'x' * (30 << 20)"), 100)
    assert (await pi.exit()).oom_killed


async def test_files_in_memory_count_for_the_pod(pi: Machine) -> None:
    await pi.pod("p", limits=ResourceLimits(memory=32 * MIB))
    await pi.start("p", ["sh", "-c", "head -c 40M /dev/zero >/dev/shm/file; sleep 1000"])
    assert (await pi.exit()).oom_killed


# -- devices ---------------------------------------------------------------------------------------


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[str]:
    """A loop device over a file of this test."""
    (tmp_path / "disk").write_bytes(b"on the disk\n".ljust(MIB, b"\0"))
    path = subprocess.check_output(["losetup", "-f", "--show", tmp_path / "disk"], text=True).strip()
    yield path
    subprocess.run(["losetup", "-d", path], check=True)


def tries(path: str, like: str = "") -> list[str]:
    """A command that prints what it can do with a device. like: the device for which it first makes a file."""
    number = os.stat(like).st_rdev if like else 0
    make = f"mknod {path} b {os.major(number)} {os.minor(number)} || exit 0;" * bool(like)
    return [
        "sh",
        "-c",
        f"exec 2>/dev/null; {make} (: <{path}) && echo read; (: >>{path}) && echo write; true",
    ]


@pytest.mark.parametrize("hidden", [set(), {"devices", ""}, None], ids=["all", "some", "none"])
async def test_a_container_opens_only_the_devices_that_it_is_given(hidden, disk: str, tmp_path: Path) -> None:
    plain, volume = Security(capabilities=MAY_MKNOD), str(tmp_path / "volume")
    os.mkdir(volume)
    os.mknod(f"{volume}/left", stat.S_IFBLK | 0o666, os.stat(disk).st_rdev)
    cases = {
        "makes": (tries("/tmp/disk", disk), plain, (), ""),
        "makes-in-volume": (tries("/v/disk", disk), plain, (VolumeMount(volume, "/v", False, volume),), ""),
        "finds": (tries("/v/left"), plain, (VolumeMount(volume, "/v", False, volume),), ""),
        "sub-path": (tries("/disk"), plain, (VolumeMount(f"{volume}/left", "/disk", False, volume),), ""),
        "annotated": (tries(disk), Security(devices=(disk,)), (), "read write"),
        "volume": (tries("/disk"), plain, (VolumeMount(disk, "/disk", False, disk),), "read write"),
        "privileged": (tries("/tmp/disk", disk), Security(capabilities=ALL_CAPABILITIES, privileged=True), (), "read write"),
        "null": (tries("/dev/null"), plain, (), "read write"),
    }  # fmt: skip
    if hidden == set():
        cases["read-only"] = (tries("/disk"), plain, (VolumeMount(disk, "/disk", True, disk),), "read")
    async with node_without(hidden, tmp_path) as machine:
        await machine.pod("p")
        for name, (argv, security, mounts, expected) in cases.items():
            await machine.start("p", argv, name, mounts, security=security)
            assert (await machine.exit()).code == 0
            assert machine.said("p", name).split() == expected.split(), name
        await machine.start("p", SLEEP, security=plain)
        assert (await machine.runtime.exec_sync("p/main/1", tries("/tmp/disk", disk), 100)).output == ""


@pytest.fixture
def root(disk: str, tmp_path: Path) -> Root:
    """An image that has a file for the disk."""
    (tmp_path / "image").mkdir()
    subprocess.run(["tar", "-xC", tmp_path / "image"], input=busybox(), check=True)
    os.mknod(tmp_path / "image/disk", stat.S_IFBLK | 0o666, os.stat(disk).st_rdev)
    return Root("image", (str(tmp_path / "image"),))


@pytest.mark.parametrize("hidden", [set(), None], ids=["all", "none"])
async def test_an_image_opens_no_disk_that_it_has_or_makes(
    hidden, disk: str, root: Root, tmp_path: Path
) -> None:
    cases = {
        "plain": (Security(capabilities=MAY_MKNOD), ""),
        "given": (Security(capabilities=MAY_MKNOD, devices=(disk,)), "read write"),
        "read-only": (Security(capabilities=MAY_MKNOD, read_only=True), ""),
        "confined": (Security(capabilities=MAY_MKNOD, confined=True), ""),
        "admin": (Security(capabilities=MAY_MKNOD | capability_mask(["SYS_ADMIN"])), ""),
    }
    async with node_without(hidden, tmp_path) as machine:
        await machine.pod("p")
        for name, (security, expected) in cases.items():
            attempts = [tries(disk)] if expected else [tries("/disk"), tries("/dev/made", disk)]
            script = "; ".join(f"({argv[2]})" for argv in attempts) + "; rm -f /dev/made"
            await machine.start(
                "p", ["sh", "-c", f"{script}; echo up; sleep 1000"], name, security=security, root=root
            )
            assert (await machine.until_said("p", "up", name)).split() == [*expected.split(), "up"], name
            command = await machine.runtime.exec_sync(f"p/{name}/1", ["sh", "-c", script], 100)
            assert command.output.split() == expected.split(), name


def test_the_program_for_version_2_follows_the_rules(disk: str, tmp_path: Path) -> None:
    """Every machine has that hierarchy, and devices need no controller there."""
    group = f"{cgroupfs.own_groups('/proc/self')[''][1]}/orchestra-test-{os.urandom(4).hex()}"
    major, minor = os.major(os.stat(disk).st_rdev), os.minor(os.stat(disk).st_rdev)
    for rule, expected in (
        (("b", major, minor + 1, "rwm"), ""),
        (("c", major, minor, "rwm"), ""),
        (("b", major, minor, "r"), "read"),
        (("b", major, device_rules.ANY, "rw"), "read write"),
    ):
        cgroupfs.make(group)
        try:
            device_rules.attach_program(group, [*device_rules.DEFAULT, rule])
            script = f'echo 0 >{group}/cgroup.procs && head -c 1 /dev/zero >/dev/null && exec "$@"'
            said = subprocess.check_output(["sh", "-c", script, "sh", *tries(disk)], text=True)
        finally:
            cgroupfs.remove(group, 10)
        assert said.split() == expected.split(), rule
