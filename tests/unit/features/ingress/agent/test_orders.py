"""The node's route entries, their endpoints, and how long orders wait for the proxy."""

import asyncio
from dataclasses import replace

import pytest

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.acknowledgements import ProxyProgress
from orchestra_agent.features.ingress.endpoints import EndpointCache, NodeRoutingFacts, endpoints
from orchestra_agent.features.ingress.route_entries import RouteEntries
from orchestra_agent.network.services.catalog import ServiceCatalog
from tests.unit.agents.network.samples import LAYOUT

WEB = ("default", "web", 80)
HERE = NodeRoutingFacts("n1", "192.168.7.1", LAYOUT)
FRONT = routes.Piece(front={"name": "nodes/80", "port": 80})


def host(name, service="web"):
    backend = {"namespace": "default", "service": service, "port": 80}
    return routes.Piece(host={"front": "nodes/80", "name": name, "rules": [{"backends": [backend]}]})


def orders(*entries, removed=False, synced=False):
    encoded = (each if isinstance(each, bytes) else each.SerializeToString() for each in entries)
    listed = [wire.Order(removed=removed, object={"route": each}) for each in encoded]
    return wire.Orders(orders=listed, synced=synced)


def test_the_list_of_a_new_leader_changes_nothing_that_is_the_same():
    entries = RouteEntries()
    assert entries.handle(orders(FRONT, host("a"), host("b")))
    before = entries.hosts["nodes/80", "a", False]
    entries.start_list()
    assert not entries.handle(orders(host("b")))
    assert not entries.handle(orders(FRONT, host("a"), synced=True))
    assert entries.hosts["nodes/80", "a", False] is before


def test_a_list_takes_effect_only_as_a_whole():
    entries = RouteEntries()
    entries.handle(orders(FRONT, host("a"), host("b")))
    entries.start_list()
    entries.handle(orders(host("broken-off")))
    entries.start_list()
    entries.handle(orders(FRONT, host("c", "other"), host("d")))
    entries.handle(orders(host("d"), removed=True))
    assert [name for _, name, _ in entries.hosts] == ["a", "b"]
    assert entries.handle(orders(synced=True))
    assert [name for _, name, _ in entries.hosts] == ["c"]
    assert list(entries.backends) == [("default", "other", 80)]


def test_a_list_waits_for_the_routes_that_a_new_leader_is_still_making():
    entries = RouteEntries()
    entries.handle(orders(FRONT, host("a"), host("b")))
    entries.start_list()
    assert not entries.handle(wire.Orders(orders=[{"object": {"routes_pending": True}}], synced=True))
    assert not entries.handle(orders(FRONT, host("a")))
    assert entries.handle(wire.Orders(orders=[{"object": {"routes_pending": True}, "removed": True}]))
    assert [name for _, name, _ in entries.hosts] == ["a"]


def test_a_backend_stays_until_its_last_host_is_removed():
    entries = RouteEntries()
    entries.handle(orders(host("a"), host("b")))
    entries.handle(orders(routes.Piece(host={"front": "nodes/80", "name": "a"}), removed=True))
    assert list(entries.backends) == [WEB]
    entries.handle(orders(host("b"), host("never-sent"), removed=True))
    assert not entries
    assert not entries.backends


def test_the_next_agent_gets_all_entries_but_those_of_a_newer_release():
    entries, loaded = RouteEntries(), RouteEntries()
    entries.handle(orders(FRONT, host("a"), routes.Piece(certificate={"name": "a/b", "pem": b"key"})))
    assert not entries.handle(orders(b"\x7a\x00", b"\xff"))
    loaded.handle(wire.Orders.FromString(entries.dump()))
    assert (loaded.fronts, loaded.hosts, loaded.certificates) == (
        entries.fronts,
        entries.hosts,
        {"a/b": b"key"},
    )


def catalog_of(*found, **spec):
    """A catalog with the Service web. Each endpoint is an address, or the fields of one."""
    catalog = ServiceCatalog()
    ports = [{"name": "dns", "port": 80, "protocol": "UDP"}, {"name": "http", "port": 80, "nodePort": 30080}]
    metadata = {"namespace": "default", "name": "web"}
    catalog.set_service(core.Service(metadata=metadata, spec={"ports": ports, **spec}))
    for number, each in enumerate(found):
        endpoint = {"addresses": [each]} if isinstance(each, str) else each
        catalog.set_slice(
            discovery.EndpointSlice(
                metadata=metadata
                | {"name": f"web-{number}", "labels": {"kubernetes.io/service-name": "web"}},
                addressType="IPv6" if ":" in endpoint["addresses"][0] else "IPv4",
                ports=[{"name": "http", "port": 8000 + number}],
                endpoints=[endpoint],
            )
        )
    return catalog


