"""Requests and responses pass a real HAProxy as they would pass ingress-nginx."""

import asyncio
import contextlib
import gzip
import re
import struct

import pytest
from hpack import Encoder

from orchestra.pb import core
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import PLAIN, UPGRADE, Rig, read_message
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.unit.features.ingress.control.leader import ingress, service
from tests.waiting import until

# HTTP/2's frame types, flags and settings.
DATA = 0
HEADERS = 1
RST_STREAM = 3
SETTINGS = 4
GOAWAY = 7
END_STREAM = 1
END_HEADERS = 4
INITIAL_WINDOW_SIZE = 4


async def scripted(rig: Rig, name: str, *headers: str, body: bytes = b"") -> list[bytes]:
    """Starts an endpoint that sends one fixed response. Returns the list of its requests, byte for byte."""
    requests = []

    async def handle(reader, writer):
        # The proxy aborts a request whose body exceeds its limit.
        with contextlib.suppress(asyncio.IncompleteReadError, ValueError, ConnectionError):
            await respond(reader, writer)
        writer.close()

    async def respond(reader, writer):
        request = await reader.readuntil(b"\r\n\r\n")
        if found := re.search(rb"Content-Length: (\d+)", request):
            request += await reader.readexactly(int(found[1]))
        elif b"chunked" in request:
            pieces = []
            while size := int(await reader.readline(), 16):
                pieces.append((await reader.readexactly(size + 2))[:-2])
            request += b"".join(pieces)
        requests.append(request)
        lines = ["HTTP/1.1 200 OK", f"content-length: {len(body)}", "connection: close", *headers, "", ""]
        writer.write("\r\n".join(lines).encode() + body)

    await rig.custom_endpoint(name, handle)
    return requests


async def send(rig: Rig, request: bytes):
    connection = await rig.connect()
    connection.writer.write(request)
    return await read_message(connection.reader)


def chunked(host: str, body: bytes, chunk_bytes: int = 50_000, end: bytes = b"0\r\n\r\n") -> bytes:
    pieces = [body[at : at + chunk_bytes] for at in range(0, len(body), chunk_bytes)]
    head = f"PUT /file HTTP/1.1\r\nHost: {host}\r\nTransfer-Encoding: chunked\r\n\r\n".encode()
    return head + b"".join(b"%x\r\n%s\r\n" % (len(piece), piece) for piece in pieces) + end


async def ask_over_http2(rig: Rig, host: str, path: str, body: bytes) -> tuple[bytes, int]:
    """Sends a PUT without a length. Returns the response's body, if any, and the proxy's window for a stream."""

    def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
        return len(payload).to_bytes(3) + struct.pack("!BBI", kind, flags, stream) + payload

    headers = Encoder().encode(
        [(":method", "PUT"), (":scheme", "http"), (":authority", host), (":path", path)]
    )
    connection = await rig.connect()
    connection.writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b""))
    connection.writer.write(frame(HEADERS, END_HEADERS, 1, headers) + frame(DATA, END_STREAM, 1, body))
    received = b""
    settings = {INITIAL_WINDOW_SIZE: 65535}
    while True:
        size = int.from_bytes(await connection.reader.readexactly(3))
        kind, flags, stream = struct.unpack("!BBI", await connection.reader.readexactly(6))
        payload = await connection.reader.readexactly(size)
        if kind == SETTINGS:
            settings.update(struct.iter_unpack("!HI", payload))
        elif kind == DATA:
            received += payload
        if kind in (RST_STREAM, GOAWAY) or (stream and flags & END_STREAM):
            return received, settings[INITIAL_WINDOW_SIZE]


def of_class_nginx(made):
    made.spec.ingressClassName = "nginx"
    return made


