"""ingress-nginx's annotations for sessions, canaries, CORS, error pages and mirrors, in a real HAProxy."""

import asyncio
import contextlib

from orchestra.pb import core
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.test_balancing import scripted
from tests.unit.features.ingress.control.leader import ingress, service
from tests.waiting import until


async def pods(rig, count):
    return [await rig.endpoint(f"pod{number}") for number in range(count)]


async def served_by(rig, cookies, name="a.org"):
    connection = await rig.connect()
    return [(await connection.ask(name, headers=[("cookie", each)])).served_by for each in cookies]


async def new_sessions(rig, count, name="a.org"):
    """Returns the pod of each new session, by its cookie."""
    connection = await rig.connect()
    responses = [await connection.ask(name) for _ in range(count)]
    return {each.all("set-cookie")[0].partition(";")[0]: each.served_by for each in responses}


async def test_sessions_and_hashes_move_as_little_as_possible_and_survive_a_restart(rig):
    endpoints = await pods(rig, 4)
    rig.set_endpoints("web", *endpoints[:3])
    objects = (
        service("web"),
        ingress("a", "a.org/ web", affinity="cookie"),
        ingress("p", "p.org/ web", affinity="cookie", affinity_mode="persistent"),
        ingress("h", "h.org/ web", upstream_hash_by="x-$cookie_id$host", load_balance="ewma"),
    )
    assert await serve(rig, *objects) == []
    keys = [f"id={number}" for number in range(80)]
    hashed = dict(zip(keys, await served_by(rig, keys, "h.org"), strict=True))
    sessions = {
        "a.org": await new_sessions(rig, 80),
        "p.org": await new_sessions(rig, 6, "p.org"),
        "h.org": hashed,
    }

    async def moves(name):
        now = await served_by(rig, sessions[name], name)
        return {(old, new) for old, new in zip(sessions[name].values(), now, strict=True) if old != new}

    workers = rig.workers()
    rig.set_endpoints("web", *endpoints)
    await rig.apply()
    assert await moves("p.org") == set()
    for name in ("a.org", "h.org"):
        assert {new for _, new in await moves(name)} == {"pod3"}
    rig.set_endpoints("web", *endpoints[1:3])
    await rig.apply()
    for name in sessions:
        assert {old for old, _ in await moves(name)} == {"pod0"}
    assert rig.workers() == workers

    # This is like the proxy of another node, which has never had the fourth endpoint.
    await rig.stop()
    rig.set_endpoints("web", *endpoints[:3])
    rig.new_agent()
    await rig.apply()
    assert [await moves(name) for name in sessions] == [set()] * 3


async def test_the_cookie_has_the_attributes_that_the_annotations_ask_for(rig):
    await rig.services("web")
    annotations = {
        "session_cookie_name": "a%b",
        "session_cookie_domain": "a.org",
        "session_cookie_max_age": "60",
        "session_cookie_expires": "60",
        "session_cookie_samesite": "none",
        "session_cookie_conditional_samesite_none": "true",
    }
    made = ingress("a", "a.org/shop/ web", affinity="cookie", **annotations)
    assert await serve(rig, service("web"), made) == []
    (cookie,) = (await rig.ask("a.org", "/shop/x", [("cookie", "a%b=not,a.token")])).all("set-cookie")
    value, path, domain, expires, *others = cookie.split("; ")
    assert (value[:4], path, domain, expires[-4:]) == ("a%b=", "Path=/shop", "Domain=a.org", " GMT")
    assert others == ["Max-Age=60", "HttpOnly", "SameSite=None"]
    assert (await rig.ask("a.org", "/shop/x", [("cookie", f"x=1; {value}; a%b=other")])).all(
        "set-cookie"
    ) == []
    old_browser = await rig.ask("a.org", "/shop/x", [("user-agent", "Mozilla/5.0 Chrome/60.0.1")])
    assert old_browser.all("set-cookie")[0].endswith("HttpOnly")


