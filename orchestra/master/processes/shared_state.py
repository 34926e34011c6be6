"""The data that a master's parent process sends to its children, if the master runs as several processes.

A master is one of the cluster's API servers, with its own replica of the key-value store. The parent runs
that store. One child runs the "control plane", which here means the scheduler and the controllers, and the
other children serve the API.

A child gets a `StartupInfo` once, and then the current `MasterState` with every heartbeat and after important
changes. Both are pickled and sent over the "link", a private socket pair between parent and child.
"""

from typing import Final, NamedTuple

from orchestra.aio.supervisor import ActorStatus
from orchestra.master.settings import MasterSettings
from orchestra.objects.network.ranges import ClusterRanges
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import trust_v1_pb2 as trust
from orchestra.store.kv.election import Leader

# The names of the parent, and of the child for the control plane. Those for the API are api-1, api-2, ...
STORE: Final = "store"
CONTROLLERS: Final = "controllers"
# The interval of the parent's heartbeat to each child.
EXCHANGE_SECONDS: Final = 0.1


class MasterState(NamedTuple):
    """The state of the master that is not in the store, which children can learn only from the parent."""

    # The master that is elected to run the control plane, or None if it is unknown.
    leader: Leader | None
    # Why the master has lost contact with the other masters, or "".
    problem: str
    cluster_id: str
    # The API addresses and the names of all masters.
    addresses: tuple[str, ...]
    names: tuple[str, ...]
    # The members of the masters' Raft group.
    members: api.MembersResponse
    # How many bytes this master's store has written to disk.
    disk_bytes_written: int
    # The cluster's address ranges for pods and Services.
    ranges: ClusterRanges
    # The status of the parent's background tasks.
    actors: tuple[ActorStatus, ...]
    # The address to which the API children forward calls for the control plane, or "" while it is not ready.
    control_address: str
    # The parent's level of the `logging` module, which the children adopt.
    log_level: int


class StartupInfo(NamedTuple):
    """Everything that a child needs to start. It has secret keys, so it must only be sent over the link."""

    settings: MasterSettings
    # The master's private key, the cluster's CAs, and the keys that sign tokens and encrypt Secrets.
    keys: trust.MasterKeys
    # The DNS names and IP addresses in the master's TLS certificate.
    hosts: tuple[str, ...]
    # The port of the master's API.
    port: int
    # The Unix time at which the parent started.
    started_seconds: int
    # A master begins as one process, and may run the control plane itself before it starts children. This is
    # True until a child has taken the control plane over, which it does once its informer caches are filled.
    parent_runs_control_plane: bool
    state: MasterState
