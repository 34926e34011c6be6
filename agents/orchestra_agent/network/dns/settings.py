"""The timeouts and limits of the node's cluster DNS server. Only tests change the defaults.

A *client* is the IP address that a query comes from, usually a pod's.
"""

import time
from collections.abc import Callable
from typing import Final, NamedTuple

# The server ignores the bytes of a query beyond this size. A query with the longest name and the usual EDNS
# options takes less than half of it.
QUERY_BYTES_MAX: Final = 1024


def _uptime() -> float:
    # This clock counts time in suspend, because TTLs also run out while a laptop sleeps.
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class DnsServerSettings(NamedTuple):
    """The DNS server's clock, timers and limits. Times are in seconds."""

    now: Callable[[], float] = _uptime
    resolver_port: int = 53
    # How long a resolver may take before the next one is asked too.
    retry_s: float = 1.0
    # How long a lookup may take across all resolvers. This is below glibc's timeout of 5 s.
    lookup_s: float = 4.0
    # How long a client waits for a resolver before it gets an expired answer from the cache (RFC 8767).
    stale_after_s: float = 1.8
    # How long a client waits while the resolvers seem to be down. It then gets an expired answer or SERVFAIL.
    # They seem down from when a lookup and then a test query have timed out, until any of them replies.
    silent_wait_s: float = 0.2
    # How long the server may resend the same encoded reply. After that it encodes the reply again, to count
    # down the TTLs of a resolver's answer, or to shuffle the records of an answer that has several.
    reuse_s: float = 1.0
    # How many queries may wait for a resolver. One client may have half of them.
    waiting_max: int = 512
    # How many TCP connections may be open. One client may have half of them.
    connections_max: int = 128
    # How long a TCP client may take to send its next complete query, and to read its replies.
    idle_s: float = 10.0
