"""Turns changes of pods, groups and policies into the elements that the table gains and loses. Pure.

table.py explains the sets.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import cycle
from typing import Final, NamedTuple

from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.policies import table
from orchestra_agent.network.policies.catalog import DIRECTIONS, EVERYTHING, Ports, Subject
from orchestra_agent.network.policies.classes import Class, Classes
from orchestra_agent.network.policies.profiles import Profile, Row
from orchestra_agent.network.policies.table import NOTHING, VALUE, Change, Element

_PORT_SETS_MAX: Final = 60_000
# So many profiles stay after their last pod, because the next pod often has the same.
_SPARE_PROFILES: Final = 8

# The number of a pod, and a direction.
_Side = tuple[int, str]
# The number of a class, with its ports before and after a change. Each may be None.
_Cell = tuple[int, Ports | None, Ports | None]


class Wanted(NamedTuple):
    """What a table is to enforce. None of it is changed afterwards, so that another thread can read it."""

    # All pods that a policy selects, by their numbers.
    pods: Mapping[int, Subject]
    # What each address belongs to. It needs only the changed addresses.
    peers: Mapping[str, Class]
    # The ranges of all rules, each with a namespace that has it.
    ranges: Mapping[str, str]
    # It differs whenever a policy has changed.
    version: int


class Model:
    """What one table holds. After a failed transaction the model is wrong, so make both again."""

    def __init__(self, names: KernelNames) -> None:
        self._names = names
        self._classes = Classes()
        self._version = -1
        # The one that was used last is last.
        self._profiles: dict[tuple[Subject, str], Profile] = {}
        self._rows: dict[_Side, Row] = {}
        self._numbers: dict[Ports, int] = {EVERYTHING: table.ALL_PORTS}
        self._next_numbers = map(table.ports_number, cycle(range(1, 0xFFFF)))
        # Why a pod's policies cannot be installed, by its number. It is allowed nothing in that direction.
        self.refusals: dict[int, str] = {}

    @property
    def isolates(self) -> bool:
        """Whether any pod is isolated."""
        return bool(self._rows)

    def allows(self, pod: int, direction: str, address: str, protocol: int, port: int) -> bool:
        """Returns the verdict that the kernel gives on a new connection of a pod, in one direction."""
        if (row := self._rows.get((pod, direction))) is None:
            return True
        found = [row[number] for number in self._classes.of(address) if number in row]
        return EVERYTHING in found or any(
            protocol == span[0] and span[1] <= port <= span[2] for ports in found for span in ports
        )

    def update(self, wanted: Wanted) -> list[Change]:
        """Returns the changes that bring the table to `wanted`.

        They come in an order in which no part of them allows what neither the old nor the new state does.
        """
        changes = list(self._classes.set_members(wanted.peers))
        if wanted.version != self._version:
            changes += self._classes.set_ranges(wanted.ranges)
        profiles = self._update_profiles(wanted)
        self.refusals = {pod: each.refusal for (pod, _), each in profiles.items() if each.refusal}
        before = self._rows
        rows = {side: each.row for side, each in profiles.items() if each.is_isolated}
        cells = _changed_cells(before, rows)
        numbers = self._numbers
        changes += self._number_ports(cell for found in cells.values() for cell in found)
        for (pod, direction), found in cells.items():
            changes += self._cell_changes(pod, direction, found, numbers)
        self._rows = rows
        return _gathered(sorted(changes, key=lambda each: each.is_added)) + _gathered(self._isolation(before))

    def _update_profiles(self, wanted: Wanted) -> dict[_Side, Profile]:
        keys = {(pod, each): (subject, each) for pod, subject in wanted.pods.items() for each in DIRECTIONS}
        used = dict.fromkeys(keys.values())
        has_changed = wanted.version != self._version
        self._version = wanted.version
        refused = self._classes.refused
        spare = [] if has_changed else [key for key in self._profiles if key not in used][-_SPARE_PROFILES:]
        born, gone = self._classes.take_news()
        known, self._profiles = self._profiles, {}
        port_sets: set[Ports] = set()
        # Profiles that exist come first, so that a limit of the node refuses a new one.
        for key in sorted((*spare, *used), key=lambda each: each not in known):
            profile = known.get(key)
            if profile is None or (has_changed and (profile.refusal or refused)):
                profile = Profile(*key, refused)
                profile.update(self._classes.numbers, ())
            elif born or gone:
                profile.update(born, gone)
            if len(port_sets) + len(profile.port_sets - port_sets) > _PORT_SETS_MAX:
                profile.refuse(
                    f"the node's policies have more than {_PORT_SETS_MAX:,} different sets of ports"
                )
            port_sets |= profile.port_sets
            self._profiles[key] = profile
        return {side: self._profiles[key] for side, key in keys.items()}

    def _number_ports(self, cells: Iterable[_Cell]) -> list[Change]:
        """Gives each set of ports a number. One that replaces another inherits its number and elements."""
        live = {EVERYTHING}.union(*(each.port_sets for each in self._profiles.values()))
        if live == self._numbers.keys():
            return []
        before = self._numbers
        gone = {ports: number for ports, number in before.items() if ports not in live}
        numbers = self._numbers = {ports: number for ports, number in before.items() if ports in live}
        changes: list[Change] = []
        for _, old, new in cells:
            if old in gone and new is not None and new not in numbers:
                numbers[new] = gone.pop(old)
                changes += _port_changes(numbers[new], old - new, new - old)
        for ports, number in gone.items():
            changes += _port_changes(number, ports, ())
        taken = set(numbers.values())
        for ports in live - numbers.keys():
            numbers[ports] = next(each for each in self._next_numbers if each not in taken)
            changes += _port_changes(numbers[ports], (), ports)
        return changes

    def _cell_changes(
        self, pod: int, direction: str, cells: list[_Cell], before: Mapping[Ports, int]
    ) -> Iterator[Change]:
        device = table.device_key(self._names.pod_device(pod))
        deleted: list[Element] = []
        added: list[Element] = []
        for number, old, new in cells:
            was = before[old] if old else 0
            now = self._numbers[new] if new else 0
            if was != now:
                key = table.number_key(number) + device
                if was:
                    deleted.append((key, NOTHING, b""))
                if now:
                    added.append((key, VALUE, table.number_key(now)))
        yield Change(direction, False, deleted)
        yield Change(direction, True, added)

    def _isolation(self, before: Mapping[_Side, Row]) -> Iterator[Change]:
        for mine, others, is_added in ((self._rows, before, True), (before, self._rows, False)):
            sides = mine.keys() - others.keys()
            keys = {pod: table.device_key(self._names.pod_device(pod)) for pod, _ in sides}
            for pod, key in keys.items():
                if not any((pod, direction) in others for direction in DIRECTIONS):
                    yield Change("hairpins", is_added, [(key + key, NOTHING, b"")])
            for pod, direction in sides:
                yield Change(f"{direction}_isolated", is_added, [(keys[pod], NOTHING, b"")])


def _changed_cells(before: Mapping[_Side, Row], after: Mapping[_Side, Row]) -> dict[_Side, list[_Cell]]:
    found: dict[_Side, list[_Cell]] = {}
    nothing: Row = {}
    # The pods of a profile share their rows, and so the difference.
    known: dict[tuple[int, int], list[_Cell]] = {}
    for side in before.keys() | after.keys():
        old = before.get(side, nothing)
        new = after.get(side, nothing)
        if old is not new:
            if (pair := (id(old), id(new))) not in known:
                cells = ((number, old.get(number), new.get(number)) for number in old.keys() | new.keys())
                known[pair] = [cell for cell in cells if cell[1] is not cell[2]]
            found[side] = known[pair]
    return found


def _port_changes(
    number: int, deleted: Iterable[tuple[int, int, int]], added: Iterable[tuple[int, int, int]]
) -> Iterator[Change]:
    for spans, is_added in ((deleted, False), (added, True)):
        for span in spans:
            for name, element in table.port_elements(number, *span):
                yield Change(name, is_added, [element])


def _gathered(changes: Iterable[Change]) -> list[Change]:
    """Joins the changes of each set, and leaves out the empty ones."""
    found: dict[tuple[str, bool], list[Element]] = {}
    for change in changes:
        found.setdefault((change.name, change.is_added), []).extend(change.elements)
    return [Change(*key, elements) for key, elements in found.items() if elements]
