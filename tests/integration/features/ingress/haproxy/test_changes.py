"""Changes of a running HAProxy: which need no reload, and that none loses a request."""

import asyncio
import itertools
import socket
import stat

import pytest

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import FrontListener
from orchestra_agent.features.ingress.haproxy.global_sections import OLD_WORKERS_MAX
from orchestra_agent.features.ingress.haproxy.sockets import ProxyError
from tests.integration.features.ingress.haproxy.rig import (
    EXACT,
    PATTERN,
    PLAIN,
    SECURE,
    UPGRADE,
    Rig,
    backend,
    host,
    pem,
    rule,
)
from tests.waiting import until


def reloading(number: int) -> routes.Host:
    """A host that a running HAProxy cannot learn."""
    return host("rare.test", rule(f"/{number}.*", "a", PATTERN))


async def test_ordinary_routes_need_no_reload(rig: Rig) -> None:
    await rig.apply()
    workers = rig.workers()
    await rig.services("a", "b")
    challenge = rule("/.well-known/acme-challenge/t", kind=EXACT, answer={"status": 200, "text": "t.k"})
    plain = host("a.test", challenge, rule(redirect={"status": 308, "scheme": "https"}))
    await rig.apply(
        plain, host("a.test", rule("", "a"), front=SECURE, certificate="c"), certificates={"c": pem("1")}
    )
    assert (await rig.ask("a.test", "/.well-known/acme-challenge/t")).body == b"t.k"
    assert (await rig.ask("a.test", "/x")).all("location") == ["https://a.test/x"]
    connection = await rig.connect("a.test")
    for _ in range(20):
        assert (await connection.ask("a.test")).served_by == "a"
    assert rig.accepted < 10, "connections to an added server are not reused"

    rig.new_agent()
    rig.set_endpoints("a", await rig.endpoint("a2"))
    await rig.apply(certificates={"c": pem("2")})
    assert ((await rig.ask("a.test", sni="a.test")).served_by, await rig.certificate("a.test")) == ("a2", "2")
    await rig.apply(host("*.test", rule(backends=[backend("a"), backend("b")]), one_label=True))
    assert (await rig.ask("a.test")).served_by in ("a2", "b")
    assert rig.workers() == workers


async def test_certificates_go_by_host(rig: Rig) -> None:
    certificates = {
        name: pem(name, names=["*.z.a.test", "a.test"]) for name in ("wild", "deep", "all", "front")
    } | {"own": pem("own", 2048)}
    hosts = [
        host("own.a.test", front=SECURE, certificate="own"),
        host("*.a.test", front=SECURE, certificate="wild"),
        host("x.y.a.test", front=SECURE),
        host("*.z.a.test", front=SECURE, certificate="deep"),
    ]
    names = ("own.a.test", "other.a.test", "x.y.a.test", "x.z.a.test", "a.test", "wild", "front", "")

    async def shown() -> list[str | None]:
        return [await rig.certificate(name) for name in names]

    await rig.apply(*hosts[1:], certificates=certificates)
    workers = rig.workers()
    await rig.apply(*hosts)
    assert await shown() == ["own", "wild", "wild", "deep", None, None, None, None]
    await rig.apply(*hosts[1:3])
    assert await shown() == ["wild", "wild", "wild", "wild", None, None, None, None]
    assert rig.workers() == workers
    front = routes.Front(name=SECURE.name, port=443, tls=True, default_certificate="front")
    await rig.apply(
        *hosts, listeners={SECURE.name: FrontListener(front, (("127.0.0.1", rig.ports[SECURE.name]),))}
    )
    assert await shown() == ["own", "wild", "wild", "deep", "front", "front", "front", "front"]
    await rig.apply(hosts[0], host("", front=SECURE, certificate="all"))
    assert await shown() == ["own", "front", "front", "all", "all", "front", "front", "front"]
    await rig.apply(certificates=certificates | {"all": pem("new", names=["a.test"])})
    assert await shown() == ["own", "front", "front", "front", "new", "front", "front", "front"]
    await rig.apply(listeners={SECURE.name: FrontListener(SECURE, (("127.0.0.1", rig.ports[SECURE.name]),))})
    assert await shown() == ["own", *["new"] * 7]
    assert [file.stat().st_mode & stat.S_IRWXO for file in (rig.folder / "certificates").iterdir()] == [0, 0]


