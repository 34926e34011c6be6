"""Which extended resources a Node keeps when its agent registers again."""

from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.control.agents.nodes.registration import write_node
from orchestra.objects.kinds import NODE
from orchestra.pb import agent_v1_pb2 as agent
from tests.memory_store import MemoryStore


async def test_patched_resources_stay_and_declared_ones_follow_the_agent():
    objects = ObjectStore(MemoryStore(), clock=SystemClock())

    async def register(declared: dict[str, str]) -> dict[str, str]:
        amounts = {name: {"string": text} for name, text in {"cpu": "1", **declared}.items()}
        assert not await write_node(objects, agent.Register(name="n", capacity=amounts, allocatable=amounts))
        status = (await objects.get(NODE, "", "n")).status
        assert status.capacity == status.allocatable
        return {name: each.string for name, each in status.allocatable.items() if name != "cpu"}

    def patch(node) -> None:
        node.status.capacity["a.io/patched"].string = node.status.capacity["a.io/flag"].string = "5"

    assert await register({"a.io/flag": "1"}) == {"a.io/flag": "1"}
    await objects.mutate(NODE, "", "n", patch, subresource="status")
    assert await register({"a.io/flag": "1"}) == {"a.io/flag": "1", "a.io/patched": "5"}
    assert await register({}) == {"a.io/patched": "5"}
    revision = objects.store.revision
    await register({})
    assert objects.store.revision == revision


async def test_the_resources_of_device_plugins_follow_the_agent():
    objects = ObjectStore(MemoryStore(), clock=SystemClock())

    async def register(capacity: dict[str, int], healthy: int) -> list[str]:
        message = agent.Register(name="n", capacity={"cpu": {"string": "1"}}, device_capacity=capacity)
        message.device_allocatable.update(dict.fromkeys(capacity, healthy))
        assert not await write_node(objects, message)
        status = (await objects.get(NODE, "", "n")).status
        return [each["a.io/x"].string for each in (status.capacity, status.allocatable) if "a.io/x" in each]

    assert await register({"a.io/x": 1}, healthy=0) == ["1", "0"]
    assert await register({"a.io/x": 1000}, healthy=0) == ["1000", "0"]
    revision = objects.store.revision
    await register({"a.io/x": 1000}, healthy=0)
    assert objects.store.revision == revision
    assert await register({}, healthy=0) == []
