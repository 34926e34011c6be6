"""TLS to backends, TLS passthrough, TCP ports and the settings of handshakes, in a real HAProxy."""

import asyncio
import base64
import contextlib
import hashlib
import ssl
from collections import Counter

import h2.connection
import h2.events
import pytest

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import DesiredConfig, FrontListener
from orchestra_agent.features.ingress.haproxy.folder import ConfigFolder
from orchestra_agent.features.ingress.haproxy.plan import ProxyPlanner
from orchestra_agent.features.ingress.haproxy.state import fresh_state
from orchestra_agent.features.ingress.haproxy.system_ca import system_bundle
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import (
    PLAIN,
    SECURE,
    UPGRADE,
    Connection,
    backend,
    host,
    pem,
    read_message,
    rule,
)
from tests.integration.features.ingress.haproxy.tls_peers import ask, client, connect, server
from tests.unit.features.ingress.control.authorities import Identity, authority, secret_of
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.unit.features.ingress.control.leader import ingress, service

ROOT = authority()
POD = Identity("CN=pod", ROOT, names=["web.default.svc", "pod.example"])
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
PROXY = Identity("CN=proxy", ROOT)
CERTIFICATE = secret_of("tls", own=Identity("CN=edge", names=["*.org"]))


def site(name, backend_name="web", **annotations):
    return ingress(name, f"{name}.org/ {backend_name}", tls={"tls": [f"{name}.org"]}, **annotations)


async def test_a_backend_is_verified_and_gets_the_proxys_certificate(rig):
    names = []
    context = server(POD, clients=ROOT)
    context.sni_callback = lambda _, name, __: names.append(name)
    verifying = {"backend_protocol": "HTTPS", "proxy_ssl_verify": "on"}
    objects = [
        service("web"),
        CERTIFICATE,
        secret_of("both", ROOT, PROXY),
        secret_of("root", ROOT),
        secret_of("other", authority(), PROXY),
        site("good", proxy_ssl_secret="both", proxy_ssl_verify_depth="1", **verifying),
        site("named", proxy_ssl_secret="both", proxy_ssl_name="pod.example", **verifying),
        site("silent", proxy_ssl_secret="both", proxy_ssl_server_name="off", **verifying),
        site("unverified", proxy_ssl_secret="other", backend_protocol="HTTPS"),
        site(
            "misnamed", proxy_ssl_secret="both", proxy_ssl_name="x", proxy_ssl_server_name="off", **verifying
        ),
        site("host", proxy_ssl_secret="both", proxy_ssl_name="$host", **verifying),
        site("system", **verifying),
        site("foreign", proxy_ssl_secret="other", **verifying),
        site("anonymous", proxy_ssl_secret="root", proxy_ssl_protocols="TLSv1.2", **verifying),
    ]
    assert await serve(rig, *objects) == []
    workers = rig.workers()
    rig.set_endpoints("web", await rig.endpoint("web", tls=context))
    assert await serve(rig, *objects) == []
    # HAProxy 2.4 cannot add any TLS server at run time.
    assert rig.workers() == workers or rig.version < (2, 6)
    for name in ("good", "named", "silent", "unverified"):
        assert (await ask(rig, f"{name}.org")).served_by == "web", name
    assert names == ["web.default.svc", "pod.example", None, "unverified.org"]
    refused = [ask(rig, f"{name}.org") for name in ("misnamed", "host", "foreign", "system", "anonymous")]
    responses = await asyncio.gather(*refused)
    assert [each.status for each in responses] == [503] * 5
    assert b"TLS certificate" in responses[0].body


def test_a_ca_bundle_that_the_proxys_pod_lacks_is_not_used(tmp_path):
    (tmp_path / "bundle.crt").write_bytes(ROOT.certificate)
    assert system_bundle([str(tmp_path / "missing.crt"), str(tmp_path / "bundle.crt")]) is None


