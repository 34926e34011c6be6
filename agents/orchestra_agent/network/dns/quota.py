"""Limits how much of a scarce resource one client can take, so that no pod starves the others. Pure."""


class Quota:
    """A fixed number of places, of which one client can hold at most half."""

    def __init__(self, places: int) -> None:
        self._free = places
        self._share = places // 2
        self._taken: dict[str, int] = {}

    def take(self, client: str) -> bool:
        """Takes a place for the client. Returns False if none is free, or if the client has its share."""
        taken = self._taken.get(client, 0)
        if not self._free or taken >= self._share:
            return False
        self._free -= 1
        self._taken[client] = taken + 1
        return True

    def release(self, client: str) -> None:
        """Frees a place that the client has taken."""
        self._free += 1
        if left := self._taken.pop(client) - 1:
            self._taken[client] = left
