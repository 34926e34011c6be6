"""exec, attach, run, logs and port-forward in a real terminal."""

import asyncio
import io
import os
import select
import signal
import sys
import termios
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import pytest_asyncio

from orchestra.cli import main
from orchestra.hosts.local.addresses import free_port
from tests.integration.clusters import PATIENT_COMMAND, cluster_of, patient_client
from tests.integration.test_pod_streams import over, run, run_echo
from tests.waiting import DEADLINE_SECONDS, until, until_heard, until_read

pytestmark = pytest.mark.asyncio(loop_scope="module")

ORCHESTRA = "import sys; from orchestra.cli.entry import main; sys.exit(main())"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server() -> AsyncIterator[str]:
    async with cluster_of(1) as (cluster, client):
        await run(client, "box", ["sleep", "infinity"])
        await run_echo(client)
        yield cluster.server


class Terminal:
    """A pseudo terminal in which a command line runs."""

    def __init__(self, process: asyncio.subprocess.Process, fd: int) -> None:
        self.process = process
        self._fd = fd
        self.seen = b""

    def type(self, keys: bytes) -> None:
        os.write(self._fd, keys)

    async def sees(self, wanted: bytes) -> None:
        """Waits until the text is on the screen."""

        def screen() -> bytes:
            if select.select([self._fd], [], [], 0)[0]:
                self.seen += os.read(self._fd, 1 << 16)
            return self.seen

        await until(screen, lambda seen: wanted in seen)

    def is_raw(self) -> bool:
        """Whether the terminal is in raw mode."""
        return not termios.tcgetattr(self._fd)[3] & (termios.ICANON | termios.ISIG | termios.ECHO)


@asynccontextmanager
async def typed(server: str, *words: str) -> AsyncIterator[Terminal]:
    terminal, line = os.openpty()
    termios.tcsetwinsize(line, (44, 111))
    environment = {**os.environ, "ORCHESTRA_SERVER": server, "ORCHESTRA_CONFIG": "/dev/null"}
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", ORCHESTRA, *words, stdin=line, stdout=line, stderr=line, env=environment
    )
    try:
        # A wait for the screen ends earlier, and says what is on it.
        async with asyncio.timeout(2 * DEADLINE_SECONDS):
            yield Terminal(process, terminal)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        os.close(line)
        os.close(terminal)


async def printed(server: str, *words: str) -> list[str]:
    """Runs a command line that succeeds. Returns the lines that it prints."""
    out, err = io.StringIO(), io.StringIO()
    assert await main.run([PATIENT_COMMAND, *words, "--server", server], out=out, err=err) == 0, (
        err.getvalue()
    )
    return out.getvalue().splitlines()


async def test_a_shell_in_a_container(server: str) -> None:
    async with typed(server, "exec", "-it", "box", "--", "env", "PS1=now? ", "sh") as terminal:
        await terminal.sees(b"now? ")
        assert terminal.is_raw()
        terminal.type(b"stty size\r")
        await terminal.sees(b"\r\n44 111\r\n")
        # Waits for the program's own output: before that, Ctrl-C would reach the shell.
        terminal.type(b"sh -c 'echo $((40+2)); exec sleep 1000'\r")
        await terminal.sees(b"42\r\n")
        terminal.type(b"\x03")
        await terminal.sees(b"^C\r\nnow? ")
        terminal.type(b"exit 7\r")
        await terminal.sees(b"command terminated with exit code 7")
        assert await terminal.process.wait() == 7
        assert not terminal.is_raw(), "the terminal is the terminal's again"


async def test_terminal_is_restored_after_sigterm(server: str) -> None:
    async with typed(server, "run", "-it", "--rm", "mine", "--", "env", "PS1=now? ", "sh") as terminal:
        await terminal.sees(b"now? ")
        assert terminal.is_raw()
        terminal.process.send_signal(signal.SIGTERM)
        assert await terminal.process.wait() == 143
        assert not terminal.is_raw()
        await terminal.sees(b'pod "mine" deleted')
        assert b"Traceback" not in terminal.seen


async def test_missing_program_is_reported(server: str) -> None:
    line = ["run", "typo", "--server", server, "--attach", "--rm", "--restart=Never", "--", "no-such-program"]
    out, err = io.StringIO(), io.StringIO()
    assert await main.run(line, out=out, err=err) == 128
    assert 'error: exec: "no-such-program": executable file not found in $PATH\n' in err.getvalue()


