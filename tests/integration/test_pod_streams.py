"""Exec, attach and port-forward through any of three masters."""

import asyncio
import io
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from orchestra.base.errors import BadRequest, Unavailable
from orchestra.cli import main
from orchestra.client import Client, Exchange
from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.codec import from_manifest
from orchestra.objects.kinds import POD
from tests.integration.clusters import cluster_of, patient_client
from tests.integration.machine import processes_with
from tests.needs import needs_root
from tests.waiting import DEADLINE_SECONDS, until, until_heard, until_read

pytestmark = pytest.mark.asyncio(loop_scope="module")

# Found only on the command lines of these tests' processes.
MARK = f"{os.getpid():07}"
ECHO = """
import os, socketserver
class Echo(socketserver.BaseRequestHandler):
    def handle(self):
        said = b""
        while data := self.request.recv(65536):
            said += data
        self.request.sendall(said[::-1])
class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 64
server = Server((os.environ["HOST"], int(os.environ["PORT"])), Echo)
print("ready", flush=True)
server.serve_forever()
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster() -> AsyncIterator[LocalCluster]:
    async with cluster_of(1, masters=3, keep=False) as (cluster, client):
        await run(client, "sleeper", ["sleep", "infinity"])
        yield cluster


@pytest_asyncio.fixture(loop_scope="module")
async def client(cluster: LocalCluster) -> AsyncIterator[Client]:
    async with patient_client(cluster.server) as client:
        yield client


async def run(
    client: Client,
    name: str,
    command: list[str],
    pod: dict[str, Any] | None = None,
    *,
    beside: Sequence[dict[str, Any]] = (),
    labels: dict[str, str] | None = None,
    **container: Any,
) -> None:
    """Creates a pod with a command, and perhaps more containers; returns once it runs."""
    spec = {
        "containers": [{"name": "c", "command": command, **container}, *beside],
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 0,
        **(pod or {}),
    }
    metadata = {"name": name, "labels": labels or {}}
    manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    made, violations = from_manifest(manifest)
    assert made is not None, violations
    made.metadata.namespace = "default"
    await client.create(made)
    async with client.watch(POD, "default", fields=f"metadata.name={name}") as watch:
        await until_read(watch, lambda event: event.obj.status.phase not in ("", "Pending"))


async def run_echo(client: Client) -> None:
    """Creates a pod that answers on port 80 with the input reversed; returns once it listens."""
    await run(client, "echo", ["python3", "-c", ECHO], ports=[{"containerPort": 80}])
    await until_heard(client.logs("default", "echo", follow=True), b"ready")


async def over(client: Client, name: str) -> None:
    """Returns when the pod has Succeeded or Failed."""
    async with client.watch(POD, "default", fields=f"metadata.name={name}") as watch:
        await until_read(watch, lambda event: event.obj.status.phase in ("Succeeded", "Failed"))


async def said(exchange: Exchange, wanted: bytes) -> bytes:
    """Output up to and including some words."""
    heard = bytearray()

    def has_come(piece: Any) -> bool:
        heard.extend(piece.data)
        return wanted in heard

    await until_read(exchange, has_come)
    return bytes(heard)


def resident(pid: int) -> int:
    """A process's memory, in bytes."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


async def ended(marker: str) -> None:
    """Returns when no such process is left. Polls, because they are no children of this process."""
    await until(lambda: processes_with(marker), lambda found: not found)


@needs_root
async def test_debug_sees_the_nodes_files_and_processes(cluster: LocalCluster, tmp_path: Path) -> None:
    (tmp_path / "note").write_text("on the node")
    out, err = io.StringIO(), io.StringIO()
    files = f"/host{tmp_path}/note /proc/{os.getpid()}/comm"
    line = f"debug node/n1 --attach --server {cluster.server} -- cat {files}".split()
    assert await main.run(line, out=out, err=err) == 0, err.getvalue()
    assert out.getvalue() == "on the node" + Path("/proc/self/comm").read_text()


async def test_a_command_runs_through_every_master(cluster: LocalCluster) -> None:
    # The first of the last is nobody's: the next one is asked.
    for address in (*cluster.server.split(","), f"127.0.0.1:{free_port()},{cluster.server}"):
        async with patient_client(address) as client, asyncio.timeout(DEADLINE_SECONDS):
            words = ["sh", "-c", "cat; echo wrong >&2; exit 3"]
            async with client.exec("default", "sleeper", words, stdin=True) as command:
                result = await command.communicate(b"\0\xff" * 500_000)
            assert (result.exit_code, result.stderr) == (3, b"wrong\n")
            assert result.stdout == b"\0\xff" * 500_000
            with pytest.raises(BadRequest, match="executable file not found"):
                async with client.exec("default", "sleeper", ["no-such-program"]):
                    pass


