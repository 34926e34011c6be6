"""What a master's first process tells the others: once at their start, and whenever it changes."""

from typing import Final, NamedTuple

from orchestra.aio.supervisor import ActorStatus
from orchestra.master.settings import MasterSettings
from orchestra.objects.network.ranges import ClusterRanges
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import trust_v1_pb2 as trust
from orchestra.store.kv.election import Leader

# The names of the processes. Those that serve the API are api-1, api-2 and so on.
STORE: Final = "store"
CONTROLLERS: Final = "controllers"
# How often the first process and each other one hear from each other.
EXCHANGE_SECONDS: Final = 0.1


class View(NamedTuple):
    """The state of the master that is not in the store. Most fields are those of a StoreBackend."""

    leader: Leader | None
    # Why the master is out of touch with the others, or "".
    problem: str
    cluster_id: str
    addresses: tuple[str, ...]
    names: tuple[str, ...]
    members: api.MembersResponse
    disk_bytes_written: int
    ranges: ClusterRanges
    # The tasks of the first process, among them one for each other process.
    actors: tuple[ActorStatus, ...]
    # Where the control plane's process takes calls, or "" while it does not.
    control_address: str
    log_level: int


class Welcome(NamedTuple):
    """All that a process needs to start. It has the master's keys, so it travels only over the link."""

    settings: MasterSettings
    keys: trust.MasterKeys
    # The names and addresses in the master's certificate.
    hosts: tuple[str, ...]
    # The port of the master's API.
    port: int
    started_seconds: int
    # Whether a control plane runs in the first process. It goes on until the new one's caches are full.
    has_own_plane: bool
    view: View
