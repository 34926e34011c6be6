"""Finds nodes with room for a pod, and remembers the nodes that have none."""

from collections import OrderedDict
from collections.abc import Hashable
from typing import Final

from orchestra.control.scheduling.node_sets import NodeSet
from orchestra.control.scheduling.nodes import NodeView
from orchestra.control.scheduling.plugins import FILTERS_OF_ROOM
from orchestra.control.scheduling.shape import PodShape
from orchestra.control.scheduling.view import ClusterView

# Full nodes are remembered for this many sizes of pods. The size that was used least recently is dropped.
SIZES_KEPT: Final = 1024


def shortages(shape: PodShape, node: NodeView) -> list[str]:
    """Returns the reasons of the first filter of room that refuses a node. Without any, the pod has room."""
    for plugin in FILTERS_OF_ROOM:
        if reasons := plugin.refusals(shape, node):
            return reasons
    return []


class Room:
    """What is known of the room for pods of one size, which means their requests and host ports.

    Room changes with every placed pod, so a node is checked only when it would be chosen.
    """

    __slots__ = ("_lacking", "_lacking_position", "_position", "_shape", "_view", "full")

    def __init__(self, view: ClusterView, shape: PodShape) -> None:
        self._view, self._shape = view, shape
        self._position = view.openings.position
        # The nodes that were found to have no room, and have had no opening since.
        self.full: NodeSet = 0
        self._lacking: dict[str, NodeSet] = {}
        self._lacking_position: int | None = None

    def catch_up(self) -> None:
        """Forgets that nodes were full which may have room now."""
        openings = self._view.openings
        if self.full and self._position != openings.position:
            opened = openings.since(self._position)
            self.full &= 0 if opened is None else ~sum(1 << number for number in opened)
        self._position = openings.position

    def find(self, among: NodeSet, start: int = 0) -> NodeView | None:
        """Returns one of these nodes that has room: the next below the number `start`, going round."""
        if self.full:
            among &= ~self.full
        while among:
            node = self._view.numbered[(among & ((1 << start) - 1) or among).bit_length() - 1]
            if not shortages(self._shape, node):
                return node
            self.full |= node.bit
            among ^= node.bit
        return None

    def lacking(self) -> dict[str, NodeSet]:
        """Returns all nodes without room, by the reason. A node can have several."""
        view, position = self._view, self._lacking_position
        changed = None if position is None else view.changes.since(position)
        self._lacking_position = view.changes.position
        kept = 0 if changed is None else ~sum(1 << number for number in changed)
        lacking = self._lacking = {why: nodes & kept for why, nodes in self._lacking.items()}
        by_number = view.numbered.by_number
        for node in filter(None, by_number if changed is None else map(by_number.__getitem__, changed)):
            for why in shortages(self._shape, node):
                lacking[why] = lacking.get(why, 0) | node.bit
        return lacking


class Rooms:
    """The Room of each size of pods that was asked for lately."""

    def __init__(self, view: ClusterView) -> None:
        self._view = view
        self._rooms: OrderedDict[Hashable, Room] = OrderedDict()

    def of(self, shape: PodShape) -> Room:
        """Returns the current Room for a pod."""
        size = shape.requests, shape.host_ports
        room = self._rooms.get(size)
        if room is None:
            room = self._rooms[size] = Room(self._view, shape)
            if len(self._rooms) > SIZES_KEPT:
                self._rooms.popitem(last=False)
        else:
            self._rooms.move_to_end(size)
            room.catch_up()
        return room
