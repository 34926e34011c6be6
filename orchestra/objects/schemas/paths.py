"""The path of a value during a walk: a linked list, which is written out only on a fault."""

from typing import Any, Final, TypeAlias

from orchestra.objects.codec.problems import Path, render_path

# The parent's link and the last step. None is the root.
Link: TypeAlias = tuple[Any, str | int] | None

# A longer key is cut in messages, because each fault below it would repeat it.
_STEP_LENGTH_MAX: Final = 320


def steps_of(link: Link) -> Path:
    """The keys and indices from the root."""
    steps: list[str | int] = []
    while link is not None:
        link, step = link
        steps.append(_cut(step) if isinstance(step, str) else step)
    return tuple(reversed(steps))


def text_of(link: Link) -> str:
    """The path as Kubernetes writes it."""
    return render_path(steps_of(link))


def property_path(path: str, name: str) -> str:
    """The path of a property's schema in a definition."""
    return f"{path}.properties[{_cut(name)}]"


def _cut(key: str) -> str:
    return key if len(key) <= _STEP_LENGTH_MAX else type(key)(key[:_STEP_LENGTH_MAX] + "…")
