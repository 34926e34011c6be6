"""Long computations without I/O as generators, so that their caller may pause them between two steps."""

from collections.abc import Generator, Iterable, Iterator
from itertools import islice
from typing import TypeAlias, TypeVar

T = TypeVar("T")

# A computation that yields wherever it may be paused, and returns its result.
Steps: TypeAlias = Generator[None, None, T]


def finish(steps: Steps[T]) -> T:
    """Runs a computation without any pause, and returns its result."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: T = end.value
        return result


def batches(items: Iterable[T], size: int) -> Iterator[list[T]]:
    """Yields the items in lists of up to `size`, for work in which one item is too small for a step."""
    rest = iter(items)
    while batch := list(islice(rest, size)):
        yield batch
