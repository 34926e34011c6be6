"""Limits how much of the cluster DNS server's capacity one client can use, so that no pod starves the others.

The server has three quotas. One limits TCP connections. One limits the clients' queries that wait for an
answer from an upstream resolver. The third limits the queries that the server sends upstream. Those can be
fewer, since identical questions share one upstream query. A client is identified by its IP address.
"""


class Quota:
    """A fixed number of slots, of which one client can hold at most half."""

    def __init__(self, slots: int) -> None:
        self._free = slots
        self._max_per_client = slots // 2
        # The number of slots that each client holds. A client that holds none has no entry.
        self._taken: dict[str, int] = {}

    def take(self, client: str) -> bool:
        """Takes a slot for the client. Returns False if none is free, or if the client is at its limit."""
        taken = self._taken.get(client, 0)
        if not self._free or taken >= self._max_per_client:
            return False
        self._free -= 1
        self._taken[client] = taken + 1
        return True

    def release(self, client: str) -> None:
        self._free += 1
        remaining = self._taken.pop(client) - 1
        if remaining:
            self._taken[client] = remaining
