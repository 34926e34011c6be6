"""A pod with a user namespace: its root rules the pod and nothing of the node, and files keep their owners."""

import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from orchestra_agent.pod_model.spec.security import ALL_CAPABILITIES, IMAGE_CAPABILITIES, capability_mask
from orchestra_agent.pods.containers.node_programs import visible_paths
from orchestra_agent.runtime.contract import Root, RuntimeFailure, Security, VolumeMount
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.isolation.id_ranges import FIRST, SIZE
from tests.images import busybox, layer
from tests.integration.machine import SLEEP, Machine, exists, open_files
from tests.integration.test_spawner_renewal import newer_version
from tests.needs import needs_root

pytestmark = needs_root

USUAL = Security(capabilities=IMAGE_CAPABILITIES, new_privileges=True, seccomp="", of_image=True)
ADMIN = replace(USUAL, capabilities=IMAGE_CAPABILITIES | capability_mask(["NET_ADMIN", "SYS_ADMIN"]))


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    lower, upper = tmp_path_factory.mktemp("lower"), tmp_path_factory.mktemp("upper")
    for folder, files in ((lower, busybox()), (upper, layer({"srv/data/seed": "x", "etc/motd": "hello\n"}))):
        subprocess.run(["tar", "-xC", folder], input=files, check=True)
        folder.chmod(0o755)
    for path in ("srv/data", "srv/data/seed"):
        os.chown(upper / path, 70, 71)
    return Root("image", (str(lower), str(upper)))


async def own_users(machine: Machine, name: str = "p", **words: object) -> int:
    """Opens a pod, and returns the node's id of its root."""
    record = machine.directory / f"{name}.ids"
    await machine.pod(name, user_ids=str(record), own_network=True, files={"/etc/hosts": "# pod\n"}, **words)
    return int(record.read_text())


async def sh(machine: Machine, script: str, container: str = "main") -> str:
    done = await machine.runtime.exec_sync(f"p/{container}/1", ["sh", "-ec", script], 100)
    assert done.code == 0, done.output
    return " ".join(done.output.split())


async def test_root_rules_the_pod_and_is_nobody_on_the_node(isolated: Machine, image: Root) -> None:
    first = await own_users(isolated, sysctls={"net.ipv4.tcp_syncookies": "0", "kernel.shm_rmid_forced": "1"})
    script = "echo $$ $(id -u) $(cat /proc/self/uid_map) up >/dev/stderr; exec sleep 1000"
    pid = await isolated.start("p", ["sh", "-c", script], security=ADMIN, root=image)
    assert await isolated.until_said("p", "up") == f"1 0 0 {first} {SIZE} up"
    assert os.stat(f"/proc/{pid}").st_uid == first >= FIRST
    assert (
        await sh(isolated, "cat /proc/sys/net/ipv4/tcp_syncookies /proc/sys/kernel/shm_rmid_forced") == "0 1"
    )
    own = """
        ip link set lo up; ip address add 192.0.2.1/32 dev lo; httpd -p 80; hostname other
        mkdir /a /b /c; mount -t tmpfs none /a; mount -t proc none /b; mount -t mqueue none /c
        nsenter -t 1 -p -m -n -u -i hostname
    """
    await isolated.start("p", SLEEP, "unmasked", security=replace(ADMIN, unmasked=True), root=image)
    assert await sh(isolated, own, "unmasked") == "other"
    denied = ("mknod /disk b 8 0", "umount /proc/sys", "mount -o remount,bind,rw /sys")
    assert (
        await sh(isolated, "; ".join(f"if {each} 2>/dev/null; then echo {each}; fi" for each in denied)) == ""
    )


@pytest.mark.parametrize("share_pids", [False, True])
async def test_files_have_their_own_owners(isolated: Machine, image: Root, share_pids: bool) -> None:
    disk, memory = isolated.directory / "disk", isolated.directory / "memory"
    for folder in (disk, memory):
        folder.mkdir()
    (disk / "key").write_text("k")
    os.chown(disk / "key", 1000, 1001)
    await own_users(isolated, share_pids=share_pids, memory_volumes=((str(memory), 0),))
    mounts = (
        VolumeMount(str(disk), "/disk", False, str(disk)),
        VolumeMount(str(disk / "key"), "/new/key", True, str(disk)),
        VolumeMount(str(memory), "/disk/memory", False, str(memory)),
        VolumeMount("/dev/zero", "/dev/more", False, "/dev/zero"),
    )
    root = replace(image, image_volumes=("/srv/data",))
    await isolated.start("p", SLEEP, mounts=mounts, security=USUAL, root=root)
    of_root = "/ /bin/busybox /etc /etc/hosts /dev /dev/null /dev/shm /dev/mqueue /new /disk /disk/memory"
    assert set((await sh(isolated, f"stat -c %u:%g {of_root}")).split()) == {"0:0"}
    assert await sh(isolated, "stat -c %u:%g /srv/data /srv/data/seed /new/key") == "70:71 70:71 1000:1001"
    await sh(
        isolated,
        "for f in /etc/motd /etc/hosts /srv/data/seed /disk/new /disk/memory/new; do echo >>$f; done",
    )
    await sh(isolated, "chown 5:6 /disk/key /etc/motd; head -c1 /dev/more >/dev/null")
    owners = {each.name: (each.stat().st_uid, each.stat().st_gid) for each in disk.iterdir()}
    assert owners == {"new": (0, 0), "key": (5, 6), "memory": (0, 0)}
    assert os.stat(f"{image.layers[1]}/etc/motd").st_uid == 0