async def test_exec_and_logs_wait_for_the_agent_after_a_change_of_leader(client: Client) -> None:
    await client.move_leader()
    async with client.exec("default", "sleeper", ["echo", "there"]) as command:
        assert (await command.communicate()).stdout == b"there\n"
    await client.move_leader()
    assert [data async for data in client.logs("default", "sleeper") if data] == []


async def test_a_background_command_does_not_keep_exec_open(client: Client) -> None:
    async with client.exec("default", "sleeper", ["sh", "-c", "sleep 987 & echo done"]) as command:
        assert (await command.communicate()).stdout == b"done\n"


async def test_a_caller_that_leaves_ends_its_command(client: Client) -> None:
    async with client.exec("default", "sleeper", ["sh", "-c", f"echo there; sleep 9{MARK}"]) as command:
        await said(command, b"there\n")
        assert processes_with(f"9{MARK}")
    await ended(f"9{MARK}")


@pytest.mark.parametrize("flags", [[], ["-i"]])
async def test_a_command_outlives_orchestra_exec(
    cluster: LocalCluster, client: Client, flags: list[str]
) -> None:
    # After the client's end, it writes more than a pipe holds.
    file = f"${{TMPDIR:-/tmp}}/finished{MARK}{len(flags)}"
    script = f"echo there; until [ -e {file}.go ]; do sleep 0.05; done; seq 50000 && touch {file}"
    words = ["exec", f"--server={cluster.server}", *flags, "sleeper", "--", "sh", "-c", script]
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "orchestra", *words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE
    )
    assert process.stdout is not None
    assert await process.stdout.readline() == b"there\n"
    process.kill()
    await process.communicate()
    script = f"touch {file}.go; until [ -e {file} ]; do sleep 0.05; done"
    async with client.exec("default", "sleeper", ["sh", "-c", script]) as waiting:
        assert (await asyncio.wait_for(waiting.communicate(), DEADLINE_SECONDS)).exit_code == 0


async def test_exec_refuses_to_drop_its_input(cluster: LocalCluster, tmp_path: Path) -> None:
    (tmp_path / "rows").write_text("a\nb\n")
    command = f"{sys.executable} -m orchestra exec --server={cluster.server} sleeper -- true"
    loop = f"while read row; do {command}; echo $?; done"
    script = f"{command} <rows; echo $?; cat rows | {command}; echo $?; cat rows | {loop}"
    said = await asyncio.to_thread(subprocess.run, ["sh", "-c", script], cwd=tmp_path, capture_output=True)
    assert (said.stdout.split(), said.stderr.count(b"add -i")) == ([b"2", b"2", b"0", b"0"], 2)


async def test_callers_that_disconnect_leave_no_processes(cluster: LocalCluster, client: Client) -> None:
    files = Path(f"/proc/{cluster.agents['n1'].pid}/fd")
    before = len(list(files.iterdir()))

    async def leave(number: int) -> None:
        # Data flows both ways, and the command does not read its input.
        words = ["sh", "-c", f"echo there; sleep 8{MARK}{number}"]
        async with client.exec("default", "sleeper", words, stdin=True, tty=number % 2 == 0) as command:
            await command.send(bytes(100_000))

    await asyncio.gather(*(leave(number) for number in range(10)))
    await ended(f"8{MARK}")
    await until(lambda: list(files.iterdir()), lambda found: len(found) <= before)


async def test_a_terminal_has_a_size_and_signals(client: Client) -> None:
    words = ["sh", "-c", "trap 'stty size' WINCH; trap 'exit 9' INT; stty size; while :; do sleep 0.02; done"]
    async with client.exec("default", "sleeper", words, stdin=True, tty=True, size=(30, 90)) as command:
        await said(command, b"30 90\r\n")
        await command.resize(40, 100)
        await said(command, b"40 100\r\n")
        await command.send(b"\x03")
        async for _ in command:
            pass
        assert command.exit_code == 9