async def test_run_prints_only_the_output_of_the_pod(server: str) -> None:
    for more, said in (((), 'pod "once" deleted from default namespace\n'), (("--quiet",), "")):
        out, err = io.StringIO(), io.StringIO()
        line = ["run", "once", "--server", server, "--attach", "--rm", *more, "--restart=Never"]
        code = await main.run([*line, "--", "echo", "42"], out=out, err=err)
        assert (code, out.getvalue(), err.getvalue()) == (0, "42\n", said)


async def test_port_is_forwarded_until_interrupted(server: str) -> None:
    local = free_port()
    async with typed(server, "port-forward", "pod/echo", f"{local}:80") as terminal:
        await terminal.sees(f"Forwarding from 127.0.0.1:{local} -> 80".encode())
        err = io.StringIO()
        line = ["port-forward", "pod/echo", f"{local}:80", "--address=127.0.0.1", "--server", server]
        assert await main.run(line, out=io.StringIO(), err=err) == 1
        assert (
            f"error: unable to listen on port {local} of 127.0.0.1: Address already in use\n"
            in err.getvalue()
        )
        reader, writer = await asyncio.open_connection("127.0.0.1", local)
        writer.write(b"abc")
        writer.write_eof()
        assert await reader.read() == b"cba"
        writer.close()
        await terminal.sees(f"Handling connection for {local}".encode())
        terminal.process.send_signal(signal.SIGINT)
        assert await terminal.process.wait() == 130


async def test_port_is_forwarded_until_the_pod_ends(server: str) -> None:
    async with patient_client(server) as client, asyncio.timeout(DEADLINE_SECONDS):
        await run(client, "short", ["sleep", "infinity"], ports=[{"containerPort": 80}])
        async with typed(server, "port-forward", "short", ":80") as terminal:
            await terminal.sees(b" -> 80")
            await client.delete("pods", "default", "short")
            await terminal.sees(b"error: lost connection to pod")
            assert await terminal.process.wait() == 1


async def test_logs_of_several_containers_and_pods(server: str) -> None:
    script = "echo $NAME one; sleep 0.5; echo $NAME two"
    async with patient_client(server) as client, asyncio.timeout(DEADLINE_SECONDS):
        for name in ("left", "right"):
            side = {"name": "side", "command": ["sh", "-c", "echo beside"]}
            env = [{"name": "NAME", "value": name}]
            words = ["sh", "-c", script]
            await run(client, name, words, beside=[side], labels={"app": "l"}, env=env)
        followed = await printed(server, "logs", "-l", "app=l", "-f", "--prefix", "-c", "c")
        assert sorted(followed) == [
            f"[pod/{name}/c] {name} {count}" for name in ("left", "right") for count in ("one", "two")
        ]
        # Its second container may be the last one to end.
        await over(client, "left")
        assert await printed(server, "logs", "left", "--all-containers") == ["left one", "left two", "beside"]
        assert await printed(server, "logs", "left", "-c", "side", "--since", "1h", "--tail", "1") == [
            "beside"
        ]


async def test_log_of_the_previous_run(server: str) -> None:
    script = "test -e seen && echo again && exec sleep 1000; touch seen; echo first; exit 1"
    async with patient_client(server) as client, asyncio.timeout(DEADLINE_SECONDS):
        await run(client, "twice", ["sh", "-c", script], pod={"restartPolicy": "OnFailure"})
        async with client.watch("pods", "default", fields="metadata.name=twice") as watch:
            await until_read(watch, lambda event: event.obj.status.containerStatuses[0].restartCount)
        assert await printed(server, "logs", "twice", "--previous") == ["first"]


async def test_attach_returns_when_its_input_ends(server: str) -> None:
    async with patient_client(server) as client:
        await run(client, "console", ["cat"], stdin=True)
        line = ["-c", ORCHESTRA, "attach", "-i", "console", "--server", server]
        process = await asyncio.create_subprocess_exec(
            sys.executable, *line, stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.DEVNULL
        )
        async with asyncio.timeout(DEADLINE_SECONDS):
            await process.communicate(b"save\n")
        assert process.returncode == 0
        async with client.logs("default", "console", follow=True) as log:
            await until_heard(log, b"save\n")
        assert (await client.get("pods", "default", "console")).status.containerStatuses[0].ready