async def test_passthrough_leaves_the_handshake_to_the_backend(rig):
    await rig.services("web")
    rig.set_endpoints("pod", await rig.endpoint("pod", tls=server(POD)))
    plain = [service("web"), service("pod"), CERTIFICATE, site("plain")]
    assert await serve(rig, *plain) == []
    assert "dispatcher" not in (rig.folder / "current/haproxy.cfg").read_text()
    objects = [
        *plain,
        site("through", "pod", ssl_passthrough="true"),
        site("ranged", "pod", ssl_passthrough="true", whitelist_source_range="127.0.0.7/32"),
        ingress("wild", "*.org/ pod", ssl_passthrough="true"),
    ]
    assert await serve(rig, *objects) == []
    names = ("through.org", "THROUGH.org", "else.org", "plain.org")
    assert [await rig.certificate(name) for name in names] == ["pod", "pod", "pod", "edge"]
    assert (await ask(rig, "through.org")).received.all("x-real-ip") == []
    assert (await ask(rig, "plain.org", source="127.0.0.7")).received.all("x-real-ip") == ["127.0.0.7"]
    assert (await rig.ask("through.org")).status == 308
    assert (await ask(rig, "ranged.org", source="127.0.0.7")).served_by == "pod"
    assert (await ask(rig, "ranged.org")).status == 0
    assert (await ask(rig, "ranged.org", sni="plain.org")).status == 403

    # New endpoints, plain hosts and certificates need no reload.
    workers = rig.workers()
    rig.set_endpoints("pod", await rig.endpoint("second", tls=server(POD)))
    newer = secret_of("newer", own=Identity("CN=newer", names=["new.org"]))
    assert await serve(rig, *objects, newer, ingress("new", "new.org/ web", tls={"newer": ["new.org"]})) == []
    assert (await ask(rig, "through.org")).served_by == "second"
    assert await rig.certificate("new.org") == "newer"
    assert rig.workers() == workers or rig.version < (2, 6)

    # The files without passthrough are written, but HAProxy has not been reloaded yet.
    plan = ProxyPlanner().plan(DesiredConfig(rig.wanted.listeners), {})
    ConfigFolder(rig.folder, rig.version).write("next", fresh_state(plan), {})
    assert (await ask(rig, "plain.org")).served_by == "web"


def stream(*backends, **fields):
    return routes.Stream(source="TLSRoute/default/r", backends=backends, **fields)


async def test_a_gateways_ports_forward_streams_and_refuse_misdirected_requests(rig):
    await rig.services("one", "two")
    tcp = routes.Front(name=PLAIN.name, port=80, tcp=True)
    listeners = {
        **rig.wanted.listeners,
        tcp.name: FrontListener(tcp, rig.wanted.listeners[tcp.name].addresses),
    }
    strict = routes.ClientCertificates(id="1", mode="REQUIRED_IN_HANDSHAKE", authorities=ROOT.certificate)
    secure = {"front": SECURE, "certificate": "default/tls"}
    refused = await rig.apply(
        host("", stream=stream(backend("one", 1), backend("two", 1), routes.Backend(weight=1))),
        host("*.decrypted.org", stream=stream(backend("two"), terminates_tls=True), **secure),
        host("unrouted.org", stream=routes.Stream(), front=SECURE),
        host("a.org", rule("", "one"), tls={"listener": "a"}, **secure),
        host("*.org", rule("", "two"), tls={"listener": "any"}, **secure),
        host("strict.org", rule("", "one"), tls={"listener": "s", "client_certificates": strict}, **secure),
        listeners=listeners,
        certificates={"default/tls": pem("edge", names=["a.b.decrypted.org"])},
    )
    assert refused == {}
    seen = Counter()
    while len(seen) < 3:
        try:
            seen[(await rig.ask("any")).served_by] += 1
        except (asyncio.IncompleteReadError, ConnectionError):
            seen["closed"] += 1
        assert seen.total() < 200
    assert seen.keys() == {"one", "two", "closed"}
    decrypted = await ask(rig, "a.b.decrypted.org")
    assert (decrypted.served_by, decrypted.received.all("x-real-ip")) == ("two", [])
    assert await rig.certificate("unrouted.org") is None
    pairs = [
        ("a.org", "a.org"),
        ("b.org", "c.org"),
        ("a.org", "b.org"),
        ("b.org", "a.org"),
        ("a.org", "a.com"),
    ]
    served = [(await ask(rig, name, sni=sni)).served_by for sni, name in pairs]
    assert served == ["one", "two", 421, 421, 404]
    identities = (PROXY, None, Identity("CN=stranger"))
    assert [(await ask(rig, "strict.org", client(each))).status for each in identities] == [200, 0, 0]


