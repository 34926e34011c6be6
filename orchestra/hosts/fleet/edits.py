"""Keeps what the owner has edited in a role's configuration file, by a three-way merge of its flags.

The base of the merge is a `SettingsRecord` on the host. An *edit* is a flag with its value in the file, or
with None if the owner has deleted it.
"""

import re
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final

from orchestra.hosts.fleet.plans import Settings
from orchestra.objects.syntax.documents import read_value
from orchestra.objects.syntax.tree import Unreadable
from orchestra.objects.syntax.yaml_writer import yaml_text

# The first three are in the file only during a step. A fleet takes the others from the file itself.
_NEVER_EDITS: Final = frozenset({"join", "initial-cluster", "master", "advertise", "name", "data-dir"})
# A flag with its value, which goes on over indented lines and the items of a list.
_ENTRY: Final = re.compile(r"^([\w-]+):.*\n(?:(?:(?:#.*)?\n)*[ -].*\n)*", re.MULTILINE)


@dataclass(frozen=True)
class SettingsRecord:
    # What the file would have without edits.
    generated: Settings = field(default_factory=dict)
    # Edits that equal `generated`, because the fleet has taken the host's flags from the file.
    copied_edits: Collection[str] = ()


def kept_edits(
    record: SettingsRecord, installed: Settings, generated: Settings, *, is_from_inventory: bool
) -> Settings:
    """Returns the edits that still apply. `generated` is what the fleet now wants without any.

    An inventory file ends an edit by agreeing with it, and a deletion also by changing that flag.
    """
    base = record.generated
    edits = {}
    for flag in sorted({*base, *installed} - _NEVER_EDITS):
        value = installed.get(flag)
        if value == base.get(flag) and flag not in record.copied_edits:
            continue
        wanted = generated.get(flag)
        if not (is_from_inventory and (wanted == value or (value is None and wanted != base.get(flag)))):
            edits[flag] = value
    return edits


def conflicts(record: SettingsRecord, edits: Settings, generated: Settings) -> list[str]:
    """Returns the edited flags to which the inventory has since given another value."""
    return [flag for flag in edits if flag in generated and generated[flag] != record.generated.get(flag)]


def with_edits(settings: Settings, edits: Settings) -> Settings:
    return {flag: value for flag, value in {**settings, **edits}.items() if edits.get(flag, "") is not None}


def record_of(written: Settings, edited: Collection[str], generated: Settings) -> SettingsRecord:
    """Returns the record for a file with the `written` settings."""
    unedited = with_edits(written, {flag: generated.get(flag) for flag in edited})
    return SettingsRecord(
        {flag: value for flag, value in unedited.items() if flag not in _NEVER_EDITS},
        sorted(flag for flag in edited if flag in written and written[flag] == generated.get(flag)),
    )


def changed_text(text: str, former: Settings, settings: Settings) -> str:
    """Returns a file with the new settings. Comments and the lines of unchanged flags stay as they are."""

    def changed_entry(entry: re.Match[str]) -> str:
        flag = entry[1]
        if flag not in settings:
            return ""
        return entry[0] if settings[flag] == former.get(flag) else yaml_text({flag: settings[flag]})

    result = _ENTRY.sub(changed_entry, text.removesuffix("\n") + "\n" if text else "")
    if added := {flag: value for flag, value in settings.items() if flag not in former}:
        result += yaml_text(added)
    try:
        is_right = read_value(result.encode()) == settings
    except Unreadable:
        is_right = False
    # A file in another style, such as JSON, is written from scratch.
    return result if is_right else yaml_text(dict(settings))
