"""The runtime with real processes, with and without namespaces."""

import asyncio
import contextlib
import os
import resource
import signal
import socket
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from orchestra_agent.masters.session.registration import boot_time_ns
from orchestra_agent.network.kernel.sockets import try_lock_name
from orchestra_agent.runtime import local
from orchestra_agent.runtime.contract import (
    CommandStreams,
    ContainerSpec,
    LongLeaseState,
    RuntimeFailure,
    RuntimeLost,
    SandboxSpec,
    VolumeMount,
)
from orchestra_agent.runtime.launcher import clear_leftovers
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner import defaults
from orchestra_agent.runtime.spawner.containers.forker import Forker
from orchestra_agent.runtime.spawner.linux import process_tags
from tests.integration.machine import OPEN_REQUEST, PATH, SLEEP, Machine, exists, groups_named, open_files
from tests.needs import needs_root
from tests.waiting import until

IS_ROOT = os.geteuid() == 0
# Namespaces need privilege: without it there is nothing to test, and CI has it.
ISOLATIONS = ["host", "namespaces"] if IS_ROOT else ["host"]


@pytest.fixture(params=ISOLATIONS)
async def machine(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Machine]:
    directory = tmp_path / "a path with spaces"
    runtime = await LocalRuntime.open(directory, request.param)
    await runtime.recover()
    assert runtime.isolation == request.param
    found = Machine(runtime, directory)
    yield found
    await found.close()
    assert clear_leftovers(directory) == 0, "a process was left"


@pytest.mark.parametrize(
    ("argv", "code", "number"),
    [
        (["true"], 0, 0),
        (["sh", "-c", "exit 42"], 42, 0),
        (["sh", "-c", "kill -TERM $$"], 143, 15),
        (["sh", "-c", "kill -KILL $$"], 137, 9),
    ],
)
async def test_an_exit_has_its_code_and_signal(
    machine: Machine, argv: list[str], code: int, number: int
) -> None:
    await machine.pod("p")
    await machine.start("p", argv)
    found = await machine.exit()
    assert (found.code, found.signal, found.container) == (code, number, "p/main/1")
    assert found.exited_ns >= found.started_ns


@pytest.mark.parametrize(
    ("argv", "errno"), [(["no-such-program"], 2), (["/etc/passwd"], 13), (["/no/such/file"], 2)]
)
async def test_a_failed_start_has_its_errno(machine: Machine, argv: list[str], errno: int) -> None:
    await machine.pod("p")
    with pytest.raises(RuntimeFailure) as failure:
        await machine.start("p", argv)
    assert (failure.value.errno, failure.value.stage) == (errno, "exec")
    # The name can be used again.
    await until(lambda: machine.start("p", ["true"]), retry_on=RuntimeFailure)
    assert (await machine.exit()).code == 0


async def test_arguments_reach_the_program_unchanged(machine: Machine) -> None:
    await machine.pod("p")
    odd = "a b; rm -rf $HOME `id` 'x' \"y\" \\ * ünï\n"
    await machine.start("p", [sys.executable, "-c", "import sys; print(repr(sys.argv[1]))", odd])
    await machine.exit()
    assert machine.said("p") == repr(odd)


async def test_the_spawner_kills_only_the_pods_of_an_expired_long_lease(machine: Machine) -> None:
    for pod in ("leased", "other"):
        await machine.pod(pod)
        await machine.start(pod, ["sleep", "1000"])
    lease = LongLeaseState(kill_at_ns=1, pods=["leased", "gone"], duration_ms=300_000, witnesses=["n2", "n3"])
    await machine.runtime.set_long_lease(lease)
    found = await machine.exit()
    assert (found.container, found.signal) == ("leased/main/1", 9)
    recovered = await machine.runtime.recover()
    assert (recovered.long_lease, list(recovered.running)) == (lease, ["other/main/1"])


def parent_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().split()[3])


