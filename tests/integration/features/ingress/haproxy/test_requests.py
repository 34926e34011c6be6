"""What a real HAProxy does with a request that a rule has matched."""

import re
import ssl
from collections import Counter
from urllib.parse import quote

import grpc
import pytest

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import FrontListener
from tests.integration.features.ingress.haproxy.rig import (
    EXACT,
    PATTERN,
    PLAIN,
    SECURE,
    Rig,
    backend,
    host,
    pem,
    rule,
)
from tests.waiting import until

HOSTILE = "a b  'c' \"d\" #e %[src] %ci $HOME ${HOME}; \\n \\ é {x} if"


def rewriting(path: str, kind: int = routes.Match.PREFIX, **change: str) -> routes.Rule:
    return rule(path, "a", kind, filters=routes.Filters(path=routes.PathChange(**change)))


async def test_the_clients_address_arrives_and_cannot_be_forged(rig: Rig) -> None:
    await rig.services("a")
    hosts = host("a.test", rule("", "a")), host("a.test", rule("", "a"), front=SECURE, certificate="c")
    await rig.apply(*hosts, certificates={"c": pem("c")}, sources=("127.0.0.9", "fd00::9"))
    names = [
        "x-forwarded-for",
        "x-real-ip",
        "x-forwarded-host",
        "x-forwarded-port",
        "x-forwarded-proto",
        "forwarded",
    ]
    forged = [(name, "forged") for name in names] * 2
    for sni, port, scheme in ((None, "80", "http"), ("a.test", "443", "https")):
        received = (await rig.ask("A.test.:81", headers=forged, sni=sni)).received
        assert [received.all(name) for name in names] == [["127.0.0.1"], ["127.0.0.1"], ["A.test.:81"], [port], [scheme], []]  # fmt: skip
        assert received.all("host") == ["A.test.:81"]
    await rig.apply(sources=())
    assert (await rig.ask("a.test", method="POST", body=bytes(3_000_000))).received.body == 3_000_000


async def test_path_tricks_get_round_no_route(rig: Rig) -> None:
    await rig.services("public", "admin", "rest")
    await rig.apply(host("a.test", rule("/public", "public"), rule("/admin", "admin"), rule("", "rest")))
    for sent, forwarded in {
        "/public/../admin": "/admin",
        "/public/%2e%2E/admin/x?a=/../%2e": "/admin/x?a=/../%2e",
        "/../.././admin": "/admin",
        "//admin": "//admin",
        "/%61dmin/": "/%61dmin/",
        "/admin%2fx": "/admin%2fx",
        "/%2Fadmin": "/%2Fadmin",
        "/admin\\x": "/admin\\x",
        "/admin/.well-known/a%20b": "/admin/.well-known/a%20b",
    }.items():
        response = await rig.ask("a.test", sent)
        assert (response.served_by, response.received.target) == ("admin", forwarded), sent
    for sent in ("/public/..%2fadmin", "/public%2f..%2Fadmin", "/public/..;/admin", "/public/..\\admin", "/admin%00", "/%%36%31dmin", "/admin#"):  # fmt: skip
        assert (await rig.ask("a.test", sent)).served_by == 400, sent
    for sent in ("/%2561dmin", "/admin%3F", "/Admin", "/admins"):
        assert (await rig.ask("a.test", sent)).served_by == "rest", sent
    assert (await rig.ask("a.test/public", "/admin")).served_by in ("admin", 400)


async def test_rewrites(rig: Rig) -> None:
    await rig.services("a")
    await rig.apply(
        host(
            "a.test",
            rewriting("/strip/it", prefix="/"),
            rewriting("/swap", prefix="/new/"),
            rewriting("/whole", EXACT, whole="/a b%20'$1#"),
            rewriting("/api(/|$)(.*)", PATTERN, template="/v1/$2"),
            rewriting("/é(.*)", PATTERN, template="/e/$1"),
            rewriting("", prefix="/under"),
        )
    )
    for sent, forwarded in {
        "/strip/it": "/",
        "/strip/it/": "/",
        "/strip/it/a%2Fb?c=d": "/a%2Fb?c=d",
        "//%73trip%2Fit/x": "/x",
        "/swap": "/new",
        "/swap/": "/new/",
        "/swap/x/y": "/new/x/y",
        "/whole?q": "/a%20b%20'$1%23?q",
        "/api": "/v1/",
        "/api/a%20b/@c?d": "/v1/a%20b/@c?d",
        "/%C3%A9a%20b/c": "/e/a%20b/c",
        "/x": "/under/x",
    }.items():
        assert (await rig.ask("a.test", sent)).received.target == forwarded, sent
    assert (await rig.ask("a.test", "/%C3%A9../secret")).served_by == 400