async def test_a_container_is_attached_to(client: Client) -> None:
    script = "printf 'name? '; read name; echo hello $name; echo wrong >&2; exit 6"
    await run(client, "asks", ["sh", "-c", script], stdin=True, stdinOnce=True)
    async with client.attach("default", "asks", stdin=True, from_start=True) as first:
        assert await said(first, b"? ") == b"name? ", "half a line is told at once"
        async with client.attach("default", "asks") as second:
            await first.send(b"Ada\n")
            assert await said(second, b"\n") == b"hello Ada\n", "from now on"
        pieces = [piece async for piece in first]
    assert b"".join(piece.data for piece in pieces) == b"hello Ada\n"
    assert b"".join(piece.stderr for piece in pieces) == b"wrong\n"
    assert first.exit_code == 6
    assert b"".join([data async for data in client.logs("default", "asks")]) == b"name? hello Ada\nwrong\n"


async def test_attach_can_show_output_from_the_start(client: Client) -> None:
    await run(client, "quick", ["sh", "-c", "echo done; exit 3"])
    await over(client, "quick")
    async with client.attach("default", "quick", from_start=True) as attached:
        assert [piece.data async for piece in attached] == [b"done\n"]
        assert attached.exit_code == 3
    with pytest.raises(BadRequest, match="completed pod"):
        async with client.attach("default", "quick"):
            pass


async def test_attach_from_the_start_joins_the_log_to_new_output(client: Client) -> None:
    await run(client, "counter", ["sh", "-c", "seq 100000; read go; seq 100001 900000"], stdin=True)
    await until_heard(client.logs("default", "counter", follow=True), b"\n100000\n")
    async with client.exec("default", "sleeper", ["seq", "900000"]) as command:
        numbers = (await command.communicate()).stdout
    async with client.attach("default", "counter", stdin=True, from_start=True) as attached:
        assert (await attached.communicate(b"go\n")).stdout == numbers
        assert not attached.attached.lacks_start


async def test_attach_says_if_the_log_has_lost_its_start(client: Client) -> None:
    await run(client, "flood", ["head", "-c", "60000000", "/dev/zero"])
    await over(client, "flood")
    async with client.attach("default", "flood", from_start=True) as attached:
        assert attached.attached.lacks_start
    await client.delete(POD, "default", "flood")


async def test_a_container_waits_for_its_client_only_while_that_is_there(client: Client) -> None:
    script = "head -c 20000000 /dev/zero; cat"
    await run(client, "blocked", ["sh", "-c", script], stdin=True, stdinOnce=True)
    async with client.attach("default", "blocked", stdin=True) as attached:
        await anext(attached)
        with pytest.raises(BadRequest, match="await-attach"):
            await client.send_signal("default", "blocked", 9)
    await over(client, "blocked")
    assert (await client.get(POD, "default", "blocked")).status.phase == "Succeeded"


async def test_stdin_once_closes_with_the_first_attach(client: Client) -> None:
    await run(client, "counts", ["wc", "-c"], stdin=True, stdinOnce=True)
    # The caller has a terminal and the container has none: a resize does nothing.
    async with client.attach("default", "counts", stdin=True, size=(24, 80)) as attached:
        assert (await attached.communicate(b"12345")).stdout == b"5\n"
    with pytest.raises(BadRequest, match="takes no input"):
        async with client.attach("default", "sleeper", stdin=True):
            pass


async def test_attach_to_a_terminal_and_read_its_log(client: Client) -> None:
    await run(client, "shell", ["sh"], stdin=True, tty=True, env=[{"name": "PS1", "value": "now? "}])
    async with client.attach("default", "shell", stdin=True, from_start=True) as shell:
        await said(shell, b"now? ")
        await shell.send(b"test -c $(tty) && echo $((40+2)); exit 2\n")
        assert b"\r\n42\r\n" in await said(shell, b"42\r\n")
        async for _ in shell:
            pass
        assert shell.exit_code == 2
    log = b"".join([data async for data in client.logs("default", "shell")])
    assert log.endswith(b"\n42\n")
    assert b"\r" not in log


async def test_connections_are_forwarded(client: Client) -> None:
    await run_echo(client)
    async with client.port_forward("default", "echo", 80) as forward:

        async def reversed_(number: int) -> None:
            reader, writer = await asyncio.open_connection("127.0.0.1", forward.port)
            asked = os.urandom(300_000 + number)
            writer.write(asked)
            # The answer comes after the input has ended.
            writer.write_eof()
            assert await reader.read() == asked[::-1]
            writer.close()

        await asyncio.gather(*(reversed_(number) for number in range(8)))


