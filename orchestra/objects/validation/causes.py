"""Lets a validation error carry a second field path and reason: those that Kubernetes reports for it.

A violation's path leads to the offending value, so that the command line can show its line in a manifest.
Kubernetes often names the enclosing list or map instead, or a path that does not exist in the object. Client
programs expect Kubernetes' paths and reasons in an error's `details.causes`. So REST clients get "Kubernetes'
version" of a violation: the same error with Kubernetes' path and reason.

A validation rule states both paths where it creates the violation (`FieldErrors.with_kubernetes_path`).
"""

from orchestra.base.errors import Violation


class CombinatorViolation(Violation):
    """A value fails `allOf`, `anyOf`, `oneOf` or `not` in a custom resource's schema.

    Kubernetes names the field only in the message of such an error, and reports its path as `<nil>`. The REST
    API recognizes this class and does the same.
    """

    __slots__ = ()


class _DualViolation(Violation):
    """A violation that Kubernetes reports with another path or reason.

    The second version is an attribute, since a fourth tuple field would break `path, message, reason = ...`.
    """

    # `with_kubernetes_version` always sets this. But the named tuple's `_replace` does not copy it.
    in_kubernetes: Violation | None = None


def with_kubernetes_version(violation: Violation, in_kubernetes: Violation) -> Violation:
    """Returns a violation that equals `violation`, and that also carries Kubernetes' version."""
    if in_kubernetes == violation:
        return violation
    dual = _DualViolation(*violation)
    dual.in_kubernetes = in_kubernetes
    return dual


def _kubernetes_version(violation: Violation) -> Violation:
    if isinstance(violation, _DualViolation):
        return violation.in_kubernetes or violation
    return violation


def with_path_prefix(prefix: str, violation: Violation) -> Violation:
    """Puts `prefix` before Orchestra's path and Kubernetes' path."""
    if isinstance(violation, CombinatorViolation):
        return violation._replace(path=prefix + violation.path)
    path, message, reason = _kubernetes_version(violation)
    return with_kubernetes_version(
        Violation(prefix + violation.path, violation.message, violation.reason),
        Violation(prefix + path, message, reason),
    )


def as_in_kubernetes(violation: Violation) -> Violation:
    """Returns the violation with Kubernetes' path and reason.

    If Kubernetes' path is shorter, and so less precise, Orchestra's own path is appended to the message,
    unless the violation is about a missing required value.
    """
    if isinstance(violation, CombinatorViolation):
        return violation
    path, message, reason = _kubernetes_version(violation)
    if len(path) < len(violation.path) and reason != "FieldValueRequired":
        message += f" (at {violation.path})"
    return Violation(path, message, reason)