async def test_changes_of_headers_keep_texts_as_they_are(rig: Rig) -> None:
    await rig.services("a")
    changes = routes.HeaderChanges(
        set=[{"name": "X-#$'%", "value": HOSTILE}, {"name": "if", "value": ""}],
        add=[{"name": "more", "value": "2"}],
        remove=["Old"],
    )
    inner = routes.Filters(request_headers={"add": [{"name": "more", "value": "3"}]}, host="inner.test")
    filters = routes.Filters(request_headers=changes, response_headers=changes, host="outer.test")
    assert not await rig.apply(host("", rule(filters=filters, backends=[backend("a", filters=inner)])))
    response = await rig.ask("a.test", headers=[("x-#$'%", "1"), ("more", "1"), ("old", "1")])
    for message in (response, response.received):
        assert (message.all("x-#$'%"), message.all("if"), message.all("old")) == ([HOSTILE], [""], [])
    assert response.received.all("more") == ["1", "2", "3"]
    assert response.received.all("host") == ["inner.test"]


async def test_redirects_and_answers(rig: Rig) -> None:
    text = HOSTILE + "\n\r\n"
    await rig.apply(
        host(
            "",
            rule("/https", redirect={"status": 308, "scheme": "https"}),
            rule("/host", redirect={"status": 301, "host": "b.test"}),
            rule("/port", redirect={"status": 303, "port": 81, "path": {"prefix": "/p"}}),
            rule("/whole", redirect={"status": 302, "scheme": "https", "port": 443, "path": {"whole": "/w"}}),
            rule("/text", answer={"status": 200, "text": text}),
            rule("/empty", answer={"status": 204}),
            rule("/nothing"),
        )
    )
    for sent, expected in {
        "/https/a%20b?c=%2F": (308, ["https://a.test/https/a%20b?c=%2F"]),
        "/host": (301, ["http://b.test/host"]),
        "/port/x?y": (303, ["http://a.test:81/p/x?y"]),
        "/whole/x": (302, ["https://a.test/w"]),
        "/empty": (204, []),
        "/nothing": (500, []),
    }.items():
        response = await rig.ask("a.test:8080", sent)
        assert (response.status, response.all("location")) == expected
    assert (await rig.ask("a.test", "/text")).body == text.encode()
    assert (await rig.ask("a.test", "/other")).body == b"404: no route matches this host and path\n"


async def test_weights_share_requests_also_with_invalid_and_empty_backends(rig: Rig) -> None:
    await rig.services("a", "b")
    shares = [backend("a", 700_000), backend("b", 100_000), backend("", 100_000), backend("empty", 100_000)]
    await rig.apply(host("a.test", rule(backends=shares)))
    counts = Counter([(await rig.ask("a.test")).served_by for _ in range(400)])
    # The exact shares are tested without chance in the first tier.
    assert counts.keys() == {"a", "b", 500, 503}
    assert counts["a"] > 2 * counts["b"]


async def test_dead_and_slow_endpoints(rig: Rig) -> None:
    await rig.services("slow", "fine")
    rig.set_endpoints("a", ("127.0.0.1", rig.closed_port()), await rig.endpoint("alive"))
    await rig.apply(
        host(
            "a.test",
            rule("/slow", "slow", timeout_ms=50),
            rule("/fine", "fine"),
            rule("", "a", timeout_ms=-1),
        )
    )
    for _ in range(6):
        assert (await rig.ask("a.test", method="POST", body=b"x")).served_by == "alive"
    assert (await rig.ask("a.test", "/fine")).served_by == "fine"
    assert (await rig.ask("a.test", "/slow", [("hang", "1")])).served_by == 504
    await until(rig.log.read_text, lambda text: re.search('504 sH .* "a.test" "/slow"', text))
    assert '"/fine"' not in rig.log.read_text()


async def test_a_pattern_that_backtracks_ends(rig: Rig) -> None:
    await rig.services("a", "b")
    await rig.apply(
        host("", rule("/(a+)+b", "a", PATTERN), rule("/.*.*.*.*.*.*[bc]x", "a", PATTERN), rule("", "b"))
    )
    assert (await rig.ask("a.test", "/" + "a" * 4000 + "xb!")).served_by == "b"
    assert (await rig.ask("a.test", "/" + "a" * 4000 + "b")).served_by == "a"


