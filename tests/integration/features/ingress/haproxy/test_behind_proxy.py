"""A real HAProxy behind a load balancer or another proxy. The trusted one has the address PROXY."""

import asyncio
import os
import signal
import tempfile
from dataclasses import replace

from orchestra.objects.exposure.entrances import ProxyEntrances
from orchestra.objects.exposure.policy import Policy
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress import relay
from orchestra_agent.network.exposure.state import ExposureView
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import (
    PLAIN,
    SECURE,
    Connection,
    Rig,
    backend,
    host,
    read_message,
    rule,
)
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.unit.features.ingress.control.leader import ingress, service
from tests.waiting import until

PROXY = "127.0.0.5"
STRANGER = "127.0.0.6"
FOR = "x-forwarded-for"
FROM_HTTPS = [(FOR, "203.0.113.7"), ("x-forwarded-proto", "https")]


async def connect(rig: Rig, source: str, first_line: str = "", front: routes.Front = PLAIN) -> Connection:
    streams = await asyncio.open_connection("127.0.0.1", rig.ports[front.name], local_addr=(source, 0))
    connection = Connection(*streams)
    rig.close_later(connection)
    connection.writer.write(first_line.encode())
    return connection


def origin(response) -> str:
    """The client and the URL, as the backend has been told."""
    names = ("x-real-ip", "x-forwarded-proto", "x-forwarded-host", "x-forwarded-port")
    return " ".join(value for name in names for value in response.received.all(name))


async def start(rig: Rig, *objects, **settings: str) -> None:
    settings.setdefault("proxy_real_ip_cidr", f"{PROXY}, 10.0.0.0/8, ::/0")
    plain = ingress("plain", "a.org/ web")
    secure = ingress("secure", "secure.org/ web", force_ssl_redirect="true")
    private = ingress("private", "private.org/ web", whitelist_source_range="203.0.113.0/24")
    assert (
        await serve(rig, service("web"), plain, secure, private, *objects, global_settings(**settings)) == []
    )


async def test_only_a_trusted_proxy_chooses_the_client_of_each_request(rig: Rig) -> None:
    await rig.services("web")
    await start(rig, use_forwarded_headers="true")
    proxy = await connect(rig, PROXY)
    for lines, client in (
        (["203.0.113.7"], "203.0.113.7"),
        ([], PROXY),
        (["10.1.1.1, 9.9.9.9, 10.0.0.1"], "9.9.9.9"),
        (["1.1.1.1", "9.9.9.9:4711", "10.0.0.1"], "9.9.9.9"),
        (["1.1.1.1, unknown, 10.0.0.1"], "10.0.0.1"),
        (["1.1.1.1, fd00::1"], "1.1.1.1"),
    ):
        received = (await proxy.ask("a.org", headers=[(FOR, line) for line in lines])).received
        assert received.all("x-real-ip") == received.all(FOR) == [client], lines
    assert (await proxy.ask("private.org", headers=FROM_HTTPS)).served_by == "web"
    forged = [*FROM_HTTPS, ("x-forwarded-host", "b.org:8443"), ("x-forwarded-port", "8443")]
    assert origin(await proxy.ask("a.org", headers=forged)) == "203.0.113.7 https b.org:8443 8443"
    assert (await proxy.ask("private.org", headers=[(FOR, "203.0.113.7, 9.9.9.9")])).served_by == 403
    assert (await (await connect(rig, PROXY)).ask("a.org", headers=[(FOR, '", 9.9.9.9')])).served_by == 400

    stranger = await connect(rig, STRANGER)
    assert origin(await stranger.ask("a.org", headers=forged)) == f"{STRANGER} http a.org 80"
    assert (await stranger.ask("secure.org", headers=forged)).served_by == 308
    assert (await stranger.ask("private.org", headers=forged)).served_by == 403


