"""The field paths in the errors of custom objects and of their schemas.

While an object is validated or pruned of unknown fields, the current path is a linked list (a PathLink).
Extending it costs one tuple, and it is converted to text only for an error.
"""

from typing import Any, Final, TypeAlias

from orchestra.objects.codec.problems import Path, render_path

# A path as (the parent's path, the last key or index). None is the path of the root.
PathLink: TypeAlias = tuple[Any, str | int] | None

# Longer keys are truncated in messages, because every error below such a key repeats it.
_STEP_LENGTH_MAX: Final = 320


def path_steps(link: PathLink) -> Path:
    """Returns the keys and indexes of a path as a tuple (a `Path`), starting at the root."""
    steps: list[str | int] = []
    while link is not None:
        link, step = link
        steps.append(_truncate(step) if isinstance(step, str) else step)
    return tuple(reversed(steps))


def format_path(link: PathLink) -> str:
    """Formats a path as Kubernetes does: `spec.ports[0].name`."""
    return render_path(path_steps(link))


def property_path(path: str, name: str) -> str:
    """Returns the path of a property's schema in a CustomResourceDefinition, given that of its parent."""
    return f"{path}.properties[{_truncate(name)}]"


def _truncate(key: str) -> str:
    # Keep the key's type: the str subclass MapKey makes a path print it as `[key]` instead of `.key`.
    return key if len(key) <= _STEP_LENGTH_MAX else type(key)(key[:_STEP_LENGTH_MAX] + "…")
