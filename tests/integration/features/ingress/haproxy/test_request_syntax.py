"""The proxy relaxes HAProxy's parser to accept UTF-8 in URLs. This compares it with a strict HAProxy."""

import asyncio
import contextlib
import re
from collections.abc import Iterator

from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import PLAIN, Rig, read_message
from tests.needs import needs
from tests.unit.features.ingress.control.leader import ingress, service
from tests.waiting import until

STRICT = """
defaults
  mode http
  timeout connect 1m
  timeout client 1m
  timeout server 1m
listen strict
  bind 127.0.0.1:{}
  server web 127.0.0.1:{}
"""
HOST = b"Host: a.org\r\n"
POST = b"POST / HTTP/1.1\r\n" + HOST
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"
FIELDS = rb"(?:[-!#$%&'*+.^_`|~0-9A-Za-z]+: [^\0\r\n]*\r\n)*\r\n"
WELL_FORMED = re.compile(rb"[A-Z]+ /[!\"$-~\x80-\xff]* HTTP/1\.[01]\r\n%b(?:0\r\n%b)?" % (FIELDS, FIELDS))


def malformed_requests() -> Iterator[bytes]:
    """Yields requests with each unusual byte in each part, and with bad versions and lengths."""
    for byte in (bytes([each]) for each in (*range(48), *b":;<=>?@[\\]{}\x7f\x80\xa0\xff")):
        for line in (b"G%bT / HTTP/1.1", b"GET /a%bb HTTP/1.1", b"GET /?a%bb HTTP/1.1", b"GET / HTTP/1.1%b"):
            yield line % byte + b"\r\n" + HOST + b"\r\n"
        for field in (b"%ba: 1", b"a%bb: 1", b"a%b: 1", b"%b: 1", b"a: 1%b2", b"Content-Length%b: 0"):
            yield POST + field % byte + b"\r\n\r\n"
            yield CHUNKED + b"0\r\n" + field % byte + b"\r\n\r\n"
        yield POST + b"Content-Length: 0%b\r\n\r\n" % byte
    for version in b"HTTP/12.34 HTTP/1 HTTP/1.10 HTTP/.1 TP/1.1 TP/1.0 /1.1 RTSP/1.0 RTSP/1.1 HTTP".split():
        yield b"GET / %b\r\n%b\r\n" % (version, HOST)
    for headers in (
        b"Content-Length: 0\r\nContent-Length: 5",
        b"Content-Length: 0, 5",
        b"Content-Length:",
        b"Content-Length: 99999999999999999999999",
        b"Transfer-Encoding: chunked, gzip",
        b"Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
        b"Transfer-Encoding: identity",
        b"Host: b.org",
        b": 1",
    ):
        yield POST + headers + b"\r\n\r\n0\r\n\r\n"
    yield CHUNKED.replace(b"1.1", b"1.0") + b"0\r\n\r\n"
    yield b"GET /\r\n" + HOST + b"\r\n"
    yield b"GET http://b.org/ HTTP/1.1\r\n" + HOST + b"\r\n"
    yield b"CONNECT b.org:80 HTTP/1.1\r\n" + HOST + b"\r\n"


async def test_no_request_that_a_strict_haproxy_rejects_reaches_a_backend_malformed(
    rig: Rig, tmp_path
) -> None:
    async def echo(reader, writer):
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError), contextlib.closing(writer):
            request = await reader.readuntil(b"\r\n\r\n")
            if b"chunked" in request:
                request += await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: %d\r\n\r\n" % len(request))
            writer.write(request)

    async def forwarded(port: int, request: bytes) -> bytes | None:
        """Returns the request as the backend has got it, or None if it was rejected."""
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            writer.write(request)
            response = await read_message(reader)
            if response.status == 200:
                return response.body
        return None

    async def listens() -> bool:
        with contextlib.suppress(ConnectionRefusedError):
            return bool(await forwarded(strict_port, POST + b"\r\n"))
        return False

    await rig.custom_endpoint("web", echo)
    await serve(rig, service("web"), ingress("i", "a.org/ web", ssl_redirect="false"))
    ((_, backend_port),) = rig.wanted.endpoints["default", "web", 80]
    strict_port = rig.closed_port()
    (tmp_path / "strict.cfg").write_text(STRICT.format(strict_port, backend_port))
    strict = await asyncio.create_subprocess_exec("haproxy", "-f", tmp_path / "strict.cfg")
    accepted = {}
    try:
        await until(listens)
        for request in malformed_requests():
            if await forwarded(strict_port, request) is None:
                accepted[request] = await forwarded(rig.ports[PLAIN.name], request)
    finally:
        strict.kill()
        await strict.wait()
    assert len(accepted) > 500
    assert [each for each in accepted.values() if each and not WELL_FORMED.fullmatch(each)] == []


@needs("curl")
async def test_the_relaxed_parser_accepts_each_version_of_http(rig: Rig) -> None:
    await rig.services("web")
    await serve(rig, service("web"), ingress("i", "a.org/ web", ssl_redirect="false"))
    for flag in ("--http1.0", "--http1.1", "--http2-prior-knowledge"):
        curl = await asyncio.create_subprocess_exec(
            *("curl", "-s", flag, "-o/dev/null", "-w%{http_code}", "--noproxy", "*"),
            *("-HHost:a.org", f"http://127.0.0.1:{rig.ports[PLAIN.name]}/"),
            stdout=asyncio.subprocess.PIPE,
        )
        status, _ = await curl.communicate()
        assert status == b"200", flag