async def test_a_session_whose_pod_refuses_connections_moves_only_if_asked_to(rig):
    async def answer(reader, writer):
        with contextlib.closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 204 X\r\nconnection: close\r\n\r\n")

    failing = ("127.0.0.1", rig.closed_port())
    server = await asyncio.start_server(answer, *failing)
    rig.set_endpoints("web", failing)
    sticky = {"affinity": "cookie", "affinity_mode": "persistent"}
    moving = ingress("m", "m.org/ web", session_cookie_change_on_failure="true", **sticky)
    assert await serve(rig, service("web"), ingress("a", "a.org/ web", **sticky), moving) == []
    (cookie,) = await new_sessions(rig, 1)
    server.close()
    rig.set_endpoints("web", failing, await rig.endpoint("other"))
    await rig.apply()
    staying, moved = await asyncio.gather(
        *(rig.ask(it, "/", [("cookie", cookie)]) for it in ("a.org", "m.org"))
    )
    assert (staying.served_by, staying.all("set-cookie")) == ("other", [])
    assert (moved.served_by, len(moved.all("set-cookie"))) == ("other", 1)


async def test_a_hash_value_is_spread_over_its_subset(rig):
    rig.set_endpoints("web", *await pods(rig, 5))
    subsets = {"upstream_hash_by_subset": "true", "upstream_hash_by_subset_size": "2"}
    assert (
        await serve(rig, service("web"), ingress("a", "a.org/ web", upstream_hash_by="$uri", **subsets)) == []
    )
    assert len(set(await served_by(rig, ["x=1"] * 40))) == 2


async def test_a_canary_is_chosen_by_header_cookie_and_weight(rig):
    await rig.services("web", "next")
    main = ingress("main", "a.org/ web", "b.org/ web")

    async def serve_canaries(weight):
        choices = {"canary": "true", "canary_by_header": "x-c", "canary_weight": str(weight)}
        first = ingress("first", "a.org/ next", canary_by_cookie="c", **choices)
        second = ingress("second", "b.org/ next", canary_by_header_pattern="^v[0-9]", **choices)
        assert await serve(rig, service("web"), service("next"), first, main, second) == []

    async def chosen(header="", cookie="", name="a.org"):
        return (await rig.ask(name, "/", [("x-c", header), ("cookie", f"xc=always; c={cookie}")])).served_by

    await serve_canaries(0)
    workers = rig.workers()
    assert [await chosen(), await chosen("always", "never"), await chosen("?", "always")] == [
        "web",
        "next",
        "next",
    ]
    assert [await chosen(each, name="b.org") for each in ("v1x", "xv1", "always")] == ["next", "web", "web"]
    await serve_canaries(50)
    assert 15 < (await served_by(rig, ["x=1"] * 100)).count("next") < 85
    await serve_canaries(100)
    assert [await chosen(), await chosen("never", "always"), await chosen("", "never")] == [
        "next",
        "web",
        "web",
    ]
    rig.set_endpoints("next")
    await rig.apply()
    assert [await chosen(), await chosen("always")] == ["web", "web"]
    await rig.services("next")
    await rig.apply()
    assert await chosen() == "next"
    assert rig.workers() == workers


async def test_a_session_stays_with_the_canary_or_the_main_backend(rig):
    await rig.services("web", "next")
    main = ingress("main", "a.org/ web", affinity="cookie")
    canary = ingress("canary", "a.org/ next", canary="true", canary_weight="50")
    assert await serve(rig, service("web"), service("next"), main, canary) == []
    sessions = await new_sessions(rig, 40)
    assert set(sessions.values()) == {"web", "next"}
    assert await served_by(rig, sessions) == list(sessions.values())


async def test_a_password_protects_the_canary_but_not_the_preflight(rig):
    await rig.services("web", "next")
    users = core.Secret(metadata={"namespace": "default", "name": "users"}, data={"auth": b"a:{PLAIN}b"})
    password = {"auth_type": "basic", "auth_secret": "users", "enable_cors": "true"}
    main = ingress("main", "a.org/ web", **password)
    listed = ingress("listed", "b.org/ web", cors_allow_origin="https://*.x.org:8443, null", **password)
    canary = ingress("canary", "a.org/ next", canary="true", canary_weight="100")
    assert await serve(rig, service("web"), service("next"), users, main, listed, canary) == []
    assert (await rig.ask("a.org", headers=[("authorization", "Basic YTpi")])).served_by == "next"
    for method, status in (("GET", 401), ("OPTIONS", 204)):
        response = await rig.ask("a.org", method=method, headers=[("origin", "https://any.org")])
        assert (response.status, response.all("access-control-allow-origin")) == (status, ["*"])
        assert response.all("access-control-allow-methods") == ["GET, PUT, POST, DELETE, PATCH, OPTIONS"]
    for origin, status in (("https://a.x.org:8443", 204), ("null", 204), ("https://a.b.x.org:8443", 401)):
        response = await rig.ask("b.org", method="OPTIONS", headers=[("origin", origin)])
        assert response.status == status
        assert response.all("access-control-allow-origin") == ([origin] if status == 204 else [])


