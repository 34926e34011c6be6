"""The agent's model of its nftables table for NetworkPolicies. It computes the elements to write.

`table.py` explains the sets, and `classes.py` the classes. The terms are:

- A set of ports (`Ports`) has spans (protocol, first port, last port). ALL_TRAFFIC allows everything. Each
  distinct set of ports has a number, as each class does.
- A *row* belongs to one pod and direction. It is a dict from the number of a class to the ports that are
  allowed for that class. A *cell* is one item of a row. In the kernel, a cell is an element of the nftables
  map "ingress" or "egress": its key is (class, pod's device), and its value the number of the set of ports.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import cycle
from typing import Final, NamedTuple

from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.policies import table
from orchestra_agent.network.policies.catalog import ALL_TRAFFIC, DIRECTIONS, PodPolicies, Ports
from orchestra_agent.network.policies.classes import AddressClass, AddressClasses, ClassIndex
from orchestra_agent.network.policies.profiles import AccessProfile, Row
from orchestra_agent.network.policies.table import NOTHING, VALUE, Element, SetChange

# This stays below 65,534, which is how many different numbers `_next_numbers` has for sets of ports.
_PORT_SETS_MAX: Final = 60_000
# This many profiles are kept after their last pod has gone, because the next pod often needs the same one.
_SPARE_PROFILES: Final = 8

# The number of a pod, and "ingress" or "egress".
_PodDirection = tuple[int, str]
# The number of a class, with its allowed ports before and after. None means no ports.
_CellChange = tuple[int, Ports | None, Ports | None]


class DesiredTableState(NamedTuple):
    """The state that a table is to enforce. It is never modified, so that another thread can read it."""

    # All pods that a policy selects, by their numbers.
    pods: Mapping[int, PodPolicies]
    # For each address whose groups have changed, the set of the groups that it is now in. The first state
    # that a model receives must list all addresses.
    peers: Mapping[str, AddressClass]
    # The address ranges of each rule's ipBlocks, such as "10.0.0.0-10.0.0.255,10.2.0.0-10.2.0.9", mapped to
    # the namespace of a policy with that rule. The overlaps between ranges are limited (`OVERLAPS_MAX` in
    # classes.py). Over that limit, the table omits all ranges of the namespace with the most entries here.
    ranges: Mapping[str, str]
    # Differs from the previous state's version whenever a policy has changed.
    version: int


class Verdicts(NamedTuple):
    """What a table allows."""

    rows: Mapping[_PodDirection, Row]
    classes: ClassIndex

    def allows(self, pod: int, direction: str, address: str, protocol: int, port: int) -> bool:
        """Returns the verdict that the kernel gives on a new connection of a pod, in one direction."""
        if (row := self.rows.get((pod, direction))) is None:
            return True
        port_sets = [row[number] for number in self.classes.numbers_of(address) if number in row]
        return ALL_TRAFFIC in port_sets or any(
            protocol == allowed_protocol and first <= port <= last
            for ports in port_sets
            for allowed_protocol, first, last in ports
        )


class PolicyTableModel:
    """The content of one table. After a failed transaction it is wrong, so replace both model and table."""

    def __init__(self, names: KernelNames) -> None:
        self._names = names
        self._classes = AddressClasses()
        # The version of the last desired state.
        self._version = -1
        # By (policies and named ports, direction). This includes the spare profiles, which no pod uses.
        self._profiles: dict[tuple[PodPolicies, str], AccessProfile] = {}
        # The rows in the kernel. A pod has an entry exactly for the directions in which it is isolated.
        self._rows: dict[_PodDirection, Row] = {}
        # The number of each set of ports that some profile has. These are the sets in the kernel.
        self._numbers: dict[Ports, int] = {ALL_TRAFFIC: table.ALL_PORTS}
        # Candidates for the numbers of new sets of ports. Versions of nft disagree on the byte order of these
        # numbers, so `ports_number` turns a counter into four bytes that read the same in both orders.
        self._next_numbers = map(table.ports_number, cycle(range(1, 0xFFFF)))
        # By pod number, a message that names the limit which the pod's policies exceed. Such a pod is allowed
        # nothing in the direction that exceeds it.
        self.refusals: dict[int, str] = {}

    @property
    def isolates(self) -> bool:
        """Whether any pod is isolated."""
        return bool(self._rows)

    @property
    def verdicts(self) -> Verdicts:
        return Verdicts(self._rows, self._classes.index)

    def update(self, desired: DesiredTableState) -> list[SetChange]:
        """Returns the changes that bring the table to `desired`.

        They may be applied in several transactions. So they are ordered such that no intermediate state
        allows anything that neither the old nor the new state allows: deletions, then additions, then the
        changes of which pods are isolated.
        """
        # Both calls reassign addresses to classes, and return the changes that this needs in the kernel.
        changes = list(self._classes.set_members(desired.peers))
        if desired.version != self._version:
            changes += self._classes.set_ranges(desired.ranges)
        profiles = self._update_profiles(desired)
        self.refusals = {pod: each.refusal for (pod, _), each in profiles.items() if each.refusal}
        before = self._rows
        rows = {key: each.row for key, each in profiles.items() if each.is_isolated}
        cells = _changed_cells(before, rows)
        numbers_before = self._numbers
        changes += self._number_ports(cell for row_cells in cells.values() for cell in row_cells)
        for (pod, direction), row_cells in cells.items():
            changes += self._cell_changes(pod, direction, row_cells, numbers_before)
        self._rows = rows
        deletions_first = sorted(changes, key=lambda each: each.is_added)
        return _merged(deletions_first) + _merged(self._isolation_changes(before))

    def _update_profiles(self, desired: DesiredTableState) -> dict[_PodDirection, AccessProfile]:
        """Creates, updates and drops profiles, and returns the profile of each pod and direction."""
        keys = {
            (pod, direction): (policies, direction)
            for pod, policies in desired.pods.items()
            for direction in DIRECTIONS
        }
        used = dict.fromkeys(keys.values())
        has_changed = desired.version != self._version
        self._version = desired.version
        # The keys of `desired.ranges` that were left out of the table. A profile that needs one of them is
        # "refused": it allows no traffic, and its `refusal` says why.
        refused = self._classes.refused
        spare = [] if has_changed else [key for key in self._profiles if key not in used][-_SPARE_PROFILES:]
        created_classes, removed_classes = self._classes.take_changes()
        existing = self._profiles
        self._profiles = {}
        port_sets: set[Ports] = set()
        # Existing profiles come first, so that it is a new profile that is refused at the node's limit.
        for key in sorted((*spare, *used), key=lambda each: each not in existing):
            profile = existing.get(key)
            # A profile reads `refused` only when it is created, and never lifts its refusal. So after a
            # change of policies, it is created again if it is refused or if any ranges are left out.
            if profile is None or (has_changed and (profile.refusal or refused)):
                profile = AccessProfile(*key, refused)
                profile.update(self._classes.numbers, ())
            elif created_classes or removed_classes:
                profile.update(created_classes, removed_classes)
            if len(port_sets) + len(profile.port_sets - port_sets) > _PORT_SETS_MAX:
                profile.refuse(
                    f"the node's policies have more than {_PORT_SETS_MAX:,} different sets of ports"
                )
            port_sets |= profile.port_sets
            self._profiles[key] = profile
        return {pod_direction: self._profiles[key] for pod_direction, key in keys.items()}

    def _number_ports(self, cells: Iterable[_CellChange]) -> list[SetChange]:
        """Numbers the sets of ports that profiles now have, and returns the changes of their elements.

        A set that replaces another in a cell inherits its number, so that only the difference must be
        written.
        """
        live = {ALL_TRAFFIC}.union(*(each.port_sets for each in self._profiles.values()))
        if live == self._numbers.keys():
            return []
        before = self._numbers
        gone = {ports: number for ports, number in before.items() if ports not in live}
        numbers = self._numbers = {ports: number for ports, number in before.items() if ports in live}
        changes: list[SetChange] = []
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
        self, pod: int, direction: str, cells: list[_CellChange], before: Mapping[Ports, int]
    ) -> Iterator[SetChange]:
        """Yields the changes of the map from (class, pod's device) to the number of a set of ports."""
        device = table.device_key(self._names.pod_device(pod))
        deleted: list[Element] = []
        added: list[Element] = []
        for class_number, old, new in cells:
            # No set of ports has the number 0.
            old_ports_number = before[old] if old else 0
            new_ports_number = self._numbers[new] if new else 0
            if old_ports_number != new_ports_number:
                key = table.number_key(class_number) + device
                if old_ports_number:
                    deleted.append((key, NOTHING, b""))
                if new_ports_number:
                    added.append((key, VALUE, table.number_key(new_ports_number)))
        yield SetChange(direction, is_added=False, elements=deleted)
        yield SetChange(direction, is_added=True, elements=added)

    def _isolation_changes(self, before: Mapping[_PodDirection, Row]) -> Iterator[SetChange]:
        """Yields the changes of the sets of isolated pods: first the additions, then the deletions."""
        for present, absent, is_added in ((self._rows, before, True), (before, self._rows, False)):
            changed = present.keys() - absent.keys()
            devices = {pod: table.device_key(self._names.pod_device(pod)) for pod, _ in changed}
            for pod, device in devices.items():
                # "hairpins" has the pair (device, device) of each pod that is isolated in any direction. It
                # lets the pod still reach itself through a Service.
                if not any((pod, direction) in absent for direction in DIRECTIONS):
                    yield SetChange("hairpins", is_added, [(device + device, NOTHING, b"")])
            for pod, direction in changed:
                yield SetChange(f"{direction}_isolated", is_added, [(devices[pod], NOTHING, b"")])


def _changed_cells(
    before: Mapping[_PodDirection, Row], after: Mapping[_PodDirection, Row]
) -> dict[_PodDirection, list[_CellChange]]:
    """Returns the cells that may differ, for each row that has been replaced."""
    changed: dict[_PodDirection, list[_CellChange]] = {}
    empty_row: Row = {}
    # The pods of a profile share their row objects, so each difference is computed once, keyed by their ids.
    differences: dict[tuple[int, int], list[_CellChange]] = {}
    for key in before.keys() | after.keys():
        old = before.get(key, empty_row)
        new = after.get(key, empty_row)
        if old is not new:
            pair = (id(old), id(new))
            if pair not in differences:
                cells = ((number, old.get(number), new.get(number)) for number in old.keys() | new.keys())
                differences[pair] = [(number, was, now) for number, was, now in cells if was is not now]
            changed[key] = differences[pair]
    return changed


def _port_changes(
    ports_number: int, deleted: Iterable[tuple[int, int, int]], added: Iterable[tuple[int, int, int]]
) -> Iterator[SetChange]:
    for spans, is_added in ((deleted, False), (added, True)):
        for span in spans:
            for name, element in table.port_elements(ports_number, *span):
                yield SetChange(name, is_added, [element])


def _merged(changes: Iterable[SetChange]) -> list[SetChange]:
    """Merges the additions to each set, and the deletions from it. Empty changes are left out."""
    merged: dict[tuple[str, bool], list[Element]] = {}
    for change in changes:
        merged.setdefault((change.name, change.is_added), []).extend(change.elements)
    return [SetChange(*key, elements) for key, elements in merged.items() if elements]
