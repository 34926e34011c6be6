"""The Gateway API's host names: an exact one, "*.SUFFIX" for any number of labels, or "" for all."""

from collections.abc import Container, Iterator


def covers(wide: str, narrow: str) -> bool:
    """Whether `wide` matches every name that `narrow` does."""
    return wide in ("", narrow) or (wide.startswith("*") and narrow.endswith(wide[1:]))


def intersection(one: str, other: str) -> str | None:
    """The name for all that both match, None if there is nothing."""
    return other if covers(one, other) else one if covers(other, one) else None


def wider(name: str) -> Iterator[str]:
    """The other names that cover a name, from the most specific one."""
    rest = name.removeprefix("*.")
    while rest := rest.partition(".")[2]:
        yield f"*.{rest}"
    if name:
        yield ""


def most_specific(names: Container[str], name: str) -> str | None:
    """The one of `names` that covers a name most closely."""
    return name if name in names else next((each for each in wider(name) if each in names), None)