async def test_https_is_not_redirected_and_all_survives_reloads_and_buffering(rig: Rig) -> None:
    await rig.services("web")
    settings = {"use_forwarded_headers": "true", "compute_full_forwarded_for": "true"}
    settings["proxy_real_ip_cidr"] = f"{PROXY},10.0.0.0/8"
    await start(rig, **settings)
    connections = [await connect(rig, source) for source in (PROXY, PROXY, STRANGER)]
    assert [(await each.ask("secure.org")).served_by for each in connections] == [308, 308, 308]
    # This 6to4 address contains 10.0.0.1, but anybody can have it.
    hidden = [(FOR, "10.0.0.1, 2002:a00:1::1")]
    assert origin(await connections[0].ask("a.org", headers=hidden)) == "2002:a00:1::1 http a.org 80"
    response = await connections[0].ask("a.org", headers=[(FOR, "192.0.2.1"), (FOR, "192.0.2.2")])
    assert response.received.all(FOR) == [f"192.0.2.1, 192.0.2.2, {PROXY}"]
    workers = rig.workers()
    buffered = ingress("buffered", "b.org/ web", proxy_request_buffering="on", force_ssl_redirect="true")
    await start(rig, buffered, **settings)
    assert rig.workers() > workers

    old_proxy, uploader, old_stranger = connections
    for connection in (old_proxy, await connect(rig, PROXY)):
        response = await connection.ask("secure.org", headers=FROM_HTTPS)
        assert origin(response) == "203.0.113.7 https secure.org 443"
        assert response.received.all(FOR) == [f"203.0.113.7, {PROXY}"]
    assert (await old_stranger.ask("a.org", headers=FROM_HTTPS)).received.all(FOR) == [STRANGER]
    uploader.writer.write(
        b"PUT / HTTP/1.1\r\nHost: b.org\r\nX-Forwarded-For: 10.1.1.1\r\nX-Forwarded-Proto: https\r\n"
        b"Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"
    )
    response = await read_message(uploader.reader)
    assert (origin(response), response.received.body) == ("10.1.1.1 https b.org 443", 3)


async def test_a_subrequest_cannot_choose_its_address(rig: Rig) -> None:
    await rig.services("web")
    forging = ingress(
        "forging", "a.org/app web", auth_url="http://$host/check", auth_proxy_set_headers="headers"
    )
    headers = core.ConfigMap(
        metadata={"namespace": "default", "name": "headers"}, data={"CF-Connecting-IP": "203.0.113.7"}
    )
    check = ingress("check", "a.org/check web", whitelist_source_range="203.0.113.0/24")
    await start(rig, forging, headers, check, enable_real_ip="true", forwarded_for_header="CF-Connecting-IP")
    proxy = await connect(rig, PROXY)
    assert (await proxy.ask("a.org", "/app")).served_by == 403
    assert (await proxy.ask("a.org", "/app", [("cf-connecting-ip", "203.0.113.9")])).served_by == "web"


async def test_a_gateways_redirects_keep_the_clients_scheme(rig: Rig) -> None:
    await rig.services("web")
    await start(rig, use_forwarded_headers="true")
    await rig.apply(host("a.org", rule(redirect=routes.Redirect(path={"whole": "/new"}))))
    proxy = await connect(rig, PROXY)
    assert (await proxy.ask("a.org", headers=FROM_HTTPS)).all("location") == ["https://a.org/new"]
    assert (await proxy.ask("a.org")).all("location") == ["http://a.org/new"]


async def test_the_proxy_protocol(rig: Rig) -> None:
    await rig.services("web")
    await start(rig, use_proxy_protocol="true", enable_real_ip="true")
    header = "PROXY TCP4 203.0.113.7 192.0.2.1 1234 {}\r\n"
    balancer = await connect(rig, PROXY, header.format(80))
    assert (
        origin(await balancer.ask("private.org", headers=[(FOR, "1.1.1.1")]))
        == "203.0.113.7 http private.org 80"
    )
    terminating = await connect(rig, PROXY, header.format(443))
    assert origin(await terminating.ask("secure.org")) == "203.0.113.7 https secure.org 443"
    assert origin(await (await connect(rig, STRANGER)).ask("a.org")) == f"{STRANGER} http a.org 80"
    assert (await (await connect(rig, STRANGER, header.format(80))).ask("private.org")).served_by == 400