async def test_a_long_path_meets_no_pattern(rig: Rig) -> None:
    await rig.services("a", "b")
    slow = [rule(rf"/.*/[^.]+\.php{number}?", "a", PATTERN) for number in range(40)]
    await rig.apply(host("a.test", rule("/plain", "b"), *slow), host("b.test", rule("", "b", method="GET")))
    long = "/.php" + "/a" * 11_000
    asked = [("a.test", long), ("a.test", "/plain" + long), ("b.test", long), ("a.test", "/a/b.php")]
    assert [(await rig.ask(*each)).served_by for each in asked] == [414, "b", "b", "a"]


async def test_the_longest_paths_are_told_apart_and_longer_ones_are_refused(rig: Rig) -> None:
    await rig.services("a", "b", "c")
    name, path = ".".join(["h" * 63] * 4)[:253], "/x" + "é" * 873
    rules = [rule(f"{path}/b", "b"), rule(f"{path}/c", "c"), rule(path, "a")]
    refused = await rig.apply(host(name, rule("/" + "é" * 1023, "a", source="long"), *rules))
    assert list(refused) == ["long"]
    served = [(await rig.ask(name, quote(path) + end)).served_by for end in ("", "/", "/b", "/c/x")]
    assert served == ["a", "a", "b", "c"]


async def test_a_backend_that_leads_back_to_the_proxy_ends_in_an_error(rig: Rig) -> None:
    await rig.services("a")
    rig.set_endpoints("proxy", ("127.0.0.1", rig.ports[PLAIN.name]))
    once = rule("/once", "proxy", filters={"host": "a.test"})
    await rig.apply(host("a.test", rule("", "a")), host("loop.test", once, rule("", "proxy")))
    assert (await rig.ask("loop.test")).served_by == 508
    assert (await rig.ask("loop.test", "/once")).served_by == "a"
    assert not (await rig.ask("a.test")).received.all("x-orchestra-hop")


async def test_backends_with_tls_ipv6_and_names(rig: Rig, tmp_path) -> None:
    (tmp_path / "pem").write_bytes(pem("backend"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pem")
    port = rig.ports[PLAIN.name]
    listeners = {PLAIN.name: FrontListener(PLAIN, (("127.0.0.1", port), ("::1", port)))}
    secure = rule("/tls", backends=[backend("tls", protocol=routes.Backend.HTTPS)])
    await rig.apply(host("", secure, rule("/six", "six")), listeners=listeners, sources=("127.0.0.9", "::1"))
    rig.set_endpoints("tls", await rig.endpoint("tls", tls=context))
    rig.set_endpoints("six", await rig.endpoint("six", "::1"))
    await rig.apply()
    assert (await rig.ask("a.test", "/tls")).served_by == "tls"
    response = await (await rig.connect(address="::1")).ask("[::1]:80", "/six")
    assert (response.served_by, response.received.all("x-real-ip")) == ("six", ["::1"])


async def test_grpc_with_streams_trailers_and_errors(rig: Rig) -> None:
    async def echo(requests, context):
        async for request in requests:
            yield request
        context.set_trailing_metadata([("last", "word")])

    server = grpc.aio.server()
    handlers = {"Echo": grpc.stream_stream_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("good", handlers)])
    rig.set_endpoints("a", ("127.0.0.1", server.add_insecure_port("127.0.0.1:0")))
    await server.start()
    rules = [
        rule(path, backends=[backend(service, protocol=routes.Backend.H2C)], grpc=True)
        for path, service in (("/good", "a"), ("/empty", "empty"), ("/invalid", ""))
    ]
    await rig.apply(host("", *rules))
    target = f"127.0.0.1:{rig.ports[PLAIN.name]}"
    try:
        async with grpc.aio.insecure_channel(target, [("grpc.enable_http_proxy", 0)]) as channel:
            call = channel.stream_stream("/good/Echo")()
            for word in (b"before", b"after"):
                await call.write(word)
                assert await call.read() == word
                await rig.apply(host("", *rules, rule(f"/{word}", "a", PATTERN)))
            await call.done_writing()
            assert (await call.code(), (await call.trailing_metadata())["last"]) == (
                grpc.StatusCode.OK,
                "word",
            )
            for name, code in (("empty", "UNAVAILABLE"), ("invalid", "UNAVAILABLE"), ("no", "UNIMPLEMENTED")):
                with pytest.raises(grpc.aio.AioRpcError) as raised:
                    await channel.unary_unary(f"/{name}/Call")(b"")
                assert raised.value.code().name == code
                assert name == "no" or "no ready endpoint" in raised.value.details()
    finally:
        await server.stop(None)
