"""Validates what objects of many kinds have: metadata, label selectors and standard conditions.

Source: Kubernetes' apimachinery/pkg/api/validation.
"""

import re
from collections.abc import Mapping, Sequence

from orchestra.objects import names
from orchestra.objects.kinds import Kind
from orchestra.objects.validation.violations import Check, FieldErrors
from orchestra.pb import meta

ANNOTATIONS_BYTES_MAX = 256 * 1024
LABELS_BYTES_MAX = 256 * 1024

STANDARD_FINALIZERS = ("orphan", "foregroundDeletion", "kubernetes")
_SELECTOR_OPERATORS = ("In", "NotIn", "Exists", "DoesNotExist")
_STATUSES = ("False", "True", "Unknown")
_REASON = re.compile(r"[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?")


def validate_metadata(errors: FieldErrors, metadata: meta.ObjectMeta, kind: Kind, name_check: Check) -> None:
    """`name_check` is the kind's rule for the syntax of names."""
    path = "metadata"
    if metadata.generateName:
        errors.check(
            f"{path}.generateName",
            metadata.generateName,
            lambda text: name_check(_complete_generate_name(text)),
        )
    if metadata.name:
        errors.check(f"{path}.name", metadata.name, name_check)
    elif not metadata.generateName:
        errors.required(f"{path}.name", "name or generateName is required")
    if not kind.namespaced:
        if metadata.namespace:
            errors.forbidden(f"{path}.namespace", "not allowed on this type")
    else:
        errors.check_required(f"{path}.namespace", metadata.namespace, names.dns_label)
    if metadata.generation < 0:
        errors.at_least(f"{path}.generation", metadata.generation, minimum=0)
    validate_labels(errors, metadata.labels, f"{path}.labels")
    validate_annotations(errors, metadata.annotations, f"{path}.annotations")
    validate_owner_references(errors, metadata, f"{path}.ownerReferences")
    validate_finalizers(
        errors, list(metadata.finalizers), f"{path}.finalizers", needs_domain=kind.is_built_in
    )


def _complete_generate_name(text: str) -> str:
    """Turns a generateName, which may end in a dash or a dot, into a name that can be checked."""
    return text[:-1] + "a" if text.endswith(("-", ".")) else text


def validate_labels(
    errors: FieldErrors, labels: Mapping[str, str], path: str, kubernetes_path: str | None = None
) -> None:
    """Checks the keys, the values and the total size of labels.

    Kubernetes reports a malformed label at the path of the whole map, not of the entry. `kubernetes_path` is
    Kubernetes' path for that map, if that differs from `path`.
    """
    size = 0
    for key, value in sorted(labels.items()):
        size += len(key.encode()) + len(value.encode())
        if names.qualified_name(key) is None and names.label_value(value) is None:
            continue
        item_path = _entry_path(path, key)
        at_map = errors.with_kubernetes_path(item_path, kubernetes_path or path)
        # As an exception, REST clients get the entry's path for a key such as "/name" or "example.com/".
        key_errors = errors if _has_empty_part(key) else at_map
        key_errors.check(item_path, key, names.qualified_name)
        at_map.check(item_path, value, names.label_value)
    if size > LABELS_BYTES_MAX:
        errors.too_long(path, LABELS_BYTES_MAX)


def _entry_path(map_path: str, key: str) -> str:
    """Returns the path of a map's entry, or that of the map if the key cannot be written in a path."""
    if len(key) > names.SUBDOMAIN_LENGTH_MAX or any(character in key for character in "[]\n"):
        return map_path
    return f"{map_path}[{key}]"


def _has_valid_prefix(qualified_name: str) -> bool:
    """Whether the `prefix` of a `prefix/name` is valid or absent."""
    prefix, slash, _ = qualified_name.rpartition("/")
    return not slash or names.dns_subdomain(prefix) is None


def _has_empty_part(qualified_name: str) -> bool:
    """Whether a `prefix/name` has an empty prefix, or else an empty name after a valid or absent prefix."""
    prefix, slash, name = qualified_name.rpartition("/")
    if slash and not prefix:
        return True
    return not name and _has_valid_prefix(qualified_name)


def validate_annotations(errors: FieldErrors, annotations: Mapping[str, str], path: str) -> None:
    """Checks the keys and the total size of annotations."""
    size = 0
    for key, value in sorted(annotations.items()):
        size += len(key.encode()) + len(value.encode())
        problem = names.qualified_name(key.lower())
        if problem is None:
            continue
        item_path = _entry_path(path, key)
        # REST clients get the entry's path if the key's prefix is invalid, and otherwise the map's path.
        kubernetes_path = path if _has_valid_prefix(key.lower()) else item_path
        errors.with_kubernetes_path(item_path, kubernetes_path).invalid(item_path, key, problem)
    if size > ANNOTATIONS_BYTES_MAX:
        errors.too_long(path, ANNOTATIONS_BYTES_MAX)


def validate_owner_references(errors: FieldErrors, metadata: meta.ObjectMeta, path: str) -> None:
    """Checks that each owner reference is complete, and that at most one is the controller."""
    controllers: list[str] = []
    for index, owner in enumerate(metadata.ownerReferences):
        item_path = f"{path}[{index}]"
        for field in ("apiVersion", "kind", "name", "uid"):
            if not getattr(owner, field):
                errors.required(f"{item_path}.{field}", "must not be empty")
        if (owner.apiVersion, owner.kind) == ("v1", "Event"):
            errors.invalid(item_path, owner.name, "an Event is disallowed from being an owner")
        if owner.apiVersion.count("/") > 1:
            errors.invalid(
                f"{item_path}.apiVersion", owner.apiVersion, "must be <group>/<version> or <version>"
            )
        if owner.controller:
            controllers.append(owner.name)
    if len(controllers) > 1:
        errors.invalid(
            path,
            controllers,
            'only one reference can have controller set to true; found "true" in references for '
            + " and ".join(controllers[:8]),
        )