@pytest.mark.parametrize("is_running", [False, True])
async def test_what_haproxy_rejects_fails_alone(rig: Rig, is_running: bool) -> None:
    await rig.services("a", "next")
    if is_running:
        await rig.apply()
    good = pem("good")
    mixed = good.partition(b"-----BEGIN PRIVATE")[0] + b"".join(pem("x").partition(b"-----BEGIN PRIVATE")[1:])
    certificates = {"good": good, "mixed": mixed, "junk": b"junk\n\nshow info\n"}
    secure = [host(f"{name}.test", front=SECURE, certificate=name) for name in certificates]
    assert (await rig.apply(*secure, certificates=certificates)).keys() == {"mixed", "junk"}
    rules = [
        rule("/bad(", "a", PATTERN, source="pattern"),
        rule("", "a", source="header", headers=[{"type": PATTERN, "name": "a", "value": "\\x{100}"}]),
        rule(
            "/new",
            "a",
            source="newline",
            filters={"request_headers": {"set": [{"name": "a", "value": "\n"}]}},
        ),
        rule("/" + "a" * 100_000, "a", source="long"),
        rule("", "a", source="query", query_parameters=[{"type": PATTERN, "name": "q", "value": "("}]),
        rule("/good.*", "a", PATTERN, source="good"),
        rule("", "next", source="next"),
    ]
    refused = await rig.apply(host("a.test", *rules), host("a b\n", rule("", "a", source="host")), *secure)
    assert refused.keys() == {"mixed", "junk", "pattern", "header", "newline", "long", "query", "host"}
    assert (
        refused["pattern"]
        == "HAProxy rejects a rule: the pattern `/bad(` is invalid: missing closing parenthesis"
    )
    assert ((await rig.ask("a.test", "/good")).served_by, await rig.certificate("good.test")) == ("a", "good")
    for path in ("/bad", "/bad/x", "/new/x", "/" + "a" * 300, "/?q=1"):
        assert (await rig.ask("a.test", path)).served_by == 500, path
    assert (await rig.ask("a.test", "/", headers=[("a", "x")])).served_by == 500
    for path in ("/", "/ba", "/newer", "/aaa", "/?other=1"):
        assert (await rig.ask("a.test", path)).served_by == "next", path
    assert await rig.apply() == refused

    # The widened rules of one namespace hide no rule of another.
    rules = [rule(path, "a", PATTERN) for path in ("/bad(", "/x|(", "/(")]
    await rig.apply(host("a.test", *rules, rule("", "next", source="Ingress/other/next")))
    served = [(await rig.ask("a.test", path)).served_by for path in ("/", "/x", "/bad")]
    assert served == ["next", "next", 500]


async def test_old_workers_keep_connections_and_use_no_old_endpoint(rig: Rig) -> None:
    await rig.services("a")
    await rig.apply(host("a.test", rule("", "a")))
    idle, websocket = await rig.connect(), await rig.connect()
    assert (await idle.ask("a.test")).served_by == "a"
    assert (await websocket.ask("a.test", headers=UPGRADE)).status == 101
    for number in range(OLD_WORKERS_MAX + 3):
        await rig.apply(host("a.test", rule("", "a")), reloading(number))
        if number == 1:
            rig.set_endpoints("a", await rig.endpoint("new"))
            await rig.apply()
            hops = [("X-Real-IP", "192.0.2.1"), *[("X-Orchestra-Hop", "1")] * 9]
            response = await idle.ask("a.test", headers=hops, method="POST", body=b"x")
            assert (response.served_by, response.received.all("x-forwarded-for")) == ("new", ["127.0.0.1"])
        await (await rig.connect()).ask("a.test")
    websocket.writer.write(b"still")
    assert await websocket.reader.readexactly(5) == b"still"
    await until(rig.workers, lambda workers: len(workers) <= OLD_WORKERS_MAX + 1)


