"""When a node kills the pods of a mirrored volume, and what it reports about that."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from orchestra.objects.volumes.drbd import ALONE, IN_SYNC
from orchestra_agent.features.drbd.pod_guard import PodGuard
from orchestra_agent.features.drbd.services import WorkerServices
from orchestra_agent.features.drbd.steps import NodeView
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from tests.unit.features.drbd.agent.test_steps import BLOCKED, SYNCED, view


async def hang(*arguments: object) -> None:
    await asyncio.Event().wait()


class Node:
    def __init__(self, data_dir: Path) -> None:
        self.view: NodeView | None = None
        self.killed: set[str] = set()
        self.can_confirm = True
        services = WorkerServices(
            settings=AgentSettings(name="a", masters=[], data_dir=data_dir),
            catalog=VolumeCatalog(),
            save_volume=hang,
            stop_pods=self._stop_pods,
            protect_link=hang,
            report_changed=lambda: None,
        )
        self.guard = PodGuard("v", lambda: self.view, services)

    async def _stop_pods(self, volume: str, message: str, only_fenced: bool) -> bool:
        self.killed.add("fenced" if only_fenced else "all")
        return self.can_confirm

    async def see(self, seen: NodeView, seconds: float = 0.1) -> tuple[set[str], int]:
        self.view = seen
        self.killed = set()
        self.guard.wake()
        await asyncio.sleep(seconds)
        return self.killed, self.guard.pods_killed_serial


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    made = Node(tmp_path)
    task = asyncio.create_task(made.guard.run())
    yield made
    task.cancel()
    await asyncio.wait([task])


async def test_a_former_primary_confirms_the_kill_until_it_is_the_primary_again(node: Node) -> None:
    assert await node.see(view("b", ALONE, SYNCED, record={"serial": 5})) == ({"all"}, 5)
    assert await node.see(view("b", ALONE, None, record={"serial": 6})) == (set(), 6)
    assert await node.see(view("a", IN_SYNC, SYNCED)) == (set(), 0)


async def test_an_uncertain_kill_is_not_reported(node: Node) -> None:
    node.can_confirm = False
    assert await node.see(view("b", ALONE, SYNCED)) == ({"all"}, 0)


async def test_fenced_pods_are_killed_after_ten_blocked_seconds_unless_the_peer_is_outdated(
    node: Node,
) -> None:
    assert await node.see(view("a", IN_SYNC, BLOCKED), 9.9) == (set(), 0)
    assert await node.see(view("a", IN_SYNC, BLOCKED), 0.2) == ({"fenced"}, 0)
    assert await node.see(view("a", ALONE, BLOCKED, link=4), 60) == (set(), 0)
