"""Limits the concurrent requests to the endpoints for pasted Compose files."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from orchestra.base.errors import TooManyRequests

# How many requests may run or wait at one endpoint: from one user, and from all users together.
REQUESTS_PER_USER_MAX: Final = 3
REQUESTS_MAX: Final = 24


class RequestLimit:
    """Counts the requests of one endpoint. `activity`, such as "pulling images", is for the error message."""

    def __init__(self, activity: str) -> None:
        self._activity = activity
        # For each request in progress, the name of its user.
        self._users: list[str] = []

    @contextmanager
    def admit(self, user: str) -> Iterator[None]:
        """Counts a request while the block runs. Raises: TooManyRequests."""
        if self._users.count(user) >= REQUESTS_PER_USER_MAX or len(self._users) >= REQUESTS_MAX:
            raise TooManyRequests(
                f"this master is busy {self._activity} for earlier requests: try again", retry_after_ms=1000
            )
        self._users.append(user)
        try:
            yield
        finally:
            self._users.remove(user)
