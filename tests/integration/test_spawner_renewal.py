"""Upgrades of the spawner's code under running containers."""

import os
import resource
import select
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from orchestra_agent.runtime import launcher
from orchestra_agent.runtime.contract import ContainerSpec, Exit, RuntimeFailure, SandboxSpec
from orchestra_agent.runtime.launcher import clear_leftovers
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.linux import process_tags
from tests.integration.machine import open_files
from tests.waiting import until, until_read

ISOLATIONS = ["host", "namespaces"] if os.geteuid() == 0 else ["host"]
LINES = 60_000
# Pauses now and then, so that it still prints when the code changes.
COUNTS = f"""
import sys, time
for i in range({LINES}):
    print(i)
    if i % 3000 == 0:
        sys.stdout.flush()
        time.sleep(0.05)
sys.exit(7)
"""


def newer_version(monkeypatch: pytest.MonkeyPatch, at: Path, says: str = "# newer\n") -> None:
    """Makes this process start a spawner with other code."""
    package = Path(launcher.__file__).parent
    copied = at / "orchestra_agent" / "runtime"
    shutil.copytree(package / "spawner", copied / "spawner")
    for name in ("orchestra_agent", "orchestra_agent/runtime"):
        (at / name / "__init__.py").touch()
    with (copied / "spawner" / "main.py").open("a") as code:
        code.write(says)
    monkeypatch.setattr(launcher, "_SPAWNER", copied / "spawner")


async def start(runtime: LocalRuntime, directory: Path, pod: str, argv: list[str]) -> int:
    (directory / pod / "root").mkdir(parents=True, exist_ok=True)
    await runtime.open_sandbox(SandboxSpec(pod, pod, share_pids=pod == "shared"))
    log, scratch = str(directory / pod / "log"), str(directory / pod / "root")
    spec = ContainerSpec(f"{pod}/c/1", pod, argv, dict(os.environ), "/", log, (), scratch)
    return (await runtime.start(spec)).pid


def said(directory: Path, pod: str) -> list[str]:
    return [line[40:] for line in (directory / pod / "log").read_text().splitlines()]


async def ends(runtime: LocalRuntime, *pods: str) -> dict[str, Exit]:
    """The exits of these pods' containers."""
    found: dict[str, Exit] = {}

    def have_all_ended(ended: Exit) -> bool:
        found[ended.pod] = ended
        return set(pods) <= set(found)

    await until_read(runtime.exits(), have_all_ended)
    return found


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_containers_run_on_and_their_logs_are_complete(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, isolation: str
) -> None:
    first = await LocalRuntime.open(tmp_path / "data", isolation)
    await first.recover()
    spawner = first.spawner_pid
    # After this reply it has closed the descriptors of the one before.
    await first.stats()
    files = open_files(spawner).total()
    data = tmp_path / "data"
    await start(first, data, "counts", [sys.executable, "-c", COUNTS])
    await start(first, data, "shared", ["sleep", "1000"])
    await start(first, data, "waits", ["sh", "-c", "read line; exec sleep 1000"])
    first.save_checkpoint("shared", "its state")
    before = await first.recover()
    await first.close(stop=False)

    for number in (1, 2):
        newer_version(monkeypatch, tmp_path / f"version {number}", f"# {number}\n")
        second = await LocalRuntime.open(data, isolation)
        assert (await second._client.call("version"))["build"] == launcher.spawner_program()[-1]
        if number == 1:
            await second.close(stop=False)
    try:
        after = await second.recover()
        assert after.checkpoints == before.checkpoints
        assert after.sandboxes == before.sandboxes
        assert after.running.items() <= before.running.items()
        assert second.isolation == isolation
        # Commands run in them, and new containers get tags of their own.
        assert (await second.exec_sync("shared/c/1", ["true"], 10)).code == 0
        await start(second, data, "new", ["sh", "-c", "exit 3"])
        found = await ends(second, "counts", "new")
        assert (found["counts"].code, found["new"].code) == (7, 3)
        assert said(data, "counts") == [str(number) for number in range(LINES)]
        await second.kill("shared/c/1")
        assert (await ends(second, "shared"))["shared"].signal == signal.SIGKILL
        for pod in ("counts", "shared", "waits", "new"):
            await second.close_sandbox(pod)
        assert open_files(spawner).total() == files
    finally:
        await second.close(stop=True)
    assert clear_leftovers(data) == 0


# Listens once it has read a line, and says so.
LISTENS = """
import socket, sys, time
open(sys.argv[1]).readline()
server = socket.create_server(("", 0))
print(server.getsockname()[1], flush=True)
time.sleep(1000)
"""


