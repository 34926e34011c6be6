"""The volumes of a container with an image: their order and options, the image's VOLUMEs, and propagation."""

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.runtime.contract import Root, RuntimeFailure, Security, VolumeMount
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.sources.atomic_writer import remove_replaced, write_files
from orchestra_agent.volumes.sources.contents import VolumeFile
from orchestra_agent.volumes.sources.host_path import check_shared
from tests.images import Link, busybox, layer
from tests.integration.machine import SLEEP, Machine
from tests.needs import needs_root
from tests.waiting import until

pytestmark = needs_root

PRIVILEGED = Security(capabilities=(1 << 41) - 1, privileged=True, seccomp="")
TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount"


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Root:
    folder = tmp_path_factory.mktemp("image")
    files = {"/data/db": (0o2750, 999), "/data/db/seed": "seed", "/data/db/link": Link("seed"), "/big/a": "a"}
    for each in (busybox(), layer(files)):
        subprocess.run(["tar", "-xC", folder], input=each, check=True)
    os.link(folder / "data/db/seed", folder / "data/db/twin")
    os.truncate(folder / "big/a", 65 << 20)
    return Root("image", (str(folder),))


@pytest.fixture
def mounted() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as stack:
        yield stack


def disk(at: Path, stack: contextlib.ExitStack, *, shared: bool = False) -> Path:
    at.mkdir(parents=True, exist_ok=True)
    syscalls.mount("disk", str(at), "tmpfs")
    stack.callback(syscalls.unmount, str(at))
    syscalls.mount("", str(at), "", syscalls.MS_SHARED if shared else syscalls.MS_PRIVATE)
    return at


def volume(folder: Path, target: str, kind: str, *, read_only: bool = False, **more) -> VolumeMount:
    folder.mkdir(parents=True, exist_ok=True)
    return VolumeMount(str(folder), target, read_only, str(folder), kind=kind, **more)


async def sh(machine: Machine, script: str, container: str = "p/main") -> list[str]:
    return (await machine.runtime.exec_sync(f"{container}/1", ["sh", "-c", script], 100)).output.split()


def keep_namespace(file: Path) -> None:
    file.touch()
    # Only a newer namespace can be kept in a file, and each processor numbers its own.
    keep = ["unshare", f"--mount={file}", "true"]
    assert any(not subprocess.call(["taskset", "-c", str(each), *keep]) for each in os.sched_getaffinity(0))


def mounts_of(pid: int) -> str:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/mountinfo").read_text()
    return ""


async def test_volumes_are_mounted_from_the_outside_in(
    isolated: Machine, image: Root, tmp_path: Path
) -> None:
    await isolated.pod("p", files={"/etc/hosts": "of-the-pod\n"})
    mounts = (
        volume(tmp_path / "token", TOKEN, "token", read_only=True),
        volume(tmp_path / "inner", "a/b", "disk"),
        volume(tmp_path / "outer", "/up/..//a/", "disk", read_only=True),
        volume(tmp_path / "shm", "/dev/shm", "disk"),
        volume(tmp_path / "run", "/var/run", "node"),
        volume(tmp_path / "etc", "/etc", "disk", options=("noexec",)),
    )
    (tmp_path / "token/token").write_text("token\n")
    await isolated.start("p", SLEEP, mounts=mounts, root=image)
    assert await sh(isolated, f"cat {TOKEN}/token /etc/hosts") == ["token", "of-the-pod"]
    assert await sh(isolated, "touch /a/b/file /a/file 2>/dev/null; ls /a /up 2>/dev/null") == ["/a:", "b"]
    assert (tmp_path / "inner/file").exists()
    assert await sh(isolated, "cut -d' ' -f2 /proc/mounts | grep -E '^/(a|dev/shm)'") == [
        "/a",
        "/a/b",
        "/dev/shm",
    ]
    assert "noexec" in (await sh(isolated, "grep ' /etc ' /proc/mounts"))[3]


async def test_mounts_in_a_config_map_outlive_its_updates(
    isolated: Machine, image: Root, tmp_path: Path
) -> None:
    await isolated.pod("p")
    conf, secret = tmp_path / "conf", tmp_path / "tls/key"
    outer, inner = volume(conf, "/conf", "files", read_only=True), volume(secret.parent, "/conf/tls", "disk")
    secret.write_text("key\n")
    files = [
        replace(inner, source=str(secret), target=f"/conf/{name}") for name in ("covered", "new", "in/key")
    ]
    write_files(conf, dict.fromkeys(("app", "covered", "in/other"), VolumeFile(b"old\n", 0o644)))
    await isolated.start("p", SLEEP, mounts=(inner, *files, outer), root=image)
    write_files(conf, dict.fromkeys(("app", "covered", "in/other"), VolumeFile(b"new\n", 0o644)))
    remove_replaced(conf)
    assert await sh(isolated, "cd /conf; cat app covered new in/key tls/key") == ["new", *["key"] * 4]
    assert await sh(isolated, "touch /conf/file 2>/dev/null || echo refused") == ["refused"]


