"""External authentication of Ingresses, in a real HAProxy."""

import asyncio
import contextlib
import socket

import pytest

from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import UPGRADE, Message, host, read_message, rule
from tests.integration.features.ingress.haproxy.test_access import BASIC, login
from tests.unit.features.ingress.control.ingresses.passwords import password_secret
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.unit.features.ingress.control.leader import ingress, service
from tests.waiting import until

URL = "http://auth.default.svc.cluster.local/verify?x=1"


class AuthService:
    """Records its requests, and sends `response` to each. With None, it waits for `resume`."""

    def __init__(self):
        self.requests: list[Message] = []
        self.connections = 0
        self.resume = asyncio.Event()
        self.respond(200)

    def respond(self, status, *headers, body=""):
        framing = [] if any("chunked" in each for each in headers) else [f"content-length: {len(body)}"]
        self.response = "\r\n".join([f"HTTP/1.1 {status} X", *headers, *framing, "", body]).encode()

    async def serve(self, reader, writer):
        self.connections += 1
        with contextlib.suppress(OSError, asyncio.IncompleteReadError), contextlib.closing(writer):
            while True:
                self.requests.append(await read_message(reader))
                if self.response is None:
                    await self.resume.wait()
                writer.write(self.response or b"")


@pytest.fixture
async def auth(rig):
    made = AuthService()
    server = await asyncio.start_server(made.serve, "127.0.0.1", 0)
    await rig.services("web")
    rig.set_endpoints("auth", server.sockets[0].getsockname())
    yield made
    await rig.stop()
    made.resume.set()
    server.close()
    await asyncio.sleep(0.01)


async def protect(rig, *objects, **annotations):
    protected = ingress("i", "a.org/ web", **{"auth_url": URL} | annotations)
    assert await serve(rig, service("web"), service("auth"), protected, *objects) == []


def external_rule(prefix="", **fields):
    destination = {"backend": {"namespace": "default", "service": "auth", "port": 80}}
    return rule(prefix, "web", access={"external": routes.ExternalAuth(destination=destination, **fields)})


async def test_requests_and_verdicts_are_those_of_ingress_nginx(rig, auth):
    extra = core.ConfigMap(metadata={"namespace": "default", "name": "extra"}, data={"X-Site": "$host 5$ %"})
    await protect(rig, extra, auth_response_headers="X-User, X-Groups", auth_proxy_set_headers="extra")
    auth.respond(202, "X-User: ann", "X-Other: 1", "Set-Cookie: a=1", "Set-Cookie: b=2")
    forged = [(name, "forged") for name in ("X-User", "X-Groups", "X-Original-URL", "X-Forwarded-Uri")]
    forged += [("X-Orchestra-Backend", "forged"), ("X-Request-ID", "id"), ("Cookie", "c=3")]
    response = await rig.ask("a.org:80", "/p?q=%20", forged, "POST", b"body")
    assert auth.requests[0].line == "GET /verify?x=1 HTTP/1.1"
    assert sorted(auth.requests[0].headers) == [
        ("cookie", "c=3"),
        ("host", "auth.default.svc.cluster.local"),
        ("x-auth-request-redirect", "/p?q=%20"),
        ("x-forwarded-for", "127.0.0.1"),
        ("x-groups", "forged"),
        ("x-original-method", "POST"),
        ("x-original-url", "http://a.org:80/p?q=%20"),
        ("x-real-ip", "127.0.0.1"),
        ("x-request-id", "id"),
        ("x-sent-from", "nginx-ingress-controller"),
        ("x-site", "a.org 5$ %"),
        ("x-user", "forged"),
    ]
    received = response.received
    assert [received.all(name) for name in ("x-user", "x-groups", "x-other")] == [["ann"], [], []]
    assert (received.body, response.all("set-cookie")) == (4, ["a=1", "b=2"])
    assert (await rig.ask("a.org", "/", UPGRADE)).status == 101
    assert len(auth.requests) == 2

    auth.respond(401, "WWW-Authenticate: Bearer", "Set-Cookie: a=1", body="secret")
    response = await rig.ask("a.org", "/", UPGRADE)
    assert (response.status, response.all("www-authenticate"), response.all("set-cookie")) == (
        401,
        ["Bearer"],
        [],
    )
    assert b"secret" not in response.body
    for verdict, expected in ((403, 403), (302, 500), (404, 500), (503, 500)):
        auth.respond(verdict)
        assert (await rig.ask("a.org")).status == expected
    auth.response = b"200 OK\r\n\r\n"
    assert (await rig.ask("a.org")).status == 500

    workers = rig.workers()
    rig.set_endpoints("auth")
    await rig.apply()
    response = await rig.ask("a.org")
    assert (response.status, b"authentication service" in response.body) == (500, True)
    rig.set_endpoints("auth", await rig.endpoint("other"))
    await rig.apply()
    assert ((await rig.ask("a.org")).served_by, rig.workers()) == ("web", workers)


