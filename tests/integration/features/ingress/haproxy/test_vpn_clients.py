"""A real HAProxy gives each client of the VPN only the routes and streams of its Services."""

import asyncio
import contextlib

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import FrontListener, host_key
from orchestra_agent.features.vpn.route_access import Grant, RouteIndex, resolve_routes
from orchestra_agent.network.dns.proxy_link import UNRESTRICTED, VpnRestrictions
from tests.integration.features.ingress.haproxy.rig import PLAIN, SECURE, Connection, backend, host, pem, rule
from tests.integration.features.ingress.haproxy.tls_peers import ask, server
from tests.unit.features.ingress.control.authorities import Identity

USER = "127.94.0.2"
ADMIN = "127.94.0.3"
NO_CLIENT = "127.94.0.4"
NEIGHBOR = "127.0.0.7"
SOURCES = (USER, ADMIN, NO_CLIENT, NEIGHBOR)


def restrictions(hosts, *services):
    """Returns the restrictions with which USER may use these Services."""
    index = RouteIndex({host_key(each): each for each in hosts}, {})
    name = "".join(services)
    grants = frozenset(Grant("default", each, None) for each in services)
    access = resolve_routes(index, {name: grants}, lambda port: None)[name]
    return VpnRestrictions(("127.94.0.0/22",), {USER: name, ADMIN: UNRESTRICTED}, {name: access.permitted})


def stream(*services, **fields):
    return routes.Stream(source="TLSRoute/default/r", backends=map(backend, services), **fields)


async def ask_plain(rig, source, *request, before=b""):
    """Returns who has answered, or 0 if the connection was closed."""
    streams = await asyncio.open_connection("127.0.0.1", rig.ports[PLAIN.name], local_addr=(source, 0))
    with contextlib.closing(Connection(*streams)) as connection:
        connection.writer.write(before)
        try:
            return (await connection.ask(*request)).served_by
        except (ConnectionError, asyncio.IncompleteReadError):
            return 0


def with_front(rig, front):
    return {
        **rig.wanted.listeners,
        front.name: FrontListener(front, rig.wanted.listeners[front.name].addresses),
    }


async def test_requests_and_streams_follow_the_grants_without_a_reload(rig):
    await rig.services("shop", "vault")
    for name in ("mine", "theirs"):
        rig.set_endpoints(name, await rig.endpoint(name, tls=server(Identity("CN=pod"))))
    secure = {"front": SECURE, "certificate": "default/tls"}
    hosts = [
        host("shop.lan", rule("", "shop"), **secure),
        host("vault.lan", rule("", "vault"), **secure),
        host("*.through.lan", stream=stream("mine"), front=SECURE),
        host("their.through.lan", stream=stream("theirs"), front=SECURE),
        host("decrypted.lan", stream=stream("shop", terminates_tls=True), **secure),
        host("split.lan", stream=stream("shop", "vault", terminates_tls=True), **secure),
        host("", stream=stream("vault")),
    ]
    listeners = with_front(rig, routes.Front(name=PLAIN.name, port=80, tcp=True))
    vpn = restrictions(hosts, "shop", "mine")
    assert (
        await rig.apply(*hosts, listeners=listeners, certificates={"default/tls": pem("edge")}, vpn=vpn) == {}
    )

    async def answers(name):
        return [(await ask(rig, name, source=each)).served_by for each in SOURCES]

    assert await answers("shop.lan") == ["shop", "shop", 404, "shop"]
    assert await answers("vault.lan") == [404, "vault", 404, "vault"]
    assert await answers("my.through.lan") == ["mine", "mine", 0, "mine"]
    assert await answers("their.through.lan") == [0, "theirs", 0, "theirs"]
    assert await answers("decrypted.lan") == ["shop", "shop", 0, "shop"]
    assert [bool(each) for each in await answers("split.lan")] == [False, True, False, True]
    assert [await ask_plain(rig, each, "any") for each in SOURCES] == [0, "vault", 0, "vault"]

    workers = rig.workers()
    await rig.apply(vpn=restrictions(hosts, "vault"))
    assert await answers("shop.lan") == [404, "shop", 404, "shop"]
    assert await answers("my.through.lan") == [0, "mine", 0, "mine"]
    assert await ask_plain(rig, USER, "any") == "vault"
    assert rig.workers() == workers


async def test_a_client_is_no_trusted_proxy(rig):
    await rig.services("shop", "vault")
    ranged = {"sources": [{"allow": True, "ranges": [f"{ADMIN}/32"]}, {"ranges": ["0.0.0.0/0"]}]}
    hosts = [
        host("shop.lan", rule("/admin", "vault"), rule("/ranged", "shop", access=ranged), rule("", "shop"))
    ]
    options = routes.ProxyOptions(
        proxy_protocol=True, client_address_header="x-forwarded-for", trusted_proxies=["127.0.0.0/8"]
    )
    listeners = with_front(rig, routes.Front(name=PLAIN.name, port=80, options=options))
    assert await rig.apply(*hosts, listeners=listeners, vpn=restrictions(hosts, "shop")) == {}
    as_admin = [("x-forwarded-for", ADMIN)]
    assert await ask_plain(rig, USER, "shop.lan") == "shop"
    assert await ask_plain(rig, USER, "shop.lan", "/admin", as_admin) == 404
    assert await ask_plain(rig, USER, "shop.lan", "/ranged", as_admin) == 403
    header = f"PROXY TCP4 {ADMIN} 127.0.0.1 1000 80\r\n".encode()
    assert await ask_plain(rig, NEIGHBOR, "shop.lan", "/admin", before=header) == "vault"
    assert await ask_plain(rig, USER, "shop.lan", "/admin", before=header) == 400
