"""Keeps account of the pods' writes in the simulation of mirrored volumes, and checks the invariants.

1. Once a node has become the primary, no earlier primary acknowledges a write.
2. The newest primary has every acknowledged write.
3. While the record says that the copies are in sync, each copy that DRBD would accept has every acknowledged
   write. While DRBD says so, the copies are equal except for unfinished writes.
4. No agent deletes the last copy that has all acknowledged writes.

There is one exception, because DRBD acknowledges a write that has reached only one of two disks. A write is
*at risk* on a copy if all of this holds:

- that copy's disk has failed a write, and the copy's metadata does not say so (see `_is_error_unrecorded`);
- the write was submitted before the primary's agent had seen the failure.

Such a write is lost only if that copy then becomes the primary before it is resynchronized. So the primary
must reboot before the failover if its own disk has failed. If the peer's has, the primary must be lost before
its report is stored, and the peer must have attached its copy again.
"""

from typing import TYPE_CHECKING

from orchestra_agent.features.drbd.status import DISKLESS, UP_TO_DATE, Device
from tests.simulation.mirrors.disk import BLOCKS, Copy
from tests.simulation.mirrors.engine import Engine, Write

if TYPE_CHECKING:
    from tests.simulation.mirrors.node import Node
    from tests.simulation.mirrors.world import World

# The content of a block that the disk has changed by itself. Only a comparison of the copies can find it.
ROTTEN = -1


class Violation(AssertionError):
    """An invariant does not hold."""


def _is_error_unrecorded(engine: Engine) -> bool:
    """Whether a failed write has left a copy consistent, in a way that is a known risk."""
    # DRBD has given up the disk: the metadata could not be written either, or `steps.py` has asked for that.
    return engine.disk == DISKLESS and engine.has_unrecorded_error


class Ledger:
    """All methods may raise Violation."""

    def __init__(self, world: "World") -> None:
        self._world = world
        self.acknowledged = 0
        self._last_value = 0
        # For each block: its last acknowledged value, and those of the writes that were begun after that.
        self._allowed = [{0} for _ in range(BLOCKS)]
        self._newest_primary: Engine | None = None
        # The value that a block has kept in a copy, instead of a write that is at risk.
        self._at_risk: dict[tuple[Copy, int], int] = {}
        # The connections on which the primary's agent has seen a failed disk, and the later writes' values.
        self._reacted_on: list[object] = []
        self._late_values: set[int] = set()
        # The device that each write was sent to, by the write's value.
        self._receivers: dict[int, Engine | None] = {}

    def begin_write(self, engine: Engine, block: int) -> int:
        """Returns the value for a new write."""
        self._last_value += 1
        self._allowed[block].add(self._last_value)
        self._receivers[self._last_value] = engine.partner
        if engine.socket in self._reacted_on:
            self._late_values.add(self._last_value)
        return self._last_value

    def note_reaction(self, engine: Engine, device: Device) -> None:
        """Records that an agent has done everything that it does about this state of its device."""
        if device.is_primary and device.is_connected and DISKLESS in (device.disk, device.peer_disk):
            self._reacted_on.append(engine.socket)

    def note_promotion(self, engine: Engine) -> None:
        """Records that a device has become the primary."""
        self._newest_primary = engine

    def acknowledge(self, engine: Engine, write: Write) -> None:
        """Records that a pod has learned that its write has succeeded."""
        if engine is not self._newest_primary:
            raise Violation(f"two writers: {engine.node} acknowledges a write after another node's promotion")
        self.acknowledged += 1
        self._allowed[write.block] = {write.value}
        for each in (engine, self._receivers.pop(write.value) or engine.partner):
            if each is None or write.value in self._late_values or not _is_error_unrecorded(each):
                continue
            if each.copy.blocks[write.block] != write.value:
                self._at_risk[each.copy, write.block] = each.copy.blocks[write.block]
                self._world.count("write at risk")

    def _stale_blocks(self, copy: Copy) -> list[int]:
        return [
            block
            for block, value in enumerate(copy.blocks)
            if value not in self._allowed[block] and value != ROTTEN
        ]

    def _require_writes(self, copy: Copy, who: str) -> None:
        for block in self._stale_blocks(copy):
            value = copy.blocks[block]
            if self._at_risk.get((copy, block)) != value:
                allowed = sorted(self._allowed[block])
                raise Violation(f"lost write: {who} has {value} in block {block}, and not one of {allowed}")

    def note_deletion(self, node: "Node") -> None:
        """Checks a copy that an agent is about to delete."""
        complete = [
            each
            for each in self._world.nodes.values()
            if each.label and each.copy.is_consistent and not self._stale_blocks(each.copy)
        ]
        if self.acknowledged and complete == [node] and not self._world.has_lost_data():
            raise Violation(f"lost write: {node.name} deletes the last complete copy")

    def check(self) -> None:
        """Checks the copies."""
        world = self._world
        engine = self._newest_primary
        if engine is not None and world.nodes[engine.node].engine is engine and engine.is_primary:
            self._check_primary(engine)
        record = world.store.record
        if record.mirror.is_in_sync and world.store.is_confirmed:
            for node in (world.nodes[record.primary], world.nodes[record.mirror.peer]):
                if node.label is not None and node.copy.is_consistent:
                    self._require_writes(node.copy, f"{node.name}, which is in sync by the record,")

    def _check_primary(self, engine: Engine) -> None:
        other = engine.live_partner()
        if engine.disk == UP_TO_DATE:
            self._require_writes(engine.copy, f"the primary {engine.node}")
            for block in self._stale_blocks(engine.copy):
                self._world.say(f"the write at risk in block {block} is lost")
                self._world.count("write at risk lost")
                self._allowed[block].add(engine.copy.blocks[block])
        if other is None or not (engine.status().is_synced and other.status().is_synced):
            return
        if engine.copy.bitmap or other.copy.bitmap:
            # A comparison is running, and its result will show these differences.
            return
        unfinished = {write.block for write in engine.in_flight}
        for block, pair in enumerate(zip(engine.copy.blocks, other.copy.blocks, strict=True)):
            if pair[0] != pair[1] and block not in unfinished and ROTTEN not in pair:
                raise Violation(
                    f"different copies: block {block} is {pair} on {engine.node} and {other.node}"
                )