async def test_signing_in_through_the_same_proxy(rig, auth):
    own = {"auth_url": "http://$host/oauth2/auth", "auth_signin": "https://$host/oauth2/start"}
    await protect(
        rig,
        ingress("login", "a.org/oauth2 auth"),
        ingress("loop", "loop.org/ web", **own),
        auth_method="HEAD",
        **own,
    )
    auth.respond(401, "Set-Cookie: state=1")
    response = await rig.ask("a.org", "/p?a=1&b=2")
    assert (response.status, response.all("set-cookie")) == (302, ["state=1"])
    assert response.all("location") == ["https://a.org/oauth2/start?rd=http://a.org%2Fp%3Fa%3D1%26b%3D2"]
    (asked,) = auth.requests
    assert asked.line == "HEAD /oauth2/auth HTTP/1.1"
    assert [asked.all(name) for name in ("x-real-ip", "x-original-uri")] == [["127.0.0.1"], ["/p?a=1&b=2"]]
    auth.respond(200)
    assert (await rig.ask("a.org")).served_by == "web"
    # Without an Ingress for /oauth2, the request for the service is itself protected.
    response = await rig.ask("loop.org")
    assert response.status == 500
    assert b"the path of auth-url has an Ingress of its own" in response.body


async def test_global_settings_caching_and_other_checks(rig, auth):
    objects = [service("web"), service("auth"), password_secret()]
    problems = await serve(
        rig,
        *objects,
        global_settings(
            global_auth_url=URL, global_auth_response_headers="X-User", no_auth_locations="/open"
        ),
        ingress("global", "a.org/ web", "a.org/open web"),
        ingress("public", "public.org/ web", enable_global_auth="false"),
        ingress("all", "all.org/ web", **BASIC),
        ingress("any", "any.org/ web", satisfy="any", **BASIC),
        ingress(
            "cached", "c.org/ web", "c.org/b web", auth_url=URL, auth_cache_key="$remote_user$http_x_key"
        ),
    )
    assert problems == []
    auth.respond(403)
    for name, path, expected in [("a.org", "/", 403), ("a.org", "/open", 200), ("public.org", "/", 200)]:
        assert (await rig.ask(name, path)).status == expected
    assert (await rig.ask("all.org", "/", login("sha"))).status == 403
    assert auth.requests[-1].all("authorization")
    assert (await rig.ask("any.org")).status == 401
    received = (await rig.ask("any.org", "/", [*login("sha"), ("X-User", "forged")])).received
    assert received.all("x-user") == received.all("authorization") == []
    auth.respond(200)
    assert [(await rig.ask(name)).status for name in ("all.org", "any.org")] == [401, 200]
    assert (await rig.ask("all.org", "/", login("sha"))).received.all("authorization") == []

    async def cached(key, path="/"):
        return (await rig.ask("c.org", path, [("X-Key", key)])).status

    assert await cached("ann") == 200
    for number, header in enumerate(("Set-Cookie: a=1", "Cache-Control: no-store")):
        auth.respond(200, header)
        assert await cached(f"private{number}") == 200
    auth.respond(403)
    assert [await cached(key) for key in ("ann", "bob", "private0", "private1")] == [200, 403, 403, 403]
    assert await cached("ann", "/b") == 403
    auth.respond(200)
    assert await cached("bob") == 200


