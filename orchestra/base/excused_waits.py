"""Sums the waits that do not count against the API's latency objective, for the metrics of REST requests.

Kubernetes' `apiserver_request_sli_duration_seconds` leaves out the time in which a request waits for
admission webhooks, or in a queue of API Priority and Fairness.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

# The sum of the current task's waits. It only grows, since one task may serve several requests: read it
# before and after each.
EXCUSED_SECONDS: Final[ContextVar[float]] = ContextVar("excused_seconds", default=0.0)


@contextmanager
def excused_wait() -> Iterator[None]:
    """Adds the duration of the `with` block to `EXCUSED_SECONDS`."""
    began = time.monotonic()
    try:
        yield
    finally:
        EXCUSED_SECONDS.set(EXCUSED_SECONDS.get() + time.monotonic() - began)
