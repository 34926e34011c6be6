"""Requests through a real HAProxy for Services that sleep."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import pytest

from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import core, discovery
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.endpoints import NodeRoutingFacts, endpoints, scale_to_zero_backends
from orchestra_agent.features.ingress.haproxy.desired import (
    Address,
    DesiredConfig,
    FrontListener,
    host_key,
    service_ports,
)
from orchestra_agent.features.ingress.sleeping import SleepingRoutes
from orchestra_agent.features.scale_to_zero.waker import ServiceWaker
from orchestra_agent.masters.session.outbox import AgentOutbox
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL
from tests.integration.features.ingress.haproxy.rig import (
    PLAIN,
    SECURE,
    UPGRADE,
    Rig,
    backend,
    host,
    pem,
    rule,
)
from tests.integration.features.ingress.haproxy.tls_peers import server
from tests.unit.features.ingress.control.authorities import Identity, authority
from tests.waiting import until

SOURCE = "127.0.0.1"


class Node:
    """Gives a rig's HAProxy the routes and Services, as the proxy manager does."""

    def __init__(self, rig: Rig) -> None:
        self.rig, self.catalog, self.outbox = rig, ServiceCatalog(), AgentOutbox(asyncio.Event())
        self.sleepers = ServiceWaker(self.catalog, self.outbox)
        self._changed, self._lock, self._woken = asyncio.Event(), asyncio.Lock(), set()
        self.routes = SleepingRoutes(
            self.sleepers, self.catalog, rig.folder, rig.proxy.counters, self._changed.set
        )
        self.held_connections = self.routes.held_connections
        self.hosts: list[routes.Host] = []
        rig.folder.mkdir()

    async def route(self, *hosts: routes.Host) -> None:
        self.hosts = list(hosts)
        await self._apply()

    async def serve(self, name: str, *addresses: Address, wakes: bool = True) -> None:
        meta = {"namespace": "default", "name": name, "labels": {SERVICE_NAME_LABEL: name}}
        self.catalog.set_service(core.Service(metadata=meta, spec={"ports": [{"port": 80}]}))
        listed = discovery.EndpointSlice(metadata=meta, addressType="IPv4")
        listed.metadata.annotations.update({WAKES: "true"} if wakes else {})
        for address, port in addresses:
            listed.ports.add(port=port)
            listed.endpoints.add(addresses=[address])
        self.catalog.set_slice(listed)
        await self._apply()

    async def run(self) -> None:
        while await self._changed.wait():
            await self._apply()

    async def _apply(self) -> None:
        async with self._lock:
            self._changed.clear()
            ports = set().union(*map(service_ports, self.hosts))
            found = {port: endpoints(self.catalog, port, NodeRoutingFacts("n1", SOURCE)) for port in ports}
            wanted = DesiredConfig(
                self.rig.wanted.listeners, {host_key(each): each for each in self.hosts}, {}, found
            )
            self.rig.wanted = self.routes.extend_config(
                wanted, scale_to_zero_backends(self.catalog, ports, "cluster.local")
            )
            await self.routes.holder.listen(self.rig.wanted)
            await self.rig.apply()
            self.routes.holder.release()

    async def holding(self, count: int) -> None:
        await until(lambda: len(self.held_connections) == count)

    async def woken(self) -> set[str]:
        async def note(message) -> None:
            self._woken.update(message.wake.services)

        await self.outbox.send(note)
        return self._woken

    async def idle_ms(self) -> int:
        return (await self.routes.idle_ms(["default/web"]))["default/web"]


@pytest.fixture
async def node(rig: Rig) -> AsyncIterator[Node]:
    found = Node(rig)
    running = asyncio.create_task(found.run())
    yield found
    running.cancel()
    found.routes.close()
    await asyncio.wait([running])


async def test_held_requests_arrive_as_any_other_and_nothing_reloads(rig: Rig, node: Node) -> None:
    await node.serve("plain", wakes=False)
    workers, pod = rig.workers(), await rig.endpoint("pod")
    await node.serve("web")
    await node.route(host("web.test", rule("", "web")), host("plain.test", rule("", "plain")))
    assert (await rig.ask("plain.test")).status == 503
    assert not await node.woken()
    kept, body = await rig.connect(), bytes(3_000_000)
    for _ in range(3):
        asking = asyncio.gather(kept.ask("web.test"), rig.ask("web.test", "/up", method="POST", body=body))
        await node.holding(2)
        assert await node.woken() == {"default/web"}
        await node.serve("web", pod)
        held, posted = await asking
        assert (posted.received.line, posted.received.body) == ("POST /up HTTP/1.1", len(body))
        assert held.received == (await kept.ask("web.test")).received
        await until(lambda: not node.routes.holder.requests)
        await node.serve("web")
    assert rig.workers() == workers