async def test_read_only_volumes_of_the_node(
    isolated: Machine, image: Root, tmp_path: Path, mounted: contextlib.ExitStack
) -> None:
    await isolated.pod("p")
    disk(tmp_path / "host/below", mounted)
    whole = volume(tmp_path / "host", "/var/run", "node", read_only=True)
    top = replace(whole, target="/top", is_recursive=False)
    token = volume(tmp_path / "token", TOKEN, "token", read_only=True)
    await isolated.start("p", SLEEP, mounts=(whole, top, token), root=image)
    tries = "for at in /run /run/below /top /top/below; do touch $at/file 2>/dev/null && echo $at; done"
    assert await sh(isolated, tries) == ["/top/below"]
    with pytest.raises(
        RuntimeFailure, match=r"at /top is a read-only file system\. Create a/b in that volume"
    ):
        await isolated.start(
            "p", SLEEP, "other", (top, volume(tmp_path / "v", "/top/a/b", "disk")), root=image
        )
    assert os.listdir(tmp_path / "host") == ["below"]


async def test_the_volumes_of_an_image_begin_with_its_files(
    isolated: Machine, image: Root, tmp_path: Path
) -> None:
    await isolated.pod("p")
    root = replace(image, image_volumes=("/data/db", "missing/", "/big", "/sys/fs/cgroup", "/taken"))
    mounts = (volume(tmp_path / "data", "/data", "node"), volume(tmp_path / "taken", "/taken/", "disk"))
    await isolated.start("p", SLEEP, mounts=mounts, root=root, security=Security(user=999, read_only=True))
    assert await sh(isolated, "cd /data/db; stat -c %a:%u:%g .; cat link; stat -c :%h twin; touch new") == [
        "2750:999:999", "seed:2",
    ]  # fmt: skip
    writable = await sh(isolated, 'awk \'$4 ~ /^rw/ { print $2 ":" ($3 == "overlay") }\' /proc/mounts')
    assert {"/data/db:0", "/missing:0", "/big:1"} <= set(writable)
    assert writable.count("/taken:0") == 1
    assert await sh(isolated, "ls /sys/fs/cgroup")
    assert not os.listdir(tmp_path / "data/db")
    # Version 0.4.0 kept the data there.
    (tmp_path / "data/db/kept").touch()
    await isolated.start("p", SLEEP, "next", mounts, root=root)
    assert await sh(isolated, "ls /data/db", "p/next") == ["kept"]


@pytest.mark.parametrize("shared", [False, True])
async def test_disks_come_and_go_after_the_spawners_start(
    image: Root, tmp_path: Path, mounted: contextlib.ExitStack, shared: bool
) -> None:
    media = disk(tmp_path / "media", mounted, shared=shared)
    with contextlib.ExitStack() as early:
        disk(media / "early", early)
        machine = Machine(await LocalRuntime.open(tmp_path / "data", "namespaces"), tmp_path / "data")
        try:
            await machine.runtime.recover()
            await machine.pod("p")
            processes = [machine.runtime.spawner_pid, await machine.preforked()]
            assert f"{media}/early" in mounts_of(processes[0])
            early.close()
            await until(lambda: not any(f"{media}/early" in mounts_of(pid) for pid in processes))
            (disk(media / "late", mounted) / "file").touch()
            await machine.start("p", SLEEP, mounts=(volume(media, "/media", "node"),), root=image)
            assert await sh(machine, "cd /media; find . -type f") == ["./late/file"]
        finally:
            await machine.close()


async def test_a_passing_mount_of_the_node_leaves_the_preforked_process(
    isolated: Machine, tmp_path: Path
) -> None:
    await isolated.pod("p")
    preforked = await isolated.preforked()
    with contextlib.ExitStack() as passing:
        disk(tmp_path / "passing", passing)
        await isolated.runtime.stats()
    await isolated.runtime.stats()
    assert await isolated.preforked() == preforked


async def test_a_host_path_may_have_the_file_of_a_mount_namespace(
    isolated: Machine, image: Root, tmp_path: Path, mounted: contextlib.ExitStack
) -> None:
    file = disk(tmp_path / "snapd", mounted) / "ns"
    keep_namespace(file)
    await isolated.pod("p")
    await isolated.start("p", SLEEP, mounts=(volume(file.parent, "/host", "node"),), root=image)
    assert await sh(isolated, "ls /host") == ["ns"]


