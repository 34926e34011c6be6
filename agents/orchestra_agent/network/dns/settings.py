"""The DNS server's timers and limits."""

import time
from collections.abc import Callable
from typing import Final, NamedTuple

# Queries are cut at this size. The longest name and the usual options of EDNS take less than half of it.
QUERY_BYTES: Final = 1024


def _uptime() -> float:
    # This clock counts time in suspend, because TTLs also run out while a laptop sleeps.
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Settings(NamedTuple):
    """The DNS server's clock, timers and limits. Times are in seconds."""

    now: Callable[[], float] = _uptime
    resolver_port: int = 53
    # How long a resolver may take before the next one is asked too.
    retry_s: float = 1.0
    # How long a lookup may take in all. glibc waits for 5 s.
    lookup_s: float = 4.0
    # How long a client waits for a resolver if a stale answer is at hand (RFC 8767).
    stale_after_s: float = 1.8
    # How long a client waits while all resolvers are silent.
    silent_wait_s: float = 0.2
    # How long a reply is reused whose TTLs count down, or whose records are shuffled.
    reuse_s: float = 1.0
    # How many queries may wait for a resolver. One client may have half of them.
    waiting_max: int = 512
    # How many TCP connections may be open. One client may have half of them.
    connections_max: int = 128
    # How long a TCP client may take to send its next complete query, and to read its replies.
    idle_s: float = 10.0