async def test_another_user_has_its_terminal_and_a_read_only_root(isolated: Machine, image: Root) -> None:
    await own_users(isolated)
    script = "echo $(id -u) $(id -G) $(stat -c %u:%g $(tty)) $(tty) up; exec sleep 1000"
    security = replace(USUAL, user=70, group=71, groups=(9,), read_only=True)
    await isolated.start("p", ["sh", "-c", script], security=security, root=image, tty=True, stdin=True)
    assert (await isolated.until_said("p", "up")).strip() == "70 71 9 70:5 /dev/pts/0 up"
    assert "Read-only" in await sh(isolated, "! touch /srv/data/new")


@pytest.mark.parametrize("share_pids", [False, True])
async def test_a_second_container_sees_the_first(isolated: Machine, image: Root, share_pids: bool) -> None:
    before = open_files(isolated.runtime.spawner_pid)
    await own_users(isolated, share_pids=share_pids)
    pid = await isolated.start("p", SLEEP, security=USUAL, root=image)
    admin = replace(ADMIN, unmasked=True)
    await isolated.start("p", ["sleep", "999"], "second", security=admin, root=image, target="p/main/1")
    assert await sh(
        isolated, "mkdir /a; mount -t proc none /a; ps -o user,args | grep 'sleep 100[0]'", "second"
    ) == ("root sleep 1000")
    await isolated.runtime.close_sandbox("p")
    assert not exists(pid)
    after = open_files(isolated.runtime.spawner_pid)
    assert [name for name in after - before if not name.startswith("pipe:")] == []


@pytest.mark.parametrize(
    "root", [Root(), Root("live"), Root("programs", shown=visible_paths())], ids=lambda r: r.base
)
async def test_the_nodes_files_belong_to_nobody(isolated: Machine, root: Root) -> None:
    first = await own_users(isolated)
    security = Security(capabilities=ALL_CAPABILITIES, confined=root.base == "programs")
    await isolated.start("p", SLEEP, security=security, root=root)
    script = "cat /proc/self/uid_map; stat -Lc %u /bin/sh /tmp /dev/shm; touch /tmp/a /run/a; ! cat /etc/shadow 2>&-"
    assert await sh(isolated, script) == f"0 {first} {SIZE} 65534 0 0"


async def test_what_cannot_be_mapped_is_refused(isolated: Machine, image: Root) -> None:
    await own_users(isolated)
    with pytest.raises(RuntimeFailure, match="has the ids 0 to 65535, and not 100000"):
        await isolated.start("p", SLEEP, security=replace(USUAL, groups=(100_000,)), root=image)
    of_kernel = VolumeMount("/sys/kernel", "/kernel", True, "/sys/kernel")
    with pytest.raises(RuntimeFailure, match="the volume at /kernel cannot be used with hostUsers: false"):
        await isolated.start("p", SLEEP, "second", (of_kernel,), security=USUAL, root=image)
    with pytest.raises(RuntimeFailure, match="No such file"):
        await isolated.start("p", ["missing"], "third", security=USUAL, root=image)


async def test_a_range_is_one_pods_and_outlasts_the_spawner(isolated: Machine, tmp_path: Path) -> None:
    first = await own_users(isolated)
    # A second node on this machine, whose pod would like the same range.
    runtime = await LocalRuntime.open(tmp_path / "other", "namespaces")
    await runtime.recover()
    other = Machine(runtime, tmp_path / "other")
    (other.directory / "p.ids").write_text(str(first))
    second = await own_users(other)
    await other.close()
    assert abs(second - first) >= SIZE
    await isolated.runtime.close_sandbox("p")
    (tmp_path / "q.ids").write_text(str(second))
    assert await own_users(isolated, "q") == second


async def test_a_pushed_folder_keeps_its_owners(isolated: Machine, tmp_path: Path) -> None:
    (tmp_path / "pushed/app").mkdir(parents=True)
    (tmp_path / "pushed/app/main.py").touch()
    await own_users(isolated)
    root = Root("node", (str(tmp_path / "pushed"),))
    await isolated.start("p", SLEEP, security=Security(capabilities=IMAGE_CAPABILITIES), root=root)
    assert await sh(isolated, "echo >>/app/main.py; stat -c %u /app /app/main.py") == "0 0"


async def test_a_newer_spawner_takes_the_namespace_over(
    image: Root, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine = Machine(await LocalRuntime.open(tmp_path, "namespaces"), tmp_path)
    await machine.runtime.recover()
    first = await own_users(machine)
    await machine.start("p", SLEEP, security=USUAL, root=image)
    await machine.runtime.close(stop=False)
    newer_version(monkeypatch, tmp_path / "newer")
    machine = Machine(await LocalRuntime.open(tmp_path, "namespaces"), tmp_path)
    await machine.runtime.recover()
    await machine.start("p", SLEEP, "second", security=USUAL, root=image)
    for name in ("main", "second"):
        assert await sh(machine, "cat /proc/self/uid_map", name) == f"0 {first} {SIZE}"
    (tmp_path / "q.ids").write_text(str(first))
    assert await own_users(machine, "q") != first
    await machine.close()


async def test_a_node_without_namespaces_says_so(tmp_path: Path) -> None:
    runtime = await LocalRuntime.open(tmp_path, "host")
    await runtime.recover()
    machine = Machine(runtime, tmp_path)
    with pytest.raises(RuntimeFailure, match="hostUsers: false: this node's agent has no namespaces"):
        await own_users(machine)
    await machine.close()