async def test_a_port_guard_outlives_an_upgrade(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_admitted(source: str) -> bool:
        with socket.socket() as client:
            client.settimeout(0.2)
            client.bind((source, 0))
            return not client.connect_ex(("127.0.0.1", int(port)))

    data = tmp_path / "data"
    os.mkfifo(tmp_path / "go")
    first = await LocalRuntime.open(data, "host")
    await first.open_sandbox(SandboxSpec("p", "p"))
    await first.guard_ports("p", [{"protocol": "", "port": 0, "host": "", "clients": [("7f000001", 32)]}])
    await start(first, data, "p", [sys.executable, "-c", LISTENS, str(tmp_path / "go")])
    await first.close(stop=False)
    newer_version(monkeypatch, tmp_path / "newer")
    second = await LocalRuntime.open(data, "host")
    try:
        assert (await second._client.call("version"))["build"] == launcher.spawner_program()[-1]
        (tmp_path / "go").write_text("\n")
        (port,) = await until(lambda: said(data, "p"))
        await until(lambda: is_admitted("127.0.0.1"))
        assert not is_admitted("127.0.0.2")
    finally:
        await second.close(stop=True)


async def test_a_newer_version_that_fails_leaves_the_older_one_running(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = await LocalRuntime.open(tmp_path / "data", "host")
    pid = await start(first, tmp_path / "data", "p", ["sleep", "1000"])
    await first.close(stop=False)
    newer_version(monkeypatch, tmp_path / "broken", "raise SystemExit(1)\n")
    second = await LocalRuntime.open(tmp_path / "data", "host")
    try:
        assert (await second.recover()).running["p/c/1"].pid == pid
        with pytest.raises(RuntimeFailure, match="cannot take over"):
            await second._client.call("renew", program=launcher.spawner_program())
        await second.kill("p/c/1")
        assert (await ends(second, "p"))["p"].signal == signal.SIGKILL
    finally:
        await second.close(stop=True)


async def test_a_spawner_with_more_than_1024_descriptors_is_upgraded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = await LocalRuntime.open(tmp_path / "data", "host")
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.prlimit(first.spawner_pid, resource.RLIMIT_NOFILE, (min(hard, 4096), hard))
    first.save_checkpoint("p", "something to keep")
    for number in range(1024):
        (await first.listen(f"127.0.{number // 200}.{1 + number % 200}", 0, "TCP")).close()
    await first.close(stop=False)
    newer_version(monkeypatch, tmp_path / "newer")
    second = await LocalRuntime.open(tmp_path / "data", "host")
    try:
        assert (await second._client.call("version"))["build"] == launcher.spawner_program()[-1]
    finally:
        await second.close(stop=True)


def test_the_checksum_covers_the_spawners_subpackages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    newer_version(monkeypatch, tmp_path)
    before = launcher.spawner_program()[-1]
    with (launcher._SPAWNER / "linux" / "syscalls.py").open("a") as code:
        code.write("# newer\n")
    assert launcher.spawner_program()[-1] != before


def test_released_processes_find_their_entry_points_without_the_import_hook() -> None:
    """Agents, guards and spawners of 0.4.0 and 0.5.0 load these from the upgraded files, with `-I -S`."""
    program = (
        "import sys; sys.path.insert(0, sys.argv[1]);"
        "from orchestra_agent.runtime.spawner import own_program; own_program.protect_at_start;"
        "from orchestra_agent.runtime.spawner.main import main;"
        "from orchestra_agent.runtime.spawner.guard import sweep;"
        "from orchestra_agent.runtime.spawner.seccomp_profiles import compiled"
    )
    subprocess.run([sys.executable, "-I", "-S", "-c", program, launcher._SPAWNER.parents[2]], check=True)


def may_lower_its_score() -> bool:
    """Whether this process, and so its spawner, has CAP_SYS_RESOURCE."""
    lines = Path("/proc/self/status").read_text().splitlines()
    (capabilities,) = (int(line.split()[1], 16) for line in lines if line.startswith("CapEff"))
    return bool(capabilities >> 24 & 1)


async def test_stray_signals_do_not_end_the_spawner(tmp_path: Path) -> None:
    runtime = await LocalRuntime.open(tmp_path, "host")
    try:
        pid = await start(runtime, tmp_path, "p", ["sleep", "1000"])
        spawner = runtime.spawner_pid
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGQUIT):
            os.kill(spawner, number)
        assert (await runtime.recover()).running["p/c/1"].pid == pid
        # The OOM killer spares the spawner if the agent has the privilege for that, but no container.
        score = Path(f"/proc/{spawner}/oom_score_adj").read_text()
        assert score == ("-999\n" if may_lower_its_score() else "0\n")
        assert Path(f"/proc/{pid}/oom_score_adj").read_text() == "0\n"
    finally:
        await runtime.close(stop=True)


async def test_after_sigterm_the_spawner_ends_with_the_last_container(tmp_path: Path) -> None:
    """A shutdown sends SIGTERM to every process."""
    runtime = await LocalRuntime.open(tmp_path, "host")
    pid = await start(runtime, tmp_path, "p", ["sleep", "1000"])
    spawner = runtime.spawner_pid
    runtime.save_checkpoint("p", "state")
    ended = os.pidfd_open(spawner)
    await runtime.close(stop=False)
    os.kill(spawner, signal.SIGTERM)
    os.kill(pid, signal.SIGTERM)
    await until(lambda: select.select([ended], [], [], 0)[0], what="the end of the spawner")
    os.close(ended)
    assert process_tags.leftovers(int((tmp_path / "spawner.tag").read_text())) == []