async def test_a_closed_port_fails_only_its_connection(client: Client) -> None:
    told: list[str] = []
    async with client.port_forward("default", "sleeper", free_port()) as forward:
        forward.on_error = lambda error: told.append(error.message)
        for _ in range(2):
            reader, writer = await asyncio.open_connection("127.0.0.1", forward.port)
            assert await reader.read() == b""
            writer.close()
    assert len(told) == 2
    assert "refused" in told[0]


async def test_a_paused_reader_does_not_grow_memory(cluster: LocalCluster, client: Client) -> None:
    pids = [cluster.agents["n1"].pid, *(master.pid for master in cluster.masters.values())]
    await run(client, "loud", ["yes"])
    async with (
        client.exec("default", "sleeper", ["cat", "/dev/zero"]) as command,
        client.attach("default", "loud") as attached,
    ):
        log = client.logs("default", "loud", follow=True)
        for stream in (command, attached, log):
            await anext(stream)
        before = [resident(pid) for pid in pids]
        # Long enough for a gigabyte to pass, if anything read it.
        await asyncio.sleep(3)
        assert max(resident(pid) - was for pid, was in zip(pids, before, strict=True)) < 24 << 20
        log.close()
    await client.delete(POD, "default", "loud", grace_seconds=0)


async def test_a_stream_through_a_follower_fails_when_the_leader_is_killed(
    cluster: LocalCluster, client: Client
) -> None:
    status = await client.status()
    follower = next(address for address in cluster.server.split(",") if address != status.leader_address)
    async with patient_client(follower) as through:
        async with through.exec("default", "sleeper", ["sh", "-c", f"echo there; sleep 7{MARK}"]) as command:
            await said(command, b"there\n")
            cluster.kill(cluster.masters[status.leader])
            with pytest.raises(Unavailable):
                await anext(command)
        await ended(f"7{MARK}")

        async def again() -> bytes:
            async with through.exec("default", "sleeper", ["echo", "again"]) as command:
                return (await command.communicate()).stdout

        # A call that was forwarded to the dead leader may have run, so the client does not repeat it.
        assert await until(again, lambda _: True, retry_on=Unavailable) == b"again\n"
    await cluster.restart(cluster.masters[status.leader])


async def test_when_an_agent_is_killed_streams_fail_and_followed_logs_resume(
    cluster: LocalCluster, client: Client
) -> None:
    await run(client, "ticks", ["sh", "-c", "n=0; while :; do n=$((n+1)); echo $n; sleep 0.02; done"])
    log = client.logs("default", "ticks", follow=True)
    heard = await anext(log)
    await run(client, "dump", ["sh", "-c", f"echo there; cat; : 6{MARK}"], stdin=True, stdinOnce=True)
    async with (
        client.exec("default", "sleeper", ["sh", "-c", f"echo there; sleep 6{MARK}"]) as command,
        client.attach("default", "dump", stdin=True, from_start=True) as attached,
    ):
        for stream in (command, attached):
            await said(stream, b"there\n")
        cluster.kill(cluster.agents["n1"])
        for stream in (command, attached):
            with pytest.raises(Unavailable, match="was lost"):
                await anext(stream)
    await ended(f"6{MARK}")
    await cluster.restart(cluster.agents["n1"])
    heard += await until_heard(log, b"\n%d\n" % (heard.count(b"\n") + 150))
    numbers = heard.splitlines()[:-1]
    assert numbers == [str(n + 1).encode() for n in range(len(numbers))], "nothing twice, nothing missing"


async def test_any_master_answers_usage(cluster: LocalCluster) -> None:
    for address in cluster.server.split(","):
        async with patient_client(address) as client:
            # The agent has just been restarted. A node that is too busy to answer in time is in silent_nodes.
            answer = await until(
                lambda: client.pod_usage("default", "sleeper"), lambda found: not found.silent_nodes
            )
            assert [(pod.name, len(pod.containers)) for pod in answer.pods] == [("sleeper", 1)]
            assert answer.pods[0].usage.processes >= 1
            assert len(await client.node_usage()) == 1


async def test_attach_can_detach_at_the_end_of_its_input(client: Client) -> None:
    await run(client, "chatters", ["sh", "-c", "while :; do echo more; sleep 0.02; done"], stdin=True)
    async with client.attach("default", "chatters", stdin=True, detach_at_end=True) as attached:
        await attached.end()
        async for _ in attached:
            pass
        assert attached.exit_code is None
    await client.delete("pods", "default", "chatters")
