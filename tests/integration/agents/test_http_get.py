"""HTTP probes against good and bad servers on loopback."""

import asyncio
import contextlib
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from orchestra.base.versions import KUBERNETES_VERSION
from orchestra_agent.pods.probing.http_get import HttpFailure, ProbeUrl, get
from tests.needs import require

Serve = Callable[[bytes, asyncio.StreamWriter], Awaitable[None]]


@asynccontextmanager
async def serving(
    answer: bytes | Serve, tls: ssl.SSLContext | None = None
) -> AsyncIterator[tuple[ProbeUrl, list[bytes]]]:
    """Runs a server that gives every client the same answer and stays connected. Yields its requests too."""
    asked: list[bytes] = []
    writers: list[asyncio.StreamWriter] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        asked.append(await reader.readuntil(b"\r\n\r\n"))
        if isinstance(answer, bytes):
            writer.write(answer)
        else:
            await answer(asked[-1], writer)

    server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls)
    port = server.sockets[0].getsockname()[1]
    try:
        yield ProbeUrl("https" if tls else "http", "127.0.0.1", port, "/healthz"), asked
    finally:
        server.close()
        for writer in writers:
            writer.transport.abort()
        # Lets transports close before the event loop does.
        await asyncio.sleep(0)


async def code(answer: bytes | Serve, tls: ssl.SSLContext | None = None) -> int:
    async with asyncio.timeout(60), serving(answer, tls) as (url, _):
        return (await get(url, []))[0]


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", 200),
        (b"HTTP/1.0 204 No Content\r\n\r\n", 204),
        (b"HTTP/1.1 200 OK\nContent-Length: 0\n\n", 200),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", 200),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n", 503),
        (b"HTTP/1.1 302 Found\r\nContent-Length: 0\r\n\r\n", 302),
        (b"HTTP/1.1 200\r\nContent-Length: 0\r\n\r\n", 200),
        (b"HTTP/1.1 200 OK\r\nX: a\r\n b\r\nY: \xff\r\nContent-Length: 0\r\n\r\n", 200),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\nok\r\n0\r\nX: 1\r\n\r\n", 200),
        # h11 refuses the heads from here on.
        (b"HTTP/1.1  200  OK\r\nContent-Length: 0\r\n\r\n", 200),
        (b"HTTP/1.1 500 No\r\nSpace in name : 1\r\nContent-Length: 0\r\n\r\n", 500),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: identity\r\nContent-Length: 2\r\n\r\nok", 200),
        (b"HTTP/1.1 103 Hints\r\nno colon\r\n\r\nHTTP/1.1 204 None\r\n\r\n", 204),
    ],
)  # fmt: skip
async def test_response_is_read_to_its_end(answer: bytes, expected: int) -> None:
    assert await code(answer) == expected