async def test_a_request_arrives_as_through_nginx(rig: Rig) -> None:
    requests = await scripted(rig, "web", "etag: 1", "x-device: 2", "server: app")
    settings = global_settings(header_spellings="X-DEVICE")
    assert (
        await serve(
            rig,
            service("web"),
            of_class_nginx(ingress("i", "a.org/ä web")),
            ingress("plain", "plain.org/ web"),
            settings,
        )
        == []
    )
    connection = await rig.connect()
    connection.writer.write(
        "GET /ä?name=ö HTTP/1.1\r\nhost: a.org\r\nsec-websocket-key: 1\r\nProxy: x\r\nConnection: X-Real-IP\r\n"
        "X_Real_IP: 1.2.3.4\r\nX-Scheme: https\r\nX-Forwarded-For: 1.2.3.4\r\napi_key: k\r\n\r\n".encode()
    )
    response = await connection.reader.readuntil(b"\r\n\r\n")
    assert b"\r\nETag: 1\r\nX-DEVICE: 2\r\n" in response
    line, *headers = re.sub("[0-9a-f]{32}", "ID", requests[0].decode()).strip().split("\r\n")
    assert line == "GET /ä?name=ö HTTP/1.1"
    assert sorted(headers) == [
        "Host: a.org",
        "Sec-WebSocket-Key: 1",
        "X-Forwarded-For: 127.0.0.1",
        "X-Forwarded-Host: a.org",
        "X-Forwarded-Port: 80",
        "X-Forwarded-Proto: http",
        "X-Forwarded-Scheme: http",
        "X-Original-Forwarded-For: 1.2.3.4",
        "X-Real-IP: 127.0.0.1",
        "X-Request-ID: ID",
        "X-Scheme: http",
        "api_key: k",
    ]
    await rig.ask("a.org", "/ä", [("x-request-id", "mine")])
    assert b"X-Request-ID: mine\r\n" in requests[1]
    # The first takes the frontend's fast path, and the second does not.
    for target in ("/a", "/%61"):
        assert (await rig.ask("plain.org", target)).all("server") == ["app"]
        lines = requests.pop().decode().strip().split("\r\n")[2:]
        assert sorted(line.replace("plain.org", "a.org") for line in lines) == [
            line for line in sorted(headers) if re.match("X-Forwarded-(?!Scheme)|X-Real", line)
        ]


async def test_only_an_ingress_with_annotations_pays_for_the_headers_of_nginx(rig: Rig) -> None:
    requests = await scripted(rig, "web", "ETag: 1")
    plain = ingress("plain", "plain.org/ web")

    async def exchange(host: str, header: str = "Sec-WebSocket-Key: 1") -> bytes:
        connection = await rig.connect()
        connection.writer.write(f"GET / HTTP/1.1\r\nHost: {host}\r\n{header}\r\n\r\n".encode())
        response = await connection.reader.readuntil(b"\r\n\r\n")
        return requests.pop() + response

    await serve(rig, service("web"), plain)
    assert re.findall(rb"(?i)etag|sec-\w+|x-scheme", await exchange("plain.org")) == [
        b"sec-websocket",
        b"etag",
    ]
    assert b"x-scheme" not in await exchange("plain.org", "X-Scheme: https")
    await serve(rig, service("web"), plain, ingress("i", "a.org/ web", ssl_redirect="false"))
    found = re.findall(rb"(?i)etag|sec-\w+|x-scheme", await exchange("a.org"))
    assert found == [b"Sec-WebSocket", b"X-Scheme", b"ETag"]
    assert b"sec-websocket-key" in await exchange("plain.org")


async def test_accepting_utf8_lets_no_malformed_request_through(rig: Rig) -> None:
    await rig.services("web")
    await serve(rig, service("web"), ingress("i", "a.org/ web", ssl_redirect="false"))
    assert (await send(rig, b"GET /\xc3\xa4 HTTP/1.0\r\nHost: a.org\r\n\r\n")).served_by == "web"
    for header in (
        b"Transfer-Encoding : chunked",
        b"a\rContent-Length: 5",
        b"a\0: 1",
        b"a: \0",
        b"\xc3\xa4: 1",
    ):
        response = await send(rig, b"POST / HTTP/1.1\r\nHost: a.org\r\n%s\r\n\r\n" % header)
        # HAProxy 3.2 removes a header with an invalid name before any rule sees it.
        assert response.served_by == 400 or response.received.headers[1][0] == "x-forwarded-for", header
    for line in (b"GET / HTTP/12.34", b"GET / RTSP/1.0", b"GET /?a#b HTTP/1.1", b"GET /\x7f HTTP/1.1"):
        assert (await send(rig, line + b"\r\nHost: a.org\r\n\r\n")).served_by == 400, line
    received = (await send(rig, b"GET http://other.org/a?b HTTP/1.1\r\nHost: a.org\r\n\r\n")).received
    assert (received.target, received.all("host")) == ("/a?b", ["a.org"])
    accepted = rig.accepted
    for path in ("/a HTTP/1.1", "/a\r\nb: c", "/a\tb", "/a#b", "/?a#b"):
        assert (await ask_over_http2(rig, "a.org", path, b""))[0][:3] in (b"", b"400"), path
    assert rig.accepted == accepted
    answer, window = await ask_over_http2(rig, "none.org", "/", b"")
    assert answer.startswith(b"404")
    assert window > 4_000_000


