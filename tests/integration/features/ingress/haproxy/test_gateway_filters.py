"""The features of HTTPRoutes that the official suite does not test, from their YAML to a real HAProxy."""

import asyncio
import contextlib

import pytest

from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.pb import core
from tests.integration.features.ingress.haproxy import tls_peers
from tests.integration.features.ingress.haproxy.rig import PLAIN, read_message
from tests.unit.features.ingress.control.authorities import Identity, authority
from tests.unit.features.ingress.control.gateways.planning import HTTP, Plans

AUTH = """{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: auth, port: 80},
    http: {path: /check$/, allowedHeaders: [x-token], allowedResponseHeaders: [x-user]}}}"""
REDIRECT = "{type: RequestRedirect, requestRedirect: {hostname: new.test}}"
POLICY = """{targetRefs: [{group: '', kind: Service, name: auth}],
    validation: {hostname: HOSTNAME, caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]}}"""


@pytest.fixture
def plans():
    made = Plans(has_pool=False)
    made.gateway(HTTP, name="default/g")
    for name in ("web", "other", "auth"):
        made.service(f"default/{name}", core.ServicePort(port=80, protocol="TCP"))
    return made


async def serve(rig, plans, **rules):
    """Serves one route with a rule for each keyword, which is the rule's path."""
    specs = (f"matches: [{{path: {{value: /{path}}}}}], {rule}" for path, rule in rules.items())
    plans.route(*specs, name="default/r", parent="{name: g}")
    assert await rig.apply(*map(unguard_rules, plans.hosts(PLAIN.name).values())) == {}


def backends(*names, filters=""):
    """Only the last backend has the filters."""
    listed = [f"name: {name}, port: 80" for name in names]
    listed[-1] += f", filters: [{filters}]"
    return f"backendRefs: [{{{'}, {'.join(listed)}}}]"


async def outcomes(rig, path, headers=()):
    """Who has answered many requests. Two backends of equal weight both appear, except in 1 of 2**39 runs."""
    with contextlib.closing(await rig.connect()) as connection:
        return {(await connection.ask("a.test", path, headers)).served_by for _ in range(40)}


@contextlib.asynccontextmanager
async def auth_service(rig):
    """Admits the token "good". Yields the list of its requests."""
    requests = []
    writers = []

    async def answer(reader, writer):
        writers.append(writer)
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            while True:
                requests.append(await read_message(reader))
                status = {"good": 200, "odd": 204}.get("".join(requests[-1].all("x-token")), 401)
                headers = "x-user: ann\r\nx-other: 1\r\nwww-authenticate: Token\r\ncontent-length: 0"
                writer.write(f"HTTP/1.1 {status} X\r\n{headers}\r\n\r\n".encode())

    with contextlib.closing(await asyncio.start_server(answer, "127.0.0.1", 0)) as server:
        rig.set_endpoints("auth", server.sockets[0].getsockname())
        yield requests
        for writer in writers:
            writer.transport.abort()


async def test_external_authentication_and_the_filters_of_one_backend(rig, plans):
    await rig.services("web", "other")
    async with auth_service(rig) as requests:
        await serve(
            rig,
            plans,
            rule=f"filters: [{AUTH}], {backends('web')}",
            half=backends("web", "other", filters=AUTH),
            moved=backends("web", "other", filters=REDIRECT),
        )
        headers = [("x-token", "good"), ("authorization", "a"), ("cookie", "c"), ("x-user", "forged")]
        received = (await rig.ask("a.test", "/rule?q=1", headers, method="POST", body=b"text")).received
        assert received.all("x-user") == ["ann"]
        assert received.all("x-other") == []
        [asked] = requests
        assert asked.line == "POST /check$/rule?q=1 HTTP/1.1"
        assert [asked.all(name) for name in ("host", "authorization", "cookie")] == [["a.test"], ["a"], []]
        assert asked.body == b""

        refused = await rig.ask("a.test", "/rule")
        assert refused.served_by == 401
        assert refused.all("www-authenticate") == ["Token"]
        assert (await rig.ask("a.test", "/rule", [("x-token", "odd")])).served_by != "web"
        assert await outcomes(rig, "/half") == {"web", 401}
        assert await outcomes(rig, "/half", [("x-token", "good")]) == {"web", "other"}
        assert await outcomes(rig, "/moved") == {"web", 302}


async def test_a_session_stays_with_one_of_the_weighted_backends(rig, plans):
    await rig.services("web", "other")
    await serve(
        rig,
        plans,
        cookie=f"sessionPersistence: {{}}, {backends('web', 'other')}",
        header=f"sessionPersistence: {{type: Header, sessionName: x-session}}, {backends('web', 'other')}",
    )
    for path, response_header, request_header in (
        ("/cookie", "set-cookie", "cookie"),
        ("/header", "x-session", "x-session"),
    ):
        assert await outcomes(rig, path) == {"web", "other"}
        first = await rig.ask("a.test", path)
        token = first.all(response_header)[0].partition(";")[0]
        assert await outcomes(rig, path, [(request_header, token)]) == {first.served_by}


async def test_a_policy_applies_to_the_authentication_service_too(rig, plans):
    root = authority()
    context = tls_peers.server(Identity("CN=auth", root, names=["auth.test"]))
    await rig.services("web")
    rig.set_endpoints("auth", await rig.endpoint("auth", tls=context))
    plans.ca_file("default/ca", root.certificate)
    for hostname, outcome in (("auth.test", "web"), ("wrong.test", 500)):
        plans.put("BackendTLSPolicy", "default/p", POLICY.replace("HOSTNAME", hostname))
        await serve(rig, plans, rule=f"filters: [{AUTH}], {backends('web')}")
        assert (await rig.ask("a.test", "/rule")).served_by == outcome
