"""h2spec, which knows what RFC 9113 and RFC 7541 ask of both ends, against the engine."""

import asyncio
import os
import re
import socket
from asyncio.subprocess import PIPE, STDOUT
from contextlib import ExitStack
from pathlib import Path

import pytest

from orchestra.aio.http2 import frames
from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.native.channel import Http2Channel
from orchestra.aio.rpc.native.http2 import client_connection
from orchestra.aio.rpc.native.server import Http2Server
from tests.integration.installed_tools import program
from tests.integration.rpc.certificates import Authority
from tests.waiting import DEADLINE_SECONDS

# Header blocks of several times this length are to exceed the largest frame that the server takes.
HEADER_BYTES = 61_000
CLIENT_CASES = 57


@pytest.mark.parametrize("with_tls", [False, True])
async def test_h2spec_passes_whole(tmp_path: Path, with_tls: bool) -> None:
    tls = Tls(b"", *Authority(tmp_path, "authority").sign("IP:127.0.0.1")) if with_tls else None
    server = Http2Server({}, tls=tls)
    port = await server.start("127.0.0.1:0")
    options = ["--strict", "--port", str(port), "--max-header-length", str(HEADER_BYTES), "--timeout", "20"]
    if with_tls:
        options += ["--tls", "--insecure"]
    try:
        async with asyncio.timeout(DEADLINE_SECONDS):
            process = await asyncio.create_subprocess_exec(
                program("h2spec"), *options, stdout=PIPE, stderr=STDOUT
            )
            output = (await process.communicate())[0].decode()
    finally:
        await server.stop(0)
    failures = output[output.find("Failures:") :]
    assert re.search(r"\b146 tests, 146 passed, 0 skipped, 0 failed", output), failures


@pytest.fixture
def first_port() -> int:
    """Of as many free ones in a row as there are cases for clients, outside of those that systems hand out."""
    start = 10_000 + os.getpid() % 200 * 100
    for first in (*range(start, 30_000, 100), *range(10_000, start, 100)):
        with ExitStack() as stack:
            try:
                for port in range(first, first + CLIENT_CASES + 1):
                    stack.enter_context(socket.create_server(("127.0.0.1", port)))
            except OSError:
                continue
            return first
    raise AssertionError("no free ports")


async def test_h2specd_passes_whole(first_port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """h2specd is a server with a port for each case. It believes that clients take frames of the first size."""
    limits = client_connection._LIMITS._replace(frame_bytes_max=frames.FRAME_BYTES_DEFAULT)
    monkeypatch.setattr(client_connection, "_LIMITS", limits)
    ports = range(first_port, first_port + CLIENT_CASES)
    options = ["--strict", "--from-port", str(first_port), "--port", str(ports.stop), "--timeout", "20"]
    process = await asyncio.create_subprocess_exec(program("h2specd"), *options, stdout=PIPE)
    assert process.stdout is not None
    results = []
    try:
        async with asyncio.timeout(DEADLINE_SECONDS):
            assert b"BROWSER mode" in await process.stdout.readline()
            for port in ports:
                async with Http2Channel(f"127.0.0.1:{port}") as channel:
                    call = channel.unary_unary("/test.Service/Method")(b"")
                    while not re.search("[✔×]", line := (await process.stdout.readline()).decode()):
                        assert line, "h2specd has ended"
                    results.append(line.strip())
                    call.cancel()
    finally:
        process.kill()
        await process.wait()
    assert len(results) == CLIENT_CASES
    assert [line for line in results if "✔" not in line] == []