async def test_responses_are_changed_as_by_nginx(rig: Rig) -> None:
    cookies = ["a=Path=/app; domain=.In.local; Path=/app/x", "b=1; Domain=in.local.org; Path=/other"]
    headers = [
        *(f"set-cookie: {each}" for each in cookies),
        "location: http://in:8080/a",
        "x-accel-redirect: /a",
    ]
    headers += [
        "refresh: 0; url=http://in:8080/b",
        "server: app",
        "x-powered-by: php",
        "content-type: text/css",
    ]
    await scripted(rig, "web", *headers, body=b"a" * 1000)
    await scripted(rig, "login", *(f"set-cookie: c{number}={'x' * 3900}" for number in range(12)))
    changing = ingress(
        "changing",
        "a.org/ web",
        proxy_cookie_domain="in.local $host",
        proxy_cookie_path='/app "/\\1 %ci"',
        proxy_redirect_from="http://in:8080/",
        proxy_redirect_to="$scheme://$host/1",
    )
    login = ingress("login", "login.org/ login", proxy_buffer_size="64k")
    settings = global_settings(hide_headers="X-Powered-By", use_gzip="true")
    assert await serve(rig, service("web"), service("login"), of_class_nginx(changing), login, settings) == []
    response = await rig.ask("a.org")
    assert response.all("set-cookie") == ["a=Path=/app; domain=.a.org; Path=/\\1 %ci/x", cookies[1]]
    assert response.all("location") + response.all("refresh") == ["http://a.org/1a", "0; url=http://a.org/1b"]
    assert not response.all("server") + response.all("x-powered-by") + response.all("x-accel-redirect")
    assert len((await rig.ask("login.org", headers=[("cookie", "x" * 40_000)])).all("set-cookie")) == 12

    connection = await rig.connect()
    assert (await connection.ask("a.org", headers=[("accept-encoding", "gzip")])).all("content-encoding")
    compressed = b""
    while size := int(await connection.reader.readline(), 16):
        compressed += (await connection.reader.readexactly(size + 2))[:-2]
    assert gzip.decompress(compressed) == b"a" * 1000


async def test_timeouts(rig: Rig) -> None:
    await rig.services("web")
    quick = ingress("quick", "quick.org/ web", proxy_read_timeout="100ms", proxy_connect_timeout="60")
    settings = global_settings(keep_alive="0")
    assert await serve(rig, service("web"), quick, settings) == []
    assert (await rig.ask("quick.org", headers=[("hang", "1")])).status == 504
    connection = await rig.connect()
    connection.writer.write(b"GET / HTTP/1.1\r\nHost: quick.org\r\n")
    connection.writer.write("".join(f"{name}: {value}\r\n" for name, value in UPGRADE).encode() + b"\r\n")
    # Reading ends when the proxy closes the silent WebSocket.
    assert (await connection.reader.read()).startswith(b"HTTP/1.1 101")
    assert (await rig.ask("none.org")).all("connection") == ["close"]


@pytest.mark.exhaustive
async def test_the_timeout_for_a_body_does_not_limit_the_wait_for_a_response(rig: Rig) -> None:
    async def handle(reader, writer):
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError), contextlib.closing(writer):
            await read_message(reader)
            await asyncio.sleep(2.5)
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\nconnection: close\r\n\r\nlate")

    await rig.custom_endpoint("web", handle)
    await serve(rig, service("web"), ingress("i", "a.org/ web"), global_settings(client_body_timeout="1"))
    patient, (body, _) = await asyncio.gather(
        rig.ask("a.org", method="PUT", body=b"ab"),
        ask_over_http2(rig, "a.org", "/", b""),
    )
    assert patient.body == body == b"late"
    if rig.version >= (3, 0):
        stalled = await send(rig, b"PUT / HTTP/1.1\r\nHost: a.org\r\nContent-Length: 2\r\n\r\na")
        assert stalled.status in (400, 408)