async def test_forwarding_the_refusal_and_choosing_headers(rig, auth):
    forwarding = external_rule(
        method="${request_method}",
        path="/check${request_uri}",
        request_headers=["Cookie"],
        set_headers=[{"name": "X-Forwarded-Uri", "value": "${request_uri}", "is_template": True}],
        response_headers=["X-Auth-*"],
        renamed_headers=[{"name": "Remote-User", "value": "X-Auth-User"}],
        cookies=["kept"],
        forwards_refusal=True,
    )
    everything = external_rule("/all", response_headers=["*"], requires_200=True)
    slow = external_rule("/slow", timeout_ms=50)
    assert await rig.apply(host("a.org", everything, slow, forwarding)) == {}
    auth.respond(200, "X-Auth-User: ann", "Set-Cookie: kept=1", "Set-Cookie: other=1", "Content-Type: a/b")
    forged = [(name, "forged") for name in ("X-Auth-Role", "X_Auth_User", "Remote-User", "Cookie")]
    response = await rig.ask("a.org", "/p?q", forged, "DELETE")
    assert auth.requests[0].line == "DELETE /check/p?q HTTP/1.1"
    assert sorted(auth.requests[0].headers) == [
        ("cookie", "forged"),
        ("host", "a.org"),
        ("x-forwarded-uri", "/p?q"),
    ]
    seen = {name: value for name, value in response.received.headers if "auth" in name or "user" in name}
    assert (seen, response.all("set-cookie")) == ({"x-auth-user": "ann", "remote-user": "ann"}, ["kept=1"])
    received = (await rig.ask("a.org", "/all", [("X-Auth-User", "forged"), ("Content-Type", "c/d")])).received
    assert (received.all("x-auth-user"), received.all("content-type")) == (["ann"], ["c/d"])
    auth.respond(204)
    assert (await rig.ask("a.org", "/all")).status == 403

    auth.respond(
        302, "Location: /login", "transfer-encoding: chunked", body="2\r\ngo\r\n3\r\n on\r\n0\r\n\r\n"
    )
    response = await rig.ask("a.org")
    assert (response.status, response.all("location"), response.body) == (302, ["/login"], b"go on")
    auth.respond(403, body="x" * 100_000)
    response = await rig.ask("a.org")
    assert (response.status, response.body) == (403, b"")
    auth.response = None
    assert (await rig.ask("a.org", "/slow")).status == 500


async def test_a_request_that_waits_for_the_service_survives_a_reload_and_an_abort_admits_nothing(rig, auth):
    await protect(rig)
    auth.response = None
    accepted = rig.accepted
    with contextlib.closing(await rig.connect()) as aborted:
        aborted.writer.write(b"GET / HTTP/1.1\r\nHost: a.org\r\n\r\n")
        await until(lambda: len(auth.requests) == 1)
        aborted.writer.get_extra_info("socket").shutdown(socket.SHUT_WR)
        waiting = asyncio.ensure_future(rig.ask("a.org"))
        await until(lambda: len(auth.requests) == 2)
        workers = rig.workers()
        await protect(rig, auth_response_headers="X-User")
        assert rig.workers() > workers
        assert rig.accepted == accepted
    auth.respond(200)
    auth.resume.set()
    assert (await waiting).served_by == "web"


async def test_an_outside_server_must_not_be_local_to_the_node(rig, auth):
    rules = []
    for number, address in enumerate(("127.0.0.1", "::1", "::ffff:127.0.0.1", "0.0.0.0", "0x7f.1")):
        rules.append(external_rule(f"/{number}"))
        rules[-1].source += str(number)
        port = next(iter(rig.wanted.endpoints["default", "auth", 80]))[1]
        rules[-1].access.external.destination.CopyFrom(
            routes.Destination(outside_host=address, backend={"port": port})
        )
    assert len(await rig.apply(host("a.org", *rules))) == len(rules)
    assert {(await rig.ask("a.org", each.path.value)).status for each in rules} == {500}
    assert auth.requests == []
