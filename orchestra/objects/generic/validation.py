"""Finds what is wrong with an object of any kind that is about to be created or updated.

The checks take objects that have their defaults, change nothing, and see no other object. The store checks
what depends on other objects, such as a name that is taken. A check reports at most 1000 violations.
"""

from collections.abc import Iterator
from itertools import islice

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.validation.metadata import validate_metadata, validate_metadata_update
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.validation.workload.scale_to_zero import (
    SLEEPING_KINDS,
    sleeping_warnings,
    validate_sleeping,
)

# A strategy is asked for no more warnings than this. Some are about pairs, so there could be millions.
WARNINGS_MAX = 200


def validate_written(obj: ApiObject, old: ApiObject | None) -> list[Violation]:
    """The violations of an object as its writer has sent it, which its defaults and `old` would hide."""
    errors = FieldErrors()
    strategy_of(kind_of(obj)).validate_before_defaults(errors.lenient, obj, old)
    return errors.violations


def validate_create(obj: ApiObject, *, compiles: bool = True) -> list[Violation]:
    """The violations of an object that is about to be created. compiles: also those of its CEL."""
    errors = FieldErrors(compiles=compiles)
    _validate_object(errors, obj)
    strategy_of(kind_of(obj)).validate_create(errors, obj)
    return errors.violations


def validate_update(new: ApiObject, old: ApiObject, subresource: str = "") -> list[Violation]:
    """The violations of an object that is about to replace `old`.

    subresource: the part of the spec that was written, "" for the whole object. Violations that `old` has too
    are not reported: an object that was stored before a rule existed can still be updated.
    """
    errors = FieldErrors()
    strategy = strategy_of(kind_of(new))
    validate_metadata_update(errors, new.metadata, old.metadata)
    violations = _object_violations(new)
    if violations:
        known = set(_object_violations(old))
        errors.violations += [violation for violation in violations if violation not in known]
    if subresource:
        strategy.subresources[subresource].validate(errors, new, old)
    else:
        has_new_spec = getattr(new, "spec", None) != getattr(old, "spec", None)
        strategy.validate_update(errors, new, with_defaults(old) if has_new_spec else old)
    return errors.violations


def validate_status_update(new: ApiObject, old: ApiObject) -> list[Violation]:
    """The violations of a written status."""
    errors = FieldErrors()
    validate_metadata_update(errors, new.metadata, old.metadata)
    strategy_of(kind_of(new)).validate_status_update(errors, new, old)
    return errors.violations


def warnings_of(obj: ApiObject, old: ApiObject | None = None) -> list[Violation]:
    """What is valid and does not work as its author may expect, in the order of the fields."""
    strategy = strategy_of(kind_of(obj))
    found = strategy.warnings(obj) if old is None else strategy.update_warnings(obj, old)
    of_name = _name_warnings(obj.metadata.name, strategy.name_is_used_in) if old is None else ()
    told = set() if old is None else set(sleeping_warnings(old, strategy.pod_template(old)))
    of_sleep = [each for each in sleeping_warnings(obj, strategy.pod_template(obj)) if each not in told]
    return [*of_sleep, *of_name, *islice(found, WARNINGS_MAX)]


def status_warnings_of(obj: ApiObject) -> list[Violation]:
    """The warnings of a write of the object's status."""
    return list(islice(strategy_of(kind_of(obj)).status_warnings(obj), WARNINGS_MAX))


def _name_warnings(name: str, used_in: str) -> Iterator[Violation]:
    if not used_in:
        return
    problems = []
    if len(name) > names.LABEL_LENGTH_MAX:
        problems.append(f"must be no more than {names.LABEL_LENGTH_MAX} characters")
    if "." in name:
        problems.append("must not contain dots")
    if problems:
        message = (
            f"this is used in {used_in}, which can result in surprising behavior; a DNS label is recommended"
        )
        yield Violation("metadata.name", f"{message}: [{' '.join(problems)}]")


def _object_violations(obj: ApiObject) -> list[Violation]:
    errors = FieldErrors()
    _validate_object(errors, obj)
    return errors.violations


def _validate_object(errors: FieldErrors, obj: ApiObject) -> None:
    kind = kind_of(obj)
    validate_metadata(errors, obj.metadata, kind, getattr(names, strategy_of(kind).name_syntax))
    strategy_of(kind).validate(errors, obj)
    if kind in SLEEPING_KINDS:
        validate_sleeping(errors, obj)