async def test_a_lease_is_enforced_while_the_spawner_is_blocked(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start("p", ["sleep", "1000"])
    (pid,) = await machine.runtime.pids({"p"})
    spawner = parent_of(pid)
    for seconds in (1000, 3):
        until_ns = boot_time_ns() + seconds * 10**9
        await machine.runtime.set_long_lease(LongLeaseState(until_ns, ["p"], 300_000, []))
    # The spawner passes the deadline on before it answers the next request.
    await machine.runtime.recover()
    os.kill(spawner, signal.SIGSTOP)
    try:
        await until(machine.processes, lambda found: pid not in found)
    finally:
        os.kill(spawner, signal.SIGCONT)
    assert (await machine.exit()).signal == 9


_DAEMON = """
import os, sys, time
said, saying = os.pipe()
if os.fork() == 0:
    os.setsid()
    if os.fork() == 0:
        for name in list(os.environ):
            del os.environ[name]
        print("daemon", os.getpid(), flush=True)
        os.write(saying, b"+")
        time.sleep(1000)
    os._exit(0)
os.read(said, 1)
{after}
"""


@pytest.mark.parametrize("after", ["time.sleep(1000)", "os._exit(7)"])
async def test_a_double_forked_daemon_ends_with_its_container(machine: Machine, after: str) -> None:
    await machine.pod("p")
    await machine.start("p", [sys.executable, "-c", _DAEMON.format(after=after)])
    if "sleep" in after:
        await machine.until_said("p", "daemon")
        assert len(machine.processes()) >= 2
        await machine.runtime.kill("p/main/1")
        assert (await machine.exit()).code == 137
    else:
        # A container ends with its main process.
        assert (await machine.exit()).code == 7
        assert "daemon" in machine.said("p")
    assert machine.processes() == []


async def test_a_program_that_ignores_sigterm_ends_with_sigkill(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start(
        "p",
        [
            sys.executable, "-c",
            "import signal, time; signal.signal(15, signal.SIG_IGN); print('up', flush=True); time.sleep(1000)",
        ],
    )  # fmt: skip
    await machine.until_said("p", "up")
    await machine.runtime.signal("p/main/1", signal.SIGTERM)
    assert (await machine.runtime.exec_sync("p/main/1", ["true"], 100)).code == 0
    await machine.runtime.kill("p/main/1")
    found = await machine.exit()
    assert (found.code, found.signal) == (137, 9)


async def test_two_containers_share_a_volume(machine: Machine) -> None:
    await machine.pod("p")
    volume = machine.directory / "p" / "volume"
    volume.mkdir()
    isolated = machine.runtime.isolation == "namespaces"
    places = ["/orchestra-test/deep/data", "/usr/share/orchestra-test"]
    mounts = [(VolumeMount(str(volume), place, False, str(volume)),) if isolated else () for place in places]
    where = places if isolated else [str(volume), str(volume)]
    await machine.start("p", ["sh", "-c", f"echo hello > '{where[0]}/f'"], "writer", mounts[0])
    assert (await machine.exit()).code == 0, machine.said("p", "writer")
    await machine.start("p", ["cat", f"{where[1]}/f"], "reader", mounts[1])
    assert (await machine.exit()).code == 0, machine.said("p", "reader")
    assert machine.said("p", "reader") == "hello"
    assert not any(Path(place).exists() for place in places), "a mount point was left on the host"


@needs_root
class TestNamespaces:
    async def test_the_host_name_is_the_pods_and_shared(self, isolated: Machine) -> None:
        await isolated.pod("p")
        for name in ("one", "two"):
            await isolated.start(
                "p", ["sh", "-c", "hostname; readlink /proc/self/ns/uts /proc/self/ns/ipc"], name
            )
            await isolated.exit()
        assert isolated.said("p", "one") == isolated.said("p", "two")
        assert isolated.said("p", "one").startswith("p-host\n")
        assert os.uname().nodename != "p-host"
        assert os.readlink("/proc/self/ns/uts") not in isolated.said("p", "one")

    async def test_a_shared_pid_namespace_has_only_the_pods_processes(self, isolated: Machine) -> None:
        await isolated.pod("p", share_pids=True)
        await isolated.start("p", SLEEP, "sleeper")
        await isolated.start("p", ["sh", "-c", "ls /proc | grep -c '^[0-9]'; cat /proc/1/cmdline"], "looker")
        assert (await isolated.exit()).container == "p/looker/1"
        said = isolated.said("p", "looker")
        # PID 1, the sleeper, the shell, and its two helpers.
        assert int(said.split("\n")[0]) <= 5
        assert "orchestra-pause" in said

    async def test_making_a_mount_point_keeps_the_directorys_entries(self, isolated: Machine) -> None:
        await isolated.pod("p")
        volume = isolated.directory / "p" / "volume"
        volume.mkdir()
        mount = VolumeMount(str(volume), "/etc/orchestra-test", False, str(volume))
        await isolated.start(
            "p", ["sh", "-c", "touch /etc/orchestra-test/f && cat /etc/passwd"], mounts=(mount,)
        )
        assert (await isolated.exit()).code == 0
        assert isolated.said("p") == Path("/etc/passwd").read_text().rstrip("\n")
        assert (volume / "f").exists()
        assert not Path("/etc/orchestra-test").exists()

    async def test_a_read_only_mount_cannot_be_written(self, isolated: Machine) -> None:
        await isolated.pod("p")
        volume = isolated.directory / "p" / "volume"
        volume.mkdir()
        mount = VolumeMount(str(volume), "/orchestra-test", True, str(volume))
        await isolated.start("p", ["touch", "/orchestra-test/f"], mounts=(mount,))
        assert (await isolated.exit()).code != 0
        assert not (volume / "f").exists()

    async def test_a_memory_volume_is_invisible_on_the_host(self, isolated: Machine) -> None:
        volume = isolated.directory / "memory"
        volume.mkdir()
        await isolated.pod("p", memory_volumes=((str(volume), 1 << 20),))
        mount = VolumeMount(str(volume), "/orchestra-test", False, str(volume))
        await isolated.start("p", ["sh", "-c", "echo x > /orchestra-test/f"], "one", (mount,))
        assert (await isolated.exit()).code == 0
        await isolated.start(
            "p", ["sh", "-c", "df -t tmpfs /orchestra-test && cat /orchestra-test/f"], "two", (mount,)
        )
        assert (await isolated.exit()).code == 0
        assert not (volume / "f").exists()
        assert str(volume) not in Path("/proc/self/mounts").read_text()

    async def test_a_sub_path_that_leads_out_of_its_volume_is_refused(self, isolated: Machine) -> None:
        await isolated.pod("p")
        volume = isolated.directory / "p" / "volume"
        volume.mkdir()
        (volume / "out").symlink_to("/etc")
        mount = VolumeMount(str(volume / "out"), "/orchestra-test", False, str(volume))
        with pytest.raises(RuntimeFailure, match="out of the volume"):
            await isolated.start("p", ["true"], mounts=(mount,))


async def test_commands_run_in_the_container_and_are_killed_at_the_timeout(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start("p", SLEEP)
    good = await machine.runtime.exec_sync("p/main/1", ["sh", "-c", "echo out; echo err >&2; exit 3"], 100)
    assert (good.code, sorted(good.output.split()), good.timed_out) == (3, ["err", "out"], False)
    late = await machine.runtime.exec_sync("p/main/1", ["sh", "-c", "sleep 1000 & sleep 1000"], 0.1)
    assert late.timed_out
    # Killed processes take a moment to end. The container runs on, and nothing of the command is left.
    usage = await until(lambda: machine.runtime.stats("p"), lambda found: found["p/main/1"].processes == 1)
    assert usage["p/main/1"].memory_bytes > 0
    with pytest.raises(RuntimeFailure):
        await machine.runtime.exec_sync("p/main/1", ["no-such-program"], 1)


async def test_closing_a_sandbox_leaves_nothing(machine: Machine) -> None:
    await machine.pod("p")
    pids = [await machine.start("p", SLEEP, name) for name in ("one", "two")]
    await machine.runtime.close_sandbox("p")
    assert not any(exists(pid) for pid in pids)
    await machine.runtime.close_sandbox("p")


async def test_a_sandbox_closed_while_its_containers_start_leaves_nothing(machine: Machine) -> None:
    for number in range(10):
        name = f"p{number}"
        await machine.pod(name)
        starting = asyncio.create_task(machine.start(name, SLEEP))
        await asyncio.sleep(0)
        await machine.runtime.close_sandbox(name)
        (result,) = await asyncio.gather(starting, return_exceptions=True)
        # It may have run for a moment, or not at all.
        assert isinstance(result, RuntimeFailure) or not _lives(result)  # type: ignore[arg-type]


@needs_root
async def test_a_restarted_agent_recovers_running_containers_and_exits(tmp_path: Path) -> None:
    first = await LocalRuntime.open(tmp_path, "auto")
    await first.recover()
    for pod in ("p", "q"):
        (tmp_path / pod / "root").mkdir(parents=True)
        await first.open_sandbox(SandboxSpec(pod, pod))
        first.save_checkpoint(pod, f"state of {pod}")
    shared = tmp_path / "shared"
    shared.mkdir()
    go = shared / "go"
    os.mkfifo(go)
    mounts = (VolumeMount(str(shared), str(shared), False, str(shared)),)
    waits = ["sh", "-c", f"read line < '{go}'; echo $line; exit 5"]
    for pod, argv in (("p", SLEEP), ("q", waits)):
        log = str(tmp_path / pod / "log")
        await first.start(
            ContainerSpec(f"{pod}/c/1", pod, argv, PATH, "/", log, mounts, str(tmp_path / pod / "root"))
        )
    first.save_checkpoint("q", "newer state of q")
    first.save_checkpoint("r", "nothing of it runs")
    await first.close(stop=False)
    # Without an agent, one of them prints something and ends.
    await asyncio.to_thread(go.write_text, "last words\n")
    log_file = tmp_path / "q" / "log"
    await until(log_file.read_text, lambda found: "last words" in found)

    second = await LocalRuntime.open(tmp_path, "auto")
    try:
        found = await until(second.recover, lambda found: found.exits)
        assert found.checkpoints == {
            "p": "state of p", "q": "newer state of q", "r": "nothing of it runs",
        }  # fmt: skip
        assert found.sandboxes == {"p", "q"}
        # An exit is returned again until a checkpoint has it.
        assert [(e.container, e.code) for e in found.exits] == [("q/c/1", 5)]
        assert (await second.recover()).exits == found.exits
        second.save_checkpoint("q", "with its end", ["q/c/1"])
        assert (await second.recover()).exits == ()
        await second.delete_checkpoint("r")
        assert set((await second.recover()).checkpoints) == {"p", "q"}
        assert list(found.running) == ["p/c/1"]
        assert exists(found.running["p/c/1"].pid)
    finally:
        await second.close(stop=True)
    assert clear_leftovers(tmp_path) == 0


async def test_processes_of_a_killed_spawner_are_killed_at_the_next_start(tmp_path: Path) -> None:
    first = await LocalRuntime.open(tmp_path, "host")
    await first.recover()
    (tmp_path / "p").mkdir()
    await first.open_sandbox(SandboxSpec("p", "p"))
    argv = [sys.executable, "-c", _DAEMON.format(after="time.sleep(1000)")]
    log = tmp_path / "p" / "log"
    launch = await first.start(ContainerSpec("p/c/1", "p", argv, PATH, "/", str(log)))
    await until(log.read_text, lambda found: "daemon" in found)
    daemon = int(log.read_text().split()[-1])
    spawner = int(Path(f"/proc/{launch.pid}/stat").read_text().rpartition(")")[2].split()[1])
    os.kill(spawner, signal.SIGKILL)
    with pytest.raises(RuntimeLost):
        async for _ in first.exits():
            pass
    await first.close(stop=False)
    assert exists(daemon)
    second = await LocalRuntime.open(tmp_path, "host")
    try:
        found = await second.recover()
        assert (found.running, found.sandboxes) == ({}, frozenset())
        assert not _lives(daemon)
    finally:
        await second.close(stop=True)


def _lives(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in ("Z", "X")
    except OSError:
        return False


async def test_a_spawner_without_its_socket_is_killed(tmp_path: Path) -> None:
    """Some systems remove old files in /tmp."""
    runtime = await LocalRuntime.open(tmp_path, "host")
    machine = Machine(runtime, tmp_path)
    await machine.pod("p")
    await machine.start("p", SLEEP)
    spawner = runtime.spawner_pid
    runtime.save_checkpoint("p", "something to keep")
    await runtime.close(stop=False)
    (tmp_path / "spawner.sock").unlink()
    again = await LocalRuntime.open(tmp_path, "host")
    assert again.spawner_pid != spawner
    # This process is the parent of the old one, and reaps it.
    assert (await asyncio.to_thread(os.waitpid, spawner, 0))[1] == signal.SIGKILL
    assert machine.processes() == []
    assert not (await again.recover()).running
    await again.close(stop=True)


async def test_a_spawner_without_an_agent_ends_after_linger_s(tmp_path: Path) -> None:
    # linger_s=0 does not end it before its first agent connects.
    first = await LocalRuntime.open(tmp_path, "host", linger_s=0)
    await first.recover()
    (tmp_path / "p").mkdir()
    await first.open_sandbox(SandboxSpec("p", "p"))
    launch = await first.start(ContainerSpec("p/c/1", "p", SLEEP, PATH, "/", str(tmp_path / "p" / "log")))
    spawner = int(Path(f"/proc/{launch.pid}/stat").read_text().rpartition(")")[2].split()[1])
    await first.close(stop=False)
    await until(lambda: not _lives(launch.pid) and not _lives(spawner))
    assert await LocalRuntime.connect(tmp_path) is None


async def test_an_expected_absence_ends_when_an_agent_returns(tmp_path: Path) -> None:
    first = await LocalRuntime.open(tmp_path, "host", linger_s=0)
    await first.recover()
    await first.expect_absence(3600)
    await first.close(stop=False)
    second = await LocalRuntime.open(tmp_path, "host", linger_s=0)
    await second.recover()
    assert not second.spawner_pid, "the first spawner has not waited"
    await second.close(stop=False)
    await until(lambda: not _lives(first.spawner_pid))


async def test_an_empty_spawner_without_an_agent_ends_soon(tmp_path: Path) -> None:
    first = await LocalRuntime.open(tmp_path, "host")
    await first.recover()
    await first.close(stop=False)
    await until(lambda: not _lives(first.spawner_pid))
    assert await LocalRuntime.connect(tmp_path) is None


async def test_shutdown_does_not_wait_for_the_death_notice(tmp_path: Path) -> None:
    called, over = asyncio.Event(), asyncio.Event()

    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        called.set()
        await reader.read()
        over.set()
        writer.close()

    server = await asyncio.start_server(silent, "127.0.0.1", 0)
    runtime = await LocalRuntime.open(tmp_path, "host")
    await runtime.recover()
    machine = Machine(runtime, tmp_path)
    await machine.pod("p")
    await machine.start("p", SLEEP)
    await runtime.set_death_notice("127.0.0.1", server.sockets[0].getsockname()[1], b"x", 600.0)
    await runtime.close(stop=False)
    async with asyncio.timeout(60):
        await called.wait()
    again = await LocalRuntime.connect(tmp_path)
    assert again is not None
    # A spawner that waited for the master's answer would keep this call for two minutes.
    async with asyncio.timeout(60):
        await again.close(stop=True)
    async with asyncio.timeout(60):
        await over.wait()
    server.close()


async def test_a_frozen_agent_gets_a_death_notice_and_blocks_no_output(tmp_path: Path) -> None:
    calls: list[str] = []

    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        calls.append("begins")
        await reader.read()
        calls.append("ends")
        writer.close()

    server = await asyncio.start_server(silent, "127.0.0.1", 0)
    runtime = await LocalRuntime.open(tmp_path, "host")
    await runtime.recover()
    machine = Machine(runtime, tmp_path)
    try:
        await machine.pod("p")
        go, done = tmp_path / "go", tmp_path / "done"
        script = (
            f"until [ -e {go} ]; do sleep 0.02; done; head -c 4000000 /dev/zero; : >{done}; exec sleep 1000"
        )
        await machine.start("p", ["sh", "-c", script])
        unread = await runtime.subscribe("p/main/1", closes_stdin=False)
        assert unread is not None
        await runtime.set_death_notice("127.0.0.1", server.sockets[0].getsockname()[1], b"x", 600.0)
        runtime.pulse(has_session=True)
        go.touch()
        await until(lambda: calls and done.exists())
        os.close(unread.pipe)
        # An agent that is steady again ends the call.
        for _ in range(4):
            runtime.pulse(has_session=True)
        await until(lambda: calls[:2] == ["begins", "ends"])
    finally:
        await machine.close()
        server.close()


async def test_the_next_agents_death_notice_does_not_end_the_last(tmp_path: Path) -> None:
    readers: dict[bytes, asyncio.StreamReader] = {}
    writers = []

    async def answer_once(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        readers[await reader.read(1)] = reader

    server = await asyncio.start_server(answer_once, "127.0.0.1", 0)
    runtime = await LocalRuntime.open(tmp_path, "host")
    await Machine(runtime, tmp_path).pod("p")
    await Machine(runtime, tmp_path).start("p", SLEEP)
    try:
        for call in (b"a", b"b"):
            await runtime.set_death_notice("127.0.0.1", server.sockets[0].getsockname()[1], call, 600.0)
            await runtime.close(stop=False)
            await until(lambda call=call: call in readers)
            runtime = await LocalRuntime.open(tmp_path, "host")
        assert not readers[b"a"].at_eof()
    finally:
        await runtime.close(stop=True)
        for each in (*writers, server):
            each.close()


async def test_locks_and_a_held_connection_outlive_the_agent(tmp_path: Path) -> None:
    name = f"orchestra-test-{os.getpid()}"
    runtime = await LocalRuntime.open(tmp_path, "host")
    ours, masters = socket.socketpair()
    with masters:
        masters.setblocking(False)
        with ours:
            await runtime.hold_connection(ours.fileno)
        with pytest.raises(BlockingIOError):
            masters.recv(1)
        await runtime.hold_connection(lambda: -1)
        assert await asyncio.get_running_loop().sock_recv(masters, 1) == b""
    assert await runtime.hold_locks([name], keeps_others=False) == {name}
    await Machine(runtime, tmp_path).pod("p")
    await runtime.close(stop=False)
    assert try_lock_name(name) is None
    again = await LocalRuntime.open(tmp_path, "host")
    try:
        assert await again.hold_locks([], keeps_others=True) == {name}
        assert await again.hold_locks([], keeps_others=False) == set()
        with try_lock_name(name):
            assert await again.hold_locks([name], keeps_others=False) == set()
    finally:
        await again.close(stop=True)


async def test_an_agent_that_connects_to_a_dying_spawner_starts_another(tmp_path: Path) -> None:
    first = await LocalRuntime.open(tmp_path, "host")
    await first.close(stop=False)
    # Its socket accepts connections until it has ended.
    os.kill(first.spawner_pid, signal.SIGKILL)
    second = await LocalRuntime.open(tmp_path, "host")
    try:
        assert (await second.recover()).running == {}
        assert second.spawner_pid != first.spawner_pid
    finally:
        await second.close(stop=True)


async def test_all_output_is_logged_and_files_are_rotated(machine: Machine) -> None:
    await machine.pod("p")
    program = "import sys\nfor i in range(20000): print('line', i)\nsys.stdout.write('no newline at the end')"
    spec = ContainerSpec(
        "p/main/1", "p", [sys.executable, "-c", program], PATH, "/", str(machine.log("p")), (),
        str(machine.directory / "p" / "root"), log_bytes_max=200_000, log_files_max=20,
    )  # fmt: skip
    await machine.runtime.start(spec)
    assert (await machine.exit()).code == 0
    log = machine.log("p")
    files = sorted(
        log.parent.glob("main.log*"), key=lambda p: -int(p.suffix[1:] if p.suffix != ".log" else 0)
    )
    assert len(files) > 2
    assert all(file.stat().st_size <= 200_000 for file in files)
    lines = [line for file in files for line in file.read_text().splitlines()]
    assert [line[40:] for line in lines[:-1]] == [f"line {i}" for i in range(20000)]
    assert lines[-1][38:] == "P no newline at the end"


async def test_an_unknown_request_is_refused_and_containers_run_on(machine: Machine) -> None:
    await machine.pod("p")
    pid = await machine.start("p", SLEEP)
    with pytest.raises(RuntimeFailure, match="_do_unheard_of"):
        await machine.runtime._client.call("unheard_of")
    os.kill(pid, 0)


async def test_a_thread_that_asks_to_be_traced_does_not_end_the_spawner(machine: Machine) -> None:
    """Programs call PTRACE_TRACEME to detect a debugger. That makes the spawner their tracer."""
    program = """
import ctypes, os, signal, threading
def check_for_a_debugger():
    assert ctypes.CDLL(None).ptrace(0, 0, None, None) == 0
    signal.pthread_kill(threading.get_ident(), signal.SIGUSR1)
signal.signal(signal.SIGUSR1, lambda *_: os._exit(7))
threading.Thread(target=check_for_a_debugger).start()
while True:
    threading.Event().wait(0.01)
"""
    await machine.pod("p")
    await machine.start("p", [sys.executable, "-c", program])
    assert (await machine.exit()).code == 7


async def test_without_free_descriptors_starts_are_refused_and_containers_run_on(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start("p", SLEEP)
    spawner = machine.runtime.spawner_pid
    await machine.preforked()
    before = open_files(spawner)
    used = len(os.listdir(f"/proc/{spawner}/fd"))
    resource.prlimit(spawner, resource.RLIMIT_NOFILE, (used + 20, used + 20))
    for attempt in range(10):
        with pytest.raises(RuntimeFailure, match="too many open files"):
            await machine.start("p", SLEEP, f"other{attempt}")
    assert open_files(spawner) <= before
    await machine.runtime.kill("p/main/1")
    assert (await machine.exit()).signal == signal.SIGKILL


async def test_a_reply_whose_descriptors_the_agent_has_no_room_for_fails_alone(tmp_path: Path) -> None:
    runtime = await LocalRuntime.open(tmp_path, "host")
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        lowest_free = os.dup(0)
        os.close(lowest_free)
        resource.setrlimit(resource.RLIMIT_NOFILE, (lowest_free, limits[1]))
        try:
            with pytest.raises(OSError, match="Too many open files"):
                await runtime.listen("127.0.0.1", 0, "TCP")
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        with await runtime.listen("127.0.0.1", 0, "TCP") as listener:
            assert listener.getsockname()[0] == "127.0.0.1"
    finally:
        await runtime.close(stop=True)


@needs_root
async def test_a_sandbox_that_is_refused_for_lack_of_descriptors_leaves_no_cgroup(isolated: Machine) -> None:
    accepted, refused = f"accepted-{os.getpid()}", f"refused-{os.getpid()}"
    await isolated.pod(accepted)
    spawner = isolated.runtime.spawner_pid
    limit = len(os.listdir(f"/proc/{spawner}/fd")) + 10
    resource.prlimit(spawner, resource.RLIMIT_NOFILE, (limit, limit))
    with pytest.raises(RuntimeFailure, match="too many open files"):
        await isolated.pod(refused)
    assert groups_named(accepted)
    assert not groups_named(refused)


@pytest.mark.parametrize("call", ["fork", "pipe2"])
async def test_a_failed_system_call_of_a_start_leaks_no_descriptor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    def refused(*_: int) -> int:
        raise BlockingIOError(11, "Resource temporarily unavailable")

    forker = Forker(process_tags.new_node_tag(), None).open()
    sandbox = forker.open_sandbox(OPEN_REQUEST)
    log = str(tmp_path / "log")
    request = {"container": "p/c/1", "log": log, "log_bytes_max": 1000, "log_files_max": 2}
    monkeypatch.setattr(os, call, refused)
    before = open_files()
    with pytest.raises(BlockingIOError):
        forker.start(sandbox, {**defaults.blank_config(), **request})
    assert open_files() <= before
    forker.close_sandbox(sandbox)
    forker.cgroups.remove("")


async def test_close_does_not_wait_for_a_spawner_that_has_a_newer_agent(tmp_path: Path) -> None:
    first = await LocalRuntime.open(tmp_path, "host")
    second = await LocalRuntime.open(tmp_path, "host")
    try:
        with pytest.raises(RuntimeLost):
            async for _ in first.exits():
                pass
        await first.close(stop=False)
    finally:
        await second.close(stop=True)


async def test_a_container_that_starts_after_the_timeout_is_killed(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    await machine.pod("p")
    monkeypatch.setattr(local, "_START_TIMEOUT_S", 0.1)
    spawner = machine.runtime.spawner_pid
    os.kill(spawner, signal.SIGSTOP)
    try:
        with pytest.raises(RuntimeFailure, match="did not answer start"):
            await machine.start("p", SLEEP)
    finally:
        os.kill(spawner, signal.SIGCONT)
    assert (await machine.exit()).signal == signal.SIGKILL


async def taken(fd: int) -> bytes:
    """Everything from a command's stream, to its end."""
    os.set_blocking(fd, True)
    said = b""
    with contextlib.suppress(OSError):
        while piece := await asyncio.to_thread(os.read, fd, 1 << 16):
            said += piece
    os.close(fd)
    return said


async def heard(fd: int, words: bytes) -> None:
    """Waits for these words in a command's stream."""
    said = bytearray()

    def read() -> bytearray:
        said.extend(os.read(fd, 1000))
        return said

    await until(read, lambda said: words in said, retry_on=BlockingIOError)


async def test_a_command_has_its_own_streams(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start("p", SLEEP)
    words = ["sh", "-c", "cat; echo wrong >&2; exit 7"]
    command = await machine.runtime.exec("p/main/1", words, CommandStreams(stdin=True))
    stdin, stdout, stderr = command.streams
    os.write(stdin, b"through\0\xff")
    os.close(stdin)
    assert await taken(stdout) == b"through\0\xff"
    assert await taken(stderr) == b"wrong\n"
    assert await command.ended == 7


async def test_a_command_has_a_terminal(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start("p", SLEEP)
    words = [
        "sh",
        "-c",
        # A shell handles a signal only after its foreground program has ended.
        "trap 'exit 3' INT; test -t 0 && test -t 2 && test -c $(tty) && stty size; sleep 100 & wait",
    ]
    command = await machine.runtime.exec("p/main/1", words, CommandStreams(tty=True, rows=33, columns=99))
    (terminal,) = command.streams
    await heard(terminal, b"33 99\r\n")
    os.write(terminal, b"\x03")
    assert await command.ended == 3, "Ctrl-C is a signal"
    os.close(terminal)


async def test_hang_up_signals_a_command_and_then_kills_it(machine: Machine) -> None:
    await machine.pod("p")
    await machine.start("p", SLEEP)
    polite, deaf = [
        await machine.runtime.exec("p/main/1", ["sh", "-c", words], CommandStreams())
        for words in (
            "trap 'exit 5' HUP; echo ready; sleep 1000 & wait",
            "trap '' HUP; echo ready; sleep 1000",
        )
    ]
    with pytest.raises(RuntimeFailure, match="No such file"):
        await machine.runtime.exec("p/main/1", ["no-such-program"], CommandStreams())
    for command in (polite, deaf):
        await heard(command.streams[0], b"ready")
        await machine.runtime.hang_up(command.name)
        for fd in command.streams:
            os.close(fd)
    assert (await polite.ended, await deaf.ended) == (5, 137)
    await machine.runtime.hang_up(deaf.name)


async def test_descriptors_of_the_spawner_are_not_inherited(tmp_path: Path) -> None:
    runtime = await LocalRuntime.open(tmp_path)
    try:
        udp, tcp = await runtime.dns_sockets("127.0.0.1")
        with udp, tcp:
            assert (udp.get_inheritable(), tcp.get_inheritable()) == (False, False)
    finally:
        await runtime.close(stop=True)
