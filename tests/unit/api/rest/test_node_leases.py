"""The nodes' Leases can be read like a kubelet's, and cost no writes."""

import asyncio

import pytest

from orchestra.base.errors import AlreadyExists
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.nodes.registration import write_node
from orchestra.objects.kinds import LEASE, NODE
from orchestra.objects.nodes import AGENT_LABELS
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import coordination, core

ALL = "/apis/coordination.k8s.io/v1/leases"
NODES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"


@pytest.fixture(autouse=True)
async def cluster(rest):
    for name in ("kube-node-lease", "zoo"):
        await rest.objects.create(core.Namespace(metadata={"name": name}))
    await add_node(rest, "n1")


async def add_node(rest, name: str) -> None:
    await rest.objects.create(core.Node(metadata={"name": name, "annotations": {AGENT_LABELS: "a"}}))
    await set_ready(rest, name, "True")


async def set_ready(rest, name: str, status: str) -> None:
    def change(node: core.Node) -> bool:
        del node.status.conditions[:]
        now = {"seconds": rest.objects.clock.wall_ns() // NS_PER_SECOND}
        node.status.conditions.add(type="Ready", status=status, lastTransitionTime=now)
        return True

    await rest.objects.mutate(NODE, "", name, change, subresource="status")


async def add_lease(rest, namespace: str, name: str) -> None:
    await rest.objects.create(coordination.Lease(metadata={"name": name, "namespace": namespace}))


async def wait(rest, seconds: float) -> None:
    """Lets the watches catch up, and then moves both the wall clock and the event loop's."""
    await asyncio.sleep(0.01)
    rest.objects.clock.advance(seconds)
    await asyncio.sleep(seconds + 1)


def changes(exchange) -> list[str]:
    return [f"{each['type']} {each['object']['metadata'].get('name', '')}" for each in exchange.events]


async def test_a_lease_is_renewed_without_a_write_while_the_agent_is_connected(rest):
    async def renewed() -> str:
        return (await rest.ask("GET", f"{NODES}/n1")).json["spec"]["renewTime"]

    lease = (await rest.ask("GET", f"{NODES}/n1")).json
    node = await rest.objects.get(NODE, "", "n1")
    owner = {"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": node.metadata.uid}
    assert lease["metadata"]["ownerReferences"] == [owner]
    assert lease["spec"] == {
        "holderIdentity": "n1",
        "leaseDurationSeconds": 40,
        "renewTime": "2023-11-14T22:13:20.000000Z",
    }
    revision = rest.objects.store.revision
    await wait(rest, 25)
    assert (await renewed(), rest.objects.store.revision) == ("2023-11-14T22:13:40.000000Z", revision)
    await set_ready(rest, "n1", "Unknown")
    await wait(rest, 100)
    assert await renewed() == "2023-11-14T22:13:45.000000Z"
    await rest.objects.delete(NODE, "", "n1")
    missing = await rest.ask("GET", f"{NODES}/n1")
    assert (missing.status, missing.json["details"]["kind"]) == (404, "leases")


async def test_the_node_of_another_program_has_only_the_lease_that_it_creates(rest):
    await rest.objects.create(core.Node(metadata={"name": "virtual"}))
    assert (await rest.ask("GET", f"{NODES}/virtual")).status == 404
    assert (await rest.ask("GET", "/apis/coordination.k8s.io/v1/namespaces/zoo/leases/n1")).status == 404


@pytest.mark.parametrize("limit", [0, 1, 2, 3, 7])
async def test_pages_have_stored_and_derived_leases_in_order(rest, limit):
    for namespace, name in (
        ("default", "a"),
        ("kube-node-lease", "n2"),
        ("kube-node-lease", "n3"),
        ("zoo", "z"),
    ):
        await add_lease(rest, namespace, name)
    for name in ("n2", "n4"):
        await add_node(rest, name)
    found = []
    token = ""
    while True:
        page = (await rest.ask("GET", f"{ALL}?limit={limit}&continue={token}")).json
        assert len(page["items"]) <= (limit or 6)
        found += [(each["metadata"]["name"], "holderIdentity" in each["spec"]) for each in page["items"]]
        token = page["metadata"].get("continue")
        if not token:
            break
        # Later pages show the state at the first one.
        await add_node(rest, f"n9-{len(found)}")
    assert found == [("a", False), ("n1", True), ("n2", False), ("n3", False), ("n4", True), ("z", False)]


@pytest.mark.parametrize(
    ("query", "names"),
    [
        ("fieldSelector=metadata.name=n2", ["n2"]),
        ("fieldSelector=metadata.name!=n2", ["n1"]),
        ("fieldSelector=metadata.namespace=zoo", []),
        ("fieldSelector=metadata.name=a/b", []),
        ("labelSelector=a=b", []),
    ],
)
async def test_selectors_apply(rest, query, names):
    await add_node(rest, "n2")
    assert [
        each["metadata"]["name"] for each in (await rest.ask("GET", f"{ALL}?{query}")).json["items"]
    ] == names
    async with rest.watching(f"{ALL}?watch=1&{query}") as watch:
        assert changes(watch) == [f"ADDED {name}" for name in names]


async def test_a_watch_shows_renewals_and_the_coming_and_going_of_nodes(rest):
    async with rest.watching(f"{NODES}?watch=1") as watch:
        await wait(rest, 10)
        await add_node(rest, "n2")
        await wait(rest, 1)
        await set_ready(rest, "n1", "Unknown")
        await wait(rest, 9)
        await rest.objects.delete(NODE, "", "n1")
        await wait(rest, 1)
    assert changes(watch) == [
        "ADDED n1",
        "MODIFIED n1",
        "ADDED n2",
        "MODIFIED n1",
        "MODIFIED n2",
        "DELETED n1",
    ]
    times = [each["object"]["spec"]["renewTime"][17:19] for each in watch.events]
    assert times == ["20", "30", "30", "31", "40", "31"]


async def test_a_watch_resumes_after_any_event_without_a_gap(rest):
    start = (await rest.ask("GET", ALL)).json["metadata"]["resourceVersion"]
    await add_node(rest, "n2")
    await add_lease(rest, "zoo", "a")
    await rest.objects.delete(NODE, "", "n2")
    await rest.objects.delete(LEASE, "zoo", "a")
    await add_node(rest, "n3")
    expected = ["ADDED n2", "ADDED a", "DELETED n2", "DELETED a", "ADDED n3"]
    for number in range(len(expected)):
        async with rest.watching(f"{ALL}?watch=1&resourceVersion={start}") as watch:
            assert changes(watch) == expected[number:]
        start = watch.events[0]["object"]["metadata"]["resourceVersion"]


async def test_a_restored_copy_does_not_hide_the_lease_of_a_node(rest):
    with pytest.raises(AlreadyExists):
        await add_lease(rest, "kube-node-lease", "n1")
    await rest.objects.delete(NODE, "", "n1")
    await add_lease(rest, "kube-node-lease", "n1")
    assert await write_node(rest.objects, agent.Register(name="n1")) == ""
    assert (await rest.ask("GET", f"{NODES}/n1")).json["spec"]["holderIdentity"] == "n1"


async def test_deleting_a_stored_lease_reveals_the_derived_one_in_a_single_event(rest):
    await add_lease(rest, "kube-node-lease", "n2")
    await add_node(rest, "n2")
    async with rest.watching(f"{NODES}?watch=1&fieldSelector=metadata.name=n2") as watch:
        await wait(rest, 10)
        await rest.objects.delete(LEASE, "kube-node-lease", "n2")
        await wait(rest, 1)
    assert changes(watch) == ["ADDED n2", "MODIFIED n2"]
    assert watch.events[1]["object"]["spec"]["holderIdentity"] == "n2"


async def test_a_streaming_list_gets_bookmarks_and_ends_at_its_timeout(rest):
    query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    async with rest.watching(f"{NODES}?watch=1&timeoutSeconds=70&{query}") as watch:
        await rest.objects.create(core.Namespace(metadata={"name": "other"}))
        await asyncio.sleep(75)
        assert changes(watch) == ["ADDED n1", "BOOKMARK ", "BOOKMARK ", "BOOKMARK "]
    assert watch.events[2]["object"]["metadata"]["resourceVersion"] == str(rest.objects.store.revision)


async def test_a_watch_from_the_future_is_told_to_list_again(rest):
    (event,) = (await rest.ask("GET", f"{NODES}?watch=1&resourceVersion=99999")).events
    assert (event["type"], event["object"]["code"]) == ("ERROR", 410)