async def cipher(rig, name, ciphers="ALL"):
    context = client(version=ssl.TLSVersion.TLSv1_2)
    context.set_ciphers(ciphers)
    connection = await connect(rig, name, context)
    connection.close()
    return connection.writer.get_extra_info("cipher")[0].removeprefix("ECDHE-ECDSA-")


async def test_ciphers_and_versions_follow_the_settings_and_the_annotations(rig):
    await rig.services("web")
    aes128 = "ECDHE-ECDSA-AES128-GCM-SHA256"
    aes256 = "ECDHE-ECDSA-AES256-GCM-SHA384"
    objects = [service("web"), CERTIFICATE, site("plain")]
    problems = await serve(
        rig,
        *objects,
        global_settings(ssl_ciphers=f"{aes128}:{aes256}", ssl_ecdh_curve="X25519:P-256", hsts="true"),
        site("own", ssl_ciphers="ECDHE+CHACHA20"),
        site("polite", ssl_prefer_server_ciphers="false"),
        site("wrong", ssl_ciphers="NONE-SUCH"),
    )
    assert [each.reason for each in problems] == ["RefusedByProxy"]
    assert await cipher(rig, "own.org") == "CHACHA20-POLY1305"
    assert await cipher(rig, "polite.org", f"{aes256}:{aes128}") == "AES256-GCM-SHA384"
    for name in ("plain.org", "wrong.org"):
        assert await cipher(rig, name, f"{aes256}:{aes128}") == "AES128-GCM-SHA256"
    hsts = (await ask(rig, "plain.org")).all("strict-transport-security")
    assert hsts == ["max-age=31536000; includeSubDomains"]
    strict = global_settings(
        ssl_protocols="TLSv1.3", ssl_reject_handshake="true", ssl_session_tickets="false"
    )
    assert await serve(rig, *objects, strict) == []
    assert (await ask(rig, "plain.org")).served_by == "web"
    assert (await ask(rig, "plain.org", client(version=ssl.TLSVersion.TLSv1_2))).status == 0
    assert await rig.certificate("unknown.com") is None


async def test_passthrough_takes_the_client_from_the_proxy_protocol(rig):
    await rig.services("web")
    rig.set_endpoints("pod", await rig.endpoint("pod", tls=server(POD)))
    # This is the endpoint of an ExternalName Service, for which HAProxy must accept the configuration.
    # HAProxy 2.4 does not start with a name server to which the test's network has no route.
    if rig.version >= (2, 6):
        rig.set_endpoints("far", ("far.invalid", 443))
    problems = await serve(
        rig,
        *map(service, ("web", "pod", "far")),
        CERTIFICATE,
        site("plain"),
        site("far", "far", ssl_passthrough="true"),
        site("ranged", "pod", ssl_passthrough="true", whitelist_source_range="192.0.2.0/24"),
    )
    assert problems == []
    options = routes.ProxyOptions(proxy_protocol=True, trusted_proxies=["127.0.0.1/32"])
    front = routes.Front(name=SECURE.name, port=443, tls=True, options=options)
    await rig.apply(listeners={front.name: FrontListener(front, rig.wanted.listeners[front.name].addresses)})

    async def ask_as(address, name):
        reader, writer = await asyncio.open_connection("127.0.0.1", rig.ports[SECURE.name])
        with contextlib.closing(Connection(reader, writer)) as connection:
            writer.write(f"PROXY TCP4 {address} 192.0.2.9 1000 443\r\n".encode())
            await writer.start_tls(client(), server_hostname=name)
            return await connection.ask(name)

    assert (await ask_as("192.0.2.7", "plain.org")).received.all("x-real-ip") == ["192.0.2.7"]
    assert (await ask_as("192.0.2.7", "ranged.org")).served_by == "pod"
    with pytest.raises(ConnectionError):
        await ask_as("198.51.100.7", "ranged.org")