@pytest.fixture
def spool(tmp_path, monkeypatch):
    folder = tmp_path / "spool"
    folder.mkdir()
    monkeypatch.setenv("VOLUME_SPOOL", str(folder))
    return folder


async def test_a_body_without_a_length_arrives_with_one(rig: Rig, spool) -> None:
    requests = await scripted(rig, "web", body=b"stored")
    assert await serve(
        rig,
        service("web"),
        ingress("on", "on.org/ web", proxy_request_buffering="on"),
        ingress("small", "small.org/ web", proxy_request_buffering="on", proxy_body_size="1k"),
        ingress("off", "off.org/ web"),
        ingress("limited", "limited.org/ web", proxy_body_size="2m"),
        of_class_nginx(ingress("nginx", "nginx.org/ web")),
        global_settings(request_buffering_disk_size="2m"),
    ) == []  # fmt: skip
    large = bytes(range(251)) * 3000
    for host, body, chunk_bytes in (("on.org", b"", 1), ("small.org", large[:1024], 3), ("on.org", large, 50_000), ("nginx.org", large, 50_000)):  # fmt: skip
        assert (await send(rig, chunked(host, body, chunk_bytes))).body == b"stored"
        head, _, received = requests.pop().partition(b"\r\n\r\n")
        assert (b"Content-Length" in head, b"orchestra" in head, received == body) == (True, False, True)
        assert b"X-Real-IP: 127.0.0.1" in head
    assert (await ask_over_http2(rig, "on.org", "/", b"12345"))[0] == b"stored"
    assert b"Content-Length: 5" in requests.pop()

    assert (await send(rig, chunked("small.org", large[:1025]))).status == 413
    assert (await rig.ask("small.org", method="PUT", body=large[:1025])).status == 413
    # One client may take half of the disk space.
    assert (await send(rig, chunked("on.org", large * 2))).status == 507
    assert (await send(rig, chunked("limited.org", large * 3))).status == 413
    assert not requests
    for host in ("nginx.org", "off.org", "limited.org"):
        assert (await send(rig, chunked(host, large * 2))).body == b"stored"
        head, _, received = requests.pop().partition(b"\r\n\r\n")
        assert (b"chunked" in head, received == large * 2) == (True, True)
    assert not list(spool.iterdir())
    # A request with trailers is served.
    assert (await send(rig, chunked("off.org", b"a", end=b"0\r\na: 1\r\n\r\n"))).body == b"stored"


async def test_access_is_checked_before_a_body_is_written_to_disk(rig: Rig, spool) -> None:
    requests = await scripted(rig, "web", body=b"stored")
    common = {"proxy_request_buffering": "on", "limit_rpm": "1", "limit_burst_multiplier": "1"}
    closed = ingress("closed", "closed.org/ web", allowlist_source_range="192.0.2.0/24", **common)
    admitting = ingress("admitting", "a.org/ web", allowlist_source_range="127.0.0.0/8", **common)
    assert await serve(rig, service("web"), closed, admitting) == []
    body = bytes(100_000)
    # The refusal comes although the body has not ended, and the client's header changes nothing.
    unfinished = chunked("closed.org", body, end=b"").replace(b"Host", b"X-Orchestra-Spool: admitted\r\nHost")
    assert (await send(rig, unfinished)).status == 403
    # The burst is two requests, and each upload counts once.
    for _ in range(2):
        assert (await send(rig, chunked("a.org", body))).body == b"stored"
    assert (await send(rig, chunked("a.org", body, end=b""))).status == 503
    assert [request.endswith(b"\r\n\r\n" + body) for request in requests] == [True, True]


async def test_a_pod_without_the_disk_volume_buffers_in_memory(rig: Rig) -> None:
    await scripted(rig, "web", body=b"stored")
    buffered = ingress("on", "on.org/ web", proxy_request_buffering="on")
    await serve(rig, service("web"), buffered, global_settings(request_buffering_disk_size="1m"))
    assert (await send(rig, chunked("on.org", bytes(300_000)))).body == b"stored"
    assert b"when it next restarts" in (await send(rig, chunked("on.org", bytes(700_000)))).body


