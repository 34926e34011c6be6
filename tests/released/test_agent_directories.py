"""What the agents of released versions have left: their data directories, and their running spawners."""

import importlib
import itertools
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.migrations.node import FORMAT, MIGRATIONS, format_file, migrate, read_format
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.daemon import secret_encryption
from orchestra_agent.daemon.local_store import NodeStateStore
from orchestra_agent.images.puller.stacks import read_layer
from orchestra_agent.images.records import LocalImageRecord
from orchestra_agent.runtime.contract import RuntimeFailure
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner import state
from orchestra_agent.runtime.spawner.server.daemon import STATE_CLASSES
from tests.needs import needs_root
from tests.released.conftest import unpack
from tests.released.site import ROOT, Site
from tests.released.versions import RELEASED, VERSIONS, old_code
from tests.variants import exhaustive_except
from tests.waiting import until

# The system calls by which a migration changes the disk. `open` may create or truncate a file.
WRITES = {os.open, os.write, os.fsync, os.fdatasync, os.rename, os.replace, os.mkdir, os.unlink, os.utime}
# What the migrations may change.
CONVERTED = re.compile(r"format-\d+|kept/configs|identity/secrets.key")
# An import may write bytecode, which would count among a migration's writes.
for _module in (*(f"migrations.node.{name}" for name in MIGRATIONS), "security.pki.encryption"):
    importlib.import_module(f"orchestra.{_module}")


@pytest.fixture
def node(release: Path, tmp_path: Path) -> Path:
    unpack(release / "agent.tar.gz", tmp_path)
    return tmp_path / "n1"