async def test_a_held_request_keeps_its_weighted_backend_and_its_filters_over_a_reload(
    rig: Rig, node: Node
) -> None:
    await node.serve("stable", await rig.endpoint("stable"), wakes=False)
    await node.serve("web")
    filters = {"request_headers": {"add": [{"name": "once", "value": "1"}]}}
    both = host("", rule(backends=[backend("web"), backend("stable")], filters=filters))
    await node.route(both)
    asking = [asyncio.create_task(rig.ask("any")) for _ in range(40)]
    await until(lambda: len(node.held_connections) + sum(each.done() for each in asking) == len(asking))
    held, workers = [each for each in asking if not each.done()], rig.workers()
    await node.route(both, host("new.test", rule("", "stable", headers=[{"name": "a", "value": "b"}])))
    assert rig.workers() != workers
    await node.serve("web", await rig.endpoint("web"))
    answers = await asyncio.gather(*held)
    assert {(each.served_by, *each.received.all("once")) for each in answers} == {("web", "1")}


async def test_a_request_waits_for_a_pod_that_is_ready_before_it_listens(rig: Rig, node: Node) -> None:
    await node.serve("web")
    await node.route(host("", rule("", "web")))
    first, port = asyncio.create_task(rig.ask("any")), rig.closed_port()
    await node.holding(1)
    await node.serve("web", (SOURCE, port))
    second = asyncio.create_task(rig.ask("any"))
    await node.holding(2)
    await rig.endpoint("late", port=port)
    assert [(await each).served_by for each in (first, second)] == ["late", "late"]


async def test_a_client_that_leaves_is_forgotten_and_one_that_waits_too_long_gets_503(
    rig: Rig, node: Node
) -> None:
    await node.serve("web")
    await node.route(host("", rule("", "web")))
    leaving = await rig.connect()
    leaving.writer.write(b"GET / HTTP/1.1\r\nHost: any\r\n\r\n")
    await node.holding(1)
    leaving.close()
    await node.holding(0)
    node.held_connections.hold_s = 0.05
    refused = await rig.ask("any", method="POST", body=b"lost")
    assert (refused.status, b"no ready endpoint" in refused.body) == (503, True)
    await until(lambda: not node.routes.holder.requests)


async def test_grpc_and_a_backend_with_tls_are_held(rig: Rig, node: Node, tmp_path: Path) -> None:
    async def echo(requests, context):
        context.set_trailing_metadata([("last", "yes")])
        async for request in requests:
            yield request

    server, tls = grpc.aio.server(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    handlers = {"Echo": grpc.stream_stream_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("web", handlers)])
    port = server.add_insecure_port(f"{SOURCE}:0")
    (tmp_path / "pem").write_bytes(pem("secure"))
    tls.load_cert_chain(tmp_path / "pem")
    await server.start()
    await node.serve("web")
    await node.serve("secure")
    calls = rule("/web", backends=[backend("web", protocol=routes.Backend.H2C)], grpc=True)
    await node.route(host("", calls, rule(backends=[backend("secure", protocol=routes.Backend.HTTPS)])))
    target = f"{SOURCE}:{rig.ports[PLAIN.name]}"
    async with grpc.aio.insecure_channel(target, [("grpc.enable_http_proxy", 0)]) as channel:
        call, asking = (
            channel.stream_stream("/web/Echo")(iter([b"a", b"b"])),
            asyncio.create_task(rig.ask("any")),
        )
        await node.holding(2)
        await node.serve("web", (SOURCE, port))
        await node.serve("secure", await rig.endpoint("secure", tls=tls))
        assert [each async for each in call] == [b"a", b"b"]
        assert (await call.trailing_metadata())["last"] == "yes"
        assert (await asking).served_by == "secure"
    await server.stop(None)