async def endpoint_that_prefers_http2():
    """Like a server in Go. Returns the server, and the protocol of each connection."""
    context = server(POD)
    context.set_alpn_protocols(["h2", "http/1.1"])
    chosen = []

    async def handle(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.IncompleteReadError):
            chosen.append(writer.get_extra_info("ssl_object").selected_alpn_protocol())
            if chosen[-1] == "h2":
                return
            request = await read_message(reader)
            key = request.all("sec-websocket-key")[0] + WEBSOCKET_GUID
            accepted = base64.b64encode(hashlib.sha1(key.encode()).digest()).decode()
            head = "HTTP/1.1 101 OK\r\nconnection: upgrade\r\n"
            head += f"upgrade: {request.all('upgrade')[0]}\r\nsec-websocket-accept: {accepted}\r\n\r\n"
            writer.write(head.encode())
            writer.write(await reader.read(100))

    listener = await asyncio.start_server(handle, "127.0.0.1", 0, ssl=context)
    return listener, chosen


@pytest.mark.parametrize("tls", [None, {"authorities": ROOT.certificate}], ids=["any", "verified"])
async def test_upgrades_reach_an_https_backend_over_http1_and_other_requests_over_http2(rig, tls):
    listener, chosen = await endpoint_that_prefers_http2()
    with contextlib.closing(listener):
        rig.set_endpoints("web", listener.sockets[0].getsockname())
        secure = backend("web", protocol=routes.Backend.HTTPS, tls=tls)
        await rig.apply(host("a.test", rule("/open", "other"), rule("", backends=[secure])))
        for protocol in ("websocket", "SPDY/3.1", "tailscale-control-protocol"):
            connection = await rig.connect()
            headers = {**dict(UPGRADE), "upgrade": protocol}
            response = await connection.ask("a.test", headers=list(headers.items()))
            assert (response.status, response.all("upgrade")) == (101, [protocol])
            connection.writer.write(b"hello")
            assert await connection.reader.readexactly(5) == b"hello"
        assert (await rig.ask("a.test", "/open", headers=UPGRADE)).status == 503
        assert await extended_connect(rig, "a.test") == b"200"
        assert "h2" not in chosen
        with contextlib.suppress(asyncio.IncompleteReadError):
            await rig.ask("a.test")
        assert chosen[-1] == "h2"


async def extended_connect(rig, name):
    """Opens a WebSocket as an HTTP/2 client does (RFC 8441). Returns the status."""
    connection = await rig.connect()
    session = h2.connection.H2Connection()
    session.initiate_connection()
    target = [(":scheme", "http"), (":path", "/"), (":authority", name)]
    session.send_headers(1, [(":method", "CONNECT"), (":protocol", "websocket"), *target])
    connection.writer.write(session.data_to_send())
    while data := await connection.reader.read(1000):
        for event in session.receive_data(data):
            if isinstance(event, h2.events.ResponseReceived):
                return dict(event.headers)[b":status"]
    return None


async def test_an_upgrade_stays_with_the_endpoint_of_its_session(rig):
    rig.set_endpoints("web", *[await rig.endpoint(name, tls=server(POD)) for name in "abc"])
    secure = backend("web", protocol=routes.Backend.HTTPS)
    await rig.apply(host("a.test", rule("", backends=[secure], balancing={"affinity": {"name": "route"}})))
    for _ in range(3):
        first = await rig.ask("a.test")
        cookie = ("cookie", first.all("set-cookie")[0].partition(";")[0])
        for _ in range(3):
            assert (await rig.ask("a.test", headers=[cookie])).served_by == first.served_by
            upgraded = await rig.ask("a.test", headers=[cookie, *UPGRADE])
            # Another endpoint's response would have a new cookie.
            assert (upgraded.status, upgraded.all("set-cookie")) == (101, [])
