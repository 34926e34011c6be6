"""The scale subresource of a custom kind: three paths say where an object has the fields of its Scale."""

from collections.abc import Iterator
from typing import Any, Final

from orchestra.base.errors import InternalError, Violation
from orchestra.objects.codec.problems import shown
from orchestra.pb import apiextensions

_REPLICAS_MAX: Final = 2**31 - 1

Steps = tuple[str, ...]


class _Misfit(InternalError):
    """An object has a value of another type on the way of a path."""


class ScalePaths:
    """Reads and writes the content of objects by the paths of one version."""

    def __init__(self, paths: apiextensions.CustomResourceSubresourceScale) -> None:
        self.wanted = _steps(paths.specReplicasPath)
        self._present = _steps(paths.statusReplicasPath)
        self._selector = _steps(paths.labelSelectorPath)

    def __str__(self) -> str:
        return _text(self.wanted)

    def replicas(self, content: dict[str, Any]) -> int | None:
        """The wanted replicas; None if the object has no valid number there."""
        try:
            found: int | None = _at(content, self.wanted, int)
        except _Misfit:
            return None
        return found if found is not None and abs(found) <= _REPLICAS_MAX else None

    def status(self, content: dict[str, Any]) -> tuple[int, str]:
        """The present replicas and the selector. Raises: InternalError if they have other types."""
        replicas = _at(content, self._present, int) or 0
        return min(max(replicas, 0), _REPLICAS_MAX), _at(content, self._selector, str) or ""

    def set_replicas(self, content: dict[str, Any], replicas: int) -> None:
        """Sets the wanted replicas in place. Raises: InternalError if a parent is no object."""
        for depth, step in enumerate(self.wanted[:-1], 1):
            content = content.setdefault(step, {})
            if not isinstance(content, dict):
                raise _Misfit(f"value cannot be set because {_text(self.wanted[:depth])} is not an object")
        content[self.wanted[-1]] = replicas

    def violations(self, content: dict[str, Any], *, status_only: bool) -> Iterator[Violation]:
        """What keeps an object from having a Scale."""
        for steps, type_ in ((self.wanted, int), (self._present, int), (self._selector, str))[status_only:]:
            try:
                value = _at(content, steps, type_)
            except _Misfit as error:
                yield Violation(_text(steps), f"""Invalid value: {"0" if type_ is int else '""'}: {error}""")
                continue
            if isinstance(value, int) and not 0 <= value <= _REPLICAS_MAX:
                why = "a non-negative integer" if value < 0 else f"less than or equal to {_REPLICAS_MAX}"
                yield Violation(_text(steps), f"Invalid value: {value}: should be {why}")


def _steps(path: str) -> Steps:
    return tuple(path.removeprefix(".").split(".")) if path else ()


def _text(steps: Steps) -> str:
    return "." + ".".join(steps)


def _at(value: Any, steps: Steps, type_: type) -> Any:
    """The value at a path, None if there is none. Raises: _Misfit."""
    for depth, step in enumerate(steps, 1):
        value = value.get(step)
        if value is None:
            return None
        expected = type_ if depth == len(steps) else dict
        if type(value) is not expected:
            word = {int: "int64", str: "string", dict: "an object"}[expected]
            raise _Misfit(f"{_text(steps[:depth])} accessor error: got {shown(value)}, expected {word}")
    return value if steps else None
