"""Private paths and engines' sockets in the spawner's containers, and Landlock."""

import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestra.base.system import private_paths
from orchestra.pb import core
from orchestra_agent.pod_model.spec.security import SecurityFailure
from orchestra_agent.pods.containers.landlock_rules import with_landlock
from orchestra_agent.pods.containers.node_programs import installations
from orchestra_agent.pods.containers.node_view import revealed_paths
from orchestra_agent.pods.containers.private_paths import PrivatePaths, aliases
from orchestra_agent.runtime.contract import ContainerSpec, Root, Security, VolumeMount
from orchestra_agent.runtime.spawner.isolation import landlock
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.mountinfo import Mount
from tests.integration.machine import SLEEP, Machine
from tests.needs import needs_root
from tests.waiting import until

pytestmark = needs_root

VIEW = {
    "base": ("/",), "private": {}, "revealed": (), "overlaid": (), "volumes": (), "sockets": {},
    "host_paths": (), "landlock": None,
}  # fmt: skip


@pytest.fixture
def place() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="private-", dir="/var/tmp") as folder:
        yield Path(folder)


def make(folder: Path, *names: str) -> None:
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("text")
        (folder / name).chmod(0o755)


def listen(path: Path) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(path))
    listener.listen()
    return listener


async def output(machine: Machine, script: str) -> list[str]:
    return (await machine.runtime.exec_sync("p/main/1", ["sh", "-c", script], 100)).output.split()


@pytest.mark.parametrize(("base", "has_users"), [("node", False), ("node", True), ("live", False)])
async def test_private_paths_stay_hidden_when_they_appear_or_are_replaced(
    isolated: Machine, place: Path, base: str, has_users: bool
) -> None:
    make(place, "public", "key", "home/secret", "home/app/main", "home/app/cluster/key")
    private = {f"{place}/{name}": 1 for name in ("key", "home", "home/app/cluster")}
    view = VIEW | {"private": private, "revealed": [f"{place}/home/app"], "overlaid": [f"{place}/home/app"]}
    place.chmod(0o755)
    (place / "home/app").chmod(0o777)
    await isolated.pod("p", user_ids=str(isolated.directory / "ids") if has_users else "")
    await isolated.start("p", SLEEP, root=Root(base, view=view), security=Security())
    written = await output(isolated, f"touch {place}/home/app/new 2>/dev/null && echo written")
    assert written == (["written"] if base == "node" else [])
    assert not (place / "home/app/new").exists()
    search = f"cd {place}; grep -rls text . | sort"
    assert await output(isolated, search) == ["./home/app/main", "./public"]

    make(place, "new/key", "replacement")
    (place / "replacement").replace(place / "key")
    await isolated.runtime.hide(private | {f"{place}/key": 2, f"{place}/new": 1}, {})
    await until(lambda: output(isolated, search), lambda found: found == ["./home/app/main", "./public"])


async def test_an_engines_socket_is_only_in_a_mount_that_names_it(isolated: Machine, place: Path) -> None:
    path = place / "docker.sock"
    mounts = [
        VolumeMount(source, target, True, source, kind="node")
        for source, target in (("/", "/host"), (str(path), "/own"))
    ]
    view = VIEW | {"sockets": {str(path): 1}, "host_paths": [(each.source, each.target) for each in mounts]}
    search = f"find /host{place} /own -type s"
    await isolated.pod("p")
    with listen(path):
        await isolated.start("p", SLEEP, mounts=tuple(mounts), root=Root(view=view))
        assert await output(
            isolated, f"for each in /host{path} /own; do [ -S $each ] && echo $each; done"
        ) == ["/own"]
    # The engine restarts.
    path.unlink()
    with listen(path):
        assert f"/host{path}" in await output(isolated, search)
        await isolated.runtime.hide({}, {str(path): 2})
        await until(lambda: output(isolated, f"[ -S /host{path} ] || echo masked"))
        assert path.is_socket()


_UNDER_LANDLOCK = """
import json, socket, sys
from orchestra_agent.runtime.spawner.isolation import landlock
rules, version, *attempts = sys.argv[1:]
landlock.restrict(json.loads(rules), int(version), is_command=False)
for attempt in attempts:
    try:
        exec(attempt)
        print(attempt)
    except PermissionError:
        pass
"""


# Ubuntu 24.04 has version 4.
@pytest.mark.parametrize("version", sorted({4, syscalls.landlock_version()}))
def test_landlock_allows_writes_only_to_writable_volumes_and_no_other_sockets(
    place: Path, version: int
) -> None:
    assert not landlock.why_unusable(syscalls.landlock_version(), os.uname().machine)
    make(place, "public", "home/secret", "home/ro/file", "home/rw/file")
    (place / "home/rw/link").symlink_to(place / "home/secret")
    root = Root(view=VIEW | {"private": {f"{place}/home": 1}})
    volumes = [VolumeMount(f"{place}/home/{name}", f"/{name}", name == "ro", "") for name in ("ro", "rw")]
    rules = with_landlock(ContainerSpec("p/c/1", "p", [], {}, "/", "", root=root), volumes, []).root.view[
        "landlock"
    ]
    make(place, "later/key")
    allowed = ["open('public')", "open('home/ro/file')", "open('home/rw/new', 'w')", "socket.socketpair()"]
    denied = [
        "open('home/secret')", "open('home/rw/link')", "open('later/key')", "open('public', 'a')",
        "open('home/ro/file', 'a')", "import os; os.truncate('public', 0)", "import os; os.unlink('home/secret')",
        f"open('/proc/{os.getpid()}/root{place}/home/secret')", "socket.socket(socket.AF_UNIX).connect('socket')",
    ]  # fmt: skip
    command = [sys.executable, "-c", _UNDER_LANDLOCK, json.dumps(rules), str(version), *allowed, *denied]
    with listen(place / "socket"):
        assert subprocess.check_output(command, cwd=place, text=True).splitlines() == allowed


