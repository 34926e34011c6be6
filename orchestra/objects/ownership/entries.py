"""The parsed form of metadata.managedFields, which records for server-side apply who owns which fields.

`Entries` maps each `Owner` to its `ManagedEntry`.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.field_sets import FieldSet
from orchestra.objects.ownership.values import FieldChanges
from orchestra.pb import meta

APPLY = "Apply"
UPDATE = "Update"
FIELDS_TYPE: Final = "FieldsV1"
# If there are more Update entries than this, the oldest are merged into entries of the manager ANCIENT.
UPDATES_MAX: Final = 10
ANCIENT: Final = "ancient-changes"


class Owner(NamedTuple):
    """The identity of an entry: a field manager, and how it has written."""

    manager: str
    # APPLY or UPDATE.
    operation: str
    # This is "" for an Apply, because a manager has a single Apply entry across all API versions.
    api_version: str
    subresource: str

    def __str__(self) -> str:
        # The wording is that of Kubernetes' conflict messages. Encoding a name as JSON puts it in quotes.
        text = field_sets.canonical_json(self.manager)
        if self.subresource:
            text += f" with subresource {field_sets.canonical_json(self.subresource)}"
        return f"{text} using {self.api_version}" if self.api_version else text


class ManagedEntry(NamedTuple):
    """The fields of one owner."""

    # The API version in which the paths of `fields` are valid.
    api_version: str
    fields: FieldSet
    # When the owner last changed the object, in seconds since the epoch, or 0 if that is unknown.
    seconds: int = 0
    # This entry's compressed bytes in the stored object, so that `packing.py` need not compress an unchanged
    # entry again. It is b"" for a new or changed entry.
    piece: bytes = b""

    def with_fields(self, fields: FieldSet) -> "ManagedEntry":
        """Returns this entry with another set of fields."""
        return self if fields == self.fields else ManagedEntry(self.api_version, fields, self.seconds)


Entries = dict[Owner, ManagedEntry]


def from_messages(messages: Iterable[meta.ManagedFieldsEntry]) -> Entries:
    """Parses the entries of metadata.managedFields. Raises: ValueError if one is malformed."""
    result: Entries = {}
    for message in messages:
        if (
            message.operation not in (APPLY, UPDATE)
            or not message.apiVersion
            or message.fieldsType != FIELDS_TYPE
        ):
            raise ValueError("an entry needs an operation, an apiVersion and a fieldsType")
        version = message.apiVersion if message.operation == UPDATE else ""
        owner = Owner(message.manager, message.operation, version, message.subresource)
        result[owner] = ManagedEntry(
            message.apiVersion, field_sets.parse_field_set(message.fieldsV1.Raw), message.time.seconds
        )
    return result


def to_message(owner: Owner, entry: ManagedEntry) -> meta.ManagedFieldsEntry:
    """Converts an entry to a ManagedFieldsEntry. `time` is left unset, because it is stored separately."""
    return meta.ManagedFieldsEntry(
        manager=owner.manager or None,
        operation=owner.operation,
        apiVersion=entry.api_version,
        fieldsType=FIELDS_TYPE,
        fieldsV1=meta.FieldsV1(Raw=field_sets.canonical_json(entry.fields).encode()),
        subresource=owner.subresource or None,
    )


def sorted_owners(entries: Entries) -> Sequence[Owner]:
    """Returns the owners in the order in which Kubernetes lists them in metadata.managedFields."""

    def sort_key(owner: Owner) -> tuple[str, int, str, str, str]:
        entry = entries[owner]
        return owner.operation, entry.seconds, owner.manager, entry.api_version, owner.subresource

    return sorted(entries, key=sort_key)


def release_changed_fields(
    entries: Entries, changes_in: Callable[[str], FieldChanges | None]
) -> tuple[Entries, dict[Owner, FieldSet]]:
    """Removes from the entries all fields that a write changes or removes.

    `changes_in(api_version)` returns the fields that the write changes, with their paths in that API version.
    It returns None if the version is no longer served, and the entries of that version are then dropped.

    Returns the remaining entries, and the conflicts: for each owner, its fields that the write adds or gives
    another value. Removing a field is no conflict.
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
        rest = entry.with_fields(field_sets.difference(entry.fields, lost)) if lost else entry
        if rest.fields:
            kept[owner] = rest
    return kept, conflicts


def cap_update_entries(entries: Entries) -> Entries:
    """Merges the oldest Update entries until no more than UPDATES_MAX are left.

    Only entries of the same API version are merged, so at least one entry remains for each version.
    """
    if len(entries) <= UPDATES_MAX:
        return entries
    result = dict(entries)
    updaters = [owner for owner in sorted_owners(entries) if owner.operation == UPDATE]
    excess = len(updaters) - UPDATES_MAX
    oldest: dict[str, Owner] = {}
    for owner in updaters:
        if excess <= 0:
            break
        first = oldest.setdefault(owner.api_version, owner)
        if first is owner:
            continue
        ancient = Owner(ANCIENT, UPDATE, owner.api_version, "")
        entry = result.pop(owner)
        older = result.pop(ancient if ancient in result else first)
        result[ancient] = ManagedEntry(
            owner.api_version, field_sets.union(older.fields, entry.fields), entry.seconds
        )
        excess -= 1
    return result
