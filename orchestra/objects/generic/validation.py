"""Validates an object of any kind that is about to be created or updated, and collects its warnings.

This module checks the metadata and the scale-to-zero annotations, and leaves the rest to the kind's strategy.

The checks expect objects that have their defaults. They change nothing, and see no other object: the store
checks what depends on other objects, such as a name that is taken.
"""

from collections.abc import Iterator
from itertools import islice

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.generic import ratchet
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.kinds import POD_TEMPLATE, ApiObject, kind_of
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.validation.metadata import validate_metadata, validate_metadata_update
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.validation.workload.scale_to_zero import (
    SCALE_TO_ZERO_KINDS,
    scale_to_zero_warnings,
    validate_scale_to_zero,
)
from orchestra.pb import core

# The most warnings that are taken from a strategy. There could be millions: for example, a pod gets one for
# each pair of overlapping file paths in a volume.
WARNINGS_MAX = 200


def validate_as_sent(obj: ApiObject, old: ApiObject | None) -> list[Violation]:
    """Validates an object as the client sent it, for errors that defaulting would hide.

    An example is an explicit "" in a Job's completionMode.
    """
    errors = FieldErrors()
    strategy_of(kind_of(obj)).validate_before_defaults(errors, obj, old)
    return errors.violations


def validate_create(obj: ApiObject, *, compiles: bool = True) -> list[Violation]:
    """Validates a new object. With `compiles`, it also checks that the object's CEL expressions compile."""
    errors = FieldErrors(compiles=compiles)
    _validate_object(errors, obj)
    strategy_of(kind_of(obj)).validate_create(errors, obj)
    return errors.violations


def validate_update(new: ApiObject, old: ApiObject, subresource: str = "") -> list[Violation]:
    """Validates an object that is about to replace `old`.

    `subresource` is the one that was written, or "" for the whole object. The result is ratcheted.
    """
    errors = FieldErrors()
    strategy = strategy_of(kind_of(new))
    validate_metadata_update(errors, new.metadata, old.metadata)
    if violations := _object_violations(new):
        errors.violations += ratchet.added(violations, new, _object_violations(old), old)
    if subresource:
        strategy.subresources[subresource].validate(errors, new, old)
    else:
        has_new_spec = getattr(new, "spec", None) != getattr(old, "spec", None)
        # A stored object may lack newer defaults, which must not count as changes of immutable fields.
        strategy.validate_update(errors, new, with_defaults(old) if has_new_spec else old)
    return errors.violations


def validate_status_update(new: ApiObject, old: ApiObject) -> list[Violation]:
    """Validates a write of the status subresource. The result is ratcheted."""
    errors = FieldErrors()
    validate_metadata_update(errors, new.metadata, old.metadata)
    if violations := _status_violations(new, old):
        errors.violations += ratchet.added(violations, new, _status_violations(old, old), old)
    return errors.violations


def stored_violations(obj: ApiObject) -> list[Violation]:
    """Returns all violations of a stored object, also those in its status."""
    return validate_create(obj) + (_status_violations(obj, obj) if kind_of(obj).has_status else [])


def template_violations(template: core.PodTemplateSpec) -> list[Violation]:
    """Returns the violations of a pod template, whichever workload has it."""
    holder = with_defaults(core.PodTemplate(template=template))
    errors = FieldErrors()
    strategy_of(POD_TEMPLATE).validate(errors, holder)
    return errors.violations


def warnings_of(obj: ApiObject, old: ApiObject | None = None) -> list[Violation]:
    """Returns warnings about fields that are valid but may not work as the user expects.

    `old` is the stored object in an update, and None in a create.
    """
    strategy = strategy_of(kind_of(obj))
    found = strategy.warnings(obj) if old is None else strategy.update_warnings(obj, old)
    about_name = _name_warnings(obj.metadata.name, strategy.name_is_used_in) if old is None else ()
    # An update does not repeat the warnings about the scale-to-zero annotations that `old` had already.
    earlier = set() if old is None else set(scale_to_zero_warnings(old, strategy.pod_template(old)))
    about_scale_to_zero = [
        each for each in scale_to_zero_warnings(obj, strategy.pod_template(obj)) if each not in earlier
    ]
    return [*about_scale_to_zero, *about_name, *islice(found, WARNINGS_MAX)]


def status_warnings_of(obj: ApiObject) -> list[Violation]:
    """Returns the warnings for a write of the object's status."""
    return list(islice(strategy_of(kind_of(obj)).status_warnings(obj), WARNINGS_MAX))


def _name_warnings(name: str, used_in: str) -> Iterator[Violation]:
    """Warns if the name is no DNS label.

    `used_in` says what the name becomes a part of, such as "Pod names and hostnames". With "", nothing is
    checked.
    """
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


def _status_violations(new: ApiObject, old: ApiObject) -> list[Violation]:
    errors = FieldErrors()
    strategy_of(kind_of(new)).validate_status_update(errors, new, old)
    return errors.violations


def _object_violations(obj: ApiObject) -> list[Violation]:
    errors = FieldErrors()
    _validate_object(errors, obj)
    return errors.violations


def _validate_object(errors: FieldErrors, obj: ApiObject) -> None:
    kind = kind_of(obj)
    validate_metadata(errors, obj.metadata, kind, getattr(names, strategy_of(kind).name_syntax))
    strategy_of(kind).validate(errors, obj)
    if kind in SCALE_TO_ZERO_KINDS:
        validate_scale_to_zero(errors, obj)