def test_landlock_refuses_a_read_only_part_of_a_writable_host_path() -> None:
    spec = ContainerSpec("p/c/1", "p", [], {}, "/", "", root=Root(view=VIEW))
    volumes = [VolumeMount(path, path, path != "/srv", "", kind="node") for path in ("/srv", "/srv/keys")]
    with pytest.raises(SecurityFailure, match="/srv/keys cannot be readOnly inside the writable /srv"):
        with_landlock(spec, volumes, [])


def test_a_path_reveals_installations_but_not_what_is_beside_them(place: Path) -> None:
    make(
        place, "bin/tool", "lib/notes", ".local/bin/tool", ".local/lib/module", ".local/share/keyrings/login",
        ".local/share/pipx/black/bin/black", ".local/share/pipx/black/lib/module", ".cargo/bin/cargo",
        ".cargo/credentials.toml", "documents/letter",
    )  # fmt: skip
    (place / ".local/bin/black").symlink_to("../share/pipx/black/bin/black")
    (place / "bin/documents").symlink_to("../documents")
    make(place, "scripts/backup", "scripts/.env")
    (place / "scripts/.env").chmod(0o600)
    (place / "bin/backup").symlink_to("../scripts/backup")
    folders = [str(place / name) for name in ("", "bin", "scripts", ".local/bin", ".cargo/bin")]

    def revealed(with_scripts: bool) -> set[str]:
        found = installations(folders, frozenset([str(place)]), with_scripts=with_scripts)
        return {os.path.relpath(path, place) for path in found}

    installed = {
        ".local/bin/black", ".local/share/pipx/black/bin/black", ".local/share/pipx/black/bin",
        ".local/share/pipx/black/lib", ".local/lib", ".cargo/bin",
    }  # fmt: skip
    scripts = {"bin/tool", "bin/backup", "scripts/backup", ".local/bin/tool"}
    assert revealed(with_scripts=False) == installed
    assert revealed(with_scripts=True) == installed | scripts


def test_a_manifest_reveals_state_only_by_its_exact_name(place: Path) -> None:
    make(place, "job.py", "beside.py", ".aws/credentials", "cluster/keys", "cluster/other", "kubeconfig")
    (place / "trap").symlink_to("cluster/other")
    private = PrivatePaths(frozenset([str(place)]), frozenset([f"{place}/cluster", f"{place}/kubeconfig"]))
    script = f"python3 {place}/job.py; ls {place} {place}/cluster; cat {place}/.aws/credentials {place}/cluster/keys"
    (place / ".aws/credentials").chmod(0o600)
    container = core.Container(command=["sh", "-c", script, f"{place}/trap", str(place)])
    container.env.add(name="KUBECONFIG", value=f"{place}/kubeconfig")
    revealed, _ = revealed_paths(container, private, {"PATH": "/usr/bin"})
    assert revealed == {f"{place}/{name}" for name in ("job.py", "trap", "kubeconfig")}


def test_another_users_record_counts_only_for_that_users_files(place: Path) -> None:
    make(place, "own", "foreign")
    os.chown(place / "own", 1234, -1)
    private_paths.record(place / "own", place / "foreign")
    for link in Path(private_paths.FOLDERS[0]).glob(".orchestra-private-*"):
        if os.path.realpath(link).startswith(f"{place}/"):
            os.lchown(link, 1234, -1)
    for of_all_users, expected in ((True, [f"{place}/own"]), (False, [])):
        found = private_paths.recorded(of_all_users=of_all_users)
        assert [path for path in found if path.startswith(f"{place}/")] == expected


def test_a_record_is_not_old_for_a_cleaner_of_temporary_files(place: Path) -> None:
    private_paths.record(place)
    links = Path(private_paths.FOLDERS[0]).glob(".orchestra-private-*")
    (record,) = (link.lstat() for link in links if os.path.realpath(link) == str(place))
    assert record.st_mtime - record.st_ctime > 5 * 365 * 86400


def test_a_kernel_without_a_recent_landlock_is_unusable() -> None:
    kernels = [(0, "x86_64"), (2, "x86_64"), (4, "riscv64"), (4, "aarch64"), (9, "riscv64")]
    assert [bool(landlock.why_unusable(*kernel)) for kernel in kernels] == [True, True, True, False, False]


def test_a_bind_mount_is_another_way_to_a_private_path() -> None:
    lines = [
        b"1 0 8:1 / / rw - ext4 a rw",
        b"2 1 8:2 / /data rw - ext4 b rw",
        b"3 1 8:2 /homes /home rw - ext4 b rw",
    ]
    mounts = list(map(Mount, lines))
    assert aliases("/home/me", mounts) == {"/home/me", "/data/homes/me"}
    assert aliases("/root", mounts) == {"/root"}
