"""Source ranges, passwords and limits of Ingresses, in a real HAProxy."""

import asyncio
import base64
import contextlib
import time
from collections import Counter

import grpc

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import FrontListener
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import PLAIN, UPGRADE, host, rule
from tests.unit.features.ingress.control.ingresses.passwords import HASHES, SLOW_HASH, password_secret
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.unit.features.ingress.control.leader import ingress, service
from tests.waiting import until

BASIC = {"auth_type": "basic", "auth_secret": "users"}


def login(user, password="sesame"):
    return [("Authorization", "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode())]


async def trust_forwarded_for(rig):
    """Makes a request's X-Forwarded-For its client's address, so that a test can have clients anywhere."""
    front = routes.Front(name=PLAIN.name, port=PLAIN.port)
    front.options.client_address_header = "x-forwarded-for"
    front.options.trusted_proxies.append("127.0.0.1/32")
    await rig.apply(listeners={front.name: FrontListener(front, rig.wanted.listeners[front.name].addresses)})


def client(address):
    return [("X-Forwarded-For", address)]


async def status(rig, name, headers=(), path="/"):
    return (await rig.ask(name, path, headers)).status


async def test_source_ranges(rig):
    await rig.services("web")
    many = ",".join(f"10.{number // 250}.{number % 250}.0/24" for number in range(2000))
    problems = await serve(
        rig,
        service("web"),
        global_settings(
            whitelist_source_range="192.0.2.0/24",
            block_cidrs="10.0.0.66",
            block_user_agents="~*badbot, Exact/1.0",
        ),
        password_secret(),
        ingress("default", "default.org/ web"),
        ingress("many", "many.org/ web", allowlist_source_range=f"{many},\n2001:db8::/32"),
        ingress("v6", "v6.org/ web", whitelist_source_range="::/0"),
        ingress(
            "deny", "deny.org/ web", whitelist_source_range="0.0.0.0/0", denylist_source_range="10.1.2.3/8"
        ),
        ingress("moved", "moved.org/ web", permanent_redirect="https://secret.org/"),
        ingress("fallback", default="web"),
        ingress("all", "all.org/ web", **BASIC),
        ingress("any", "any.org/ web", satisfy="any", **BASIC),
    )
    assert problems == []
    await trust_forwarded_for(rig)
    for name, address, expected in [
        ("default.org", "192.0.2.1", 200),
        ("default.org", "10.0.0.1", 403),
        ("many.org", "10.7.249.1", 200),
        ("many.org", "10.8.0.1", 403),
        ("many.org", "192.0.2.1", 403),
        ("many.org", "10.0.0.66", 403),
        ("many.org", "2001:db8::1", 200),
        ("many.org", "::ffff:10.0.0.1", 200),
        # The 6to4 address of 10.0.0.1.
        ("many.org", "2002:a00:1::1", 403),
        ("v6.org", "2001:db9::1", 200),
        ("v6.org", "10.0.0.1", 403),
        ("deny.org", "10.9.9.9", 403),
        ("deny.org", "11.0.0.1", 200),
        ("deny.org", "2001:db9::1", 200),
        ("moved.org", "192.0.2.1", 301),
        ("moved.org", "10.0.0.1", 403),
        ("unlisted.org", "192.0.2.1", 200),
        ("unlisted.org", "10.0.0.1", 403),
        ("all.org", "192.0.2.1", 401),
        ("all.org", "10.0.0.1", 403),
        ("any.org", "192.0.2.1", 200),
        ("any.org", "10.0.0.1", 401),
    ]:
        assert await status(rig, name, client(address)) == expected, (name, address)
    assert await status(rig, "all.org", client("10.0.0.1") + login("apr1")) == 403
    assert await status(rig, "all.org", client("192.0.2.1") + login("apr1")) == 200
    assert await status(rig, "any.org", client("10.0.0.1") + login("apr1")) == 200
    for agent, expected in [("a BadBot 2", 403), ("exact/1.0", 403), ("Exact/1.01", 200)]:
        assert await status(rig, "default.org", [*client("192.0.2.1"), ("User-Agent", agent)]) == expected


async def test_passwords(rig):
    await rig.services("web")
    odd_name = "jürgen #'\"$HOME\\ x"
    secret = password_secret(HASHES | {odd_name: HASHES["2y"]})
    protected = ingress(
        "i", "a.org/ web", "a.org/.well-known/acme-challenge/x web", auth_realm='"%[src]', **BASIC
    )
    assert await serve(rig, service("web"), secret, protected) == []
    refused = await rig.ask("a.org")
    assert (refused.status, refused.all("www-authenticate")) == (401, ['Basic realm="\\"%[src]"'])
    for user in (*HASHES, odd_name):
        # The second round is answered from the cache.
        for _ in range(2):
            assert await status(rig, "a.org", login(user, "Sesame")) == 401, user
            assert (await rig.ask("a.org", "/", login(user))).received.all("authorization") == [], user
    for headers in (
        login("nobody"),
        login("apr1", ""),
        login("apr1", "x" * 5000),
        login("apr1", HASHES["apr1"]),
        login("des") + login("des"),
        [("Authorization", "Basic !!")],
        [("Authorization", "Bearer sesame")],
        UPGRADE,
    ):
        assert await status(rig, "a.org", headers) == 401, headers
    assert await status(rig, "a.org", UPGRADE + login("apr1")) == 101
    assert await status(rig, "a.org", path="/.well-known/acme-challenge/x") == 200
    assert await status(rig, "a.org", path="/.well-known/acme-challenge/x/../../../admin") == 401

    await serve(rig, service("web"), password_secret({"apr1": HASHES["apr1"]}), protected)
    assert [await status(rig, "a.org", login(user)) for user in ("apr1", "2y")] == [200, 401]


async def test_md5_hashes_of_other_lengths_and_other_kinds_of_requests(rig):
    await rig.services("web")
    # From `openssl passwd -apr1`.
    hashes = {
        "": "$apr1$a$lsAcX0kKaMIVmrCtUuk5b0",
        "x" * 16: "$apr1$abcdefgh$R0E65Eb3vdT903fP0jqAA0",
        "pä:ß" * 9: "$apr1$A./9$zGlB3ZtwHcYQF5f/7tWPw.",
    }
    secret = password_secret({len(password): text for password, text in hashes.items()})
    cors = ingress("i", "a.org/ web", enable_cors="true", **BASIC)
    calls = ingress("grpc", "/ web", backend_protocol="GRPC", **BASIC)
    assert await serve(rig, service("web"), secret, cors, calls) == []
    for password in hashes:
        assert await status(rig, "a.org", login(len(password), password)) == 200, password
    # A preflight request has no credentials, and a page has to be able to read a refusal.
    origin = [("Origin", "https://page.org"), ("Access-Control-Request-Method", "PUT")]
    assert (await rig.ask("a.org", "/", origin, "OPTIONS")).status == 204
    refused = await rig.ask("a.org", "/", origin)
    assert (refused.status, refused.all("access-control-allow-origin")) == (401, ["*"])
    async with grpc.aio.insecure_channel(f"127.0.0.1:{rig.ports[PLAIN.name]}") as channel:
        assert await channel.unary_unary("/a.B/C")(b"").code() == grpc.StatusCode.UNAUTHENTICATED


async def test_the_backend_can_get_the_user_name_and_the_password(rig):
    await rig.services("web")
    users = [routes.BasicAuth.User(name=b"ann", hash=HASHES["sha"])]
    basic = routes.BasicAuth(users=users, keep_authorization=True, user_header="X-User")
    assert await rig.apply(host("a.org", rule("", "web", access={"basic": basic}))) == {}
    received = (await rig.ask("a.org", "/", [*login("ann"), ("X-User", "root"), ("X_User", "root")])).received
    assert (received.all("x-user"), received.all("x_user")) == (["ann"], [])
    assert received.all("authorization") == [login("ann")[0][1]]


async def test_a_flood_of_wrong_passwords_is_rationed(rig):
    await rig.services("web")
    objects = [service("web"), password_secret({"ann": SLOW_HASH, "bob": SLOW_HASH.replace("$2b$", "$2y$")})]
    assert await serve(rig, *objects, ingress("i", "a.org/ web", **BASIC)) == []
    await trust_forwarded_for(rig)
    # Requests with the same password share one check, so they do not use up the client's budget.
    assert set(await asyncio.gather(*(status(rig, "a.org", login("ann")) for _ in range(40)))) == {200}
    guesses = (status(rig, "a.org", client("10.0.0.1") + login("bob", str(number))) for number in range(200))
    counts = Counter(await asyncio.gather(*guesses))
    assert counts.keys() == {401, 429}
    assert counts[401] < 20
    assert await status(rig, "a.org", client("10.0.0.1") + login("ann")) == 200
    assert await status(rig, "a.org", client("10.0.0.2") + login("bob")) == 200


async def test_a_bandwidth_limit_leaves_compression_and_fastcgi_working(rig):
    await rig.services("web")
    problems = await serve(
        rig,
        service("web"),
        ingress("a", "a.org/ web", limit_rate="100", configuration_snippet="gzip on;"),
        ingress("b", "b.org/ web", limit_rate="100", backend_protocol="FCGI"),
    )
    assert [each.message for each in problems] == [
        "Orchestra ignores limit-rate, because HAProxy cannot apply it to FastCGI"
    ]
    assert await status(rig, "a.org") == 200


async def test_limits(rig):
    await rig.services("web")
    problems = await serve(
        rig,
        service("web"),
        global_settings(limit_conn_status_code="429"),
        ingress(
            "a", "a.org/ web", "b.org/ web", limit_rpm="1", limit_burst_multiplier="2", limit_whitelist="::1"
        ),
        ingress("c", "c.org/ web", limit_rpm="1", limit_rps="1000", limit_burst_multiplier="2"),
        ingress("fast", "fast.org/ web", limit_rps="20", limit_burst_multiplier="0"),
        ingress("open", "open.org/ web", limit_connections="2", limit_rate="100"),
    )
    assert problems == []
    await trust_forwarded_for(rig)
    # All paths of an Ingress share its limit. nginx admits one request, and then the burst.
    assert [await status(rig, name) for name in ("a.org", "b.org", "a.org", "b.org")] == [200, 200, 200, 503]
    assert [await status(rig, "c.org") for _ in range(4)] == [200, 200, 200, 503]
    assert await status(rig, "a.org", client("2001:db8::1")) == 200
    assert {await status(rig, "a.org", client("::1")) for _ in range(5)} == {200}

    # Refused requests do not count, so a client that keeps asking still gets the whole rate, and no more.
    start = time.monotonic()
    for _ in range(4):
        await until(lambda: status(rig, "fast.org"), lambda found: found == 200)
    assert time.monotonic() - start > 0.14

    sockets = [await rig.connect() for _ in range(2)]
    assert [(await each.ask("open.org", "/", UPGRADE)).status for each in sockets] == [101, 101]
    assert await status(rig, "open.org") == 429
    assert await status(rig, "open.org", client("10.0.0.1")) == 200
    sockets[0].close()
    await until(lambda: status(rig, "open.org"), lambda found: found == 200)


async def test_a_limit_can_tell_clients_apart_by_a_header(rig):
    await rig.services("web")
    limit = routes.RequestLimit(requests=1, period_ms=3_600_000, key="${http_x_key}")
    assert await rig.apply(host("a.org", rule("", "web", limits={"requests": [limit]}))) == {}
    with contextlib.closing(await rig.connect()) as connection:
        keys = ([("X-Key", "a")], [("X-Key", "b")], [], [("X-Key", "a")], [])
        assert [(await connection.ask("a.org", "/", key)).status for key in keys] == [200, 200, 200, 429, 429]
