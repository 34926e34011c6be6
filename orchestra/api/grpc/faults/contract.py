"""What the service Faults needs from the master around it."""

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from orchestra.api.grpc.members import Members


class Masters(NamedTuple):
    """As in `StoreBackend`."""

    own_name: str
    cluster_id: Callable[[], str]
    members: Members | None
    live_addresses: Callable[[], Awaitable[Sequence[str]]]