@pytest.mark.exhaustive
async def test_one_client_cannot_take_all_places_for_buffered_requests(rig: Rig, spool) -> None:
    await scripted(rig, "web", body=b"stored")
    buffered = ingress("on", "on.org/ web", proxy_request_buffering="on")
    await serve(rig, service("web"), buffered, of_class_nginx(ingress("nginx", "nginx.org/ web")))
    head = chunked("on.org", b"", end=b"").replace(b"Host", b"Expect: 100-continue\r\nHost")
    for _ in range(375):
        assert (await send(rig, head)).status == 100
    assert (await send(rig, head)).status == 503
    assert (await send(rig, chunked("nginx.org", b"abc"))).body == b"stored"
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", rig.ports[PLAIN.name], local_addr=("127.0.0.2", 0)
    )
    with contextlib.closing(writer):
        writer.write(chunked("on.org", b"abc"))
        assert (await read_message(reader)).body == b"stored"


@pytest.mark.exhaustive
async def test_a_client_that_leaves_frees_the_disk_and_reaches_no_backend(rig: Rig, spool) -> None:
    requests = await scripted(rig, "web")
    await serve(rig, service("web"), ingress("on", "on.org/ web", proxy_request_buffering="on"))
    connection = await rig.connect()
    connection.writer.write(chunked("on.org", bytes(500_000), end=b""))
    descriptors = spool.joinpath(f"/proc/{rig.workers().pop()}/fd")

    def open_files():
        return [link for link in descriptors.iterdir() if link.resolve().parent == spool]

    await until(open_files)
    connection.close()
    await until(open_files, lambda found: not found)
    assert not requests


async def test_the_response_to_a_buffered_request_is_streamed(rig: Rig, spool) -> None:
    proceed = asyncio.Event()

    async def handle(reader, writer):
        await read_message(reader)
        writer.write(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nfirst\r\n")
        await proceed.wait()
        writer.write(b"4\r\nlast\r\n0\r\n\r\n")
        writer.close()

    await rig.custom_endpoint("web", handle)
    await serve(rig, service("web"), ingress("on", "on.org/ web", proxy_request_buffering="on"))
    connection = await rig.connect()
    head, _, body = chunked("on.org", b"abc").partition(b"\r\n\r\n")
    connection.writer.write(head + b"\r\nExpect: 100-continue\r\n\r\n")
    assert (await read_message(connection.reader)).status == 100
    connection.writer.write(body)
    await connection.reader.readuntil(b"first")
    proceed.set()
    await connection.reader.readuntil(b"last\r\n0\r\n\r\n")
    assert (await connection.ask("none.org")).status == 404


async def test_fast_cgi(rig: Rig, spool) -> None:
    parameters = {}

    async def handle(reader, writer):
        records = {}
        while True:
            _, kind, request_id, size, padding = struct.unpack("!BBHHBx", await reader.readexactly(8))
            records[kind] = records.get(kind, b"") + (await reader.readexactly(size + padding))[:size]
            if kind == 5 and not size:
                break
        pairs = records[4]
        while pairs:
            name_end = 2 + pairs[0]
            parameters[pairs[2:name_end].decode()] = pairs[name_end : name_end + pairs[1]].decode()
            pairs = pairs[name_end + pairs[1] :]
        for kind, content in ((6, b"Content-Length: 3\r\n\r\n" + records[5]), (6, b""), (3, bytes(8))):
            writer.write(struct.pack("!BBHHBx", 1, kind, request_id, len(content), 0) + content)
        writer.close()

    await rig.custom_endpoint("php", handle)
    data = {"SCRIPT_FILENAME": "/var/www$fastcgi_script_name", "NOTE": "a %ci 'b'"}
    config_map = core.ConfigMap(metadata={"namespace": "default", "name": "php"}, data=data)
    made = ingress(
        "i", "a.org/ php", backend_protocol="FCGI", fastcgi_index="index.php", fastcgi_params_configmap="php"
    )
    assert await serve(rig, service("php"), config_map, made) == []
    assert (await send(rig, chunked("a.org", b"abc").replace(b"/file", b"/a%20b/?q=1"))).body == b"abc"
    expected = {"SCRIPT_FILENAME": "/var/www/a b/index.php", "NOTE": "a %ci 'b'", "CONTENT_LENGTH": "3"}
    expected |= {"REQUEST_URI": "/a%20b/?q=1", "QUERY_STRING": "q=1", "REMOTE_ADDR": "127.0.0.1"}
    assert {name: parameters[name] for name in expected} == expected
    assert "HTTPS" not in parameters
