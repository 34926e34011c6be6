"""The entries of metadata.managedFields: what each manager owns, and how ownership moves between them."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.field_sets import FieldSet
from orchestra.objects.ownership.values import Changes
from orchestra.pb import meta

APPLY = "Apply"
UPDATE = "Update"
FIELDS_TYPE: Final = "FieldsV1"
# With more Update entries than this, the oldest ones are joined under the name ANCIENT.
UPDATES_MAX: Final = 10
ANCIENT: Final = "ancient-changes"


class Owner(NamedTuple):
    """Whom an entry is about. A manager that applies is the same one in every version."""

    manager: str
    operation: str
    # Empty for an Apply.
    api_version: str
    subresource: str

    def __str__(self) -> str:
        text = field_sets.compact(self.manager)
        if self.subresource:
            text += f" with subresource {field_sets.compact(self.subresource)}"
        return f"{text} using {self.api_version}" if self.api_version else text


class Entry(NamedTuple):
    """The fields of one owner."""

    # The version whose paths `fields` has.
    api_version: str
    fields: FieldSet
    # When the owner last changed the object, in Unix time. 0: not known.
    seconds: int = 0
    # The entry's stored form, if it is known, so that an entry that stays is not compressed again.
    piece: bytes = b""

    def owning(self, fields: FieldSet) -> "Entry":
        """The entry with other fields."""
        return self if fields == self.fields else Entry(self.api_version, fields, self.seconds)


Entries = dict[Owner, Entry]


def from_messages(messages: Iterable[meta.ManagedFieldsEntry]) -> Entries:
    """Reads entries in Kubernetes' form. Raises: ValueError if one is malformed."""
    found: Entries = {}
    for one in messages:
        if one.operation not in (APPLY, UPDATE) or not one.apiVersion or one.fieldsType != FIELDS_TYPE:
            raise ValueError("an entry needs an operation, an apiVersion and a fieldsType")
        version = one.apiVersion if one.operation == UPDATE else ""
        owner = Owner(one.manager, one.operation, version, one.subresource)
        found[owner] = Entry(one.apiVersion, field_sets.parsed(one.fieldsV1.Raw), one.time.seconds)
    return found


def to_message(owner: Owner, entry: Entry) -> meta.ManagedFieldsEntry:
    """An entry in Kubernetes' form, without its time."""
    return meta.ManagedFieldsEntry(
        manager=owner.manager or None,
        operation=owner.operation,
        apiVersion=entry.api_version,
        fieldsType=FIELDS_TYPE,
        fieldsV1=meta.FieldsV1(Raw=field_sets.compact(entry.fields).encode()),
        subresource=owner.subresource or None,
    )


def in_order(entries: Entries) -> Sequence[Owner]:
    """The owners in the order in which an object lists them."""

    def place(owner: Owner) -> tuple[str, int, str, str, str]:
        entry = entries[owner]
        return owner.operation, entry.seconds, owner.manager, entry.api_version, owner.subresource

    return sorted(entries, key=place)


def released(
    entries: Entries, changes_in: Callable[[str], Changes | None]
) -> tuple[Entries, dict[Owner, FieldSet]]:
    """The entries without the fields that a write changes or removes, and whose fields it changes.

    changes_in: the write's changes in a version; None if it is not served, which ends its entries.
    """
    kept: Entries = {}
    conflicts: dict[Owner, FieldSet] = {}
    for owner, entry in entries.items():
        changes = changes_in(entry.api_version)
        if changes is None:
            continue
        taken = field_sets.intersection(changes.written, entry.fields)
        if taken:
            conflicts[owner] = taken
        lost = field_sets.union(taken, field_sets.intersection(changes.removed, entry.fields))
        rest = entry.owning(field_sets.difference(entry.fields, lost)) if lost else entry
        if rest.fields:
            kept[owner] = rest
    return kept, conflicts


def capped(entries: Entries) -> Entries:
    """The entries with the oldest Updates of each version joined, until there are UPDATES_MAX."""
    if len(entries) <= UPDATES_MAX:
        return entries
    found = dict(entries)
    updaters = [owner for owner in in_order(entries) if owner.operation == UPDATE]
    excess = len(updaters) - UPDATES_MAX
    oldest: dict[str, Owner] = {}
    for owner in updaters:
        if excess <= 0:
            break
        first = oldest.setdefault(owner.api_version, owner)
        if first is owner:
            continue
        bucket = Owner(ANCIENT, UPDATE, owner.api_version, "")
        entry = found.pop(owner)
        joined = found.pop(bucket if bucket in found else first)
        found[bucket] = Entry(owner.api_version, field_sets.union(joined.fields, entry.fields), entry.seconds)
        excess -= 1
    return found
