"""The interface to a master's store, which `embedded_backend.py` and `etcd_backend.py` implement."""

from typing import TYPE_CHECKING, Protocol

from orchestra.aio.supervisor import Supervisor
from orchestra.api.grpc.backups import BackupItems
from orchestra.api.grpc.members import Members
from orchestra.security.access.filters.gate import Gate
from orchestra.store.events import Recorder
from orchestra.store.kv.contract import Store
from orchestra.store.kv.election import LeaderElection
from orchestra.store.objects import ObjectStore
from orchestra.store.replication.health import GroupContact

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics


class StoreBackend(Protocol):
    """An open store, and the election among the masters that share it."""

    @property
    def store(self) -> Store: ...

    @property
    def gate(self) -> Gate: ...

    @property
    def election(self) -> LeaderElection: ...

    @property
    def members(self) -> Members | None:
        """Membership requests of the API. None on etcd, where the masters are not members of a group."""
        ...

    @property
    def contact(self) -> GroupContact:
        """Whether this master is in touch with the others."""
        ...

    @property
    def disk_bytes_written(self) -> int: ...

    def cluster_id(self) -> str:
        """Identifies the store's cluster. A restore from a backup gives it another id."""
        ...

    def addresses(self) -> tuple[str, ...]:
        """The known API addresses of all masters."""
        ...

    async def live_addresses(self) -> list[str]:
        """Returns the API addresses of the running masters, as the leader knows them. Raises: ApiError."""
        ...

    def names(self) -> tuple[str, ...]:
        """The names of all masters; none on etcd."""
        ...

    def image_holders(self) -> int:
        """How many masters keep images. A majority of them must have a piece before its push is answered."""
        ...

    async def start(self, supervisor: Supervisor, api_address: str, objects: ObjectStore) -> None:
        """Starts background tasks, and makes this master a candidate. `api_address` is this master's own."""
        ...

    def lead(self, supervisor: Supervisor, recorder: Recorder, items: BackupItems | None = None) -> None:
        """Starts tasks that only the leader runs. The supervisor stops them when the term ends.

        `items` reads the images and the volumes for scheduled backups.
        """
        ...

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds the metrics of the backend's own tasks to a scrape."""
        ...

    async def failed(self) -> None:
        """Waits until the store fails, and raises the reason."""
        ...

    def set_cold(self, cold: bool) -> None:
        """Says whether this master still fills its caches, so that another one had better lead next."""
        ...

    async def transfer_leadership(self) -> None:
        """Hands leadership to another master before an orderly stop. Bound: it takes at most a second."""
        ...

    async def close(self) -> None:
        """Closes the store. Safe to call twice."""
        ...
