"""The faults of the simulation of mirrored volumes. Each seed uses a random subset of them."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.nodes.disk_failure import DISK_HUNG, FILE_SYSTEM_ERRORS
from tests.simulation.mirrors.disk import BLOCKS, Fault
from tests.simulation.mirrors.ledger import ROTTEN
from tests.simulation.mirrors.masters import Leader
from tests.simulation.mirrors.node import Node

if TYPE_CHECKING:
    from tests.simulation.mirrors.world import World

MASTERS = "masters"


def _victim(world: "World") -> Node:
    """Picks a node, usually one of the record's two."""
    record = world.store.record
    name = world.rng.choice([record.primary, record.mirror.peer, world.rng.choice(world.node_names)])
    return world.nodes[name or record.primary]


def _stop(world: "World", node: Node, *, is_crash: bool) -> None:
    if node.agent is not None and node.agent.is_in_action:
        world.count("action interrupted")
    if is_crash:
        node.crash()
    else:
        node.stop_agent()
    world.starts_at_ns[node.name] = world.some_time_later()


def crash(world: "World") -> str:
    """Cuts a node's power for a while."""
    node = _victim(world)
    _stop(world, node, is_crash=True)
    return node.name


def restart_agent(world: "World") -> str:
    """Kills an agent, whose pod and DRBD device keep running."""
    node = _victim(world)
    _stop(world, node, is_crash=False)
    return node.name


def pause(world: "World") -> str:
    """Freezes an agent or a whole machine, which afterwards continues where it was."""
    name = _victim(world).name
    is_machine = world.happens(0.5)
    (world.frozen_until_ns if is_machine else world.agent_paused_until_ns)[name] = world.some_time_later()
    return f"{name}{'' if is_machine else ', the agent only'}"


def partition(world: "World") -> str:
    """Cuts the path between the two copies, all paths of one node, or any set of paths."""
    record = world.store.record
    places = [*world.node_names, MASTERS]
    paths = [(one, other) for one in places for other in places if one < other]
    victim = _victim(world).name
    chosen = world.rng.choice(
        [
            [path for path in paths if set(path) == {record.primary, record.mirror.peer}],
            [path for path in paths if set(path) == {victim, MASTERS}],
            [path for path in paths if victim in path],
            [path for path in paths if world.happens(0.4)],
        ]
    )
    _cut(world, chosen)
    return ""


def _cut(world: "World", paths: list[tuple[str, str]]) -> None:
    world.say(f"cut: {paths}")
    until_ns = world.some_time_later()
    for one, other in paths:
        world.cut_until_ns[one, other] = world.cut_until_ns[other, one] = until_ns


def delay_messages(world: "World") -> str:
    """Holds up the records for a node, and its reports."""
    name = _victim(world).name
    world.slow_until_ns[name] = world.some_time_later()
    return name


def change_leader(world: "World") -> str:
    """Elects a new leader. The old one may go on for a while."""
    world.depose_leaders(keep=world.rng.randrange(2))
    world.leaders.append(Leader(world))
    world.deposed_until_ns = world.some_time_later()
    return ""


def lag(world: "World") -> str:
    """Lets a leader's cache and its writes fall behind."""
    world.rng.choice(world.leaders).lags_until_ns = world.some_time_later()
    return ""


def restore(world: "World") -> str:
    """Restores the store from a backup."""
    store = world.store
    world.depose_leaders(keep=0)
    age = world.rng.choice((1, 1, 2, 3, 8, 30))
    del store.revisions[max(1, len(store.revisions) - age) :]
    # No master has a cache from before the restore.
    world.store.restored_ns = world.now_ns
    world.leaders.append(Leader(world))
    return str(store.record)


def _may_damage(world: "World") -> bool:
    """Damage to the only good copy ends the volume's life, and so must be rare."""
    return world.is_redundant() or world.happens(0.03)


def wipe(world: "World") -> str:
    """Gives a node a new, empty disk."""
    if not _may_damage(world):
        return "skipped"
    node = _victim(world)
    _stop(world, node, is_crash=True)
    node.wipe()
    world.damaged.add(node.name)
    return node.name


def disk_error(world: "World") -> str:
    """Lets a node's writes fail for a while. A failing machine may also stall its agent, or lose its peer."""
    if not _may_damage(world):
        return "skipped"
    node = _victim(world)
    node.copy.fault = world.rng.choice(list(Fault))
    world.disk_fails_until_ns[node.name] = world.now_ns + 2 * NS_PER_SECOND
    world.damaged.add(node.name)
    if world.happens(0.3):
        world.agent_paused_until_ns[node.name] = world.some_time_later()
    if world.happens(0.3):
        record = world.store.record
        _cut(world, [(record.primary, record.mirror.peer)])
    return f"{node.name} {node.copy.fault.value}"


def hang_disk(world: "World") -> str:
    """Lets a node's disk complete no request. The condition comes and goes late, or not at all."""
    name = _victim(world).name
    until_ns = world.disk_hangs_until_ns[name] = max(world.some_time_later(), world.some_time_later())
    world.disk_conditions[name] = DISK_HUNG, range(world.some_time_later(), until_ns + 3 * NS_PER_SECOND)
    return name


def file_system_error(world: "World") -> str:
    """Gives a node the condition DiskFailure, while its copy keeps working."""
    name = _victim(world).name
    world.disk_conditions[name] = FILE_SYSTEM_ERRORS, range(world.some_time_later())
    return name


def rot(world: "World") -> str:
    """Changes a block of the peer's copy without any error, and asks for a comparison."""
    if world.is_redundant():
        world.nodes[world.store.record.mirror.peer].copy.blocks[world.rng.randrange(BLOCKS)] = ROTTEN
    return verify(world)


def verify(world: "World") -> str:
    """Makes a comparison of the copies due."""
    world.verify_since_seconds = world.now_ns // NS_PER_SECOND
    return ""


def move(world: "World") -> str:
    """Moves the volume to a node, which needs a handover and perhaps a new peer. It may be cancelled."""
    world.move_target = world.rng.choice([world.store.record.mirror.peer, *world.node_names])
    world.moves_until_ns = world.some_time_later()
    return world.move_target


FAULTS: dict[str, Callable[["World"], str]] = {
    fault.__name__: fault
    for fault in (
        crash, restart_agent, pause, partition, delay_messages, change_leader, lag, restore, wipe, disk_error,
        rot, verify, move, hang_disk, file_system_error,
    )
}  # fmt: skip
