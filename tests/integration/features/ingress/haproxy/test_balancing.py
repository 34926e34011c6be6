"""Sticky sessions, hashing, retries, CORS, mirrors and error pages as routes describe them, in a real HAProxy."""

import asyncio
import contextlib
from collections import Counter

from orchestra.pb import routes_v1_pb2 as routes
from tests.integration.features.ingress.haproxy.rig import backend, host, read_message, rule
from tests.waiting import until


async def scripted(rig, service, respond, *others):
    """Gives a Service an endpoint whose response is `respond(request)`; None hangs. Returns its requests."""
    requests = []

    async def serve(reader, writer):
        with contextlib.suppress(OSError, asyncio.IncompleteReadError), contextlib.closing(writer):
            while request := await read_message(reader):
                requests.append(request)
                response = respond(request)
                if response is not None:
                    status, body = response
                    writer.write(f"HTTP/1.1 {status} X\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    rig._stack.callback(server.close)
    rig.set_endpoints(service, server.sockets[0].getsockname(), *others)
    return requests


async def test_gateway_style_cors_repeats_what_the_browser_asks_for(rig):
    await rig.services("web")
    origins = ["https://*.bar.com", "http://foo.com:80"]
    cors = routes.Cors(
        origins=origins, methods=["*"], headers=["*"], exposed_headers=["*", "x-a"], allows_credentials=True
    )
    assert await rig.apply(host("a.org", rule("", "web", filters={"cors": cors}))) == {}

    async def preflight(origin, *more):
        headers = [("origin", origin), ("access-control-request-method", "PUT"), *more]
        response = await rig.ask("a.org", method="OPTIONS", headers=headers)
        assert response.served_by == 204
        return {name[15:]: value for name, value in response.headers if name.startswith("access-control-")}

    assert await preflight("https://x.y.bar.com", ("access-control-request-headers", "x-1, x-2")) == {
        "allow-origin": "https://x.y.bar.com",
        "allow-methods": "PUT",
        "allow-headers": "x-1, x-2",
        "allow-credentials": "true",
        "expose-headers": "x-a",
    }
    assert "allow-headers" not in await preflight("http://foo.com")
    for foreign in (
        "https://bar.com",
        "https://x.bar.com.evil.org",
        "https://x.bar.com:444",
        "http://fooxcom",
    ):
        assert await preflight(foreign) == {}
    plain = await rig.ask("a.org", method="OPTIONS")
    assert (plain.served_by, plain.all("vary")) == ("web", ["Origin"])


async def test_a_session_in_a_header_stays_with_one_of_several_backends(rig):
    for service in "ab":
        rig.set_endpoints(service, await rig.endpoint(f"{service}1"), await rig.endpoint(f"{service}2"))
    balancing = {"affinity": {"name": "X-Session", "in_header": True, "salt": "s"}}
    assert (
        await rig.apply(host("a.org", rule(backends=[backend("a"), backend("b")], balancing=balancing))) == {}
    )
    for _ in range(6):
        first = await rig.ask("a.org")
        for _ in range(4):
            again = await rig.ask("a.org", headers=[("x-session", *first.all("x-session"))])
            assert (again.served_by, again.all("x-session")) == (first.served_by, [])


async def test_retries_are_counted_and_spare_a_post(rig):
    requests = await scripted(rig, "web", lambda request: (int(request.target[1:]), ""))
    assert await rig.apply(host("a.org", rule("", "web", retry={"retries": 2, "statuses": [500]}))) == {}
    for method, status in (("GET", 500), ("POST", 500), ("GET", 503)):
        assert (await rig.ask("a.org", f"/{status}", method=method)).status == status
    assert Counter(each.line[:-9] for each in requests) == {"GET /500": 3, "POST /500": 1, "GET /503": 1}


async def test_mirrors_get_their_share_and_never_delay_the_client(rig):
    await rig.services("web")
    hanging = await scripted(rig, "hanging", lambda _: None)
    sampled = await scripted(rig, "sampled", lambda _: (500, ""))
    rig.set_endpoints("dead", ("127.0.0.1", rig.closed_port()))
    mirrors = [
        {"destination": {"backend": backend("dead")}},
        {
            "destination": {"backend": backend("sampled")},
            "numerator": 1,
            "denominator": 2,
            "omits_body": True,
        },
        {"destination": {"backend": backend("hanging")}},
    ]
    filters = {"mirrors": mirrors, "request_headers": {"set": [{"name": "x-set", "value": "1"}]}}
    assert await rig.apply(host("a.org", rule("", "web", filters=filters))) == {}
    assert (await rig.ask("a.org", "/large", method="PUT", body=b"x" * 100_000)).received.body == 100_000
    for _ in range(60):
        response = await rig.ask("a.org", "/p?q", [("x-orchestra-backend", "other")], "POST", b"x" * 16384)
        assert response.received.body == 16384
    await until(lambda: len(hanging) >= 60 and sampled)
    assert {(each.line, len(each.body), *each.all("host"), *each.all("x-set")) for each in hanging} == {
        ("POST /p?q HTTP/1.1", 16384, "a.org", "1")
    }
    assert len(sampled) < 60
    assert {each.body for each in sampled} == {b""}


async def test_an_error_page_may_keep_the_status_and_fails_softly(rig):
    await scripted(rig, "web", lambda request: (int(request.target[1:]), "original"))
    await scripted(rig, "pages", lambda it: (200, "x" * 40_000 if "500" in it.target else it.target))
    pages = {
        "statuses": [404, 500],
        "backend": backend("pages"),
        "path": "/{status}.html",
        "keeps_status": True,
    }
    assert await rig.apply(host("a.org", rule("", "web", error_pages=pages))) == {}

    async def answer(status):
        response = await rig.ask("a.org", f"/{status}")
        assert response.status == status
        return response.body

    assert [await answer(each) for each in (404, 403, 500)] == [b"/404.html", b"original", b"original"]
    rig.set_endpoints("pages")
    await rig.apply()
    assert await answer(404) == b"original"
