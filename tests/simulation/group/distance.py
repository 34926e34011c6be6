"""A leader that is far from the others: what reads and writes take, and who leads in the end."""

import asyncio
from dataclasses import dataclass, field, replace

from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.mvcc.model import Put, Range, Txn
from tests.simulation.group.failover import quiet, world_of
from tests.simulation.group.node import Node
from tests.simulation.group.world import SETTINGS, World

PAUSE_SECONDS = 0.3


@dataclass
class Found:
    """Seconds of each answer, what failed, and who led at the beginning and from when on."""

    reads: list[float] = field(default_factory=list)
    writes: list[float] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)
    far: int = 0
    led: list[tuple[float, int]] = field(default_factory=list)


async def _use(node: Node, world: World, until: float, found: Found) -> None:
    """Reads and writes at one member, one after the other."""
    assert node.member is not None
    store = node.member.store
    while world.timeline.now < until:
        for took, txn in (
            (found.writes, Txn(success=(Put(b"distance", node.name.encode()),))),
            (found.reads, None),
        ):
            began = world.timeline.now
            try:
                await (store.range(Range(b"distance")) if txn is None else store.txn(txn))
                took.append(world.timeline.now - began)
            except StoreUnavailable as error:
                found.failed.append(f"{node.name} at {began:.1f}: {error}")
        await asyncio.sleep(PAUSE_SECONDS)


def far_leader(
    seed: int, way_seconds: float, seconds: float, *, everyone: bool = False, disk_slowness: int = 1
) -> Found:
    """The leader, or everyone, is so far from the others for so long."""
    world, found = world_of(seed, 3, 0.002), Found()
    for node in world.nodes.values():
        node.disk_slowness = disk_slowness
    # A log that comes one entry at a time, as in some worlds, never gets there from so far away.
    world.settings = replace(
        world.settings, append_bytes_max=SETTINGS.append_bytes_max, inflight_max=SETTINGS.inflight_max
    )

    async def scene(world: World) -> None:
        leader = await quiet(world)
        began, found.far = world.timeline.now, leader.id
        for node in world.up() if everyone else [leader]:
            world.network.far[node.id] = way_seconds
        until = began + seconds
        using = [
            node.process.start(_use(node, world, until, found), "use")
            for node in world.up()
            if node.process is not None
        ]
        while not all(task.done() for task in using):
            now = world.leader()
            if now is not None and (not found.led or found.led[-1][1] != now.id):
                found.led.append((world.timeline.now - began, now.id))
            await asyncio.sleep(0.05)

    world.play(scene)
    return found
