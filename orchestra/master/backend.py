"""The interface between a master and its key-value store, with leader election and the list of masters.

The store is the masters' own Raft group or an external etcd. With a Raft group, the leader is the master that
leads that group.
"""

from collections.abc import Awaitable, Callable, Collection
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Protocol

from orchestra.aio.supervisor import Supervisor
from orchestra.api.grpc.members import Members
from orchestra.apiserver.recorder import Recorder
from orchestra.security.access.filters.gate import Gate
from orchestra.store.kv.contract import Store
from orchestra.store.kv.election import LeaderElection
from orchestra.store.replication.health import GroupContact

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra.store.replication.member import Member
    from orchestra.store.replication.network.grpc_transport import GrpcTransport

# Serves etcd's API for a member while its block runs, and yields the address for other machines.
ServeEtcd = Callable[["Member"], AbstractAsyncContextManager[str]]
# Deletes further copies of the store on this master's disk, once an open cluster has been made secure.
RemoveCopies = Callable[[], Awaitable[None]]


class StoreBackend(Protocol):
    """An open store, and the leader election among the masters that share it."""

    @property
    def store(self) -> Store: ...

    @property
    def gate(self) -> Gate:
        """This master's gate."""
        ...

    @property
    def election(self) -> LeaderElection: ...

    @property
    def members(self) -> Members | None:
        """Lists and changes the Raft group's members. None on etcd, where the masters form no group."""
        ...

    @property
    def member(self) -> "Member | None":
        """This master's member of the Raft group. None on etcd."""
        ...

    @property
    def transport(self) -> "GrpcTransport | None":
        """The member's connections to other masters. None on etcd, or without a port for them."""
        ...

    @property
    def contact(self) -> GroupContact:
        """Tracks whether this master is cut off from its Raft leader. On etcd it never reports a problem."""
        ...

    @property
    def disk_bytes_written(self) -> int:
        """How many bytes this master's store has written to disk. It is 0 on etcd."""
        ...

    def cluster_id(self) -> str:
        """Returns the id of the Raft group or the etcd cluster. A restore from a backup changes it."""
        ...

    def addresses(self) -> tuple[str, ...]:
        """Returns the known API addresses of all masters, running or not."""
        ...

    async def live_addresses(self) -> list[str]:
        """Returns the API addresses of the running masters, as the leader knows them. Raises: ApiError."""
        ...

    def names(self) -> tuple[str, ...]:
        """Returns the names of all masters. On etcd the result is empty."""
        ...

    async def masters_not_ready(self) -> list[str]:
        """Returns the masters that are down, or read only older formats of the store. Raises: ApiError."""
        ...

    def refusals(self) -> Collection[str]:
        """Returns why some masters that run on the same etcd are too old."""
        ...

    def image_replica_count(self) -> int:
        """Returns how many masters should have a copy of each image in the image registry.

        These are all members of the Raft group or, on etcd, the running masters that have the registry. A
        pushed blob is acknowledged only when a majority of them has it.
        """
        ...

    async def start(
        self,
        supervisor: Supervisor,
        api_address: str,
        serve_etcd: ServeEtcd | None = None,
        remove_copies: RemoveCopies | None = None,
    ) -> None:
        """Starts background tasks, and enters the leader election.

        `api_address` is this master's own. Only the embedded store uses the two functions.
        """
        ...

    def lead(self, supervisor: Supervisor, recorder: Recorder) -> None:
        """Starts tasks that only the leader runs. The supervisor stops them when the leadership ends."""
        ...

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds the metrics of the backend to a Prometheus scrape."""
        ...

    async def failed(self) -> None:
        """Waits until the store fails, and raises the reason."""
        ...

    def set_cold(self, cold: bool) -> None:
        """Sets whether this master's informer caches are still being filled ("cold").

        An election prefers masters that are not cold, because they can start leading at once.
        """
        ...

    async def transfer_leadership(self) -> None:
        """Hands leadership to another master before a graceful stop. It takes at most a second."""
        ...

    async def close(self) -> None:
        """Closes the store. Safe to call twice."""
        ...
