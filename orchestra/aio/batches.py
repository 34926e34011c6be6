"""Wakes or ends many tasks over several turns of the loop.

A task that is woken runs in the next turn before it can give way, so thousands at once make one long turn.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final, TypeVar

T = TypeVar("T")

# The end of an agent's session takes about 0.5 ms, in steps that span several turns. Without the pause, the
# steps of many batches would meet in one turn.
BATCH_SIZE: Final = 16
_PAUSE_SECONDS: Final = 0.012
# The pause for acts whose cost falls on another master, or comes on top of other batches. A late loop delays
# its own next batch, but not those of others.
LONG_PAUSE_SECONDS: Final = 0.05


def call_in_batches(
    items: Iterable[T], act: Callable[[T], object], pause_seconds: float = _PAUSE_SECONDS
) -> None:
    """Calls `act` for the first BATCH of the present items at once, and for as many after each pause."""
    _next_batch(iter(tuple(items)), act, pause_seconds)


def _next_batch(items: Iterator[T], act: Callable[[T], object], pause_seconds: float) -> None:
    batch = tuple(islice(items, BATCH_SIZE))
    if len(batch) == BATCH_SIZE:
        asyncio.get_running_loop().call_later(pause_seconds, _next_batch, items, act, pause_seconds)
    for item in batch:
        act(item)
