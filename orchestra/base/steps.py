"""Long computations without I/O, written as generators that yield wherever they may be paused.

A caller on the event loop can let other tasks run between two steps. Other callers use `finish`.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import islice
from typing import TypeAlias, TypeVar

T = TypeVar("T")

# Such a computation. T is the type of its result, which is the generator's return value.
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
    """Yields the items in lists of up to `size`, so that a computation can pause after each list."""
    rest = iter(items)
    while batch := list(islice(rest, size)):
        yield batch


def batches_by_weight(
    items: Iterable[T], size: int, weight_of: Callable[[T], int], weight: int
) -> Iterator[list[T]]:
    """Like `batches`, but a list also ends once its items together have reached `weight`."""
    batch: list[T] = []
    total = 0
    for item in items:
        batch.append(item)
        total += weight_of(item)
        if len(batch) == size or total >= weight:
            yield batch
            batch = []
            total = 0
    if batch:
        yield batch