@pytest.mark.parametrize("kind", ["node", "disk", "memory"])
async def test_mounts_propagate(
    isolated: Machine, image: Root, tmp_path: Path, mounted: contextlib.ExitStack, kind: str
) -> None:
    folder = disk(tmp_path / "v", mounted, shared=True) if kind == "node" else tmp_path / "v"
    plain = volume(folder, "/v", kind)
    await isolated.pod("p", memory_volumes=((str(folder), 0),) * (kind == "memory"))
    await isolated.pod("other")
    mounts = (replace(plain, follows_host=True), replace(plain, target="/none"))
    await isolated.start("p", SLEEP, mounts=mounts, root=image, security=PRIVILEGED)
    both_ways = (replace(plain, is_bidirectional=True),)
    await isolated.start("p", SLEEP, "driver", both_ways, root=image, security=PRIVILEGED)
    mount = "mkdir /v/{0} && mount -t tmpfs {0} /v/{0} && touch /v/{0}/file"
    assert await sh(isolated, mount.format("driver"), "p/driver") == []
    assert await sh(isolated, mount.format("main")) == []
    # The start of a container unmounts its copies of all mounts.
    await isolated.start("other", SLEEP, root=image, security=PRIVILEGED)
    await isolated.start("p", SLEEP, "late", (plain,), root=image)
    assert await sh(isolated, "ls /v/*/file /none/*/file 2>/dev/null") == ["/v/driver/file", "/v/main/file"]
    for container in ("p/driver", "p/late"):
        assert await sh(isolated, "ls /v/*/file", container) == ["/v/driver/file"]
    await isolated.runtime.close_sandbox("p")
    assert (folder / "driver/file").exists() == (kind == "node")
    assert f"{folder}/" not in mounts_of(isolated.runtime.spawner_pid)


async def test_the_end_of_a_pod_unmounts_nothing_of_the_node(
    isolated: Machine, image: Root, tmp_path: Path, mounted: contextlib.ExitStack
) -> None:
    host = disk(tmp_path / "host", mounted, shared=True)
    (disk(host / "disk", mounted, shared=True) / "data").touch()
    await isolated.pod("p")
    mounts = tuple(
        volume(folder, f"/{kind}", kind, is_bidirectional=True)
        for folder, kind in ((host, "node"), (tmp_path / "p/empty", "disk"))
    )
    await isolated.start("p", SLEEP, mounts=mounts, root=image, security=PRIVILEGED)
    assert await sh(isolated, "mount -o rbind /node /disk; ls /disk/disk") == ["data"]
    await isolated.runtime.close_sandbox("p")
    remove_tree(tmp_path / "p")
    assert not (tmp_path / "p").exists()
    assert (host / "disk/data").exists()
    assert "p/empty" not in mounts_of(isolated.runtime.spawner_pid)


async def test_containers_start_beside_a_fuse_mount_whose_program_has_ended(
    tmp_path: Path, mounted: contextlib.ExitStack
) -> None:
    place = mounted.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp"))
    fd = os.open("/dev/fuse", os.O_RDWR)
    syscalls.mount("driver", place, "fuse", 0, f"fd={fd},rootmode=40000,user_id=0,group_id=0")
    mounted.callback(syscalls.unmount, place)
    os.close(fd)
    machine = Machine(await LocalRuntime.open(tmp_path, "namespaces"), tmp_path)
    try:
        await machine.pod("p")
        await machine.start("p", ["true"])
        assert (await machine.exit()).code == 0
    finally:
        await machine.close()


async def test_mounts_of_the_node_with_similar_paths_keep_their_places(
    tmp_path: Path, mounted: contextlib.ExitStack
) -> None:
    place = Path(mounted.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
    (disk(place / "a-b", mounted) / "dash").touch()
    (disk(place / "a/b", mounted) / "slash").touch()
    machine = Machine(await LocalRuntime.open(tmp_path, "namespaces"), tmp_path)
    try:
        await machine.pod("p")
        await machine.start("p", SLEEP)
        assert await sh(machine, f"ls {place}/a-b; ls {place}/a/b") == ["dash", "slash"]
    finally:
        await machine.close()


def test_only_a_shared_mount_passes_mounts_on(tmp_path: Path, mounted: contextlib.ExitStack) -> None:
    check_shared(disk(tmp_path / "shared", mounted, shared=True))
    with pytest.raises(
        VolumeFailure, match=f"not a shared mount: run `mount --make-rshared {tmp_path}/private`"
    ):
        check_shared(disk(tmp_path / "private", mounted))


@pytest.mark.parametrize("place", ["bound", "a/b/bound"])
def test_nothing_is_removed_through_a_mount(
    tmp_path: Path, mounted: contextlib.ExitStack, place: str
) -> None:
    data, pod = tmp_path / "data", tmp_path / "pod"
    for folder in (data, pod / place):
        folder.mkdir(0o755, parents=True)
    for file in (data / "kept", pod / place / "../gone"):
        file.touch()
    syscalls.mount(str(data), str(pod / place), "", syscalls.MS_BIND)
    # The directories above it may have moved.
    mounted.callback(lambda: syscalls.unmount(str(next(pod.rglob("bound")))))
    remove_tree(pod)
    assert (os.listdir(data), data.stat().st_mode & 0o777) == (["kept"], 0o755)
    assert not list(pod.rglob("gone"))
