"""Finds what is wrong with an object of any kind that is about to be created or updated.

The checks take objects that have their defaults, change nothing, and see no other object. The store checks
what depends on other objects, such as a name that is taken. A check reports at most 1000 violations.
"""

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.validation.findings import Findings
from orchestra.objects.validation.metadata import validate_metadata, validate_metadata_update
from orchestra.objects.validation.sleeping import SLEEPING_KINDS, sleeping_warnings, validate_sleeping


def validate_written(obj: ApiObject, old: ApiObject | None) -> list[Violation]:
    """The violations of an object as its writer has sent it, which its defaults and `old` would hide."""
    found = Findings()
    strategy_of(kind_of(obj)).validate_written(found.lenient, obj, old)
    return found.violations


def validate_create(obj: ApiObject, *, compiles: bool = True) -> list[Violation]:
    """The violations of an object that is about to be created. compiles: also those of its CEL."""
    found = Findings(compiles=compiles)
    _validate_object(found, obj)
    strategy_of(kind_of(obj)).validate_create(found, obj)
    return found.violations


def validate_update(new: ApiObject, old: ApiObject, subresource: str = "") -> list[Violation]:
    """The violations of an object that is about to replace `old`.

    subresource: the part of the spec that was written, "" for the whole object. Violations that `old` has too
    are not reported: an object that was stored before a rule existed can still be updated.
    """
    found = Findings()
    strategy = strategy_of(kind_of(new))
    validate_metadata_update(found, new.metadata, old.metadata)
    violations = _object_violations(new)
    if violations:
        known = set(_object_violations(old))
        found.violations += [violation for violation in violations if violation not in known]
    if subresource:
        strategy.subresources[subresource].validate(found, new, old)
    else:
        has_new_spec = hasattr(old, "spec") and new.spec != old.spec
        strategy.validate_update(found, new, with_defaults(old) if has_new_spec else old)
    return found.violations


def validate_status_update(new: ApiObject, old: ApiObject) -> list[Violation]:
    """The violations of a written status."""
    found = Findings()
    validate_metadata_update(found, new.metadata, old.metadata)
    strategy_of(kind_of(new)).validate_status_update(found, new, old)
    return found.violations


def warnings_of(obj: ApiObject, old: ApiObject = None) -> list[Violation]:
    """What is valid and does not work as its author may expect, in the order of the fields."""
    strategy = strategy_of(kind_of(obj))
    found = strategy.warnings(obj) if old is None else strategy.update_warnings(obj, old)
    return [*sleeping_warnings(obj, strategy.pod_template(obj)), *found]


def _object_violations(obj: ApiObject) -> list[Violation]:
    found = Findings()
    _validate_object(found, obj)
    return found.violations


def _validate_object(found: Findings, obj: ApiObject) -> None:
    kind = kind_of(obj)
    validate_metadata(found, obj.metadata, kind, getattr(names, strategy_of(kind).name_syntax))
    strategy_of(kind).validate(found, obj)
    if kind in SLEEPING_KINDS:
        validate_sleeping(found, obj)