FAR = {"addresses": ["10.244.2.2"], "nodeName": "n2"}
NODES = (wire.NodeNetwork(name="n2", address="192.168.7.2", pod_cidrs=["10.244.2.0/24"]),)


@pytest.mark.parametrize(
    ("found", "here", "expected"),
    [
        (["10.244.1.2", FAR], HERE, {("10.244.1.2", 8000), ("10.244.2.2", 8001)}),
        (["10.244.1.2", FAR | {"conditions": {"ready": False}}], HERE, {("10.244.1.2", 8000)}),
        ([FAR | {"conditions": {"ready": False, "terminating": True}}], HERE, {("10.244.2.2", 8000)}),
        ([FAR | {"conditions": {"ready": False, "serving": False, "terminating": True}}], HERE, set()),
        (["fd01::2", "10.244.1.2"], HERE, {("10.244.1.2", 8001)}),
        (["fd01::2"], HERE, {("fd01::2", 8000)}),
        (["10.244.1.2", FAR], replace(HERE, unreachable_nodes=frozenset(["n2"])), {("10.244.1.2", 8000)}),
        ([FAR], replace(HERE, unreachable_nodes=frozenset(["n2"])), {("10.244.2.2", 8000)}),
        (["127.0.0.1", "169.254.0.9", "no address"], HERE, set()),
        (["127.77.0.12"], replace(HERE, address="127.77.0.11"), {("127.77.0.12", 8000)}),
        ([FAR], replace(HERE, layout=None, nodes=NODES), {("192.168.7.2", 30080)}),
    ],
)
def test_which_endpoints_get_requests(found, here, expected):
    assert endpoints(catalog_of(*found), WEB, here) == expected


def test_a_headless_service_has_endpoints_and_a_missing_port_has_none():
    catalog = catalog_of("10.244.1.2", clusterIP="None")
    assert endpoints(catalog, WEB, HERE) == {("10.244.1.2", 8000)}
    assert not endpoints(catalog, ("default", "web", 81), HERE)
    assert not endpoints(catalog, ("default", "none", 80), HERE)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("example.org.", {("example.org", 80)}),
        ("192.0.2.9", {("192.0.2.9", 80)}),
        ("127.0.0.1", set()),
        ("web.default.svc.cluster.local", {("10.244.1.2", 8000)}),
    ],
)
def test_an_external_name(name, expected):
    catalog, spec = catalog_of("10.244.1.2"), {"type": "ExternalName", "externalName": name}
    catalog.set_service(core.Service(metadata={"namespace": "shop", "name": "alias"}, spec=spec))
    known, alias = EndpointCache(catalog), ("shop", "alias", 80)
    assert known.refresh([alias], HERE) == {alias: expected}
    assert known.forget(alias[:2])
    assert known.forget(WEB[:2]) == name.startswith("web")


def test_only_changes_of_backends_count():
    catalog = catalog_of("10.244.1.2", FAR)
    known = EndpointCache(catalog)
    first = known.refresh([WEB], HERE)[WEB]
    assert not known.forget(("default", "other"))
    assert known.refresh([WEB], HERE)[WEB] is first
    catalog.remove_slice("default", "web-1")
    assert known.forget(WEB[:2])
    assert known.refresh([WEB], HERE) == {WEB: {("10.244.1.2", 8000)}}


async def test_orders_wait_for_the_proxy_to_follow_them():
    progress = ProxyProgress()
    assert progress.task_until_applied(None) is None
    progress.requested_changes += 2
    waiting = progress.task_until_applied(None)
    progress.mark_applied(1)
    await asyncio.sleep(1)
    assert not waiting.done()
    progress.mark_applied(2)
    await asyncio.sleep(0.01)
    assert waiting.done()


async def test_orders_wait_only_once_for_a_proxy_that_hangs():
    progress = ProxyProgress()
    progress.requested_changes += 1
    await progress.task_until_applied(None)
    progress.requested_changes += 1
    assert progress.task_until_applied(None) is None
    progress.mark_applied(1)
    await progress.task_until_applied(None)


async def test_orders_wait_for_the_last_answers_of_a_stopping_pod():
    progress, answered = ProxyProgress(), asyncio.Event()
    progress.finish_in_background(answered.wait())
    waiting = progress.task_until_applied(None)
    await asyncio.sleep(1)
    assert not waiting.done()
    answered.set()
    await asyncio.sleep(0.01)
    assert waiting.done()


def test_a_protected_rule_with_a_malformed_source_is_taken_in():
    entry = host("a")
    entry.host.rules[0].protection.service = "web"
    entries = RouteEntries()
    assert entries.handle(orders(FRONT, entry, host("b")))
    assert len(entries.hosts) == 2