async def test_the_relay_of_a_rootless_node_reads_the_proxy_protocol(rig: Rig, tmp_path, monkeypatch) -> None:
    await rig.services("web")
    await start(rig, use_proxy_protocol="true", use_forwarded_headers="true")
    public = rig.wanted
    with tempfile.TemporaryDirectory() as sockets:
        monkeypatch.setattr(relay, "RELAY_SOCKETS_PATH", sockets)
        await rig.stop()
        await rig.apply(listeners=relay.config_behind_relay(public).listeners)
        (tmp_path / "relay" / "sockets").mkdir(parents=True)
        controller = relay.RelayController(tmp_path / "relay", ["haproxy"], rig.version)
        await controller.apply(public)
        process = await asyncio.create_subprocess_exec(*controller.command(), process_group=0)
        try:
            await until(controller.serves)
            balancer = await connect(rig, PROXY, "PROXY TCP4 203.0.113.7 192.0.2.1 1234 80\r\n")
            assert origin(await balancer.ask("a.org")) == "203.0.113.7 http a.org 80"
            forged = await (await connect(rig, STRANGER)).ask("a.org", headers=FROM_HTTPS)
            assert origin(forged).startswith(f"{STRANGER} http ")
            tunnel = await connect(rig, PROXY, "PROXY TCP4 10.0.0.1 192.0.2.1 1234 80\r\n")
            assert (
                origin(await tunnel.ask("secure.org", headers=FROM_HTTPS))
                == "203.0.113.7 https secure.org 443"
            )
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            await process.wait()


async def test_a_route_that_leads_back_to_the_proxy_opens_no_private_name(rig):
    await rig.services("files", "blog")
    port = rig.ports[PLAIN.name]
    rig.set_endpoints("again", ("127.0.0.1", port))
    options = routes.ProxyOptions(proxy_protocol=True, trusted_proxies=[f"{PROXY}/32"])
    fronts = {
        PLAIN.name: routes.Front(name=PLAIN.name, port=80, options=options),
        SECURE.name: routes.Front(name=SECURE.name, port=443, tcp=True, options=options),
    }

    def relayed(name, to):
        return host(name, rule("", "again", filters=routes.Filters(host=to)))

    hosts = [
        host("files.lan", rule("", "files")),
        host("blog.org", rule("", "blog")),
        relayed("to-files.org", "files.lan"),
        relayed("twice.org", "to-files.org"),
        relayed("to-blog.org", "blog.org"),
        host(
            "", stream=routes.Stream(source="TCPRoute/default/r", backends=[backend("again")]), front=SECURE
        ),
    ]
    view = ExposureView(Policy("public"), entrances=ProxyEntrances.of_nodes([[str(port)]], ()))
    listeners = {name: replace(each, front=fronts[name]) for name, each in rig.wanted.listeners.items()}
    assert await rig.apply(*hosts, listeners=listeners, exposure=view) == {}

    async def answers(name, front=PLAIN):
        """Returns who answers a private client, and who a stranger. 0 stands for a closed connection."""
        found = []
        for client in ("192.168.1.5", "203.0.113.7"):
            connection = await connect(rig, PROXY, f"PROXY TCP4 {client} 127.0.0.1 1 80\r\n", front)
            try:
                found.append((await connection.ask(name)).served_by)
            except (ConnectionError, asyncio.IncompleteReadError):
                found.append(0)
        return found

    for name in ("files.lan", "to-files.org", "twice.org"):
        assert await answers(name) == ["files", 404]
    assert await answers("to-blog.org") == ["blog", "blog"]
    assert await answers("files.lan", SECURE) == ["files", 0]
