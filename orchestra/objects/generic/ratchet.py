"""Ratcheting: a violation that is stored already is no error.

An object can be stored although it is invalid, because a rule is newer than the object. It must stay
manageable, and its controller must go on making copies of its template. But nobody may add a violation, nor
change an invalid value to another invalid one.
"""

import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import cache, partial
from typing import Any

from orchestra.base.errors import Violation
from orchestra.objects.codec import to_json
from orchestra.objects.codec.problems import Path, parse_path
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.validation.violations import VIOLATIONS_MAX

_INDEX = re.compile(r"\[\d+\]")


def added(
    violations: Sequence[Violation], new: ApiObject, stored_violations: Sequence[Violation], stored: ApiObject
) -> list[Violation]:
    """Returns those of `new`'s violations that `stored` does not have in the same field, at the same value.

    An invalid item may move in its list, but each stored violation excuses only one.
    """
    if not stored_violations:
        return list(violations)
    document = cache(partial(to_json, new))
    stored_document = cache(partial(to_json, stored))
    if len(violations) >= VIOLATIONS_MAX and not _differ_only_in_metadata(new, stored):
        # The list is cut off, so it may lack a new violation. Those in the metadata come first.
        return list(violations)
    unused = Counter(_identity(each, stored_document) for each in stored_violations)
    result = []
    for each in violations:
        identity = _identity(each, document)
        if unused[identity]:
            unused[identity] -= 1
        else:
            result.append(each)
    return result


def not_inherited(violations: Iterable[Violation], source_violations: Iterable[Violation]) -> list[Violation]:
    """Returns those violations of a copy that its source, such as a pod's ReplicaSet, does not have.

    A field has another path in the copy, and defaults may repeat it, as a limit becomes a request. So this
    compares only the field's name and the message, which is enough if the copy is known to be faithful.
    """
    inherited = set(map(_without_parents, source_violations))
    return [each for each in violations if _without_parents(each) not in inherited]


def _without_parents(violation: Violation) -> tuple[Path, str]:
    return parse_path(_INDEX.sub("", violation.path))[-1:], violation.message


def _differ_only_in_metadata(new: ApiObject, stored: ApiObject) -> bool:
    reverted = copy_of(new)
    reverted.metadata.CopyFrom(stored.metadata)
    return bool(reverted == stored)


def _identity(violation: Violation, document: Callable[[], dict[str, Any]]) -> tuple[str, str, str]:
    """Returns a violation's field and message, and its value unless the message quotes all of that."""
    field = _INDEX.sub("[]", violation.path)
    if violation.message.startswith('Invalid value: "') and "…" not in violation.message:
        return field, violation.message, ""
    value: Any = document()
    for step in parse_path(violation.path):
        if isinstance(value, dict):
            value = value.get(str(step))
        elif isinstance(value, list) and isinstance(step, int) and step < len(value):
            value = value[step]
        else:
            value = None
    # A violation at something as large as a container or a spec must not freeze all fields in it.
    return field, violation.message, json.dumps(value) if _is_plain(value) else ""


def _is_plain(value: Any) -> bool:
    """Whether a JSON value has no objects in it."""
    return all(map(_is_plain, value)) if isinstance(value, list) else not isinstance(value, dict)
