"""Clients that are not ours, on a master's port: grpcurl, Node.js and curl. test_etcdctl.py has etcdctl."""

import asyncio
import json
import os
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO, HTTP2
from orchestra.aio.rpc.native.server import Http2Server
from tests.integration.api_master import Master, serving
from tests.integration.installed_tools import program
from tests.integration.interop import METHODS
from tests.integration.rpc.certificates import Authority
from tests.needs import needs, require
from tests.waiting import DEADLINE_SECONDS

ROOT = Path(__file__).parents[2]
NODE_CLIENT = ROOT / "tests" / "external_tools" / "node" / "client.js"


@pytest.fixture(params=[GRPCIO, HTTP2])
async def master(request: Any, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Master]:
    monkeypatch.setenv(ENGINE_VARIABLE, request.param)
    async with serving() as running:
        yield running


async def run(*command: str, code: int = 0, stdin: bytes = b"", **environment: str) -> str:
    """What a command prints."""
    async with asyncio.timeout(DEADLINE_SECONDS):
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE, stdout=PIPE, stderr=PIPE, env={**os.environ, **environment}
        )
        output, errors = await process.communicate(stdin)
    assert process.returncode == code, errors.decode()
    return (output + errors).decode()


async def test_grpcurl_finds_and_calls_services(master: Master) -> None:
    grpcurl = program("grpcurl"), "-plaintext"
    assert "orchestra.api.v1.Objects\n" in await run(*grpcurl, master.address, "list")
    described = await run(*grpcurl, master.address, "describe", "orchestra.api.v1.Objects")
    assert "rpc Get ( .orchestra.api.v1.GetRequest ) returns ( .orchestra.api.v1.Object );" in described
    default = '{"kind": "NAMESPACE", "name": "default"}'
    got = json.loads(await run(*grpcurl, "-d", default, master.address, "orchestra.api.v1.Objects/Get"))
    assert got["namespace"]["metadata"]["name"] == "default"


async def test_grpcurl_reads_the_details_of_errors(master: Master) -> None:
    bad = '{"object": {"configMap": {"metadata": {"name": "No", "namespace": "default"}}}}'
    command = program("grpcurl"), "-plaintext", "-d", bad, master.address, "orchestra.api.v1.Objects/Create"
    # 64 and the status' number.
    refused = await run(*command, code=64 + 3)
    assert "Code: InvalidArgument" in refused
    assert '"field": "metadata.name"' in refused


async def test_node_calls_and_watches(master: Master) -> None:
    require("node")
    modules = f"{program('grpc-js')}/node_modules"
    command = "node", str(NODE_CLIENT), str(ROOT / "protos"), master.address
    found = json.loads(await run(*command, NODE_PATH=modules))
    assert found == {
        "same": True,
        "seen": ["ADDED from-node", "DELETED from-node"],
        "missing": {"code": "NOT_FOUND", "details": 'configmaps "from-node" not found'},
    }


@pytest.fixture(params=["http", "https"])
async def url(request: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[str]:
    """Of a server with the methods of the interoperability cases."""
    authority = Authority(tmp_path, "authority")
    # curl reads it.
    monkeypatch.setenv("CURL_CA_BUNDLE", str(tmp_path / "authority.crt"))
    tls = Tls(b"", *authority.sign("IP:127.0.0.1"), allows_plain_text=True)
    server = Http2Server(METHODS, tls=tls)
    port = await server.start("127.0.0.1:0")
    yield f"{request.param}://127.0.0.1:{port}"
    await server.stop(0)


CURL = ("curl", "--silent", "--show-error", "--http2-prior-knowledge", "--include")


@needs("curl")
async def test_curl_makes_a_grpc_call(url: str) -> None:
    headers = "--header", "content-type: application/grpc", "--header", "te: trailers"
    empty_message = "--data-binary", "@-"
    answer = await run(
        *CURL, *headers, *empty_message, f"{url}/grpc.testing.TestService/EmptyCall", stdin=bytes(5)
    )
    assert answer.startswith("HTTP/2 200")
    assert answer.rstrip("\r\n").endswith("grpc-status: 0")


@needs("curl")
async def test_curl_is_told_that_this_is_a_grpc_server(url: str) -> None:
    got = await run(*CURL, url)
    assert got.startswith("HTTP/2 405")
    assert "allow: POST" in got
    assert got.endswith("This server speaks gRPC: it takes POST requests of type application/grpc.\n")
    assert (await run(*CURL, "--data", "x" * 100_000, url)).startswith("HTTP/2 415")
    assert (await run(*CURL, "--head", url)).startswith("HTTP/2 405")