async def test_no_request_fails_over_changes(rig: Rig) -> None:
    await rig.services("a", "b")
    await rig.apply(host("a.test", rule("", "a")))
    answered, allowed = 0, {"a", "b"}

    async def client(keeps_alive: bool) -> None:
        nonlocal answered
        while True:
            connection = await rig.connect()
            for method in itertools.cycle(("GET", "POST")):
                before = allowed
                response = await connection.ask("a.test", "/x", method=method, body=b"x" * (method == "POST"))
                assert response.served_by in before | allowed
                answered += 1
                if not keeps_alive or response.all("connection") == ["close"]:
                    break
            connection.close()
            await asyncio.sleep(0.002)

    async with asyncio.TaskGroup() as group:
        clients = [group.create_task(client(keeps_alive)) for keeps_alive in (True, True, False)]
        for number in range(12):
            rig.set_endpoints("a", await rig.endpoint(f"a{number}"))
            allowed.add(f"a{number}")
            shares = [backend("a"), backend("b", number + 1)][: 1 + number % 2]
            await rig.apply(
                host("a.test", rule("/x" * (number % 3 == 0), backends=shares)), reloading(number // 4)
            )
            allowed = {f"a{number}", "b"}
            if number % 5 == 0:
                rig.new_agent()
            await until(lambda wanted=answered + 20: answered > wanted)
        for task in clients:
            task.cancel()


async def test_the_files_serve_the_same_without_an_agent(rig: Rig) -> None:
    await rig.services("a")
    await rig.apply(host("a.test", rule("", "a")))
    first = rig.wanted.endpoints
    rig.set_endpoints("a", await rig.endpoint("new"))
    secure = host("b.test", rule("", "a"), front=SECURE, certificate="c")
    await rig.apply(host("b.test", rule("", "a")), secure, certificates={"c": pem("c")})
    await rig.stop()
    await rig.start()
    workers = rig.workers()
    assert [(await rig.ask(name)).served_by for name in ("a.test", "b.test", "b.test")] == [404, "new", "new"]
    assert await rig.certificate("b.test") == "c"
    await rig.apply(endpoints=first)
    assert ((await rig.ask("b.test")).served_by, rig.workers()) == ("a", workers)


@pytest.mark.parametrize("damage", ["half a change", "lost state", "lost map"])
async def test_a_new_agent_repairs_what_it_finds(rig: Rig, damage: str) -> None:
    await rig.services("a")
    await rig.apply(host("a.test", rule("", "a")))
    if damage == "half a change":
        commands = b"clear map routes.map; add map routes.map /stamp changing\n"
        with socket.socket(socket.AF_UNIX) as admin, pytest.MonkeyPatch.context() as patch:
            patch.chdir(rig.folder / "sockets")
            admin.connect("admin")
            admin.sendall(commands)
            admin.makefile("rb").read()
        assert (await rig.ask("a.test")).served_by == 404
    else:
        (rig.folder / "current" / ("state.json" if damage == "lost state" else "routes.map")).write_text("")
    rig.new_agent()
    await rig.apply()
    assert (await rig.ask("a.test")).served_by == "a"
    await rig.stop()
    await rig.start()
    assert (await rig.ask("a.test")).served_by == "a"


async def test_a_port_in_use_leaves_all_as_it_was(rig: Rig) -> None:
    await rig.services("a")
    await rig.apply(host("a.test", rule("", "a")))
    listeners, other = rig.wanted.listeners, routes.Front(name="default/gateway/80", port=80)
    with pytest.raises(ProxyError):
        await rig.apply(
            listeners={**listeners, other.name: FrontListener(other, (await rig.endpoint("other"),))}
        )
    assert (await rig.ask("a.test")).served_by == "a"
    await rig.stop()
    await rig.start()
    await rig.apply(host("b.test", rule("", "a")), listeners={PLAIN.name: listeners[PLAIN.name]})
    assert (await rig.ask("b.test")).served_by == "a"
