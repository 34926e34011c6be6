"""Delays packets in a netfilter queue, which needs no netem and leaves the machine's qdiscs alone."""

import os
import select
import threading
import time
import zlib
from collections import deque
from typing import Final

from orchestra_agent.features.chaos.network.rules import QUEUE_CHAIN
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.queues import NetfilterQueue

# Above the numbers of the queues for scaling to zero.
_FIRST_NUMBER: Final = 0x8000
_OFFSET_LIMIT: Final = 0x4000
# Further packets pass without a delay.
_PACKETS_MAX: Final = 16_384
_PACKETS_PER_READ: Final = 64


class DelayQueue:
    """A thread that holds each packet of a fault's QUEUE_CHAIN for the same time. Raises: OSError."""

    def __init__(self, table: str, seconds: float) -> None:
        self._seconds = seconds
        # The table of a dead process still names its queue, so each table starts at a number of its own.
        first_number = _FIRST_NUMBER + zlib.crc32(table.encode()) % _OFFSET_LIMIT
        self._queue = NetfilterQueue(first_number, length=_PACKETS_MAX, copied_bytes=0, fails_open=True)
        try:
            self._queue.add_rules([nftables.INET], table, QUEUE_CHAIN)
            self._stop = os.eventfd(0)
        except OSError:
            self._queue.close()
            raise
        self._thread = threading.Thread(target=self._serve, name=table, daemon=True)
        self._thread.start()

    def release_and_close(self) -> None:
        """Lets all held packets go on at once, and ends the thread."""
        os.eventfd_write(self._stop, 1)
        self._thread.join()
        os.close(self._stop)

    def _serve(self) -> None:
        # When each batch is due, and the id of its last packet.
        held: deque[tuple[float, int]] = deque()
        poller = select.poll()
        poller.register(self._queue, select.POLLIN)
        poller.register(self._stop, select.POLLIN)
        # If this thread fails, the queue closes, and packets bypass it.
        with self._queue:
            while True:
                timeout_ms = max(0, held[0][0] - time.monotonic()) * 1000 if held else None
                is_stopping = self._stop in dict(poller.poll(timeout_ms))
                arrived = list(self._queue.receive(_PACKETS_MAX if is_stopping else _PACKETS_PER_READ))
                if arrived:
                    held.append((time.monotonic() + self._seconds, arrived[-1].id))
                while held and (is_stopping or held[0][0] <= time.monotonic()):
                    self._queue.accept_up_to(held.popleft()[1])
                if is_stopping:
                    return