async def test_body_without_a_length_ends_with_the_connection() -> None:
    async def serve(_: bytes, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.0 200 OK\r\n\r\nsome")
        await writer.drain()
        writer.write(b"thing")
        writer.close()

    assert await code(serve) == 200


@pytest.mark.parametrize(
    "rest", [b"Content-Length: 9\r\n\r\nok", b"Transfer-Encoding: chunked\r\n\r\n9\r\nok"]
)
async def test_the_code_stands_when_the_body_is_cut_short(rest: bytes) -> None:
    async def serve(_: bytes, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\n" + rest)
        writer.close()

    assert await code(serve) == 200


async def test_endless_body_is_cut() -> None:
    async def serve(_: bytes, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        with contextlib.suppress(ConnectionError):
            while True:
                writer.write(b"x" * 4096)
                await writer.drain()

    assert await code(serve) == 200


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (b"SSH-2.0-OpenSSH\r\n\r\n", 'malformed HTTP response "SSH-2.0-OpenSSH"'),
        (b"HTTP/1.1 \xb200 OK\r\n\r\n", "malformed HTTP response"),
        (b"HTTP/1.1 200 OK\r\n" + b"x" * 70_000, "server response headers exceeded"),
    ],
)
async def test_malformed_response_is_refused(answer: bytes, why: str) -> None:
    with pytest.raises(HttpFailure, match=why):
        await code(answer)


async def test_connection_errors_name_the_url() -> None:
    async def serve(_: bytes, writer: asyncio.StreamWriter) -> None:
        writer.close()

    with pytest.raises(HttpFailure, match=r'Get "http://127.0.0.1:\d+/healthz": EOF'):
        await code(serve)
    with pytest.raises(HttpFailure, match=r"dial tcp 127.0.0.1:1: connect: connection refused"):
        await get(ProbeUrl("http", "127.0.0.1", 1, "/"), [])


@pytest.mark.parametrize("more", [b"", b"Space in name: 1\r\n"])
async def test_only_redirects_to_the_same_host_are_followed(more: bytes) -> None:
    async def serve(request: bytes, writer: asyncio.StreamWriter) -> None:
        if b"GET /end" in request:
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        else:
            writer.write(b"HTTP/1.1 301 Moved\r\nLocation: /end?x=1\r\n%bContent-Length: 0\r\n\r\n" % more)

    assert await code(serve) == 200
    assert await code(b"HTTP/1.1 307 x\r\nLocation: http://example.com/\r\nContent-Length: 0\r\n\r\n") == 307


async def test_headers_of_the_manifest_override_defaults() -> None:
    async with serving(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n") as (url, asked):
        await get(
            ProbeUrl(url.scheme, url.host, url.port, "/a b?c=é"),
            [("host", "web.example"), ("X", "1"), ("X", "2")],
        )
    lines = asked[0].decode().split("\r\n")
    assert lines[0] == "GET /a%20b?c=%C3%A9 HTTP/1.1"
    assert [line for line in lines if line.startswith(("X:", "Host:"))] == [
        "Host: web.example",
        "X: 1",
        "X: 2",
    ]
    assert any(line.startswith("User-Agent: kube-probe/") for line in lines)


@pytest.fixture
def own_certificate(tmp_path: Path) -> ssl.SSLContext:
    require("openssl")
    key, certificate = str(tmp_path / "key.pem"), str(tmp_path / "cert.pem")
    command = [
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:prime256v1",
        "-nodes",
    ]
    subprocess.run(
        [*command, "-subj", "/CN=x", "-keyout", key, "-out", certificate], check=True, capture_output=True
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context


async def test_any_certificate_is_accepted(own_certificate: ssl.SSLContext) -> None:
    assert await code(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", own_certificate) == 200


def test_an_agent_without_http_probes_or_health_checks_does_not_load_h11() -> None:
    modules = "orchestra_agent.main, orchestra_agent.pods.probing.http_get, orchestra_agent.features.load_balancers.service_health"
    script = f"import sys, {modules}; print('h11' in sys.modules)"
    assert (
        subprocess.run([sys.executable, "-c", script], check=True, capture_output=True).stdout == b"False\n"
    )


async def test_a_redirect_to_another_host_is_returned_with_its_body() -> None:
    head = b"HTTP/1.1 302 Found\r\nLocation: http://other.invalid/\r\nTransfer-Encoding: chunked\r\n\r\n"
    async with serving(head + b"3\r\nFou\r\n2\r\nnd\r\n0\r\n\r\n") as (url, _):
        assert await get(url, []) == (302, b"Found")


async def test_an_endless_redirect_fails() -> None:
    async with serving(b"HTTP/1.1 307 x\r\nLocation: /again\r\nContent-Length: 0\r\n\r\n") as (url, asked):
        with pytest.raises(HttpFailure, match="stopped after 10 redirects"):
            await get(url, [])
    assert len(asked) == 10


async def test_the_user_agent_has_the_version_of_kubernetes() -> None:
    async with serving(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n") as (url, asked):
        await get(url, [])
    major, minor, _ = KUBERNETES_VERSION.split(".")
    assert f"User-Agent: kube-probe/{major}.{minor}\r\n".encode() in asked[0]
