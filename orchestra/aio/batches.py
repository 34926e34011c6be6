"""Wakes or cancels many tasks in small batches, spread over several event loop iterations.

All tasks that are woken together run in the next iteration, and the loop handles no I/O until each has
reached its next `await`. Waking thousands at once would therefore block it. That many are affected when a
master closes the gRPC streams of all agents, or when a connection with many open calls is lost.

`aligned_delay` does the opposite, and gathers scattered timers into small batches.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final, TypeVar

T = TypeVar("T")

# At 5,000 nodes, about a hundred heartbeats and pings fall into this time.
ALIGNMENT_SECONDS: Final = 0.2
# Closing the stream of one agent takes about 0.5 ms of work, spread over several event loop iterations. The
# pause lets one batch finish that work before the next begins.
BATCH_SIZE: Final = 16
_PAUSE_SECONDS: Final = 0.012
# A longer pause, for closing the streams of agents that then reconnect to another master. It keeps them from
# overloading that master.
LONG_PAUSE_SECONDS: Final = 0.05


def call_in_batches(
    items: Iterable[T], action: Callable[[T], object], pause_seconds: float = _PAUSE_SECONDS
) -> None:
    """Calls `action` for each item: for BATCH_SIZE items now, and for BATCH_SIZE more after each pause.

    It works on a copy of `items`, and returns after the first batch. Timers run the other batches.
    """
    _next_batch(iter(tuple(items)), action, pause_seconds)


def _next_batch(items: Iterator[T], action: Callable[[T], object], pause_seconds: float) -> None:
    batch = tuple(islice(items, BATCH_SIZE))
    if len(batch) == BATCH_SIZE:
        asyncio.get_running_loop().call_later(pause_seconds, _next_batch, items, action, pause_seconds)
    for item in batch:
        action(item)


def aligned_delay(seconds: float, now: float) -> float:
    """Lengthens a delay by less than ALIGNMENT_SECONDS, so that it ends at a multiple of that time.

    It batches the periodic work for a large cluster's agents. A process that wakes up for each small job
    separately finds the CPU's caches cold, and needs several times as long. If `now` is the Unix time, the
    timers of all machines with synchronized clocks fire together.
    """
    return seconds + -(now + seconds) % ALIGNMENT_SECONDS
