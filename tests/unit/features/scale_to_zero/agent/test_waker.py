"""What the agent tells the leader about Services whose pods may sleep."""

import asyncio
from collections.abc import Mapping, Sequence

from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.features.scale_to_zero.waker import ServiceWaker
from orchestra_agent.masters.session.outbox import AgentOutbox
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL

WEB = "default/web"


class _Node:
    def __init__(self) -> None:
        self.catalog, self.outbox = ServiceCatalog(), AgentOutbox(asyncio.Event())
        self.waker = ServiceWaker(self.catalog, self.outbox)
        service = core.Service()
        service.metadata.namespace, service.metadata.name = "default", "web"
        self.catalog.set_service(service)

    def set_slice(self, *addresses: str, wakes: str = "true") -> None:
        found = discovery.EndpointSlice(endpoints=[discovery.Endpoint(addresses=[a]) for a in addresses])
        found.metadata.namespace, found.metadata.name = "default", "web-1"
        found.metadata.labels[SERVICE_NAME_LABEL], found.metadata.annotations[WAKES] = "web", wakes
        self.catalog.set_slice(found)

    async def sent(self) -> list[wire.AgentMessage]:
        messages: list[wire.AgentMessage] = []

        async def write(message: wire.AgentMessage) -> None:
            messages.append(message)

        await self.outbox.send(write)
        return messages

    async def woken(self) -> list[str]:
        return [service for each in await self.sent() for service in each.wake.services]

    async def idle_ms(self) -> int:
        return (await self.waker.idle_ms([WEB]))[WEB]


async def test_wake_is_sent_once_a_second_and_at_once_for_a_new_sleep_or_session() -> None:
    node = _Node()
    node.set_slice()
    wake = node.waker.wake
    wake(WEB)
    assert await node.woken() == [WEB]
    wake(WEB)
    assert await node.woken() == []
    await asyncio.sleep(1)
    wake(WEB)
    assert await node.woken() == [WEB]
    node.set_slice("10.0.0.1")
    node.set_slice()
    wake(WEB)
    assert await node.woken() == [WEB]
    node.outbox.start_stream()
    node.waker.start_session()
    assert await node.woken() == [WEB]


async def test_the_idle_time_is_the_least_of_all_ways_and_no_longer_than_the_watch() -> None:
    node = _Node()
    await asyncio.sleep(100)
    node.set_slice("10.0.0.1")
    await asyncio.sleep(8)
    assert await node.idle_ms() in (7999, 8000)
    answer: dict[str, int] = {}

    async def source(_: Sequence[str]) -> Mapping[str, int]:
        return answer

    node.waker.add_source(source)
    answer[WEB] = 500
    assert await node.idle_ms() == 500
    node.set_slice("10.0.0.1", wakes="")
    assert await node.idle_ms() == 0


async def test_a_held_connection_and_a_way_that_cannot_be_measured_are_use() -> None:
    node = _Node()
    node.set_slice()
    node.waker.wake(WEB)
    await asyncio.sleep(0.5)
    assert await node.idle_ms() == 0
    await asyncio.sleep(5)
    assert await node.idle_ms() > 5000

    async def silent(_: Sequence[str]) -> Mapping[str, int]:
        await asyncio.sleep(3600)
        return {}

    node.waker.add_source(silent)
    assert await node.idle_ms() == 0


async def test_a_node_that_knows_no_such_service_answers_that_it_is_in_use() -> None:
    node = _Node()
    node.waker.handle_idle_query(wire.IdleQuery(id=7, services=[WEB]))
    assert [each.idle_report for each in await node.sent()] == [wire.IdleReport(id=7, idle_ms={WEB: 0})]


async def test_the_next_agent_knows_which_services_sleep() -> None:
    node, catalog = _Node(), ServiceCatalog()
    node.set_slice()
    catalog.load(node.catalog.dump())
    assert catalog.is_asleep(("default", "web"))
