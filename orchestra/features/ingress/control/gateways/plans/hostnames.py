"""Compares the host names of the Gateway API's listeners and routes.

A host name is an exact name, a wildcard "*.SUFFIX" whose "*" stands for one or more DNS labels, or "" for all
names.
"""

from collections.abc import Container, Iterator


def covers(wide: str, narrow: str) -> bool:
    """Whether `wide` matches every name that `narrow` does."""
    return wide in ("", narrow) or (wide.startswith("*") and narrow.endswith(wide[1:]))


def intersection(one: str, other: str) -> str | None:
    """Returns the host name that matches exactly what both match, or None if they match nothing in common."""
    if covers(one, other):
        return other
    return one if covers(other, one) else None


def wider_names(name: str) -> Iterator[str]:
    """Yields the wider host names, from the most specific: "*.b.c", "*.c", "" for "a.b.c"."""
    rest = name.removeprefix("*.")
    while rest := rest.partition(".")[2]:
        yield f"*.{rest}"
    if name:
        yield ""


def most_specific(names: Container[str], name: str) -> str | None:
    """Returns the element of `names` that covers `name` most closely, or None if none covers it."""
    return name if name in names else next((each for each in wider_names(name) if each in names), None)