def validate_finalizer_syntax(errors: FieldErrors, finalizer: str, list_path: str, index: int) -> bool:
    """Checks that a finalizer is a qualified name, and returns whether it is."""
    problem = names.qualified_name(finalizer)
    if problem is not None:
        path = f"{list_path}[{index}]"
        kubernetes_path = list_path if _has_valid_prefix(finalizer) else path
        errors.with_kubernetes_path(path, kubernetes_path).invalid(path, finalizer, problem)
    return problem is None


def validate_finalizers(
    errors: FieldErrors, finalizers: list[str], path: str, *, needs_domain: bool = True
) -> None:
    """Checks a list of finalizers. If `needs_domain`, only Kubernetes' own may lack a domain prefix."""
    for index, finalizer in enumerate(finalizers):
        if not validate_finalizer_syntax(errors, finalizer, path, index):
            continue
        if needs_domain and "/" not in finalizer and finalizer not in STANDARD_FINALIZERS:
            errors.invalid(
                f"{path}[{index}]",
                finalizer,
                "name is neither a standard finalizer name nor is it fully qualified (example.com/name)",
            )
    if "orphan" in finalizers and "foregroundDeletion" in finalizers:
        errors.invalid(path, finalizers, "finalizers orphan and foregroundDeletion cannot both be set")


def validate_metadata_update(errors: FieldErrors, new: meta.ObjectMeta, old: meta.ObjectMeta) -> None:
    """Checks that immutable metadata has not changed."""
    for field in ("name", "namespace", "uid"):
        if getattr(new, field) != getattr(old, field):
            errors.immutable(f"metadata.{field}", getattr(new, field))
    if new.creationTimestamp != old.creationTimestamp:
        errors.immutable("metadata.creationTimestamp", new.creationTimestamp.seconds)
    if old.HasField("deletionTimestamp"):
        old_finalizers = set(old.finalizers)
        added = [name for name in new.finalizers if name not in old_finalizers]
        if added:
            new_names = ", ".join(f'"{name}"' for name in added)
            errors.forbidden(
                "metadata.finalizers",
                "no new finalizers can be added if the object is being deleted, "
                f"found new finalizers {new_names}",
            )


def validate_label_selector(errors: FieldErrors, selector: meta.LabelSelector, path: str) -> None:
    validate_labels(errors, selector.matchLabels, f"{path}.matchLabels")
    for index, requirement in enumerate(selector.matchExpressions):
        item_path = f"{path}.matchExpressions[{index}]"
        errors.check(f"{item_path}.key", requirement.key, names.qualified_name)
        validate_operator(errors, requirement.operator, requirement.values, item_path, _SELECTOR_OPERATORS)
        for number, value in enumerate(requirement.values):
            errors.check(f"{item_path}.values[{number}]", value, names.label_value)


def validate_operator(
    errors: FieldErrors, operator: str, values: Sequence[str], path: str, supported: Sequence[str]
) -> None:
    """Checks the operator of a selector's requirement, and that the values suit it."""
    if operator not in supported:
        errors.invalid(
            f"{path}.operator", operator, f"not a valid selector operator: use {', '.join(supported)}"
        )
    elif operator in ("In", "NotIn") and not values:
        errors.required(f"{path}.values", "must be specified when `operator` is 'In' or 'NotIn'")
    elif operator in ("Exists", "DoesNotExist") and values:
        errors.forbidden(
            f"{path}.values", "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"
        )


def validate_template_metadata(errors: FieldErrors, metadata: meta.ObjectMeta, path: str) -> None:
    """Checks the metadata in a PVC or ResourceClaim template, which may have only labels and annotations."""
    validate_labels(errors, metadata.labels, f"{path}.labels")
    validate_annotations(errors, metadata.annotations, f"{path}.annotations")
    for field, value in metadata.ListFields():
        is_set = value.ByteSize() if isinstance(value, meta.Time) else value
        if is_set and field.name not in ("labels", "annotations"):
            errors.forbidden(f"{path}.{field.name}", "cannot be set")


def validate_conditions(errors: FieldErrors, conditions: Sequence[meta.Condition], path: str) -> None:
    """Checks conditions of the standard type meta.Condition, which newer kinds use."""
    seen_types = set[str]()
    for index, condition in enumerate(conditions):
        item_path = f"{path}[{index}]"
        errors.check_required(f"{item_path}.type", condition.type, names.qualified_name)
        errors.unique(item_path, condition.type, seen_types)
        errors.one_of(f"{item_path}.status", condition.status, _STATUSES, optional=False)
        errors.at_least(f"{item_path}.observedGeneration", condition.observedGeneration, minimum=0)
        if not condition.lastTransitionTime.seconds:
            errors.required(f"{item_path}.lastTransitionTime", "must be set")
        errors.check_required(f"{item_path}.reason", condition.reason, _reason_problem, detail="must be set")
        for field, limit in (("reason", 1024), ("message", 32 * 1024)):
            if len(getattr(condition, field).encode()) > limit:
                errors.too_long(f"{item_path}.{field}", limit)


def _reason_problem(text: str) -> str | None:
    return None if _REASON.fullmatch(text) else "must be one word that starts with a letter, such as MyReason"


def is_empty_selector(selector: meta.LabelSelector) -> bool:
    """Whether the selector selects everything."""
    return not selector.matchLabels and not selector.matchExpressions