async def test_the_default_backend_serves_errors_and_a_service_without_endpoints(rig):
    await scripted(rig, "web", lambda request: (int(request.target[1:4]), "original"))
    await rig.services("pages")
    made = ingress("shop", "a.org/ web", default_backend="pages", custom_http_errors="404, 503")
    assert await serve(rig, service("web"), service("pages"), made) == []
    workers = rig.workers()
    names = ("code", "format", "original-uri", "namespace", "ingress-name", "service-name", "service-port")

    async def page_request(target):
        headers = [("accept", "text/html"), ("x-code", "1"), ("x-namespace", "forged")]
        received = (await rig.ask("a.org", target, headers, "POST", b"body")).received
        return [received.line, *(value for name in names for value in received.all(f"x-{name}"))]

    described = ["text/html", "/404?q", "default", "shop", "web", "80"]
    assert await page_request("/404?q") == ["GET / HTTP/1.1", "404", *described]
    assert (await rig.ask("a.org", "/500")).body == b"original"
    rig.set_endpoints("web")
    await rig.apply()
    assert await page_request("/404?q") == ["POST /404?q HTTP/1.1", "503", *described]
    assert rig.workers() == workers


async def test_a_mirror_gets_the_original_uri(rig):
    await rig.services("web")
    copies = await scripted(rig, "shadow", lambda _: (200, ""))
    target = "http://shadow.default.svc.cluster.local/copy$request_uri"
    made = ingress("a", "a.org/ web", mirror_target=target, mirror_host="m.org", rewrite_target="/new")
    assert await serve(rig, service("web"), service("shadow"), made) == []
    connection = await rig.connect()
    connection.writer.write(
        b"PUT /x?y HTTP/1.1\r\nhost: a.org\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n"
    )
    await rig.ask("a.org", "/first")
    connection.writer.write(b"1\r\nb\r\n0\r\n\r\n")
    await until(lambda: len(copies) == 2)
    assert sorted((each.line, each.all("host"), each.body) for each in copies) == [
        ("GET /copy/first HTTP/1.1", ["m.org"], b""),
        ("PUT /copy/x?y HTTP/1.1", ["m.org"], b"ab"),
    ]


async def test_a_refusal_gets_its_page_and_stays_a_refusal_without_one(rig):
    reached = await scripted(rig, "web", lambda _: (200, "secret"))
    await scripted(rig, "pages", lambda request: (int(*request.all("x-code")), "page"))
    users = core.Secret(metadata={"namespace": "default", "name": "users"}, data={"auth": b"a:{PLAIN}b"})
    pages = {"default_backend": "pages", "custom_http_errors": "401,403"}
    password = ingress("a", "a.org/ web", auth_type="basic", auth_secret="users", **pages)
    ranges = ingress("b", "b.org/ web", whitelist_source_range="192.0.2.0/24", **pages)
    snippet = "if ($request_method = POST) { return 403; } return 403 own;"
    script = ingress("c", "c.org/ web", configuration_snippet=snippet, **pages)
    assert await serve(rig, service("web"), service("pages"), users, password, ranges, script) == []
    assert (await rig.ask("c.org")).body == b"own"
    for has_page in (True, False):
        for name, status, challenges in (("a.org", 401, 1), ("b.org", 403, 0), ("c.org", 403, 0)):
            response = await rig.ask(name, method="POST", body=b"x")
            assert (response.status, response.body == b"page") == (status, has_page)
            assert len(response.all("www-authenticate")) == challenges
        rig.set_endpoints("pages")
        await rig.apply()
    assert not reached
    assert (await rig.ask("a.org", headers=[("authorization", "Basic YTpi")])).body == b"secret"
