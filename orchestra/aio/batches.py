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
BATCH: Final = 16
_PAUSE_SECONDS: Final = 0.012


def in_batches(items: Iterable[T], act: Callable[[T], object]) -> None:
    """Calls `act` for the first BATCH of the present items at once, and for as many after each pause."""
    _next_batch(iter(tuple(items)), act)


def _next_batch(items: Iterator[T], act: Callable[[T], object]) -> None:
    batch = tuple(islice(items, BATCH))
    if len(batch) == BATCH:
        asyncio.get_running_loop().call_later(_PAUSE_SECONDS, _next_batch, items, act)
    for item in batch:
        act(item)
