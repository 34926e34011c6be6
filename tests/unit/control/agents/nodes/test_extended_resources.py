"""Which extended resources a Node keeps when its agent registers again."""

from orchestra.base.clock import SystemClock
from orchestra.control.agents.nodes.registration import write_node
from orchestra.objects.kinds import NODE
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.kv.memory import MemoryStore
from orchestra.store.objects import ObjectStore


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
