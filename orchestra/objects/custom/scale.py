"""The scale subresource of a custom kind.

A CustomResourceDefinition names three paths at which its objects have the fields of a Scale: the desired
replicas, the observed replicas, and the label selector.
"""

from collections.abc import Iterator
from typing import Any, Final

from orchestra.base.errors import InternalError, Violation
from orchestra.objects.codec.problems import describe_value
from orchestra.pb import apiextensions

_REPLICAS_MAX: Final = 2**31 - 1

# The field names along a path, such as ("spec", "replicas"). Empty if the definition does not set the path.
Steps = tuple[str, ...]


class _WrongType(InternalError):
    """A value at or along one of the paths has the wrong type."""


class ScalePaths:
    """Reads and writes the fields of a Scale in the content of custom objects."""

    def __init__(self, paths: apiextensions.CustomResourceSubresourceScale) -> None:
        self.spec_replicas_path = _parse_path(paths.specReplicasPath)
        self._status_replicas_path = _parse_path(paths.statusReplicasPath)
        self._selector_path = _parse_path(paths.labelSelectorPath)

    def __str__(self) -> str:
        """Returns the specReplicasPath, for error messages."""
        return _format_path(self.spec_replicas_path)

    def replicas(self, content: dict[str, Any]) -> int | None:
        """Returns the desired replicas, or None if the object has no valid number there."""
        try:
            replicas: int | None = _value_at(content, self.spec_replicas_path, int)
        except _WrongType:
            return None
        return replicas if replicas is not None and abs(replicas) <= _REPLICAS_MAX else None

    def status(self, content: dict[str, Any]) -> tuple[int, str]:
        """Returns the observed replicas and the selector. Raises: InternalError if they have wrong types."""
        replicas = _value_at(content, self._status_replicas_path, int) or 0
        return min(max(replicas, 0), _REPLICAS_MAX), _value_at(content, self._selector_path, str) or ""

    def set_replicas(self, content: dict[str, Any], replicas: int) -> None:
        """Sets the desired replicas in place. Raises: InternalError if the path crosses a non-object."""
        for depth, step in enumerate(self.spec_replicas_path[:-1], 1):
            content = content.setdefault(step, {})
            if not isinstance(content, dict):
                parent = _format_path(self.spec_replicas_path[:depth])
                raise _WrongType(f"value cannot be set because {parent} is not an object")
        content[self.spec_replicas_path[-1]] = replicas

    def violations(self, content: dict[str, Any], *, status_only: bool) -> Iterator[Violation]:
        """Yields a field validation error for each value at the paths that a Scale cannot represent.

        `status_only` is set for a write to the status subresource.
        """
        checks: list[tuple[Steps, type]] = [(self._status_replicas_path, int), (self._selector_path, str)]
        if not status_only:
            checks.insert(0, (self.spec_replicas_path, int))
        for steps, type_ in checks:
            try:
                value = _value_at(content, steps, type_)
            except _WrongType as error:
                # The message shows the expected type's zero value (0 or ""), and not the actual value.
                yield Violation(
                    _format_path(steps), f"""Invalid value: {"0" if type_ is int else '""'}: {error}"""
                )
                continue
            if isinstance(value, int) and not 0 <= value <= _REPLICAS_MAX:
                why = "a non-negative integer" if value < 0 else f"less than or equal to {_REPLICAS_MAX}"
                yield Violation(_format_path(steps), f"Invalid value: {value}: should be {why}")


def _parse_path(path: str) -> Steps:
    return tuple(path.removeprefix(".").split(".")) if path else ()


def _format_path(steps: Steps) -> str:
    return "." + ".".join(steps)


def _value_at(value: Any, steps: Steps, type_: type) -> Any:
    """Returns the value at a path, or None if there is none. Raises: _WrongType."""
    for depth, step in enumerate(steps, 1):
        value = value.get(step)
        if value is None:
            return None
        expected = type_ if depth == len(steps) else dict
        if type(value) is not expected:
            word = {int: "int64", str: "string", dict: "an object"}[expected]
            raise _WrongType(
                f"{_format_path(steps[:depth])} accessor error: got {describe_value(value)}, expected {word}"
            )
    return value if steps else None
