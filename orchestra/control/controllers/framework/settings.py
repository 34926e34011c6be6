"""Settings of the controllers."""

from orchestra.base.records import dataclass
from orchestra.objects.network.https import AcmeSettings
from orchestra.objects.pods.fencing import LEASE_MS


@dataclass(frozen=True, slots=True)
class ControllerSettings:
    """The defaults suit a cluster on a local network."""

    # How long a lost node keeps its pods. An agent needs less to connect to another master.
    node_eviction_grace_ms: int = 400
    # The lease of agents. An agent that reaches no master for so long kills its at-most-one pods.
    node_lease_ms: int = LEASE_MS
    # How long agents have to connect after the master has started, or after a disruption has ended.
    startup_grace_ms: int = 10_000
    # In a cluster with more nodes, all masters hold agents' connections, and signs of life become rarer.
    large_nodes: int = 100
    # While most nodes are lost, one node is evicted in each such interval.
    disrupted_eviction_interval_ms: int = 10_000
    # While at least so many nodes are lost, their pods are replaced with as few writes as possible.
    many_lost_nodes: int = 16
    # Beyond this many writes of EndpointSlices in a second, further changes of a Service are gathered.
    slice_writes_per_second: int = 100
    # How many objects each controller reconciles at a time. Concurrent writes share a commit.
    workers: int = 8
    # Keep the default roles and ServiceAccounts. Only a master that has callers needs them.
    default_objects: bool = False
    # The authority for the certificates of public names. With None, none is ever called.
    acme: AcmeSettings | None = None