async def test_a_websocket_is_use_also_in_an_old_worker_and_an_idle_connection_is_not(
    rig: Rig, node: Node
) -> None:
    async def stays_in_use() -> bool:
        await node.idle_ms()
        await asyncio.sleep(0.1)
        return await node.idle_ms() < 100

    web = host("", rule("", "web"))
    await node.serve("web")
    await node.route(web)
    held, direct, idle = [await rig.connect() for _ in range(3)]
    upgrading = asyncio.create_task(held.ask("any", headers=UPGRADE))
    await node.holding(1)
    await node.serve("web", await rig.endpoint("pod"))
    assert (await upgrading).status == 101
    held.writer.write(b"ping")
    assert await held.reader.readexactly(4) == b"ping"
    assert await stays_in_use()
    held.close()

    await idle.ask("any")
    await until(node.idle_ms, lambda ms: ms >= 200)
    await idle.ask("any")
    assert await node.idle_ms() < 200

    assert (await direct.ask("any", headers=UPGRADE)).status == 101
    await node.route(web, host("new.test", rule("", "web", headers=[{"name": "a", "value": "b"}])))
    assert len(rig.workers()) == 2
    assert await stays_in_use()
    direct.close()
    await until(node.idle_ms, lambda ms: ms >= 200)


async def test_a_whole_connection_and_a_request_for_a_verified_backend_are_held(rig: Rig, node: Node) -> None:
    root = authority()
    pod = await rig.endpoint("pod", tls=server(Identity("CN=pod", root, names=["web.default.svc"])))
    verified = backend("web", protocol=routes.Backend.HTTPS, tls={"authorities": root.certificate})
    await node.serve("web")
    await node.route(
        host(
            "through.test",
            stream={"source": "TLSRoute/default/r", "backends": [backend("web")]},
            front=SECURE,
        ),
        host("verified.test", rule(backends=[verified])),
    )
    asking = asyncio.gather(rig.ask("any", sni="through.test"), rig.ask("verified.test"))
    await node.holding(2)
    await node.serve("web", pod)
    assert [each.served_by for each in await asking] == ["pod", "pod"]


async def test_a_sleeping_canary_is_woken_instead_of_bypassed(rig: Rig, node: Node) -> None:
    await node.serve("web", await rig.endpoint("main"), wakes=False)
    await node.serve("next")
    canary = {"backend": backend("next"), "weight": 1, "total_weight": 1}
    sticky = {"affinity": {"name": "c", "rebalances": True}}
    await node.route(host("web.test", rule("", "web", canary=canary, balancing=sticky)))
    asking = asyncio.create_task(rig.ask("web.test"))
    await node.holding(1)
    assert await node.woken() == {"default/next"}
    await node.serve("next", await rig.endpoint("canary"))
    assert (await asking).served_by == "canary"


async def test_a_request_without_the_password_wakes_nothing(rig: Rig, node: Node) -> None:
    await node.serve("web")
    # The hash of an empty password.
    basic = {"users": [{"name": b"ann", "hash": "{SHA}2jmj7l5rSw0yVb/vlWAYkK/YBwk="}]}
    await node.route(host("web.test", rule("", "web", access={"basic": basic})))
    assert (await rig.ask("web.test")).status == 401
    assert not await node.woken()
    asking = asyncio.create_task(rig.ask("web.test", headers=[("Authorization", "Basic YW5uOg==")]))
    await node.holding(1)
    assert await node.woken() == {"default/web"}
    await node.serve("web", await rig.endpoint("pod"))
    assert (await asking).served_by == "pod"


async def test_a_refused_request_is_no_use(rig: Rig, node: Node) -> None:
    closed = rule("/closed", "web", access={"sources": [{"ranges": ["0.0.0.0/0"]}]})
    await node.serve("web", await rig.endpoint("pod"))
    await node.route(host("", closed, rule("", "web")))

    async def forwarded() -> int:
        counters = await rig.proxy.counters()
        assert counters is not None
        return counters.requests["default", "web", 80][1]

    client = await rig.connect()
    assert (await client.ask("any", "/closed")).status == 403
    assert await forwarded() == 0
    # The second request reuses the connection to the pod.
    assert [(await client.ask("any")).status for _ in range(2)] == [200, 200]
    assert await forwarded() == 2


async def test_a_held_request_keeps_the_client_that_a_trusted_proxy_has_reported(
    rig: Rig, node: Node
) -> None:
    front = routes.Front(name=PLAIN.name, port=80)
    front.options.CopyFrom(
        routes.ProxyOptions(trusted_proxies=["127.0.0.1/32"], client_address_header="x-forwarded-for")
    )
    rig.wanted = DesiredConfig({PLAIN.name: FrontListener(front, rig.wanted.listeners[PLAIN.name].addresses)})
    await node.serve("web")
    await node.route(host("web.test", rule("", "web")))
    asking = asyncio.ensure_future(rig.ask("web.test", headers=[("x-forwarded-for", "1.1.1.1, 203.0.113.7")]))
    await node.holding(1)
    await node.serve("web", await rig.endpoint("pod"))
    assert (await asking).received.all("x-real-ip") == ["203.0.113.7"]
