"""A real HAProxy loads the whole configuration for generated objects and messages, and runs their rules.

The generators are those of the fuzz targets in `tests/unit/fuzz/ingress_proxy`. Each round puts many tenants into
one configuration, since a fault that appears only there would take down every route of a node.
"""

import asyncio
import base64
import re

import pytest

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import FrontListener, backends_of
from tests.integration.features.ingress.haproxy.rig import Message, Rig, host, rule
from tests.unit.features.ingress.control.ingresses.translating import translate_all
from tests.unit.fuzz.ingress_proxy import targets
from tests.unit.fuzz.ingress_proxy.choices import Choices
from tests.unit.fuzz.ingress_proxy.http_routes import route_hosts
from tests.unit.fuzz.ingress_proxy.tenants import administrator_objects, tenant_objects

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 12))]
TENANTS = [f"t{number}" for number in range(12)]
PASSWORD = ("authorization", "Basic " + base64.b64encode(b"ann:secret").decode())
REQUESTS = (
    {"target": "/a/b/?a=1&v=1", "headers": [PASSWORD, ("origin", "https://a.zqz.test"), ("cookie", "zqz=1")]},
    {"target": "/zqz", "method": "POST", "body": b"body", "headers": [PASSWORD]},
    {"target": "/a"},
)


async def serve(rig: Rig, entries: list[routes.Piece]) -> dict[str, str]:
    """Applies the entries, with one endpoint for all Services. Returns what the agent refuses."""
    desired = targets.desired_config(entries)
    endpoint = await rig.endpoint("any")
    for listener in desired.listeners.values():
        if listener.front.options.access_log.syslog_address:
            listener.front.options.access_log.syslog_address = rig.datagram_sink()
    refused = await rig.apply(
        listeners={
            name: FrontListener(each.front, (("127.0.0.1", rig.ports[name]),))
            for name, each in desired.listeners.items()
        },
        hosts=desired.hosts,
        certificates=desired.certificates,
        endpoints=dict.fromkeys(desired.endpoints, frozenset([endpoint])),
        scale_to_zero_ports=frozenset(port for port in desired.endpoints if port[0] in TENANTS[::3]),
    )
    assert await rig.proxy.serves()
    return refused


def can_be_asked(each: routes.Host) -> bool:
    """Whether the host's requests lead only to the rig's endpoint, which speaks only HTTP/1."""
    backends = [backend for it in each.rules for backend in backends_of(it)]
    is_http = all(backend.protocol == routes.Backend.HTTP for backend in backends)
    return is_http and "outside_host" not in str(each) and not each.HasField("stream")


def has_invalid_backend(each: routes.Rule) -> bool:
    """The Gateway API asks for the status 500 in such a rule, for example if it has two ExternalAuth filters."""
    is_forwarding = not (each.HasField("redirect") or each.HasField("answer"))
    return is_forwarding and not (each.backends and all(backend.service for backend in each.backends))


async def responses(rig: Rig) -> list[tuple[routes.Host, Message]]:
    """Sends some requests to each host. A script or a TLS setting may close the connection instead."""

    async def ask(each: routes.Host, request: dict) -> tuple[routes.Host, Message | None]:
        name = each.name.replace("*", "b")
        try:
            return each, await rig.ask(name, sni=name if each.front.endswith("443") else None, **request)
        except (OSError, asyncio.IncompleteReadError):
            return each, None

    asked = [it for it in rig.wanted.hosts.values() if re.fullmatch(r"[*a]\.\w+\.test", it.name)]
    results = await asyncio.gather(
        *(ask(it, each) for it in filter(can_be_asked, asked) for each in REQUESTS)
    )
    assert not re.findall(r".*Lua.*", rig.log.read_text(errors="replace"))
    return [(each, response) for each, response in results if response is not None]


async def check_objects(rig: Rig, choices: Choices) -> None:
    objects = [*administrator_objects(choices), *targets.bystander_objects()]
    # The rig's client would have to speak the PROXY protocol.
    objects[0].data.pop("use-proxy-protocol", None)
    await serve(rig, translate_all(*objects, fronts=targets.FRONTS)[0])
    is_asked = all(map(can_be_asked, rig.wanted.hosts.values()))
    before = is_asked and (await rig.ask(targets.BYSTANDER_HOST)).served_by

    for namespace in TENANTS:
        objects += tenant_objects(choices, namespace)
    entries, _ = translate_all(*objects, fronts=targets.FRONTS)
    for number in range(3):
        entries += (routes.Piece(host=it) for it in route_hosts(choices, f"a.r{number}.test", "nodes/80"))
    refused = await serve(rig, entries)
    assert before == (is_asked and (await rig.ask(targets.BYSTANDER_HOST)).served_by)
    # Whatever the policies, new endpoints need no reload.
    workers = rig.workers()
    await serve(rig, entries)
    assert rig.workers() <= workers
    answered = await responses(rig)
    if not choices.awkward_percent:
        assert not targets.unexpected_refusals(refused), refused
        for each, response in answered:
            may_fail = any(it.source in refused or has_invalid_backend(it) for it in each.rules)
            assert response.status != 500 or may_fail or response.body == b"Bad Host\n", (response, each)


async def check_messages(rig: Rig, choices: Choices) -> None:
    entries = targets.generated_entries(choices, [f"{each}.test" for each in TENANTS])
    for entry in entries[: len(targets.FRONTS)]:
        # With these options, the rig's client could not reach even a plain route.
        for name in ("proxy_protocol", "header_timeout_ms", "body_timeout_ms"):
            entry.front.options.ClearField(name)
    await serve(rig, [*entries, routes.Piece(host=host(targets.BYSTANDER_HOST, rule("", "web")))])
    assert (await rig.ask(targets.BYSTANDER_HOST)).served_by == "any"
    await responses(rig)


@pytest.mark.parametrize("seed", SEEDS)
async def test_valid_combinations_of_features_are_served(rig, seed):
    await check_objects(rig, Choices(b"valid %d" % seed, awkward_percent=0))


@pytest.mark.parametrize("seed", SEEDS[1:])
async def test_awkward_values_leave_other_routes_alone(rig, seed):
    await check_objects(rig, Choices(b"awkward %d" % seed, awkward_percent=10))


@pytest.mark.parametrize("seed", SEEDS[1:])
async def test_any_messages_leave_other_routes_alone(rig, seed):
    await check_messages(rig, Choices(b"messages %d" % seed, awkward_percent=3))