def files_of(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def copy_without_pods(node: Path, copy: Path) -> Path:
    copy.mkdir()
    subprocess.run(["cp", "-a", *(each for each in node.iterdir() if each.name != "pods"), copy], check=True)
    return copy


def migrate_traced(node: Path, before_write: Callable[[str], None]) -> None:
    def profile(frame: FrameType, event: str, function: object) -> None:
        if event == "c_call" and any(function is each for each in WRITES):
            before_write(function.__name__)

    sys.setprofile(profile)
    try:
        migrate(node)
    finally:
        sys.setprofile(None)


def is_killed_before_write(node: Path, number: int) -> bool:
    """Migrates in a child process, which gets SIGKILL unless it ends with fewer writes."""
    if (child := os.fork()) == 0:
        writes = itertools.count()
        try:
            migrate_traced(node, lambda _: next(writes) == number and os.kill(os.getpid(), signal.SIGKILL))
            os._exit(0)
        finally:
            os._exit(1)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code in (0, -signal.SIGKILL)
    return code != 0


def check_opens_whole(node: Path, original: Path) -> None:
    assert [path.name for path in node.glob("format-*")] == [f"format-{FORMAT}"]
    before, after = files_of(original), files_of(node)
    changed = {name for name in before.keys() | after.keys() if before.get(name) != after.get(name)}
    assert [name for name in changed if not CONVERTED.fullmatch(name)] == []

    stored = NodeStateStore(node / "kept").load(before["kept/boot"].decode())
    assert not stored.damaged
    assert len(stored.pods) == len(list(original.glob("kept/pod-*"))) > 0
    assert stored.configs == secret_encryption.decrypt(before["kept/configs"], original)
    orders = wire.Orders.FromString(stored.configs).orders
    secrets = [value for order in orders for value in order.object.secret.data.values()]
    assert secrets
    assert not any(value in after["kept/configs"] for value in secrets)

    for folder in node.glob("images/layers/*"):
        assert read_layer(folder).size_bytes > 0
    for folder in node.glob("images/records/*"):
        assert LocalImageRecord(folder).names


def test_a_directory_opens_whole(node: Path, tmp_path: Path) -> None:
    original = tmp_path / "original"
    subprocess.run(["cp", "-a", node, original], check=True)
    writes: list[str] = []
    migrate_traced(node, writes.append)
    check_opens_whole(node, original)
    # A power cut keeps only what was synced. So a sync lies between a change and the rename that relies on it.
    steps = " ".join(name for name in writes if name != "open")
    assert not re.search(r"(write|rename|replace) (rename|replace|utime)", steps)
    assert steps.endswith("fsync utime fsync")


@pytest.mark.parametrize("release", exhaustive_except(["0.3.0", "0.4.0", "0.6.0"], VERSIONS), indirect=True)
def test_a_directory_opens_whole_after_a_kill_at_each_write(node: Path, tmp_path: Path) -> None:
    original = copy_without_pods(node, tmp_path / "original")
    for number in itertools.count():
        copy = copy_without_pods(node, tmp_path / str(number))
        if not is_killed_before_write(copy, number):
            break
        migrate(copy)
        check_opens_whole(copy, original)
    assert number > 3 * FORMAT


def test_damaged_files_are_left_to_the_agent(tmp_path: Path) -> None:
    unpack(RELEASED / "0.4.0/agent.tar.gz", tmp_path)
    node = tmp_path / "n1"
    damaged = node / "kept/configs"
    damaged.write_bytes(b"\xff\0")
    migrate(node)
    assert read_format(node) == FORMAT
    assert damaged.read_bytes() == b"\xff\0"


def test_a_failed_migration_says_why_and_is_repeated(tmp_path: Path) -> None:
    unpack(RELEASED / "0.3.0/agent.tar.gz", tmp_path)
    node = tmp_path / "n1"
    (node / "kept/configs.tmp").mkdir()
    with pytest.raises(OrchestraError, match=r"the next start tries again: .*Is a directory"):
        migrate(node)
    assert read_format(node) == 0
    (node / "kept/configs.tmp").rmdir()
    migrate(node)
    assert read_format(node) == FORMAT


def test_a_new_directory_gets_the_number_without_any_migration(tmp_path: Path) -> None:
    program = """
import pathlib, sys
from orchestra.migrations.node import migrate
migrate(pathlib.Path(sys.argv[1]))
print([name for name in sys.modules if name.startswith("orchestra.migrations.node.")])
"""
    assert subprocess.check_output([sys.executable, "-c", program, tmp_path], text=True) == "[]\n"
    assert list(tmp_path.iterdir()) == [format_file(tmp_path, FORMAT)]


def run_with(code: Path, program: str, *arguments: str | Path, stdin: str = "") -> str:
    """Returns the output of a program that imports this checkout or release."""
    environment = {**os.environ, "PYTHONPATH": f"{code}:{code / 'agents'}"}
    command = [sys.executable, "-P", "-c", program, *arguments]
    return subprocess.check_output(command, input=stdin, text=True, env=environment)


_READS_DIRECTORY = """
import pathlib, sys
from orchestra_agent.daemon.local_store import NodeStateStore
from orchestra_agent.images.puller.stacks import read_layer
from orchestra_agent.runtime.spawner import state
from orchestra_agent.runtime.spawner.server.daemon import STATE_CLASSES
node = pathlib.Path(sys.argv[1])
stored = NodeStateStore(node / "kept").load("another boot")
assert stored.pods and stored.configs and not stored.damaged
for folder in node.glob("images/layers/*"):
    read_layer(folder)
print(state.pack(state.unpack(sys.stdin.read(), STATE_CLASSES)))
"""


def test_the_last_release_reads_the_result_and_hands_on_older_containers(release: Path, node: Path) -> None:
    """The first part is a rollback. In the second, containers have outlived each upgrade since their start."""
    migrate(node)
    handed_on = run_with(old_code(), _READS_DIRECTORY, node, stdin=(release / "spawner.json").read_text())
    assert read_format(node) == FORMAT
    processes = state.unpack(handed_on, STATE_CLASSES)._supervisor.processes
    assert processes
    for name, process in processes.items():
        record = process.describe()
        assert (record["container"], record["pid"] > 0, record["has_view"]) == (name, True, False)


_USES_SPAWNER = """
import asyncio, os, pathlib, sys
from orchestra_agent.runtime.contract import ContainerSpec, LongLeaseState, SandboxSpec
from orchestra_agent.runtime.local import LocalRuntime
node, pod = pathlib.Path(sys.argv[1]), sys.argv[2]

async def main():
    runtime = await LocalRuntime.connect(node) or await LocalRuntime.open(node, "host")
    try:
        running = (await runtime.recover()).running
        await runtime.open_sandbox(SandboxSpec(pod, pod))
        log = str(node / f"{pod}.log")
        await runtime.start(ContainerSpec(f"{pod}/c/1", pod, ["sleep", "1000"], dict(os.environ), "/", log, (), ""))
        assert await runtime.set_long_lease(LongLeaseState(1, [], 1, [])) is not False
        for name in running:
            assert (await runtime.exec_sync(name, ["true"], 60)).code == 0
            assert await runtime.subscribe(name, closes_stdin=False)
            await runtime.signal(name, 15)
            ended = await anext(runtime.exits())
            print(ended.container, ended.signal)
    finally:
        await runtime.close(stop=pod == "second")

asyncio.run(main())
"""


@pytest.mark.parametrize("spawner_is_old", [True, False])
def test_an_agent_works_with_the_other_releases_spawner(tmp_path: Path, spawner_is_old: bool) -> None:
    """That is necessary if the spawner's upgrade or rollback has failed."""
    spawner, agent = (old_code(), ROOT) if spawner_is_old else (ROOT, old_code())
    run_with(spawner, _USES_SPAWNER, tmp_path, "first")
    assert run_with(agent, _USES_SPAWNER, tmp_path, "second") == "first/c/1 15\n"


# Nothing listens at this address in a site.
AGENT = "agent", "--name=n1", "--data-dir=n1", "--master=127.84.0.1:7170"


@pytest.mark.parametrize("flags", [(), ("--reset",)])
async def test_a_newer_format_is_refused_before_anything_changes(tmp_path: Path, flags: tuple[str]) -> None:
    unpack(RELEASED / VERSIONS[-1] / "agent.tar.gz", tmp_path)
    node = tmp_path / "n1"
    format_file(node, FORMAT + 1).touch()
    before = files_of(node)
    async with Site(tmp_path) as site:
        code, output = await site.program(sys.executable, "-m", "orchestra", *AGENT, *flags)
    assert code == 1
    assert f"has format {FORMAT + 1}, and this version of Orchestra reads formats up to {FORMAT}" in output
    assert files_of(node) == before


STATIC_POD = """
apiVersion: v1
kind: Pod
metadata: {name: p}
spec: {containers: [{name: c, command: [sh, -c, "echo pid=$$$$; exec sleep 1000"]}]}
"""


def logged_pids(node: Path) -> list[str]:
    logs = node.glob("pods/*/logs/c/*.log")
    return re.findall(r"pid=(\d+)", "".join(path.read_text() for path in logs))


def fill(folder: Path, content: bytes) -> None:
    """Creates files with this content until the disk is full."""
    folder.mkdir()
    with pytest.raises(OSError, match="No space left"):  # noqa: PT012
        for number in itertools.count():
            (folder / str(number)).write_bytes(content)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    folder = tmp_path / "disk"
    folder.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m,nr_inodes=2000", "tmpfs", folder], check=True)
    yield folder
    subprocess.run(["umount", "--lazy", folder], check=True)


@needs_root
@pytest.mark.parametrize("lacks", ["blocks", "inodes"])
async def test_an_agent_starts_on_a_full_disk_and_keeps_its_pod(
    tmp_path: Path, disk: Path, lacks: str
) -> None:
    node = disk / "n1"
    agent = *AGENT, f"--data-dir={node}"
    unpack(RELEASED / "0.3.0/agent.tar.gz", tmp_path / "old")
    unpack(RELEASED / "0.4.0/agent.tar.gz", tmp_path / "newer")
    plain_secrets = (tmp_path / "old/n1/kept/configs").read_bytes()
    (node / "manifests").mkdir(parents=True)
    (node / "manifests/p.yaml").write_text(STATIC_POD)
    async with Site(tmp_path) as site:
        try:
            await site.start("last", *agent, "--runtime=host", code=old_code())
            (pid,) = await until(lambda: logged_pids(node))
            await site.stop("last")
            (node / "kept/configs").write_bytes(plain_secrets)
            await site.output_of("cp", "-a", "newer/n1/images", node)
            fill(disk / "filler", b"x" * 65536 if lacks == "blocks" else b"")

            await site.start("full", *agent, "--runtime=host")
            await until(site.log("full").read_text, lambda text: "agent started" in text)
            await site.stop("full")
            assert (read_format(node), (node / "kept/configs").read_bytes()) == (0, plain_secrets)
            assert [read_layer(each).size_bytes for each in node.glob("images/layers/*")]
            assert logged_pids(node) == [pid]
            assert Path(f"/proc/{pid}").exists()

            shutil.rmtree(disk / "filler")
            migrate(node)
            encrypted = (node / "kept/configs").read_bytes()
            assert secret_encryption.decrypt(encrypted, node) == plain_secrets != encrypted
        finally:
            await site.printed(*agent, "--reset")


@pytest.mark.parametrize("version", exhaustive_except(VERSIONS[-2:-1], VERSIONS[:-1]))
async def test_a_spawner_that_is_too_old_is_refused_and_keeps_its_pods(tmp_path: Path, version: str) -> None:
    node = tmp_path / "n1"
    for path, text in ((node / "manifests/p.yaml", STATIC_POD), (node / "volumes/v/data/file", "kept")):
        path.parent.mkdir(parents=True)
        path.write_text(text)

    async with Site(tmp_path) as site:
        try:
            await site.start("n1", *AGENT, "--runtime=host", code=old_code(version))
            (pid,) = await until(lambda: logged_pids(node))
            await site.stop("n1")
            before = files_of(node)
            code, output = await site.program(sys.executable, "-m", "orchestra", *AGENT, "--runtime=host")
            assert code == 1
            assert "upgrade through each release in between" in output
            assert f"orchestra agent --reset --data-dir {node}" in output
            assert files_of(node) == before
            # The same check guards the spawner's upgrade, whatever the directory's format.
            with pytest.raises(RuntimeFailure, match="upgrade through each release"):
                await LocalRuntime.open(node, "host")
            assert Path(f"/proc/{pid}").exists()
        finally:
            await site.printed(*AGENT, "--reset")
    await until(lambda: not Path(f"/proc/{pid}").exists())
    assert (node / "volumes/v/data/file").read_text() == "kept"
